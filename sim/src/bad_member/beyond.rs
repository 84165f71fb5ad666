//! Courses in which a loss may go unnoticed, or a majority has wrong data. Even then, no member may spread the harm.

use holdfast_core::ledger;

use super::clients::Clients;
use super::mishap::directory_of_other_cluster;
use super::operator;
use super::story::{check_intact_members, follows, found_cluster, write};
use super::world::{RECOVERY_STEPS, SECOND, World};
use crate::disk::{DiskFaults, SimDisk};
use crate::rng::Rng;

/// Runs one of the courses. Panics if a check fails.
pub fn run(seed: u64, is_verbose: bool) {
    if Rng::named(seed, "two strangers").chance(0.2) {
        return meet_a_stranger_without_a_ledger(&mut World::new(5, Rng::new(seed), is_verbose));
    }

    let world = &mut World::new(3, Rng::new(seed), is_verbose);
    let courses = [forget_an_election, found_again_without_the_survivor, serve_alone_unnoticed];
    world.rng.pick(&courses)(world);
}

/// A term gets two leaders. The member with the entries of the first one must not serve them as those of the second.
fn forget_an_election(world: &mut World) {
    found_cluster(world, false);
    let leads = |m: &usize| world.node(*m).is_some_and(|node| node.gauges().is_leader);
    let lagging = (0..3).find(leads).expect("the cluster works");
    let [forgetful, intact] = [1, 2].map(|distance| (lagging + distance) % 3);

    world.lose_power(lagging);
    let copy = world.machines[forgetful].disk.clone();
    write(world, 3);
    world.lose_power(forgetful);
    world.lose_power(intact);
    world.machines[forgetful].disk = copy;

    world.clients = Clients::default();
    world.bad.insert(intact);
    world.start(forgetful);
    world.start(lagging);
    write(world, 3);

    world.start(intact);
    world.load = 0.0;
    world.pass(15 * SECOND);
    let hash = |m: usize| world.node(m).map(|node| node.state().hash());
    assert!(!follows(world, intact) || hash(intact) == hash(lagging), "m{intact} serves other data");
}

/// The machines of removed members are emptied, and start with their old flags. The last member ignores them.
fn found_again_without_the_survivor(world: &mut World) {
    found_cluster(world, false);
    for m in [1, 2] {
        world.bad.insert(m);
        operator::remove(world, m);
        world.pass(5 * SECOND);
    }
    (0..3).for_each(|m| world.lose_power(m));

    world.load = 0.0;
    for m in [1, 2] {
        start_empty(world, m);
    }
    world.pass(10 * SECOND);
    world.start(0);
    world.pass(15 * SECOND);
    assert!(follows(world, 0), "the last member does not serve");
}

/// The first member founds its cluster again while the others are down. Beside one of them, it does not start again.
fn serve_alone_unnoticed(world: &mut World) {
    found_cluster(world, true);
    (0..3).for_each(|m| world.lose_power(m));

    world.load = 0.0;
    world.bad.insert(0);
    start_empty(world, 0);
    assert!(world.pass_until(RECOVERY_STEPS, |world| follows(world, 0)), "a new cluster does not start");
    world.lose_power(0);

    world.start(1);
    world.pass(SECOND);
    world.alone.insert(0);
    world.start(0);
    assert!(!world.pass_until(20 * SECOND, |world| follows(world, 0)), "m0 serves beside a witness");
}

/// One member has lost its ledger, and another has the directory of an earlier cluster. With a third one that lags,
/// they would be a majority without the last write.
fn meet_a_stranger_without_a_ledger(world: &mut World) {
    let [forgetful, lagging, stranger] = [0, 1, 2];
    world.machines[forgetful].config.limits.checkpoint_log_bytes_min = 32 << 10;
    found_cluster(world, false);
    world.pass(20 * SECOND);

    world.cut_off.extend([forgetful, lagging]);
    write(world, 1);
    (0..5).for_each(|m| world.lose_power(m));

    world.bad.extend([forgetful, stranger]);
    world.machines[forgetful].disk.remove(ledger::FILE).expect("it has met others");
    world.machines[stranger].disk = directory_of_other_cluster(5, stranger, false, &mut world.rng);
    world.cut_off.clear();
    (0..3).for_each(|m| world.start(m));
    world.pass(20 * SECOND);

    (3..5).for_each(|m| world.start(m));
    check_intact_members(world);
    assert!(
        world.pass_until(RECOVERY_STEPS, |world| world.node(stranger).is_none()),
        "the stranger continues"
    );
}

fn start_empty(world: &mut World, m: usize) {
    world.machines[m].disk = SimDisk::new(world.rng.next(), DiskFaults::default());
    world.start(m);
}
