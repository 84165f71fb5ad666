//! Runs everything that parses bytes from outside with mutated inputs, and repeats all inputs that ever caused a
//! failure.

use holdfast_tests::fuzz::TARGETS;

/// Number of inputs for each target. They are the same in every run; the program `fuzz` searches for new ones.
const EACH: u64 = 20_000;

/// An input of the target `settings` takes ten times as long as one of any other.
const OF_SETTINGS: u64 = EACH / 20;

#[test]
fn mutated_inputs_cause_no_panic_or_timeout() {
    for target in TARGETS {
        let inputs = if target.name == "settings" { OF_SETTINGS } else { EACH };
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
