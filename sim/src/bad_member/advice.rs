//! An operator who does what the verdicts say, and nothing else.
//!
//! The operator knows two things that no member can: which machines are gone for good, and which data is the right one
//! when a verdict says to check that.

use std::collections::BTreeSet;

use holdfast_core::verdict::{Grounds, Named, Reason, Remedy, Verdict};

use super::hosts;
use super::machine::Exit;
use super::story::{accept_loss, follows};
use super::volume::Lineage;
use super::world::{RECOVERY_STEPS, SECOND, World};
use super::{fail, require};

/// The operator leaves the members this time before each step. The longest wait that ends by itself is shorter.
const PATIENCE_STEPS: u64 = 18 * SECOND;

/// A second process with one id connects in a moment, and one of the two stops about three seconds later.
const DUPLICATE_STEPS: u64 = 4 * SECOND;

/// A cluster that needs more steps counts as a dead end.
const STEPS_MAX: usize = 8;

/// What the operator had to do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Help {
    /// Whether no cluster with the right data served without a step.
    pub has_revived: bool,
    /// The members that had to be replaced or added again, and the voters among them.
    pub replaced_count: usize,
    pub replaced_voter_count: usize,
    /// The machines that were still off when the cluster served.
    pub lost: BTreeSet<usize>,
}

/// Leads to one cluster with all machines in it. Returns one of its members. `size`: the number of voters.
pub fn follow_verdicts(world: &mut World, size: usize) -> (usize, Help) {
    let mut help = Help::default();
    let members: Vec<usize> =
        (0..world.machines.len()).filter(|m| world.machines[*m].copy_of.is_none()).collect();
    let mut gone: BTreeSet<usize> =
        members.iter().copied().filter(|m| world.machines[*m].is_switched_off).collect();
    gone.retain(|_| world.rng.chance(0.6));

    // A machine that has the only data is not given up.
    let right = |world: &World, gone: &BTreeSet<usize>| {
        let usable = members
            .iter()
            .filter(|m| !gone.contains(m) && !matches!(world.machines[**m].exit, Some(Exit::Unreadable)));
        usable.map(|m| world.machines[*m].lineage).max().unwrap_or(Lineage::Empty)
    };
    if right(world, &gone) == Lineage::Empty {
        gone.clear();
    }

    for step in 0.. {
        wait(world, &members);
        end_drills(world);
        let right = right(world, &gone);
        if let Some(endpoint) = serving_member(world, &members, right) {
            help.lost = members.iter().copied().filter(|m| world.machines[*m].is_switched_off).collect();
            complete_cluster(world, endpoint, &members, (&gone, size), &mut help);
            return (endpoint, help);
        }

        require!("no_progress", "advice-ends", step < STEPS_MAX, "the advice leads to no cluster");
        help.has_revived = true;
        if right == Lineage::Empty {
            begin_without_data(world, &members);
        } else {
            revive(world, &members, right, &mut gone);
        }
    }
    unreachable!("the steps are limited")
}

/// Lets time pass, unless all members work.
fn wait(world: &mut World, members: &[usize]) {
    for _ in 0..PATIENCE_STEPS / SECOND {
        hosts::pass(world, SECOND);
        let has_copy =
            world.machines.iter().any(|machine| machine.copy_of.is_some() && machine.process.is_some());
        if !has_copy && members.iter().all(|m| is_in_cluster_of(world, *m, members[0])) {
            return;
        }
    }
}

/// Where two processes with one id have a witness, one of them has stopped by now. The operator ends the copy, and
/// starts an original again that has come second.
fn end_drills(world: &mut World) {
    for copy in 0..world.machines.len() {
        let Some(original) = world.machines[copy].copy_of else { continue };
        if world.node(copy).is_none() {
            continue;
        }

        let have_witness = |world: &World| {
            (0..world.machines.len())
                .any(|m| world.are_connected(m, original) && world.are_connected(m, copy))
        };
        // A supervisor may just have started the original again.
        while have_witness(world) && world.step < world.started_at[&original] + DUPLICATE_STEPS {
            world.pass(1);
        }
        require!(
            "identity",
            "copy-or-original-stops",
            !have_witness(world),
            "m{original} and its copy both go on"
        );
        require!(
            "identity",
            "copy-displaces-nobody",
            world.machines[original].process.is_some()
                || world.started_at[&copy] <= world.started_at[&original]
                || world.lone_copies.contains(&copy)
                || !follows(world, copy),
            "the copy of m{original} has displaced it"
        );

        world.log(|| format!("the operator ends the copy of m{original}"));
        world.stop(copy);
        world.pass(3 * SECOND);
        hosts::start(world, original);
        hosts::pass(world, PATIENCE_STEPS);
    }
}

/// A voter of the best cluster that serves the right data. A majority that was restored counts as right.
fn serving_member(world: &World, members: &[usize], right: Lineage) -> Option<usize> {
    let is_candidate = |m: &usize| {
        let is_leader = world.node(*m).is_some_and(|node| node.gauges().is_leader);
        let lineage = world.machines[*m].lineage;
        is_leader && follows(world, *m) && (lineage >= right.min(Lineage::Restored))
    };
    let rank = |m: &usize| {
        let follower_count = members.iter().filter(|other| is_in_cluster_of(world, **other, *m)).count();
        (world.machines[*m].lineage, follower_count)
    };
    members.iter().copied().filter(is_candidate).max_by_key(rank)
}

fn is_in_cluster_of(world: &World, m: usize, other: usize) -> bool {
    follows(world, m) && (m == other || world.are_connected(m, other))
}

fn grounds_of(world: &World, m: usize) -> Option<&Grounds> {
    match (world.node(m), &world.machines[m].exit) {
        (Some(node), _) => node.verdict().grounds(),
        (None, Some(Exit::Stopped(verdict))) => verdict.grounds(),
        (None, _) => None,
    }
}

fn machine_of(world: &World, member: &Named) -> Option<usize> {
    world.machines.iter().position(|machine| machine.listed_id == member.id)
}

/// Takes the step that a member with the right data names.
fn revive(world: &mut World, members: &[usize], right: Lineage, gone: &mut BTreeSet<usize>) {
    // Members without the right data can still name a machine that is off.
    let named = members.iter().filter_map(|m| grounds_of(world, *m)).flat_map(|it| &it.next_step.start);
    let mut to_start: BTreeSet<usize> = named.filter_map(|member| machine_of(world, member)).collect();
    let holders: Vec<usize> =
        members.iter().copied().filter(|m| world.machines[*m].lineage == right).collect();
    if holders.iter().all(|m| world.node(*m).is_none()) {
        to_start.extend(&holders);
    }
    to_start.retain(|m| world.machines[*m].is_switched_off && !gone.contains(m));
    if !to_start.is_empty() {
        for m in to_start {
            world.log(|| format!("the operator starts m{m}"));
            world.machines[m].is_switched_off = false;
            hosts::start(world, m);
        }
        return;
    }

    // The advice of a member that runs is the newest. One that has stopped leads on only if it names the others' data.
    let remedy_of = |m: &usize| grounds_of(world, *m).and_then(|grounds| grounds.next_step.remedy.clone());
    let running = holders.iter().filter(|m| world.node(**m).is_some());
    match running.filter_map(remedy_of).find(|remedy| *remedy != Remedy::Replace) {
        Some(Remedy::AcceptLoss(named)) => {
            let waiting: Vec<usize> = named.iter().filter_map(|member| machine_of(world, member)).collect();
            waiting.into_iter().for_each(|m| accept_loss(world, m));
        }
        Some(Remedy::Force(newest)) => force(world, machine_of(world, &newest).expect("it runs")),
        Some(Remedy::Choose(_)) => gone.extend(stop_wrong_side(world, members, right)),
        Some(other) => {
            fail!("no_progress", "advice-can-be-followed", "no cluster serves, and the advice is to {other}")
        }
        None => {
            gone.extend(stop_wrong_side(world, members, right));
            restart_holders(world, &holders);
        }
    }
}

/// A member that has served clients names no step. Its status refers to the manual, which has one member restarted or
/// forced. One that has stopped says to check the data of the others.
fn restart_holders(world: &mut World, holders: &[usize]) {
    for &m in holders {
        let is_waiting = world.node(m).is_some() && !world.machines[m].is_serving();
        let is_stuck = is_waiting && world.started_at[&m] + PATIENCE_STEPS / 2 < world.step;
        require!(
            "no_progress",
            "wait-has-next-step",
            !is_stuck,
            "m{m} waits without a next step: {:?}",
            grounds_of(world, m)
        );
    }

    for &m in holders {
        if !world.machines[m].is_switched_off {
            world.log(|| format!("the operator restarts m{m}"));
            world.stop(m);
            hosts::start(world, m);
        }
    }
}

fn force(world: &mut World, m: usize) {
    world.log(|| format!("the operator forces m{m}"));
    // The manual has all others stopped first.
    for other in 0..world.machines.len() {
        world.stop(other);
        world.machines[other].is_switched_off |= !world.has_members_file;
    }

    world.machines[m].is_forced = true;
    world.machines[m].is_switched_off = false;
    hosts::start(world, m);
    require!("recovery", "advised-force-starts", world.node(m).is_some(), "m{m} cannot be forced");
}

/// Returns the machines that were stopped.
fn stop_wrong_side(world: &mut World, members: &[usize], right: Lineage) -> Vec<usize> {
    let is_wrong = |m: &usize| {
        let machine = &world.machines[*m];
        machine.lineage != right && !machine.awaits_admission
    };
    let wrong: Vec<usize> = members.iter().copied().filter(is_wrong).collect();

    for &m in &wrong {
        world.log(|| format!("the operator stops m{m}"));
        world.machines[m].is_switched_off = true;
        world.stop(m);
    }
    wrong
}

/// All data is lost or unreadable, so the cluster is installed again.
fn begin_without_data(world: &mut World, members: &[usize]) {
    world.log(|| "the operator begins a new cluster".to_owned());
    members.iter().for_each(|m| hosts::move_data_away(world, *m));

    for &m in members {
        let machine = &mut world.machines[m];
        if m < machine.bootstrap.members.len() && machine.config.identity.member_id == machine.listed_id {
            machine.awaits_admission = false;
            world.start(m);
        }
    }
}

/// Starts the machines that are off, and replaces each member that does not work with `endpoint`.
fn complete_cluster(
    world: &mut World,
    endpoint: usize,
    members: &[usize],
    (gone, size): (&BTreeSet<usize>, usize),
    help: &mut Help,
) {
    let mut replace = |world: &mut World, m: usize| {
        world.log(|| format!("the operator replaces m{m}"));
        help.replaced_count += 1;
        help.replaced_voter_count += usize::from(m < size);
        world.bad.insert(m);
        hosts::move_data_away(world, m);
    };
    gone.iter().for_each(|m| replace(world, *m));

    for &m in members {
        if std::mem::take(&mut world.machines[m].is_switched_off) {
            hosts::start(world, m);
        }
    }

    // A member that cannot follow the new leader finds that out with the next introductions.
    hosts::pass(world, 3 * SECOND);

    let is_complete = |world: &World| {
        let has_its_role =
            |m: usize| world.node(m).is_some_and(|node| node.gauges().is_learner == (m >= size));
        members.iter().all(|m| is_in_cluster_of(world, *m, endpoint) && (has_its_role(*m) || *m == endpoint))
    };
    for second in 0..3 * RECOVERY_STEPS / SECOND {
        if is_complete(world) {
            return;
        }
        require!(
            "no_progress",
            "revived-member-goes-on",
            world.machines[endpoint].is_serving(),
            "m{endpoint} has served, and then stopped"
        );

        if (second + 1) % (PATIENCE_STEPS / SECOND) == 0 {
            for &m in members {
                if needs_replacement(world, m, endpoint) {
                    replace(world, m);
                }
            }
        }
        hosts::change_members(world, endpoint, false);
        hosts::pass(world, SECOND);
    }
    fail!("no_progress", "advice-completes-cluster", "the advice does not complete the cluster");
}

fn needs_replacement(world: &World, m: usize, endpoint: usize) -> bool {
    let machine = &world.machines[m];
    if machine.awaits_admission || is_in_cluster_of(world, m, endpoint) {
        return false;
    }

    match (world.node(m).map(|node| node.verdict()), &machine.exit) {
        // It has other data, and reports the cluster that it refuses.
        (Some(Verdict::Serve { .. }), _) => machine.is_serving(),
        (Some(verdict), _) => verdict.grounds().is_some_and(|grounds| {
            !world.are_connected(m, endpoint) || grounds.next_step.remedy == Some(Remedy::Replace)
        }),
        (None, Some(Exit::Stopped(Verdict::Stop(grounds)))) => {
            require!(
                "identity",
                "original-stays",
                !matches!(grounds.reason, Reason::Duplicate { .. }),
                "m{m} has given way to its copy"
            );
            true
        }
        (None, _) => true,
    }
}
