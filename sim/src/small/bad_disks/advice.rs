//! An operator who does what the verdicts say, and nothing else.
//!
//! The operator knows two things that no member can: which machines are gone for good, and which data is the right one
//! when a verdict says to check that.

use std::collections::BTreeSet;

use holdfast_core::verdict::{Grounds, Named, Reason, Remedy, Verdict};

use super::hosts;
use super::site::{RECOVERY_NS, STEP_NS, Site};
use super::story::accept_loss;
use super::volume::Lineage;
use crate::plan::SECOND;
use crate::small::member::Exit;
use crate::small::{Outcome, require};

/// The operator leaves the members this time before each step. The longest wait that ends by itself is shorter.
const PATIENCE_NS: u64 = 18 * SECOND;

/// A second process with one id connects in a moment, and one of the two stops about three seconds later.
const DUPLICATE_NS: u64 = 4 * SECOND;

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
pub fn follow_verdicts(site: &mut Site<'_>, size: usize) -> Outcome<(usize, Help)> {
    let mut help = Help::default();
    let members = site.originals();
    let mut gone: BTreeSet<usize> =
        members.iter().copied().filter(|m| site.hosts[*m].is_switched_off).collect();
    gone.retain(|_| site.cluster.rng.chance(0.6));

    // A machine that has the only data is not given up.
    let right = |site: &Site<'_>, gone: &BTreeSet<usize>| {
        let usable = members.iter().filter(|m| {
            !gone.contains(m) && !matches!(site.cluster.members[**m].exit, Some(Exit::Unreadable))
        });
        usable.map(|m| site.hosts[*m].lineage).max().unwrap_or(Lineage::Empty)
    };
    if right(site, &gone) == Lineage::Empty {
        gone.clear();
    }

    for step in 0.. {
        wait(site, &members)?;
        end_drills(site)?;
        let right = right(site, &gone);
        if let Some(endpoint) = serving_member(site, &members, right) {
            help.lost = members.iter().copied().filter(|m| site.hosts[*m].is_switched_off).collect();
            complete_cluster(site, endpoint, &members, (&gone, size), &mut help)?;
            return Ok((endpoint, help));
        }

        require!("no_progress", "advice-ends", step < STEPS_MAX, "the advice leads to no cluster");
        help.has_revived = true;
        if right == Lineage::Empty {
            begin_without_data(site, &members)?;
        } else {
            revive(site, &members, right, &mut gone)?;
        }
    }
    unreachable!("the steps are limited")
}

/// Lets time pass, unless all members work.
fn wait(site: &mut Site<'_>, members: &[usize]) -> Outcome {
    for _ in 0..PATIENCE_NS / SECOND {
        hosts::pass(site, SECOND)?;
        let has_copy = site.machines().any(|m| site.hosts[m].copy_of.is_some() && site.node(m).is_some());
        if !has_copy && members.iter().all(|m| is_in_cluster_of(site, *m, members[0])) {
            return Ok(());
        }
    }
    Ok(())
}

/// Where two processes with one id have a witness, one of them has stopped by now. The operator ends the copy, and
/// starts an original again that has come second.
fn end_drills(site: &mut Site<'_>) -> Outcome {
    for copy in site.machines() {
        let Some(original) = site.hosts[copy].copy_of else { continue };
        if site.node(copy).is_none() {
            continue;
        }

        let have_witness = |site: &Site<'_>| {
            site.machines().any(|m| {
                site.cluster.world.are_connected(m, original) && site.cluster.world.are_connected(m, copy)
            })
        };
        // A supervisor may just have started the original again.
        while have_witness(site)
            && site.cluster.now_ns() < site.cluster.members[original].started_ns + DUPLICATE_NS
        {
            site.pass(STEP_NS)?;
        }
        require!(
            "identity",
            "copy-or-original-stops",
            !have_witness(site),
            "m{original} and its copy both go on"
        );
        require!(
            "identity",
            "copy-displaces-nobody",
            site.node(original).is_some()
                || site.cluster.members[copy].started_ns <= site.cluster.members[original].started_ns
                || site.hosts[copy].is_lone_copy
                || !site.follows(copy),
            "the copy of m{original} has displaced it"
        );

        site.log(|| format!("the operator ends the copy of m{original}"));
        site.cluster.stop(copy);
        site.pass(3 * SECOND)?;
        hosts::start(site, original)?;
        hosts::pass(site, PATIENCE_NS)?;
    }
    Ok(())
}

/// A voter of the best cluster that serves the right data. A majority that was restored counts as right.
fn serving_member(site: &Site<'_>, members: &[usize], right: Lineage) -> Option<usize> {
    let is_candidate = |m: &usize| {
        let is_leader = site.leads(*m);
        let lineage = site.hosts[*m].lineage;
        is_leader && site.follows(*m) && (lineage >= right.min(Lineage::Restored))
    };
    let rank = |m: &usize| {
        let follower_count = members.iter().filter(|other| is_in_cluster_of(site, **other, *m)).count();
        (site.hosts[*m].lineage, follower_count)
    };
    members.iter().copied().filter(is_candidate).max_by_key(rank)
}

fn is_in_cluster_of(site: &Site<'_>, m: usize, other: usize) -> bool {
    site.follows(m) && (m == other || site.cluster.world.are_connected(m, other))
}

fn grounds_of<'a>(site: &'a Site<'_>, m: usize) -> Option<&'a Grounds> {
    match (site.node(m), &site.cluster.members[m].exit) {
        (Some(node), _) => node.verdict().grounds(),
        (None, Some(Exit::Stopped(verdict))) => verdict.grounds(),
        (None, _) => None,
    }
}

fn machine_of(site: &Site<'_>, member: &Named) -> Option<usize> {
    site.machines().find(|m| site.cluster.id(*m) == member.id)
}

/// Takes the step that a member with the right data names.
fn revive(site: &mut Site<'_>, members: &[usize], right: Lineage, gone: &mut BTreeSet<usize>) -> Outcome {
    // Members without the right data can still name a machine that is off.
    let named = members.iter().filter_map(|m| grounds_of(site, *m)).flat_map(|it| &it.next_step.start);
    let mut to_start: BTreeSet<usize> = named.filter_map(|member| machine_of(site, member)).collect();
    let holders: Vec<usize> = members.iter().copied().filter(|m| site.hosts[*m].lineage == right).collect();
    if holders.iter().all(|m| site.node(*m).is_none()) {
        to_start.extend(&holders);
    }
    to_start.retain(|m| site.hosts[*m].is_switched_off && !gone.contains(m));
    if !to_start.is_empty() {
        for m in to_start {
            site.log(|| format!("the operator starts m{m}"));
            site.hosts[m].is_switched_off = false;
            hosts::start(site, m)?;
        }
        return Ok(());
    }

    // The advice of a member that runs is the newest. One that has stopped leads on only if it names the others' data.
    let remedy_of = |m: &usize| grounds_of(site, *m).and_then(|grounds| grounds.next_step.remedy.clone());
    let running = holders.iter().filter(|m| site.node(**m).is_some());
    match running.filter_map(remedy_of).find(|remedy| *remedy != Remedy::Replace) {
        Some(Remedy::AcceptLoss(named)) => {
            let waiting: Vec<usize> = named.iter().filter_map(|member| machine_of(site, member)).collect();
            waiting.into_iter().for_each(|m| accept_loss(site, m));
        }
        Some(Remedy::Force(newest)) => force(site, machine_of(site, &newest).expect("it runs"))?,
        Some(Remedy::Choose(_)) => gone.extend(stop_wrong_side(site, members, right)),
        Some(other) => {
            require!(
                "no_progress",
                "advice-can-be-followed",
                false,
                "no cluster serves, and the advice is to {other}"
            );
        }
        None => {
            gone.extend(stop_wrong_side(site, members, right));
            restart_holders(site, &holders)?;
        }
    }
    Ok(())
}

/// A member that has served clients names no step. Its status refers to the manual, which has one member restarted or
/// forced. One that has stopped says to check the data of the others.
fn restart_holders(site: &mut Site<'_>, holders: &[usize]) -> Outcome {
    for &m in holders {
        let is_waiting = site.node(m).is_some() && !site.is_serving(m);
        let is_stuck =
            is_waiting && site.cluster.members[m].started_ns + PATIENCE_NS / 2 < site.cluster.now_ns();
        require!(
            "no_progress",
            "wait-has-next-step",
            !is_stuck,
            "m{m} waits without a next step: {:?}",
            grounds_of(site, m)
        );
    }

    for &m in holders {
        if !site.hosts[m].is_switched_off {
            site.log(|| format!("the operator restarts m{m}"));
            site.cluster.stop(m);
            hosts::start(site, m)?;
        }
    }
    Ok(())
}

fn force(site: &mut Site<'_>, m: usize) -> Outcome {
    site.log(|| format!("the operator forces m{m}"));
    // The manual has all others stopped first.
    for other in site.machines() {
        site.cluster.stop(other);
        site.hosts[other].is_switched_off |= !site.has_members_file;
    }

    site.cluster.machine_mut(m).flags.is_forced = true;
    site.hosts[m].is_switched_off = false;
    hosts::start(site, m)?;
    require!("recovery", "advised-force-starts", site.node(m).is_some(), "m{m} cannot be forced");
    Ok(())
}

/// Returns the machines that were stopped.
fn stop_wrong_side(site: &mut Site<'_>, members: &[usize], right: Lineage) -> Vec<usize> {
    let is_wrong = |m: &usize| {
        let host = &site.hosts[*m];
        host.lineage != right && !host.awaits_admission
    };
    let wrong: Vec<usize> = members.iter().copied().filter(is_wrong).collect();

    for &m in &wrong {
        site.log(|| format!("the operator stops m{m}"));
        site.hosts[m].is_switched_off = true;
        site.cluster.stop(m);
    }
    wrong
}

/// All data is lost or unreadable, so the cluster is installed again.
fn begin_without_data(site: &mut Site<'_>, members: &[usize]) -> Outcome {
    site.log(|| "the operator begins a new cluster".to_owned());
    members.iter().for_each(|m| hosts::move_data_away(site, *m));

    for &m in members {
        if !site.cluster.machine(m).joins {
            site.hosts[m].awaits_admission = false;
            site.start(m)?;
        }
    }
    Ok(())
}

/// Starts the machines that are off, and replaces each member that does not work with `endpoint`.
fn complete_cluster(
    site: &mut Site<'_>,
    endpoint: usize,
    members: &[usize],
    (gone, size): (&BTreeSet<usize>, usize),
    help: &mut Help,
) -> Outcome {
    let mut replace = |site: &mut Site<'_>, m: usize| {
        site.log(|| format!("the operator replaces m{m}"));
        help.replaced_count += 1;
        help.replaced_voter_count += usize::from(m < size);
        site.cluster.mark_bad(m);
        hosts::move_data_away(site, m);
    };
    gone.iter().for_each(|m| replace(site, *m));

    for &m in members {
        if std::mem::take(&mut site.hosts[m].is_switched_off) {
            hosts::start(site, m)?;
        }
    }

    // A member that cannot follow the new leader finds that out with the next introductions.
    hosts::pass(site, 3 * SECOND)?;

    let is_complete = |site: &Site<'_>| {
        let has_its_role =
            |m: usize| site.node(m).is_some_and(|node| node.gauges().is_learner == (m >= size));
        members.iter().all(|m| is_in_cluster_of(site, *m, endpoint) && (has_its_role(*m) || *m == endpoint))
    };
    let mut waited_ns = 0;
    while !is_complete(site) {
        waited_ns += SECOND;
        require!(
            "no_progress",
            "advice-completes-cluster",
            waited_ns <= 3 * RECOVERY_NS,
            "the advice does not complete the cluster"
        );
        require!(
            "no_progress",
            "revived-member-goes-on",
            site.is_serving(endpoint),
            "m{endpoint} has served, and then stopped"
        );

        if waited_ns.is_multiple_of(PATIENCE_NS) {
            for &m in members {
                if needs_replacement(site, m, endpoint)? {
                    replace(site, m);
                }
            }
        }
        hosts::change_members(site, endpoint, false)?;
        hosts::pass(site, SECOND)?;
    }
    Ok(())
}

fn needs_replacement(site: &Site<'_>, m: usize, endpoint: usize) -> Outcome<bool> {
    if site.hosts[m].awaits_admission || is_in_cluster_of(site, m, endpoint) {
        return Ok(false);
    }

    Ok(match (site.node(m).map(|node| node.verdict()), &site.cluster.members[m].exit) {
        // It has other data, and reports the cluster that it refuses.
        (Some(Verdict::Serve { .. }), _) => site.is_serving(m),
        (Some(verdict), _) => verdict.grounds().is_some_and(|grounds| {
            !site.cluster.world.are_connected(m, endpoint)
                || grounds.next_step.remedy == Some(Remedy::Replace)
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
    })
}
