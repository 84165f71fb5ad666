//! Runs after all other tests, and prints the figures of each ring, the checks that were skipped, and the times.

#![cfg(not(madsim))]

fn main() {
    // `--list` only lists tests, and there are none here.
    if std::env::args().any(|argument| argument == "--list") {
        return;
    }
    for line in holdfast_report::take_closing_lines() {
        println!("{line}");
    }
    println!(
        "`cargo test` leaves out the test programs `further` and `simulator`; `cargo test-all` has them too"
    );
}
