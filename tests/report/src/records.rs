//! Files in which the tests of one run of `cargo test` collect lines. They are in a directory next to the test
//! binaries, which is named after the cargo process.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

/// Adds a line to a file of this run. Does nothing outside of tests.
pub fn append(file: &str, line: &str) {
    let Some(run) = run() else { return };
    fs::create_dir_all(&run).expect("target/ is writable");
    let file = OpenOptions::new().create(true).append(true).open(run.join(file));
    // A single write, because tests run concurrently.
    file.and_then(|mut file| file.write_all(format!("{line}\n").as_bytes())).expect("target/ is writable");
}

/// The lines of a file of this run, or `None` if no test has added one.
pub fn read(file: &str) -> Option<String> {
    fs::read_to_string(run()?.join(file)).ok()
}

/// Removes the files of this run, and those of runs whose process has ended.
pub fn clear() {
    let Some(run) = run() else { return };
    for other in run.parent().and_then(|runs| fs::read_dir(runs).ok()).into_iter().flatten().flatten() {
        let name = other.file_name().to_string_lossy().into_owned();
        let process = name.split_once('-').and_then(|(process, _)| process.parse().ok());
        if other.path() == run || process.is_none_or(|process| name_of(process) != name) {
            // Another run that ended at the same time may have removed it.
            fs::remove_dir_all(other.path()).ok();
        }
    }
}

/// The directory for the cargo process that runs this test; `None` outside of tests.
fn run() -> Option<PathBuf> {
    let here = std::env::current_exe().ok()?;
    let binaries = here.parent().filter(|folder| folder.ends_with("deps"))?;
    Some(binaries.with_file_name("reports").join(name_of(std::os::unix::process::parent_id())))
}

/// The id of a process and, where the system shows it, its start time, which distinguishes processes with the same id.
fn name_of(process: u32) -> String {
    format!("{process}-{}", started(process).unwrap_or(0))
}

/// The start time of a process, in ticks since the system started.
fn started(process: u32) -> Option<u64> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    stat.rsplit(')').next()?.split_whitespace().nth(19)?.parse().ok()
}

/// The time since the cargo process that runs this test has started, where the system shows it.
pub fn running_time() -> Option<Duration> {
    /// Linux reports the start in these units on all architectures that Rust supports.
    const TICK: Duration = Duration::from_millis(10);

    let uptime_s: f64 = fs::read_to_string("/proc/uptime").ok()?.split(' ').next()?.parse().ok()?;
    let started_ticks = started(std::os::unix::process::parent_id())?;
    Duration::from_secs_f64(uptime_s).checked_sub(TICK.mul_f64(started_ticks as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_collected_for_the_cargo_process() {
        let cargo = std::os::unix::process::parent_id();
        assert!(run().expect("this is a test").ends_with(format!("reports/{}", name_of(cargo))));
        assert_eq!(read("example"), None);
        append("example", "one");
        append("example", "two");
        assert_eq!(read("example").as_deref(), Some("one\ntwo\n"));
        fs::remove_file(run().expect("this is a test").join("example")).expect("the file exists");
    }
}
