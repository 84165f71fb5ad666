//! The scenarios of docs/use/replay.md, which `new` writes out.

use std::path::Path;

use holdfast_scenarios::ReadyScenario;
use holdfast_sim::scenario::Scenario;

macro_rules! guide {
    ($($name:literal),* $(,)?) => {
        [$(ReadyScenario { name: $name, text: include_str!(concat!("../../../scenarios/guide/", $name, ".toml")) }),*]
    };
}

pub const SCENARIOS: [ReadyScenario; 6] = guide![
    "isolated-leader",
    "timed-out-write",
    "two-clusters",
    "fast-clock",
    "paused-holder",
    "lease-through-elections",
];

pub fn find(name: &str) -> Option<Scenario> {
    let ready = SCENARIOS.iter().find(|ready| ready.name == name)?;
    let scenario = Scenario::parse(&Path::new(name).with_extension("toml"), ready.text.to_owned());
    Some(scenario.expect("a test reads all of them"))
}
