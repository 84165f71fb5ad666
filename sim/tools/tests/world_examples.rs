//! Wrong observations for the checks of the world. In each example a cluster of three members has settled, and then one
//! message, log or state is not as it must be.
//!
//! Planted faults (`PlantedFault`) test whole runs. Here each condition of a check can be tested alone.

mod logs;
mod members;
mod raft;
mod reasons;
mod reports;
mod service;
mod turns;

use std::panic::AssertUnwindSafe;

use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::world::World;

/// Entries in the log when an example begins.
const ENTRIES_MIN: usize = 24;

/// A change of a settled cluster, and the check that must notice it.
#[derive(Clone, Copy)]
pub struct WorldExample {
    pub name: &'static str,
    /// `None`: the change is allowed.
    pub refused_by: Option<&'static str>,
    play: fn(&mut World),
}

fn valid(name: &'static str, play: fn(&mut World)) -> WorldExample {
    WorldExample { name, refused_by: None, play }
}

fn refused(check: &'static str, name: &'static str, play: fn(&mut World)) -> WorldExample {
    WorldExample { name, refused_by: Some(check), play }
}

impl WorldExample {
    /// Returns all examples.
    pub fn all() -> Vec<WorldExample> {
        [
            logs::examples(),
            raft::examples(),
            members::examples(),
            reasons::examples(),
            service::examples(),
            turns::examples(),
            reports::examples(),
        ]
        .concat()
    }

    /// The check that notices the change, and its message. A panic counts as a check, too.
    pub fn violation(&self) -> Option<(&'static str, String)> {
        let mut world = settled();
        let play = || (self.play)(&mut world);
        match std::panic::catch_unwind(AssertUnwindSafe(play)) {
            Ok(()) => world.env.failed.map(|violation| (violation.check, violation.what)),
            Err(panic) => Some(("panic", holdfast_sim::threads::panic_message(&*panic))),
        }
    }
}

/// A cluster that has a leader, and whose members have applied and written the whole log.
fn settled() -> World {
    let mut plan = Plan::draw_sized(2, Profile::NoFaults, 3);
    (plan.settings.auto_compaction, plan.auth, plan.streams.count) = (None, None, 1);
    (plan.network.keeps_order, plan.network.loss, plan.clients.value_bytes_max) = (true, 0.0, 10);
    // Members record their revisions, and their clocks are right.
    plan.clocks.wall_wrong = f64::MIN_POSITIVE;
    let mut world = World::new(plan, false);
    world.schedule_first_events();
    world.process_events_until(|world| {
        let last = world.env.history.log.len();
        let is_settled = |m: usize| {
            let log = &world.checks.logs[m];
            let applied = world.checks.statuses[m].applied;
            applied == last as u64 && log.last() == applied && log.is_durable(applied)
        };
        last >= ENTRIES_MIN && world.checks.leader().is_some() && (0..3).all(is_settled)
    });
    assert_eq!(world.env.failed, None, "the cluster settles");
    world
}

fn leader(world: &World) -> usize {
    world.checks.leader().expect("the cluster has settled")
}

fn follower(world: &World) -> usize {
    (leader(world) + 1) % 3
}

/// The last entry of all logs.
fn last_index(world: &World) -> u64 {
    world.env.history.log.len() as u64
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
