//! The course of a run: a cluster works, some members fall behind, the disks of others go bad, and all start again in
//! any order.

use std::collections::BTreeMap;

use holdfast_core::FurtherInput;
use holdfast_core::ledger::{self, Ledger};
use holdfast_sim::rng::Rng;
use holdfast_sim::world::disasters::restored;

use crate::mishap::{Copies, Mishap, damage_file};
use crate::world::{SECOND, World};

/// The time within which members that can work must do so.
const RECOVERY_STEPS: u64 = 60 * SECOND;

/// Returns the mishaps of the run. Panics if a check fails.
pub fn run(seed: u64, is_verbose: bool) -> Vec<Mishap> {
    let mut rng = Rng::new(seed);
    let size = *rng.pick(&[1, 3, 3, 3, 3, 3, 5, 5]);
    let world = &mut found_cluster(size, rng, is_verbose);
    if size == 1 || world.rng.chance(0.2) {
        repair_from_memory(world);
    }
    let copies = take_copies(world);
    live(world);

    // The last writes are only on a bare majority, to which the bad members belong.
    let order = shuffled(world);
    let minority = size / 2;
    let (lagging, writing) = order.split_at(if world.rng.chance(0.85) { minority } else { 0 });
    leave_behind(world, lagging);

    let bad_count = minority.min(world.rng.between(1, 2) as usize);
    let mishaps: BTreeMap<usize, Mishap> =
        writing[..bad_count].iter().map(|m| (*m, *world.rng.pick(&Mishap::ALL))).collect();
    let is_blackout = world.rng.chance(0.6);
    for m in writing.iter().filter(|m| is_blackout || mishaps.contains_key(m)) {
        world.lose_power(*m);
    }
    mishaps.iter().for_each(|(m, mishap)| mishap.strike(world, *m, &copies));

    let returning: Vec<usize> =
        shuffled(world).into_iter().filter(|m| mishaps.get(m) != Some(&Mishap::Gone)).collect();
    if is_blackout && mishaps.len() == 1 && !lagging.is_empty() && Rng::named(seed, "together").chance(0.4) {
        lagging.iter().for_each(|m| world.lose_power(*m));
        world.holders.extend(writing);
        world.cut_off.clear();
        returning.iter().for_each(|m| world.start(*m));
    } else {
        start_in_disorder(world, &returning);
    }
    check_intact_members(world);
    check_bad_members(world, &mishaps);
    mishaps.into_values().collect()
}

/// A new cluster in which all members have served clients for a while.
pub fn found_cluster(size: usize, rng: Rng, is_verbose: bool) -> World {
    let mut world = World::new(size, rng, is_verbose);
    for m in shuffled(&mut world) {
        world.start(m);
        pause(&mut world, 3);
    }
    wait_for_all(&mut world);
    live(&mut world);
    world
}

fn wait_for_all(world: &mut World) {
    let all_serve = |world: &World| world.machines.iter().all(|machine| machine.is_serving());
    assert!(world.pass_until(RECOVERY_STEPS, all_serve), "a cluster without damage does not work");
    world.pass(2 * SECOND);
}

/// Ordinary times, with a power failure now and then.
fn live(world: &mut World) {
    pause(world, 20);
    while world.rng.chance(0.4) {
        let m = shuffled(world)[0];
        world.lose_power(m);
        pause(world, 2);
        world.start(m);
        wait_for_all(world);
    }
}

/// After one pass of the scrubber, a member with a damaged log counts as intact.
fn repair_from_memory(world: &mut World) {
    let m = shuffled(world)[0];
    world.log(|| format!("the log of m{m} is damaged"));
    damage_file(&mut world.machines[m].disk, "wal/", false, &mut world.rng);
    world.machines[m].scrub();
    world.pass(5 * SECOND);

    world.lose_power(m);
    world.start(m);
    wait_for_all(world);
}

fn take_copies(world: &mut World) -> Copies {
    world.log(|| "the directories are copied".to_owned());
    let state = world.node(0).expect("all members run").state();
    let backup = restored(state, world.machines[0].bootstrap.members());
    Copies { directories: world.machines.iter().map(|machine| machine.disk.clone()).collect(), backup }
}

fn leave_behind(world: &mut World, lagging: &[usize]) {
    for m in lagging {
        world.cut_off.insert(*m);
        if world.rng.chance(0.5) {
            world.lose_power(*m);
        }
    }

    let count = world.clients.acknowledged.len() + *world.rng.pick(&[1, 1, 1, 5]);
    let has_written = |world: &World| world.clients.acknowledged.len() >= count;
    assert!(world.pass_until(5 * RECOVERY_STEPS, has_written), "a majority accepts no writes");
}

/// Starts members at any distance in time and under partitions, and starts those again that have ended.
fn start_in_disorder(world: &mut World, returning: &[usize]) {
    for round in 0..2 {
        for m in returning {
            let cut_count = world.rng.below(world.machines.len() as u64 / 2 + 1) as usize;
            world.cut_off = shuffled(world).into_iter().take(cut_count).collect();
            if round > 0 && !world.machines[*m].is_forced && world.rng.chance(0.3) {
                // A member that has just learned of its loss gets the time to write that down.
                let cut_off = std::mem::replace(&mut world.cut_off, [*m].into());
                world.pass(SECOND / 4);
                world.lose_power(*m);
                world.cut_off = cut_off;
            }

            world.start(*m);
            let steps = *world.rng.pick(&[1, SECOND / 2, 4 * SECOND, 15 * SECOND]);
            world.pass(if round == 0 { steps } else { steps / 4 });
        }
    }
    world.cut_off.clear();
}

/// The intact members work without an operator, and have every acknowledged write.
fn check_intact_members(world: &mut World) {
    world.log(|| "the faults end".to_owned());
    let intact: Vec<usize> = (0..world.machines.len()).filter(|m| !world.bad.contains(m)).collect();
    let count = world.clients.acknowledged.len();
    let all_work =
        |world: &World| world.clients.acknowledged.len() > count && intact.iter().all(|m| follows(world, *m));

    assert!(world.pass_until(RECOVERY_STEPS, all_work), "the intact members do not work");
    intact.iter().for_each(|m| read_all(world, *m));
}

/// Each bad member has stopped, or it recovers. It needs an operator only if another member is gone.
fn check_bad_members(world: &mut World, mishaps: &BTreeMap<usize, Mishap>) {
    world.unaware.clear();
    world.pass(3 * SECOND);

    for (&m, mishap) in mishaps {
        let has_ended = |world: &World| world.node(m).is_none();
        if mishap.is_final() {
            assert!(world.pass_until(RECOVERY_STEPS, has_ended), "m{m} continues after {mishap:?}");
            continue;
        }

        let is_settled = |world: &World| has_ended(world) || follows(world, m);
        if !world.pass_until(15 * SECOND, is_settled) && mishaps.len() > 1 {
            accept_loss(world, m);
        }
        assert!(world.pass_until(RECOVERY_STEPS, is_settled), "m{m} does not recover from {mishap:?}");
        if !has_ended(world) {
            read_all(world, m);
        }
    }
}

fn accept_loss(world: &mut World, m: usize) {
    let machine = &mut world.machines[m];
    let contents = machine.disk.read(ledger::FILE).expect("a member that waits has a ledger");
    let doubt =
        Ledger::decode(contents.into()).expect("it is intact").doubt().expect("it has a doubt").clone();

    machine.process.as_mut().expect("it waits").node.pass(FurtherInput::LossAccepted(doubt.id));
    world.log(|| format!("the operator accepts the loss of m{m}: {}", doubt.explanation));
}

fn follows(world: &World, m: usize) -> bool {
    world.machines[m].is_serving()
        && world.node(m).is_some_and(|node| node.gauges().has_leader && !node.is_in_doubt())
}

fn read_all(world: &mut World, m: usize) {
    let revisions: Vec<i64> = world.clients.acknowledged.keys().copied().collect();
    let count = world.clients.read_count + revisions.len() as u64;
    let process = world.machines[m].process.as_mut().expect("it serves");
    process.inputs.extend(revisions.into_iter().map(|revision| world.clients.read(revision)));

    let load = std::mem::take(&mut world.load);
    assert!(
        world.pass_until(RECOVERY_STEPS, |world| world.clients.read_count >= count),
        "m{m} serves no reads"
    );
    world.load = load;
}

fn pause(world: &mut World, seconds_max: u64) {
    let steps = world.rng.below(seconds_max * SECOND);
    world.pass(steps);
}

fn shuffled(world: &mut World) -> Vec<usize> {
    let mut members: Vec<usize> = (0..world.machines.len()).collect();
    members.sort_by_cached_key(|_| world.rng.next());
    members
}
