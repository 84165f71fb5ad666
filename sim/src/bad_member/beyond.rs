//! Courses in which a loss may go unnoticed, or a majority has wrong data. Even then, no member may spread the harm.

use holdfast_core::storage::ledger;

use super::clients::Clients;
use super::mishap::directory_of_other_cluster;
use super::story::{check_intact_members, follows, found_cluster, read_all, write};
use super::volume::Lineage;
use super::world::{Clocks, RECOVERY_STEPS, SECOND, World};
use super::{hosts, operator, require};
use crate::disk::{DiskFaults, SimDisk};
use crate::rng::Rng;
use crate::small::{Outcome, Transcript};

/// Runs one of the courses.
pub fn run(seed: u64, clocks: Clocks, transcript: &Transcript) -> Outcome {
    let has_two_strangers = Rng::named(seed, "two strangers").chance(0.2);
    let size = if has_two_strangers { 5 } else { 3 };

    World::run(size, Rng::new(seed), transcript, |world| {
        world.clocks = clocks;
        if has_two_strangers {
            return meet_a_stranger_without_a_ledger(world);
        }
        if Rng::named(seed, "abandoned fork").chance(0.15) {
            return return_with_an_abandoned_fork(world);
        }
        if Rng::named(seed, "before the growth").chance(0.15) {
            return return_to_copies_from_before_the_growth(world);
        }
        if Rng::named(seed, "unknown leader").chance(0.2) {
            return return_to_a_copy_that_does_not_list_the_leader(world);
        }
        let courses = [forget_an_election, found_again_without_the_survivor, serve_alone_unnoticed];
        world.rng.pick(&courses)(world);
    })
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
    require!(
        "state_hash",
        "follower-has-same-data",
        !follows(world, intact) || hash(intact) == hash(lagging),
        "m{intact} serves other data"
    );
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
    require!("no_progress", "survivor-serves", follows(world, 0), "the last member does not serve");
}

/// The first member founds its cluster again while the others are down. Beside one of them, it does not start again.
fn serve_alone_unnoticed(world: &mut World) {
    found_cluster(world, true);
    (0..3).for_each(|m| world.lose_power(m));

    world.load = 0.0;
    world.bad.insert(0);
    start_empty(world, 0);
    require!(
        "no_progress",
        "empty-member-founds",
        world.pass_until(RECOVERY_STEPS, |world| follows(world, 0)),
        "a new cluster does not start"
    );
    world.lose_power(0);

    world.start(1);
    world.pass(SECOND);
    world.alone.insert(0);
    world.start(0);
    require!(
        "wiped",
        "witness-stops-founder",
        !world.pass_until(20 * SECOND, |world| follows(world, 0)),
        "m0 serves beside a witness"
    );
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
    require!(
        "identity",
        "stranger-stops",
        world.pass_until(RECOVERY_STEPS, |world| world.node(stranger).is_none()),
        "the stranger continues"
    );
}

/// A forced start was a mistake, and the two others have gone on. When its volume returns, they keep their writes.
fn return_with_an_abandoned_fork(world: &mut World) {
    found_cluster(world, false);
    world.bad.insert(0);
    world.cut_off.insert(0);
    world.stop(0);
    world.machines[0].is_forced = true;
    world.start(0);
    world.pass(5 * SECOND);
    world.stop(0);

    let fork = &mut world.machines[0];
    fork.is_forced = false;
    fork.has_no_clients = true;
    fork.lineage = Lineage::Earlier(0);
    world.cut_off.clear();
    write(world, 3);

    world.bad.extend([1, 2]);
    world.has_members_file = true;
    world.start(0);
    for m in [1, 2] {
        world.stop(m);
        hosts::pass(world, 8 * SECOND);
        hosts::start(world, m);
        hosts::pass(world, 8 * SECOND);
    }

    world.machines[0].is_switched_off = true;
    world.stop(0);
    hosts::pass(world, 20 * SECOND);
    [1, 2].into_iter().for_each(|m| read_all(world, m));
}

/// Two copies are a majority of the cluster as it was. If the others start late, the smaller side stops.
fn return_to_copies_from_before_the_growth(world: &mut World) {
    found_cluster(world, false);
    let copies = [0, 1].map(|m| world.machines[m].disk.clone());
    for _ in 0..2 {
        let m = world.add_machine();
        world.pass(6 * SECOND);
        operator::add_learner(world, m);
        operator::promote(world, m);
    }
    write(world, 1);

    (0..5).for_each(|m| world.lose_power(m));
    world.give_up_guarantee();
    for (m, copy) in copies.into_iter().enumerate() {
        world.machines[m].disk = copy;
        world.start(m);
    }
    let delay = *world.rng.pick(&[SECOND, 10 * SECOND]);
    world.pass(delay);
    (2..5).for_each(|m| world.start(m));
    world.pass(20 * SECOND);

    let leaders = (0..5).filter(|m| world.node(*m).is_some_and(|node| node.gauges().is_leader));
    let count = leaders.count();
    require!("election", "copies-form-one-cluster", count == 1, "the machines have {count} leaders");
}

/// The leader remembers what the member has acknowledged since the copy, and must learn that those entries are gone.
fn return_to_a_copy_that_does_not_list_the_leader(world: &mut World) {
    found_cluster(world, false);
    let copy = world.machines[0].disk.clone();
    let newcomer = world.add_machine();
    world.pass(6 * SECOND);
    operator::add_learner(world, newcomer);
    operator::promote(world, newcomer);
    operator::hand_over_to(world, newcomer);
    write(world, 1);

    world.lose_power(0);
    world.bad.insert(0);
    world.machines[0].disk = copy;
    world.start(0);
    require!(
        "no_progress",
        "copy-catches-up",
        world.pass_until(RECOVERY_STEPS, |world| follows(world, 0)),
        "m0 does not catch up"
    );
    read_all(world, 0);
}

fn start_empty(world: &mut World, m: usize) {
    world.machines[m].disk = SimDisk::new(world.rng.next(), DiskFaults::default());
    world.start(m);
}
