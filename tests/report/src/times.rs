//! How long the parts of one run of `cargo test` have taken.

use std::time::{Duration, Instant};

use crate::records;

const FILE: &str = "times";

/// When the tests with processes began, in seconds since the start of cargo.
const PROCESSES_FILE: &str = "processes";

/// Work that runs beside the tests with processes. It is recorded when this is dropped.
pub struct Part {
    name: &'static str,
    began: Instant,
}

impl Part {
    pub fn begin(name: &'static str) -> Part {
        if let Some(running) = records::running_time() {
            records::append(PROCESSES_FILE, &running.as_secs().to_string());
        }
        Part { name, began: Instant::now() }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        records::append(FILE, &format!("{} {} s", self.name, self.began.elapsed().as_secs()));
    }
}

pub(crate) fn closing_lines() -> Vec<String> {
    let parts = records::read(FILE).map(|parts| parts.lines().collect::<Vec<_>>().join(", "));
    let beside = parts.map(|parts| format!("beside the tests with processes: {parts}"));
    successive_parts().into_iter().chain(beside).collect()
}

/// `None`: the system does not show when cargo has started, or the tests with processes have not run.
fn successive_parts() -> Option<String> {
    let running = records::running_time()?;
    let began_s = records::read(PROCESSES_FILE)?.lines().filter_map(|line| line.parse::<u64>().ok()).min()?;
    let all_s = running.as_secs();
    let processes_s = all_s - began_s;

    let age_of_build = age_of_build(Duration::from_secs(processes_s))?;
    let built_s = all_s.saturating_sub(age_of_build.as_secs()).min(began_s);
    let others_s = began_s - built_s;
    Some(format!(
        "times: build {built_s} s, tests without processes {others_s} s, tests with processes {processes_s} s, \
         in all {all_s} s"
    ))
}

/// The age of the newest test program. The tests with processes build further programs, which are younger than they.
fn age_of_build(age_of_process_tests: Duration) -> Option<Duration> {
    let here = std::env::current_exe().ok()?;
    let files = std::fs::read_dir(here.parent()?).ok()?.flatten();
    let programs = files.filter(|file| file.path().extension().is_none());

    let ages = programs.filter_map(|program| program.metadata().ok()?.modified().ok()?.elapsed().ok());
    ages.filter(|age| *age > age_of_process_tests).min()
}
