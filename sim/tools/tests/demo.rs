//! The demonstration works: the split brain is described in order, and the planted bug is found and repeats.

use holdfast_sim_tools::demo::{find_planted_bug, split_brain};

/// Checks that the lines contain these texts in this order.
fn check_order(lines: &[String], texts: &[&str]) {
    let mut rest = lines.iter();
    for text in texts {
        assert!(
            rest.any(|line| line.contains(text)),
            "{text} is missing or out of order:\n{}",
            lines.join("\n")
        );
    }
}

#[test]
fn split_brain_is_described_in_order() {
    let run = split_brain(11).expect("all checks pass");
    check_order(
        &run.lines,
        &[
            "leads in term",
            "answers put k = before: ok, revision 2",
            "network partition: m",
            "request to m0: put k = minority",
            " still considers itself the leader of term ",
            " answers put k = majority: ok, revision 3",
            " has received nothing from a majority for an election timeout and steps down",
            "It may have taken effect or not",
            "the partition ends",
            " follows m",
            " overwrites its log from entry",
            "answers get k: k = majority, revision 3",
            "every member loses power",
            "60 of 60 final requests are answered",
            "all 5 members have applied entry",
        ],
    );
    assert!(run.lines.len() <= 30, "{} lines", run.lines.len());
    assert!(run.report.checked.reads > 0);
    let svg = run.picture;
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
    assert!(svg.len() < 64 << 10, "{} bytes", svg.len());
    for word in ["cut 0: m", "leader, term ", ">m4<"] {
        assert!(svg.contains(word), "{word}");
    }
}

#[test]
fn planted_bug_is_found_and_its_failure_repeats() {
    let found = find_planted_bug().expect("a seed detects the planted bug");
    assert_eq!(found.failure.violation, found.repeated.violation);
    assert_eq!(found.failure.trace_hash, found.repeated.trace_hash);
    assert!(found.failure.arguments.ends_with("--plant stale-read-index"), "{}", found.failure.arguments);
    assert!(found.page.html.contains("CHECK FAILED"));
}
