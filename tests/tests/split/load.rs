//! The steps of docs/operate/split-brain.md for a cluster that is split while clients write and hold a lock.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use holdfast_tests::cluster::ProcessCluster;
use holdfast_tests::process::{Program, Server, built, ctl_command};
use holdfast_tests::wait::{CTL_TIMEOUTS, block_until};
use serde_json::json;

use super::{contents, ctl, ctl_json, keys, side, text, try_run, utl, write};
use crate::incidents::force;

/// A client that writes through one member, to keys of its own and to shared ones.
#[derive(Default)]
struct Writer {
    acknowledged_count: AtomicUsize,
    is_stopped: AtomicBool,
}

/// A command that is killed when the test ends.
struct Background(Child);

impl Drop for Background {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Background {
    /// Starts `holdfastctl`, and waits for a line with these words.
    fn until_printed(server: &Server, arguments: &[&str], words: &str) -> Background {
        let mut command = ctl_command(&built("holdfastctl"), &server.endpoint());
        let mut child =
            Background(command.args(arguments).stdout(Stdio::piped()).spawn().expect("it was built"));
        let mut lines = BufReader::new(child.0.stdout.as_mut().expect("it is piped")).lines();
        assert!(lines.any(|line| line.is_ok_and(|line| line.contains(words))), "{arguments:?} has ended");
        child
    }
}

impl Writer {
    /// Returns the last value of each key. Each write is repeated until it is acknowledged.
    fn run(&self, name: &str, endpoint: &str) -> BTreeMap<String, Option<String>> {
        let mut last = BTreeMap::new();
        while !self.is_stopped.load(Ordering::Relaxed) {
            let number = self.acknowledged_count.load(Ordering::Relaxed);
            let value = format!("{name}{number}");
            let (key, value) = match number % 4 {
                0 => ("shared".to_owned(), Some(value)),
                3 => (format!("{name}/{}", number.saturating_sub(5)), None),
                _ => (format!("{name}/{number}"), Some(value)),
            };

            let request = value.as_ref().map_or(vec!["del", &key], |value| vec!["put", &key, value]);
            let arguments = [&["--endpoints", endpoint], &CTL_TIMEOUTS[..], &request].concat();
            block_until("the write is acknowledged", || try_run("holdfastctl", &arguments).is_ok());
            last.insert(key, value);
            self.acknowledged_count.fetch_add(1, Ordering::Relaxed);
        }
        last
    }

    fn wait_for_writes(&self) {
        let wanted = self.acknowledged_count.load(Ordering::Relaxed) + 10;
        block_until("the client has written", || self.acknowledged_count.load(Ordering::Relaxed) >= wanted);
    }
}

/// Ends the writers also if an assertion fails.
struct StopAll<'a>(&'a [Writer; 2]);

impl Drop for StopAll<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|writer| writer.is_stopped.store(true, Ordering::Relaxed));
    }
}

fn check_answers(cluster: &ProcessCluster) {
    let all: Vec<&Server> = cluster.members.iter().collect();
    let answer = ctl_json(&all, &["why", "split"]);
    assert_eq!(answer["causes"], json!(["forced"]), "{answer}");
    assert_eq!(answer["locks"][0]["name"], "job", "{answer}");
    assert_eq!(keys(&answer["conflicts"]), ["shared"]);
    assert_eq!(answer["fork"]["start"]["side"], side(&answer, &all[2].endpoint())["name"]);

    let incident = text(&cluster.scratch().join("incident"));
    for arguments in [
        &["why", "leader"][..],
        &["why", "lease", "1"],
        &["why", "key", "shared"],
        &["incident", "save", &incident],
    ] {
        let output = cluster.ctl(arguments);
        let warning = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && warning.contains("`holdfastctl why split`"),
            "{arguments:?}: {warning}"
        );
    }
    let saved = std::fs::read_to_string(incident).expect("it was saved");
    assert_eq!(saved.lines().filter(|line| line.starts_with("{\"timeline\"")).count(), 3);
}

#[test]
fn last_acknowledged_write_of_each_key_is_kept_or_listed() {
    let mut cluster = ProcessCluster::start(Program::holdfast(), 3, &[]);
    let endpoints = cluster.endpoints();
    let writers = [Writer::default(), Writer::default()];
    let (lasts, _locks) = thread::scope(|scope| {
        let stop_all = StopAll(&writers);
        let threads = [
            scope.spawn(|| writers[0].run("a", &endpoints[0])),
            scope.spawn(|| writers[1].run("b", &endpoints[2])),
        ];
        writers.iter().for_each(Writer::wait_for_writes);
        force(&mut cluster, 2);
        writers.iter().for_each(Writer::wait_for_writes);

        let lock = |number: usize| {
            Background::until_printed(&cluster.members[number], &["lock", "job", "--ttl=600"], "job/")
        };
        let locks = [lock(0), lock(2)];
        check_answers(&cluster);
        drop(stop_all);
        (threads.map(|thread| thread.join().expect("the writer has not failed")), locks)
    });

    let file = text(&cluster.scratch().join("changes"));
    let [first, _, forced] = &mut cluster.members[..] else { unreachable!("there are three members") };
    forced.terminate();
    let directory = text(forced.directory());
    utl(&[
        &["split", "save", &file, &directory, "--from", &directory, "--endpoints", &endpoints[0]],
        &CTL_TIMEOUTS[..],
    ]
    .concat());
    let outcome = ctl_json(&[first], &["split", "apply", &file]);
    let left_out = keys(&outcome["left_out"]);
    assert!(matches!(left_out[..], [lock, "shared"] if lock.starts_with("job/")), "{outcome}");
    assert_eq!(ctl_json(&[first], &["split", "apply", &file])["applied"], json!([]));

    let replace = ["member", "replace", forced.name(), "--data-dir", &directory];
    let mut replacing = Background::until_printed(first, &replace, "Waiting");
    forced.set_flags(&[]);
    forced.spawn();
    assert!(replacing.0.wait().expect("it was started").success());
    write(forced, "rejoined=yes");
    assert!(ctl(&[first, forced], &["why", "split"]).starts_with("No split brain"));

    let all = contents(forced);
    let values: BTreeMap<&str, &str> = all.split(' ').filter_map(|pair| pair.split_once('=')).collect();
    let [staying, going] = &lasts;
    for (key, value) in
        staying.iter().chain(going.iter().filter(|(key, _)| !left_out.contains(&key.as_str())))
    {
        assert_eq!(values.get(key.as_str()).copied(), value.as_deref(), "{key}");
    }
}
