//! Runs everything that parses bytes from outside with mutated inputs, and repeats all inputs that ever caused a
//! failure.

use holdfast_report::Group;
use holdfast_tests::fuzz::TARGETS;

/// An input of the target `settings` takes much longer than one of any other, so it gets this many times fewer.
const SETTINGS_DIVISOR: u64 = 20;

/// The inputs are the same in every run; the program `fuzz` searches for new ones.
#[test]
fn mutated_inputs_cause_no_panic_or_timeout() {
    let each = Group::Ring3.sample_or_full(2_000, 20_000);
    for target in TARGETS {
        let inputs = if target.name == "settings" { each / SETTINGS_DIVISOR } else { each };
        match target.run_for(1, |seen| seen.inputs < inputs, |_| ()) {
            Ok(seen) => {
                println!("{}: {} inputs, {} distinct results", target.name, seen.inputs, seen.results.len());
                assert!(
                    seen.results.len() > 2,
                    "{} has too few distinct results: {:?}",
                    target.name,
                    seen.results
                );
            }
            Err(finding) => panic!("{}: {}\n{:?}", target.name, finding.why, finding.input),
        }
    }
}
