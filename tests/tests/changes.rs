//! The times and authors of changes, as `holdfastctl` shows them.

mod audit;
mod commands;
mod faults;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output};

use holdfast_tests::process::{Program, Server, Signal, built, ctl_command, send_signal};
use holdfast_tests::wait::block_until;
use serde_json::Value;
use tempfile::TempDir;

/// Logins are quick with it.
const CHEAP_HASHES: &str = "--bcrypt-cost=4";

/// `holdfastctl` with its endpoints and its user.
#[derive(Clone)]
struct Ctl {
    endpoints: String,
    user: Option<&'static str>,
}

impl Ctl {
    fn at(endpoints: &[String]) -> Ctl {
        Ctl { endpoints: endpoints.join(","), user: None }
    }

    fn of(&self, user: &'static str) -> Ctl {
        Ctl { user: Some(user), ..self.clone() }
    }

    /// `line`: the arguments, separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = ctl_command(&built("holdfastctl"), &self.endpoints);
        command.args(self.user.map(|user| format!("--user={user}:secret"))).args(line.split(' '));
        command
    }

    fn output(&self, line: &str) -> Output {
        self.command(line).output().expect("the tool was built")
    }

    /// Runs a command that must succeed. Returns its standard output and its standard error.
    #[track_caller]
    fn both(&self, line: &str) -> (String, String) {
        let output = self.output(line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        (text(&output.stdout), text(&output.stderr))
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        self.both(line).0
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -w json"))).expect("the output is JSON")
    }

    /// Runs a command that must fail. Returns its standard error.
    #[track_caller]
    fn refusal(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(!output.status.success(), "{line}: {}", text(&output.stdout));
        text(&output.stderr)
    }

    /// Runs a write, and returns its revision.
    #[track_caller]
    fn write(&self, line: &str) -> i64 {
        self.json(line)["header"]["revision"].as_i64().expect("a write has a revision")
    }

    /// Grants a lease, and returns its id.
    fn grant(&self, ttl_s: u32) -> String {
        let granted = self.run(&format!("lease grant {ttl_s}"));
        granted.split(' ').nth(1).expect("the id follows `lease`").to_owned()
    }

    /// Turns authentication on, with root and with users that may read and write the keys that begin with `k`.
    fn enable_auth(&self, users: &[&str]) {
        self.run("role add app");
        self.run("role grant-permission app --prefix readwrite k");
        for (user, role) in users.iter().map(|user| (*user, "app")).chain([("root", "root")]) {
            self.run(&format!("user add {user}:secret"));
            self.run(&format!("user grant-role {user} {role}"));
        }
        self.run("auth enable");
    }

    fn wait_until_deleted(&self, key: &str) {
        block_until("the key is deleted", || self.run(&format!("get {key}")).is_empty());
    }

    /// Starts `audit` with a file. Its standard error is appended to a file beside that.
    fn spawn_audit(&self, path: &Path, flags: &[&str]) -> Auditor {
        let log_path = path.with_file_name("stderr");
        let log = File::options().create(true).append(true).open(&log_path).expect("scratch is writable");
        let child = self.command("audit --file").arg(path).args(flags).stderr(log).spawn();
        Auditor { child: child.expect("the tool was built"), log_path }
    }
}

/// A running `audit`, which is killed when this value is dropped.
struct Auditor {
    child: Child,
    log_path: PathBuf,
}

impl Auditor {
    fn terminate(mut self) -> ExitStatus {
        send_signal(&self.child, Signal::TERM);
        self.child.wait().expect("it is a child process")
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log_path).expect("it was created at the start")
    }
}

impl Drop for Auditor {
    fn drop(&mut self) {
        self.child.kill().expect("it is a child process");
        self.child.wait().expect("it is a child process");
    }
}

/// A single member, and a client without a user.
struct Site {
    server: Server,
    ctl: Ctl,
    scratch: TempDir,
}

impl Site {
    fn new(program: Program, flags: &[&str]) -> Site {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let server = Server::start(program, scratch.path(), &[&[CHEAP_HASHES], flags].concat());
        Site { ctl: Ctl::at(&[server.endpoint()]), server, scratch }
    }

    fn holdfast(flags: &[&str]) -> Site {
        let site = Site::new(Program::holdfast(), flags);
        wait_for_stamps(&site.server);
        site
    }
}

/// Waits until a new cluster has agreed on a state version. Earlier changes have no stamps.
fn wait_for_stamps(server: &Server) {
    block_until("the cluster has its state version", || {
        server.log().contains("updated the version of the cluster's state")
    });
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The whole lines of a trail.
fn entries(trail: &str) -> Vec<Value> {
    let lines = trail.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).expect(line)).collect()
}

fn entries_in(path: &Path) -> Vec<Value> {
    entries(&text(&std::fs::read(path).unwrap_or_default()))
}

fn wait_for_revision(path: &Path, revision: i64) {
    block_until("the trail has the revision", || {
        entries_in(path).last().is_some_and(|last| last["revision"].as_i64() >= Some(revision))
    });
}

/// The time of a change in milliseconds since 1970.
fn time_ms(change: &Value) -> i64 {
    let time = change["time"].as_str().unwrap_or_else(|| panic!("{change} has no time"));
    chrono::DateTime::parse_from_rfc3339(time).expect("a time is in RFC 3339").timestamp_millis()
}

/// Asserts that a text has these parts in this order, wherever its lines are broken.
#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut rest = words.as_str();
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("`{part}` is missing in:\n{text}")).1;
    }
}
