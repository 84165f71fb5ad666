//! The planted bugs that scenarios name exist.

use holdfast_sim::workspace::workspace;
use holdfast_sim_tools::mutants::{Patch, Ring, check_names};

#[test]
fn every_mutant_named_by_a_scenario_exists() {
    let patches = Patch::read_all(&workspace().join(Ring::Core.patches())).expect("the patches are valid");
    let named_mutants = check_names(&workspace(), &patches).unwrap_or_else(|error| panic!("{error}"));
    assert!(named_mutants > 0, "some scenarios name mutants");
}
