//! A server, and the tools in a directory that contains the empty directory `archive`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use holdfast_net::clock::WallClock;
use holdfast_net::clock::time_text;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server, Signal, built, send_signal};
use holdfast_tests::wait::{CTL_TIMEOUTS, block_until};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

pub struct Site {
    pub server: Server,
    /// The whole environment of the tools.
    pub variables: Vec<(&'static str, String)>,
    scratch: TempDir,
}

/// A command of `holdfastctl` in the background.
pub struct Running {
    pub process: Child,
    log: NamedTempFile,
}

impl Site {
    pub fn new(program: Program, flags: &[&str]) -> Site {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        fs::create_dir(scratch.path().join("archive")).expect("scratch is writable");
        Site { server: Server::start(program, scratch.path(), flags), variables: Vec::new(), scratch }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// The paths in a directory, sorted.
    pub fn files(&self, directory: &str) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.path(directory)).expect("the directory exists");
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("it is readable").path()).collect();
        paths.sort();
        paths
    }

    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(line.split(' ')).env_clear().envs(self.variables.clone()).current_dir(&self.scratch);
        command
    }

    fn ctl_command(&self, line: &str) -> Command {
        let line = format!("--endpoints={} {} {line}", self.server.endpoint(), CTL_TIMEOUTS.join(" "));
        self.command(&built("holdfastctl"), &line)
    }

    pub fn try_ctl(&self, line: &str) -> Result<String, String> {
        output(self.ctl_command(line))
    }

    #[track_caller]
    pub fn ctl(&self, line: &str) -> String {
        self.try_ctl(line).expect(line)
    }

    pub fn utl(&self, line: &str) -> Result<String, String> {
        output(self.command(&built("holdfastutl"), line))
    }

    pub fn spawn(&self, line: &str) -> Running {
        let log = NamedTempFile::new().expect("a scratch file");
        let file = || File::options().append(true).open(&log).expect("it exists");
        let process = self.ctl_command(line).stdin(Stdio::piped()).stdout(file()).stderr(file()).spawn();
        Running { process: process.expect("the tool was built"), log }
    }

    /// Starts an uploader, and waits until it has stored a link or found another uploader.
    pub fn upload(&self, arguments: &str) -> Running {
        let uploader = self.spawn(&format!("snapshot save --changes-every=200ms {arguments}"));
        let texts = ["Snapshot saved", "the backup continues", "stands by"];
        block_until("the uploader has begun", || texts.iter().any(|text| uploader.count(text) > 0));
        uploader
    }

    /// Waits until the archive has all that has happened. Returns the last time in it.
    pub fn wait_saved(&self, archive: &str) -> String {
        let mut time = time_text(WallClock::TRUE.unix_ms());
        // The first sample after this call may have been read before it.
        for _ in 0..2 {
            let since = time.clone();
            block_until("a delta is saved", || {
                let status =
                    self.utl(&format!("snapshot status --skip-hash-check -wjson {archive}")).expect("intact");
                let status: Value =
                    serde_json::from_str(status.lines().next().unwrap_or_default()).expect("JSON");
                time =
                    status["generations"][0]["periods"][0]["to"]["time"].as_str().expect("a time").to_owned();
                time > since
            });
        }
        time
    }

    /// Replaces the data of the server by a new cluster with the same ids.
    pub fn start_empty(&mut self) {
        self.server.kill();
        fs::remove_dir_all(self.server.directory()).expect("scratch is ours");
        self.server.spawn();
        self.server.wait_ready();
    }

    /// Replaces the server by a restored one.
    pub fn restore(&mut self, arguments: &str) {
        self.restore_with(&built("holdfastutl"), Program::holdfast(), arguments);
    }

    pub fn restore_with(&mut self, tool: &Path, program: Program, arguments: &str) {
        let name = format!("restored{}", self.files("").len());
        self.server = Server::new(program, &self.path(&name), "default");
        let url = self.server.peer_url();
        let cluster = format!("--initial-cluster=default={url}");
        let line = format!(
            "snapshot restore {arguments} --data-dir={name} {cluster} --initial-advertise-peer-urls={url}"
        );
        output(self.command(tool, &line)).expect("the backup is intact");
        self.server.bootstrap(&[&cluster]);
        self.server.spawn();
        self.server.wait_ready();
    }

    /// All keys, with their values, revisions and leases.
    pub fn keys(&self) -> Value {
        self.json("get --from-key a")["kvs"].take()
    }

    pub fn revision(&self) -> i64 {
        self.json("get a")["header"]["revision"].as_i64().expect("the header has a revision")
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ctl(&format!("{line} -wjson"))).expect("the output is JSON")
    }

    /// Returns the id of the new lease.
    pub fn put_with_lease(&self, key: &str) -> String {
        let lease = self.ctl("lease grant 1000").split(' ').nth(1).expect("`lease ID granted`").to_owned();
        self.ctl(&format!("put {key} leased --lease={lease}"));
        lease
    }

    pub fn put_many(&self, prefix: &str, count: usize, value_bytes: usize) {
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let mut client = Client::new(&self.server.endpoint());
            for n in 0..count {
                client.put(format!("{prefix}{n}"), "v".repeat(value_bytes)).await.expect("the server runs");
            }
        });
    }
}

/// Standard output and standard error, as an error if the command has failed.
fn output(mut command: Command) -> Result<String, String> {
    let output = command.output().expect("the tool was built");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

impl Running {
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("it exists")
    }

    pub fn count(&self, text: &str) -> usize {
        self.log().matches(text).count()
    }

    #[track_caller]
    pub fn wait_for(&self, text: &str) {
        block_until(text, || self.count(text) > 0);
    }

    /// Sends SIGTERM. Returns whether the command has succeeded.
    pub fn stop(&mut self) -> bool {
        send_signal(&self.process, Signal::TERM);
        self.process.wait().expect("the process is ours").success()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Fails if the process has ended.
        self.process.kill().ok();
        self.process.wait().expect("the process is ours");
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}
