//! Runs the tests of ring 2 as part of a plain `cargo test`. The simulated machine needs other flags for rustc, so a
//! second cargo builds and runs it in a target directory of its own.
#![cfg(not(madsim))]

use holdfast_report::rings::{self, Ring};
use holdfast_sim::workspace::{cargo, workspace};

/// Fields of the closing line that are repeated at the end of `cargo test`. The line itself also counts each kind of
/// fault.
const SUMMARY_FIELDS: [&str; 12] = [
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
    "marks_missing",
    "wall_s",
];

#[test]
fn ring_2_passes() {
    let run = cargo(&workspace()).args(["madsim-test", "--", "--nocapture"]).output();
    let run = run.expect("cargo, which runs this test, can be run again");
    let text = String::from_utf8_lossy(&run.stdout);
    for line in text.lines().filter(|line| line.starts_with("ring2 ") || line.starts_with("FAIL ")) {
        println!("{line}");
        if let Some(fields) = line.strip_prefix("ring2 ") {
            let is_selected =
                |field: &&str| field.split_once('=').is_some_and(|(name, _)| SUMMARY_FIELDS.contains(&name));
            let selected: Vec<_> = fields.split(' ').filter(is_selected).collect();
            rings::record(Ring::Shell, &selected.join(" "));
        }
    }
    assert!(run.status.success(), "{text}\n{}", String::from_utf8_lossy(&run.stderr));
}
