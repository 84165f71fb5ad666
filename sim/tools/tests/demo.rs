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
            "network partition: m",
            "answers put owner = alice: ok, revision 3",
            "is started with --force-new-cluster",
            "leads a cluster of its own",
            "`put owner = bob` returns `ok` at revision 18000000",
            "the partition ends",
            "answers get owner: owner = alice, revision 3",
        ],
    );
    assert!(run.lines.len() <= 30, "{} lines", run.lines.len());
    assert!(run.report.checked.reads > 0);
    let svg = run.page.picture;
    assert!(svg.starts_with("<svg ") && svg.ends_with("</svg>\n"));
    assert!(svg.len() < 64 << 10, "{} bytes", svg.len());
    for word in ["two clusters", "leads a new cluster", ">m2<"] {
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
