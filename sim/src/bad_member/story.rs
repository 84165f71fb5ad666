//! The course of a run: a cluster works, some members fall behind, the disks of others go bad, and all start again in
//! any order. An operator replaces those that stop.

use std::collections::BTreeMap;

use holdfast_core::Input;
use holdfast_core::storage::ledger::{self, Ledger};

use super::machine::Machine;
use super::mishap::{Copies, EarlyCopy, Mishap, damage_file};
use super::operator;
use super::require;
use super::world::{Clocks, RECOVERY_STEPS, SECOND, World};
use crate::rng::Rng;
use crate::small::{Outcome, Transcript};
use crate::world::boot::bootstrap;
use crate::world::disasters::restored;

/// Returns the mishaps of the run.
pub fn run(seed: u64, clocks: Clocks, transcript: &Transcript) -> Outcome<Vec<Mishap>> {
    let mut rng = Rng::new(seed);
    let size = *rng.pick(&[1, 3, 3, 3, 3, 3, 5, 5]);
    let grows = size > 1 && !Rng::named(seed, "growth").chance(0.7);
    World::run(size, rng, transcript, |world| {
        world.clocks = clocks;
        tell(world, seed, grows)
    })
}

fn tell(world: &mut World, seed: u64, grows: bool) -> Vec<Mishap> {
    let size = world.machines.len();
    let early = found_cluster(world, grows);
    if size == 1 || world.rng.chance(0.2) {
        repair_from_memory(world);
    }
    let copies = take_copies(world, early);
    live(world);

    // The last writes are only on a bare majority, to which the bad members belong.
    let order = shuffled(world);
    let minority = size / 2;
    let (lagging, writing) = order.split_at(if world.rng.chance(0.85) { minority } else { 0 });
    leave_behind(world, lagging);

    let bad_count = minority.min(world.rng.between(1, 2) as usize);
    let mishaps: BTreeMap<usize, Mishap> =
        writing[..bad_count].iter().map(|m| (*m, draw_mishap(&mut world.rng, grows))).collect();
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
    replace_stopped_members(world, &copies);
    mishaps.into_values().collect()
}

fn draw_mishap(rng: &mut Rng, has_grown: bool) -> Mishap {
    if has_grown && rng.chance(0.6) {
        return *rng.pick(&[Mishap::Empty, Mishap::EarlyCopy, Mishap::EarlyCopy]);
    }
    *rng.pick(&Mishap::COMMON)
}

/// Starts a new cluster, until all members have served clients for a while.
pub fn found_cluster(world: &mut World, grows: bool) -> Vec<EarlyCopy> {
    let mut early = Vec::new();
    if grows {
        early = grow_cluster(world);
    } else {
        for m in shuffled(world) {
            world.start(m);
            pause(world, 3);
        }
    }

    wait_for_all(world);
    live(world);
    early
}

/// One member founds the cluster, and the others join one by one, as under kubeadm.
fn grow_cluster(world: &mut World) -> Vec<EarlyCopy> {
    world.machines[0] = Machine::new(bootstrap(0, 1), &mut world.rng);
    world.start(0);
    world.pass(5 * SECOND);
    let mut early = vec![copy_early(world, 0)];

    for m in 1..world.machines.len() {
        world.machines[m].config.identity.cluster_id = world.machines[0].identity().cluster_id;
        operator::add_learner(world, m);
        pause(world, 3);

        early.push(copy_early(world, m));
        if world.rng.chance(0.4) {
            let earlier = world.rng.below(m as u64) as usize;
            early[earlier] = copy_early(world, earlier);
        }
        operator::promote(world, m);
    }
    early
}

fn copy_early(world: &World, m: usize) -> EarlyCopy {
    let node = world.node(m).expect("it is running");
    let is_alone = node.state().members.voters().all(|voter| voter.id == node.id());
    EarlyCopy { directory: world.machines[m].disk.clone(), is_alone }
}

pub fn wait_for_all(world: &mut World) {
    let all_serve = |world: &World| world.machines.iter().all(|machine| machine.is_serving());
    require!(
        "no_progress",
        "undamaged-cluster-works",
        world.pass_until(RECOVERY_STEPS, all_serve),
        "a cluster without damage does not work"
    );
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

fn take_copies(world: &mut World, early: Vec<EarlyCopy>) -> Copies {
    world.log(|| "the directories are copied".to_owned());
    let state = world.node(0).expect("all members run").state();
    let members = if early.is_empty() {
        world.machines[0].bootstrap.members()
    } else {
        state.members.iter().cloned().collect()
    };
    let backup = restored(state, members);
    Copies { directories: world.machines.iter().map(|machine| machine.disk.clone()).collect(), backup, early }
}

pub fn leave_behind(world: &mut World, lagging: &[usize]) {
    for m in lagging {
        world.cut_off.insert(*m);
        if world.rng.chance(0.5) {
            world.lose_power(*m);
        }
    }

    let count = *world.rng.pick(&[1, 1, 1, 5]);
    write(world, count);
}

/// Lets time pass until so many further writes are acknowledged.
pub fn write(world: &mut World, further: usize) {
    let count = world.clients.acknowledged.len() + further;
    let has_written = |world: &World| world.clients.acknowledged.len() >= count;
    require!(
        "no_progress",
        "majority-writes",
        world.pass_until(5 * RECOVERY_STEPS, has_written),
        "a majority accepts no writes"
    );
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
pub fn check_intact_members(world: &mut World) {
    world.log(|| "the faults end".to_owned());
    let intact: Vec<usize> = world.intact().collect();
    let count = world.clients.acknowledged.len();
    let all_work =
        |world: &World| world.clients.acknowledged.len() > count && intact.iter().all(|m| follows(world, *m));

    require!(
        "no_progress",
        "intact-members-work",
        world.pass_until(RECOVERY_STEPS, all_work),
        "the intact members do not work"
    );
    intact.iter().for_each(|m| read_all(world, *m));
}

/// Each bad member has stopped, or it recovers. It needs an operator only if another member is gone.
fn check_bad_members(world: &mut World, mishaps: &BTreeMap<usize, Mishap>) {
    world.unaware.clear();
    world.alone.clone().into_iter().for_each(|m| world.start(m));
    world.pass(3 * SECOND);

    for (&m, mishap) in mishaps {
        let has_ended = |world: &World| world.node(m).is_none();
        if mishap.is_final() {
            require!(
                "wiped",
                "bad-member-stops",
                world.pass_until(RECOVERY_STEPS, has_ended),
                "m{m} continues after {mishap:?}"
            );
            continue;
        }

        let is_settled = |world: &World| has_ended(world) || follows(world, m);
        if !world.pass_until(15 * SECOND, is_settled) && mishaps.len() > 1 {
            accept_loss(world, m);
        }
        require!(
            "no_progress",
            "bad-member-recovers",
            world.pass_until(RECOVERY_STEPS, is_settled),
            "m{m} does not recover from {mishap:?}"
        );
        if !has_ended(world) {
            read_all(world, m);
        }
    }
}

/// A new member on the same machine has all writes. If it is the first one's and loses its disk too, the flags of the
/// machine would found the cluster again, under the id of the replaced member.
fn replace_stopped_members(world: &mut World, copies: &Copies) {
    let stopped: Vec<usize> = world.bad.iter().copied().filter(|m| world.node(*m).is_none()).collect();
    for &m in &stopped {
        operator::replace(world, m);
        read_all(world, m);
    }

    if stopped.contains(&0) && copies.early.first().is_some_and(|copy| copy.is_alone) {
        world.lose_power(0);
        world.machines[0].joins = false;
        world.rng.pick(&[Mishap::Empty, Mishap::EarlyCopy]).strike(world, 0, copies);
        world.start(0);
        require!(
            "members",
            "replaced-member-stops",
            world.pass_until(5 * SECOND, |world| world.node(0).is_none()),
            "the replaced m0 continues"
        );
    }
}

pub fn accept_loss(world: &mut World, m: usize) {
    let machine = &mut world.machines[m];
    let contents = machine.disk.read(ledger::FILE).expect("a member that waits has a ledger");
    let doubt =
        Ledger::decode(contents.into()).expect("it is intact").doubt().expect("it has a doubt").clone();

    machine.process.as_mut().expect("it waits").inputs.push(Input::LossAccepted(doubt.id));
    world.log(|| format!("the operator accepts the loss of m{m}: {}", doubt.explanation));
}

pub fn follows(world: &World, m: usize) -> bool {
    world.machines[m].is_serving()
        && world.node(m).is_some_and(|node| node.gauges().has_leader && !node.is_in_doubt())
}

pub fn read_all(world: &mut World, m: usize) {
    let revisions: Vec<i64> = world.clients.acknowledged.keys().copied().collect();
    let count = world.clients.read_count + revisions.len() as u64;
    let process = world.machines[m].process.as_mut().expect("it serves");
    process.inputs.extend(revisions.into_iter().map(|revision| world.clients.read(revision)));

    let load = std::mem::take(&mut world.load);
    require!(
        "no_progress",
        "member-reads",
        world.pass_until(RECOVERY_STEPS, |world| world.clients.read_count >= count),
        "m{m} serves no reads"
    );
    world.load = load;
}

fn pause(world: &mut World, seconds_max: u64) {
    let steps = world.rng.below(seconds_max * SECOND);
    world.pass(steps);
}

pub fn shuffled(world: &mut World) -> Vec<usize> {
    let mut members: Vec<usize> = (0..world.machines.len()).collect();
    members.sort_by_cached_key(|_| world.rng.next());
    members
}
