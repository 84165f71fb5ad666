//! Recovery from 50,000 crash states of log and checkpoints.

use holdfast_sim::crash_states::check_crash_states;

#[test]
fn recovery_is_correct_on_fifty_thousand_crash_states() {
    let base = holdfast_sim::seeds::base();
    let report = check_crash_states(base, 50_000).unwrap_or_else(|failure| panic!("{failure:?}"));
    println!("{report:?}");
    assert!(report.checkpoints > 100, "{report:?}");
    assert!(report.segments_reclaimed > 20, "{report:?}");
    assert!(report.tails_dropped > 100, "{report:?}");
    assert!(report.flips_refused > 100, "{report:?}");
}
