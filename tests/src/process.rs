//! A server process on the loopback interface with its own data directory, which can be killed and started again.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use holdfast_member::http::ports;
use holdfast_net::http_client;
use holdfast_report::rings;
pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};

use crate::wait::{CTL_TIMEOUTS, WITHIN, block_until};

/// Ports of the servers under test. They are below those that labs choose and those of outgoing connections, either of
/// which could otherwise occupy the port of a server that is not running. Recorded tables depend on their five digits.
const PORTS: Range<u16> = 13_000..20_000;

/// The program that is started.
#[derive(Clone, Debug)]
pub enum Program {
    /// This repository's server.
    Holdfast(PathBuf),
    /// A real etcd to compare with.
    Etcd(PathBuf),
    /// A server that returns constant responses and stores nothing: what the transport and the disk cost in any case.
    Empty(PathBuf),
}

impl Program {
    /// The server of this workspace, in the profile of the running test.
    pub fn holdfast() -> Program {
        Program::Holdfast(built("holdfast"))
    }

    /// The empty server, `tests/bench/src/bin/empty-server.rs`.
    pub fn empty() -> Program {
        Program::Empty(build("holdfast-bench", "--bin", "empty-server"))
    }

    pub fn path(&self) -> &Path {
        match self {
            Program::Holdfast(path) | Program::Etcd(path) | Program::Empty(path) => path,
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Program::Holdfast(_) => "holdfast",
            Program::Etcd(_) => "etcd",
            Program::Empty(_) => "limit",
        }
    }
}

/// The path of a binary of this workspace, in the profile of the running test. Builds it first.
pub fn built(binary: &str) -> PathBuf {
    build("holdfast", "--bin", binary)
}

/// The path of `holdfast-sim`. Builds it first.
pub fn built_simulator() -> PathBuf {
    build("holdfast-sim-tools", "--bin", "holdfast-sim")
}

/// The path of an example of `holdfast-ctl`. Builds it first.
pub fn built_example(name: &str) -> PathBuf {
    build("holdfast-ctl", "--example", name)
}

/// The directory of the profile with which the running program was built, such as `target/debug`.
fn profile_directory() -> PathBuf {
    let program = std::env::current_exe().expect("a running program has a path");
    let directory = program.ancestors().find(|directory| directory.join("deps").is_dir());
    directory.expect("the directory of a profile contains `deps`").to_owned()
}

/// Whether the running program was built with `--release`.
pub fn is_release_build() -> bool {
    profile_directory().ends_with("release")
}

fn build(package: &str, kind: &str, name: &str) -> PathBuf {
    let directory = &profile_directory();
    let path = if kind == "--example" { directory.join("examples").join(name) } else { directory.join(name) };
    // Even if nothing has changed, cargo reads all manifests and fingerprints.
    static BUILT: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());
    let mut built = BUILT.lock().expect("an earlier build has failed");
    if !built.insert(path.clone()) {
        return path;
    }
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.args(["build", kind, name]);
    // The selected packages decide on the features of their dependencies. The whole workspace has the features of
    // `cargo test`, so tests use its builds; with examples, that includes the dependencies of tests. Benchmarks measure
    // the program that users build.
    if is_release_build() {
        cargo.args(["--release", "-p", package]);
    } else {
        cargo.args(["-q", "--workspace", "--examples"]);
    }
    // The outer cargo sets these variables for its own package. Build scripts that depend on them would run again, and
    // ring, with everything that depends on it, would be rebuilt whenever the two alternate.
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(&*name);
        }
    }
    let status = cargo.stdin(Stdio::null()).status().expect("cargo runs the tests, so it can build");
    assert!(status.success(), "{name} does not build");
    path
}

/// A command line client that connects to `endpoints`, whatever the environment of the tests contains.
pub fn ctl_command(ctl: &Path, endpoints: &str) -> Command {
    let mut command = Command::new(ctl);
    clear_settings(&mut command);
    command.arg(format!("--endpoints={endpoints}")).args(CTL_TIMEOUTS).stdin(Stdio::null());
    command
}

/// Removes the variables that etcd's programs read from the environment of a command.
pub fn clear_settings(command: &mut Command) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCD")) {
        command.env_remove(name);
    }
}

/// Runs a command of `ctl` against a server. Returns whether it succeeded, and its output.
pub fn run_ctl(ctl: &Path, server: &Server, args: &[&str]) -> (bool, String) {
    let output = ctl_command(ctl, &server.endpoint()).args(args).output().expect("the tool was built");
    let text = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&text).into_owned())
}

/// Runs a command that must succeed, and returns its output.
pub fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Standard error for a program that runs in the background. The harness shows its lines only if the test fails.
pub fn shown_on_failure() -> Stdio {
    let (reader, writer) = std::io::pipe().expect("the system has another pipe");
    // A thread prints to the same buffer as the test that has started it.
    std::thread::spawn(|| {
        for line in BufReader::new(reader).split(b'\n').map_while(Result::ok) {
            eprintln!("{}", String::from_utf8_lossy(&line));
        }
    });
    writer.into()
}

pub fn send_signal(child: &Child, signal: Signal) {
    kill_process(Pid::from_child(child), signal).expect("it is a child process");
}

/// The URL schemes of a server, for clients and for peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schemes {
    pub client: &'static str,
    pub peer: &'static str,
}

impl Schemes {
    pub const PLAIN: Schemes = Schemes { client: "http", peer: "http" };
    pub const SECURE: Schemes = Schemes { client: "https", peer: "https" };
}

/// A server, whose process is killed when this value is dropped.
pub struct Server {
    program: Program,
    /// A command that is started instead of the program, with the program and its flags as further arguments.
    launcher: Vec<String>,
    child: Option<Child>,
    /// How many times the process was started.
    runs: usize,
    schemes: Schemes,
    name: String,
    pub client_port: u16,
    pub peer_port: u16,
    /// The port to which other members connect. Differs from `peer_port` if there is a proxy in front of it.
    dialed_port: u16,
    /// The process id; 0 if the process is not running.
    pid: Arc<AtomicU32>,
    directory: PathBuf,
    /// Flags for the name and the cluster; empty if `variables` contain these settings.
    bootstrap: Vec<String>,
    variables: Vec<(String, String)>,
    flags: Vec<String>,
}

impl Server {
    /// Starts `program` with an empty directory in `scratch`, and waits until it serves clients.
    pub fn start(program: Program, scratch: &Path, flags: &[&str]) -> Server {
        Server::start_as(program, Schemes::PLAIN, scratch, flags)
    }

    /// Starts `program` with the given URL schemes and an empty directory in `scratch`, and waits until it serves
    /// clients.
    pub fn start_as(program: Program, schemes: Schemes, scratch: &Path, flags: &[&str]) -> Server {
        let mut server = Server::new_as(program, schemes, &scratch.join("data"), "default");
        let peer = server.peer_url();
        server.bootstrap.extend(["--initial-cluster".to_owned(), format!("default={peer}")]);
        server.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        server.spawn();
        server.wait_ready();
        server.wait_for_versions();
        server
    }

    /// Creates a member with its own ports without starting it. The flags of its cluster must be added with
    /// `bootstrap`.
    pub fn new(program: Program, directory: &Path, name: &str) -> Server {
        Server::new_as(program, Schemes::PLAIN, directory, name)
    }

    /// Creates a member with the given URL schemes and its own ports without starting it. The flags of its cluster must
    /// be added with `bootstrap`.
    pub fn new_as(program: Program, schemes: Schemes, directory: &Path, name: &str) -> Server {
        let peer_port = free_port();
        let mut server = Server {
            program,
            launcher: Vec::new(),
            child: None,
            runs: 0,
            schemes,
            name: name.to_owned(),
            client_port: free_port(),
            peer_port,
            dialed_port: peer_port,
            pid: Arc::default(),
            directory: directory.to_path_buf(),
            bootstrap: Vec::new(),
            variables: Vec::new(),
            flags: Vec::new(),
        };
        let peer = server.peer_url();
        server.bootstrap =
            ["--name", name, "--initial-advertise-peer-urls", &peer].map(str::to_owned).to_vec();
        server
    }

    /// Adds flags for the initial cluster.
    pub fn bootstrap(&mut self, flags: &[&str]) {
        self.bootstrap.extend(flags.iter().map(|flag| (*flag).to_owned()));
    }

    /// Sets the port of a proxy to which other members connect. Must be called before other members read `peer_url`.
    pub fn set_proxy_port(&mut self, port: u16) {
        let own = self.peer_url();
        self.dialed_port = port;
        let dialed = self.peer_url();
        self.bootstrap.iter_mut().filter(|flag| **flag == own).for_each(|flag| flag.clone_from(&dialed));
    }

    /// Sets the program for the next start.
    pub fn set_program(&mut self, program: Program) {
        self.program = program;
    }

    /// Sets a command that prepares the next start, and then executes its further arguments.
    pub fn set_launcher(&mut self, words: &[&str]) {
        self.launcher = words.iter().map(|word| (*word).to_owned()).collect();
    }

    /// Sets environment variables for the name and the cluster, which replace the flags.
    pub fn set_variables(&mut self, variables: Vec<(String, String)>) {
        self.bootstrap.clear();
        self.variables = variables;
    }

    /// Adds an environment variable for the next start.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Sets the flags for the next start, except for those of the cluster.
    pub fn set_flags(&mut self, flags: &[&str]) {
        self.flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
    }

    /// Starts the process with the same directory and ports as before, without waiting for it.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "the process runs already");
        let client = self.endpoint();
        let peer = format!("{}://127.0.0.1:{}", self.schemes.peer, self.peer_port);
        let log_path = self.directory.with_extension("log");
        let log =
            fs::OpenOptions::new().create(true).append(true).open(&log_path).expect("scratch is writable");
        let mut words = self.launcher.iter().map(Path::new).chain([self.program.path()]);
        let mut command = Command::new(words.next().expect("the program is one of the words"));
        command.args(words);
        command.arg("--data-dir").arg(&self.directory);
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer]).args(&self.bootstrap);
        command.args(&self.flags).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        clear_settings(&mut command);
        command.envs(self.variables.iter().cloned());
        let child = command.spawn().unwrap_or_else(|e| panic!("{}: {e}", self.program.path().display()));
        self.pid.store(child.id(), Ordering::Relaxed);
        self.child = Some(child);
        self.runs += 1;
        rings::count("servers_started", 1);
    }

    /// Waits until the server is ready, according to `/health` or, with TLS, to the log. Panics with the log after a
    /// timeout.
    pub fn wait_ready(&mut self) {
        let started = Instant::now();
        while !self.is_healthy() {
            let has_ended =
                self.child.as_mut().is_some_and(|child| child.try_wait().is_ok_and(|s| s.is_some()));
            if has_ended || started.elapsed() > WITHIN {
                panic!("{} {} does not become ready:\n{}", self.program.name(), self.name, self.log_tail());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until a new etcd without TLS has set its cluster version and then its storage version. It may be healthy
    /// some seconds earlier, and omits the storage version from statuses and snapshots until then.
    fn wait_for_versions(&self) {
        if matches!(self.program, Program::Etcd(_)) && self.schemes.client == "http" {
            let unset = ["not_decided", r#""storage":"unknown""#, r#""storage":"3.5.0""#];
            let are_set = |page: String| !unset.iter().any(|value| page.contains(value));
            block_until("etcd sets its versions", || {
                http_get(self.client_port, "/version").is_some_and(are_set)
            });
        }
    }

    fn is_healthy(&self) -> bool {
        if self.schemes.client == "https" {
            // etcd reports that it is ready before it has read its certificates, which a test may be about to replace.
            return self.log().matches("serving client traffic securely").count() >= self.runs;
        }
        http_get(self.client_port, "/health").is_some_and(|body| body.contains("\"health\":\"true\""))
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if self.child.is_some() {
            rings::count("killed", 1);
            self.end();
        }
    }

    fn end(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("it is a child process");
            child.wait().expect("it is a child process");
        }
    }

    /// Sends SIGTERM, waits for the end of the process, and returns its exit status.
    pub fn terminate(&mut self) -> std::process::ExitStatus {
        self.signal(Signal::TERM);
        self.child.take().expect("running").wait().expect("it is a child process")
    }

    pub fn signal(&self, signal: Signal) {
        send_signal(self.child.as_ref().expect("running"), signal);
    }

    /// Waits until the process ends by itself.
    pub fn wait_end(&mut self) -> std::process::ExitStatus {
        let started = Instant::now();
        let mut child = self.child.take().expect("running");
        loop {
            if let Some(status) = child.try_wait().expect("it is a child process") {
                return status;
            }
            if started.elapsed() > WITHIN {
                self.child = Some(child);
                panic!("{} does not end:\n{}", self.name, self.log_tail());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Whether the process has ended by itself. If so, it can be started again.
    pub fn has_ended(&mut self) -> bool {
        let has_ended = self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))));
        if has_ended {
            self.child = None;
        }
        has_ended
    }

    /// Whether the process was started and has not been ended by the test.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The URL for other members.
    pub fn peer_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.schemes.peer, self.dialed_port)
    }

    pub fn endpoint(&self) -> String {
        format!("{}://127.0.0.1:{}", self.schemes.client, self.client_port)
    }

    pub fn program(&self) -> &Program {
        &self.program
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// User and system time of the process in seconds.
    pub fn cpu_s(&self) -> f64 {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid())).expect("running");
        let fields: Vec<&str> = stat.rsplit(')').next().expect("a stat line").split_whitespace().collect();
        let ticks: u64 = fields[11..13].iter().map(|field| field.parse::<u64>().expect("a number")).sum();
        ticks as f64 / 100.0
    }

    /// Resident memory in MB (10^6 bytes).
    pub fn rss_mb(&self) -> f64 {
        memory_mb(self.pid(), "VmRSS:")
    }

    /// The highest `rss_mb` since the process started.
    pub fn peak_rss_mb(&self) -> f64 {
        memory_mb(self.pid(), "VmHWM:")
    }

    /// What the process has written to the disk, in MB (10^6 bytes).
    pub fn written_mb(&self) -> f64 {
        let io = fs::read_to_string(format!("/proc/{}/io", self.pid())).expect("running");
        let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        written.expect("a running process").parse::<f64>().expect("a number") / 1e6
    }

    /// The id of the current process, or 0. The value is updated at each start.
    pub fn shared_pid(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.pid)
    }

    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("running").id()
    }

    /// The last lines of the log, for error messages.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(30)..].join("\n")
    }

    /// The log of all runs of the process.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.directory.with_extension("log")).expect("the log was opened at start");
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.end();
    }
}

/// A line of `/proc/PID/status`, in MB (10^6 bytes).
pub fn memory_mb(pid: u32, field: &str) -> f64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("running");
    let line = status.lines().find(|line| line.starts_with(field)).expect("a running process");
    let kib: f64 = line.split_whitespace().nth(1).expect("a value").parse().expect("a number");
    kib * 1024.0 / 1e6
}

/// Sends a plain HTTP GET to the loopback interface. Returns the body if the status is 200.
pub fn http_get(port: u16, path: &str) -> Option<String> {
    let get = async || {
        let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.ok()?;
        let request = http::Request::get(path).header("host", format!("127.0.0.1:{port}"));
        let request = request.body(bytes::Bytes::new()).expect("the path is valid");
        let response =
            tokio::time::timeout(WITHIN, http_client::send(stream, request, usize::MAX)).await.ok()?.ok()?;
        (response.status() == 200).then(|| String::from_utf8_lossy(response.body()).into_owned())
    };
    // The caller may be a task, on whose thread no second runtime can start.
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?.block_on(get());
    std::thread::scope(|scope| scope.spawn(run).join().expect("the request does not panic"))
}

/// A free port. Each test process starts at another port, and returns one again only after all others.
pub fn free_port() -> u16 {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let start = std::process::id() as usize * 397;
    let next = |_| PORTS.start + ((start + COUNT.fetch_add(1, Ordering::Relaxed)) % PORTS.len()) as u16;
    PORTS.map(next).find(|port| ports::is_free(*port)).expect("a port is free")
}
