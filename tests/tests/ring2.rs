//! Runs the tests of ring 2 as part of a plain `cargo test`. The simulated machine needs other flags for rustc, so a
//! second cargo builds and runs it in a target directory of its own.

use std::io::{self, BufRead, BufReader};

use holdfast_report::rings::{self, Ring};
use holdfast_report::times::Part;
use holdfast_report::{Group, show};
use holdfast_sim::workspace::{cargo, workspace};
use rustix::process::{Pid, setpriority_process};

/// Fields of the closing line that are repeated at the end of `cargo test`. The line itself also counts each kind of
/// fault.
const SUMMARY_FIELDS: [&str; 11] = [
    "seeds",
    "failed",
    "ops",
    "acked",
    "events",
    "kills",
    "power_cuts",
    "two_way_cuts",
    "one_way_cuts",
    "elections",
    "wall_s",
];

/// A thread of ring 2 gets a third of the CPU time of another, so that it hardly delays the heartbeats of real members.
/// With the lowest priority, it would take hours beside a busy program.
const NICE: i32 = 5;

pub fn run() {
    let mut part = Part::begin("build of ring 2");
    let (output, writer) = io::pipe().expect("the system has another pipe");
    let mut child = cargo(&workspace())
        .args([Group::Ring2.sample_or_full("madsim-sample", "madsim-test"), "--", "--nocapture"])
        .stdout(writer.try_clone().expect("the system has another file descriptor"))
        .stderr(writer)
        .spawn()
        .expect("cargo, which runs this test, can be run again");
    setpriority_process(Some(Pid::from_child(&child)), NICE).expect("it is a child process");
    let mut has_run = false;
    for line in BufReader::new(output).lines() {
        let line = line.expect("cargo and the tests print text");
        // The harness shows this only after a failure.
        println!("{line}");
        if let Some((_, fields)) = line.split_once("ring2 ").filter(|(_, rest)| rest.starts_with("seeds=")) {
            has_run = true;
            let is_selected =
                |field: &&str| field.split_once('=').is_some_and(|(name, _)| SUMMARY_FIELDS.contains(&name));
            let selected: Vec<_> = fields.split(' ').filter(is_selected).collect();
            rings::record(Ring::Shell, &selected.join(" "));
        } else if line.trim_start().starts_with("Finished ") {
            drop(std::mem::replace(&mut part, Part::begin("ring 2")));
        } else if line.contains("Compiling holdfast") || line.ends_with(" seeds have run") {
            show(&format!("ring 2: {}", line.trim()));
        }
    }
    assert!(child.wait().expect("it is a child process").success(), "ring 2 has failed");
    assert!(has_run, "ring 2 has run no seeds");
}
