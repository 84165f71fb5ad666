//! Builds and runs test programs in other languages.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use holdfast_report::{Skip, is_installed, is_linux, on_path};
use rustix::process::{Pid, Signal, kill_process_group};

/// Limit for a program. It only ends a test that would otherwise hang.
pub const WITHIN: Duration = Duration::from_secs(600);
/// Limit for a build.
const BUILD_WITHIN: Duration = Duration::from_secs(3600);

/// Runs a command in a new directory. Processes that it leaves behind are killed. Returns its status, or `None` after a
/// timeout, and its output.
pub fn run(mut command: Command, directory: &Path, limit: Duration) -> (Option<ExitStatus>, String) {
    std::fs::create_dir(directory).expect("scratch is writable");
    let out = directory.join("out");
    let file = || File::options().create(true).append(true).open(&out).expect("scratch is writable");
    command.process_group(0).stdin(Stdio::null()).stdout(file()).stderr(file());
    if command.get_current_dir().is_none() {
        command.current_dir(directory);
    }
    let mut child = command.spawn().expect("the program is installed");
    let began = Instant::now();
    let mut ended = None;
    while ended.is_none() && began.elapsed() < limit {
        ended = child.try_wait().expect("it is a child process");
        std::thread::sleep(Duration::from_millis(20));
    }
    // Fails if no process is left, which is fine.
    kill_process_group(Pid::from_child(&child), Signal::KILL).ok();
    child.wait().expect("it is a child process");
    (ended, std::fs::read_to_string(&out).expect("the file was opened above"))
}

/// A command that runs a line of the shell in a terminal, and prints what the terminal shows. Skips the check if this
/// machine has no program for that.
pub fn in_terminal(line: &str) -> Option<Command> {
    let mut script = Command::new("script");
    script.args(["-qec", line, "/dev/null"]).env("SHELL", "/bin/sh");
    (is_linux() && is_installed(&["script"])).then_some(script)
}

/// Runs a build step, which must succeed.
pub fn build(command: Command, directory: &Path) {
    let (ended, output) = run(command, directory, BUILD_WITHIN);
    assert!(ended.is_some_and(|status| status.success()), "the build failed ({ended:?}):\n{output}");
}

/// Waits until no other test builds with Go. All Go programs contain gRPC and etcd's client, which concurrent builds
/// would each compile, while a later build finds them in the cache.
pub fn lock_go() -> MutexGuard<'static, ()> {
    static GO: Mutex<()> = Mutex::new(());
    GO.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A command of Go that runs in `directory`. Builds are faster without information for debuggers.
pub fn go(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("go");
    command.args(args).current_dir(directory).env("GOFLAGS", "-gcflags=all=-dwarf=false -ldflags=-w");
    // The compiler collects garbage less often.
    command.env("GOGC", "400");
    command
}

/// Builds the programs of a Go module, and returns the directory that contains them.
/// Errors: Go is not installed, or the required modules cannot be downloaded.
pub fn build_go(module: &Path, scratch: &Path) -> Result<PathBuf, Skip> {
    on_path("go")?;
    let _lock = lock_go();
    // Only etcd's client must be downloaded.
    let (ended, output) = run(go(module, &["mod", "download"]), &scratch.join("download"), WITHIN);
    if !ended.is_some_and(|status| status.success()) {
        return Err(format!(
            "Go needs a network to download modules: {}",
            output.lines().last().unwrap_or_default()
        )
        .into());
    }
    let programs = scratch.join("programs");
    build(go(module, &["build", "-o", &format!("{}/", programs.display()), "./..."]), &scratch.join("build"));
    Ok(programs)
}
