//! Runs after all other tests, and prints the figures of each ring and the checks that were skipped.

#![cfg(not(madsim))]

fn main() {
    // `--list` only lists tests, and there are none here.
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    for line in holdfast_report::take_closing_lines() {
        println!("{line}");
    }
}
