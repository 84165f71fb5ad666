//! Small histories written by hand: the checks accept the correct ones, and the right check refuses each of the others.

use holdfast_sim::world::examples::WorldExample;
use holdfast_sim_tools::examples::Example;

#[test]
fn every_example_gets_the_right_verdict() {
    let wrong: Vec<String> = Example::all()
        .iter()
        .filter_map(|example| {
            let Example { name, checker, refused_by, .. } = example;
            let violation = example.violation();
            let is_right = violation.as_ref().map(|(check, _)| *check) == *refused_by;
            (!is_right).then(|| format!("{checker:?}: {name}: {violation:?}, not {refused_by:?}\n"))
        })
        .collect();
    assert!(wrong.is_empty(), "{} examples get a wrong verdict:\n{}", wrong.len(), wrong.concat());
}

#[test]
fn the_world_notices_every_wrong_observation() {
    let wrong: Vec<String> = WorldExample::all()
        .iter()
        .filter_map(|example| {
            let WorldExample { name, refused_by, .. } = example;
            let violation = example.violation();
            let is_right = violation.as_ref().map(|(check, _)| *check) == *refused_by;
            (!is_right).then(|| format!("{name}: {violation:?}, not {refused_by:?}\n"))
        })
        .collect();
    assert!(wrong.is_empty(), "{} examples get a wrong verdict:\n{}", wrong.len(), wrong.concat());
}
