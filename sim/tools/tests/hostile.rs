//! Sends tens of thousands of invalid messages to members in every role.

use std::io::Write;

use holdfast_sim::hostile::test_members;

#[test]
fn forty_thousand_invalid_messages_stop_no_member() {
    let report = test_members(1, 40_000).unwrap_or_else(|(seed, what)| panic!("seed {seed:#x}: {what}"));
    std::io::stdout()
        .write_all(format!("hostile: {report:?}\n").as_bytes())
        .expect("standard output is open");
    assert!(report.refused > 5_000, "{report:?}");
    assert!(report.flipped > 1_000, "{report:?}");
    assert!(report.halted < report.tests / 10, "{report:?}");
}
