//! Runs a process with limits of time and memory: a mutant may loop, use up memory or abort.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::MutationError;

/// Largest address space of a process. Allocations beyond it fail.
const MEMORY_KIB_MAX: u64 = 8 << 20;
/// A process is also ended after this many times its processor time limit has passed on the wall clock, if the machine
/// is very busy.
const WALL_TIMES_MAX: u32 = 100;
const POLL: Duration = Duration::from_millis(5);
/// Signals that other programs or the user send to end a process: SIGINT, SIGKILL and SIGTERM. A crash of a mutant
/// causes others.
const EXTERNAL_SIGNALS: [i32; 3] = [2, 9, 15];

/// How a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Exit(ExitStatus),
    /// It exceeded its time limit.
    TooLong,
}

/// Runs a command until it exits or has used `time_limit` of processor time. Its output is written to a file. Returns
/// how it ended, and its processor time.
pub fn run_within(
    command: &Command,
    output: &Path,
    time_limit: Duration,
) -> Result<(End, Duration), MutationError> {
    let file = File::create(output).map_err(|error| MutationError::io(output, error))?;
    let program = Path::new(command.get_program());
    let mut limited = Command::new("/bin/sh");
    limited.args(["-c", &format!("ulimit -v {MEMORY_KIB_MAX}; exec \"$0\" \"$@\"")]);
    limited.arg(program).args(command.get_args());
    limited.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    if let Some(folder) = command.get_current_dir() {
        limited.current_dir(folder);
    }
    limited.stdin(Stdio::null()).stdout(file).stderr(Stdio::null());
    let mut child = limited.spawn().map_err(|error| MutationError::io(program, error))?;
    let until = Instant::now() + time_limit * WALL_TIMES_MAX;
    let mut cpu_time = Duration::ZERO;
    let end = loop {
        // Other processes use the machine too, so only the processor time of this process counts.
        cpu_time = cpu_time.max(cpu_time_of(child.id()).unwrap_or_default());
        if let Some(status) = child.try_wait().map_err(|error| MutationError::io(program, error))? {
            break End::Exit(status);
        }
        if cpu_time >= time_limit || Instant::now() >= until {
            let ended = child.kill().and_then(|()| child.wait());
            ended.map_err(|error| MutationError::io(program, error))?;
            break End::TooLong;
        }
        std::thread::sleep(POLL);
    };
    match end {
        End::Exit(status) if status.signal().is_some_and(|signal| EXTERNAL_SIGNALS.contains(&signal)) => {
            Err(MutationError::Interrupted)
        }
        _ => Ok((end, cpu_time)),
    }
}

/// Processor time that a running process has used: fields 14 and 15 of `/proc/PID/stat`, in hundredths of a second.
fn cpu_time_of(process: u32) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks(11)? + ticks(12)?)))
}

/// The output of a process, which need not be valid UTF-8.
pub fn read(path: &Path) -> Result<String, MutationError> {
    let bytes = fs::read(path).map_err(|error| MutationError::io(path, error))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
