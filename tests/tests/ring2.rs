//! Runs ring 2 and the small worlds as part of a plain `cargo test`. madsim needs other flags for rustc, so a second
//! cargo builds and runs them in a target directory of its own.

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
    let mut part = Part::begin("build for madsim");
    let (output, writer) = io::pipe().expect("the system has another pipe");
    let mut child = cargo(&workspace())
        .args([Group::Ring2.sample_or_full("madsim-sample", "madsim-test"), "--", "--nocapture"])
        .stdout(writer.try_clone().expect("the system has another file descriptor"))
        .stderr(writer)
        .spawn()
        .expect("cargo, which runs this test, can be run again");
    setpriority_process(Some(Pid::from_child(&child)), NICE).expect("it is a child process");
    let mut has_run = false;
    let mut has_run_worlds = false;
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
        } else if let Some((_, fields)) = line.split_once("small-worlds seeds=") {
            has_run_worlds = true;
            let seed_count = fields.split(' ').next().expect("a text has a first part");
            rings::record(Ring::Core, &format!("seeds={seed_count} small={seed_count}"));
        } else if line.trim_start().starts_with("Finished ") {
            drop(std::mem::replace(&mut part, Part::begin("ring 2 and small worlds")));
        } else if line.contains("Compiling holdfast") || line.ends_with(" seeds have run") {
            show(&format!("ring 2: {}", line.trim()));
        }
    }
    assert!(child.wait().expect("it is a child process").success(), "a test on madsim has failed");
    assert!(has_run, "ring 2 has run no seeds");
    assert!(has_run_worlds, "the small worlds have run no seeds");
}
