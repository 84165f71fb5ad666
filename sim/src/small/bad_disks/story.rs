//! The course of a run: a cluster works, some members fall behind, the disks of others go bad, and all start again in
//! any order. An operator replaces those that stop.

use std::collections::BTreeMap;

use holdfast_core::internal::lineage::Numbering;
use holdfast_core::storage::ledger::Ledger;
use holdfast_core::{Input, Request};

use super::mishap::{Copies, EarlyCopy, Mishap, damage_file};
use super::operator;
use super::site::{RECOVERY_NS, STEP_NS, Site};
use crate::plan::SECOND;
use crate::rng::Rng;
use crate::small::calls::list;
use crate::small::cluster::Cluster;
use crate::small::load::PREFIX;
use crate::small::{Outcome, require};
use crate::world::boot::bootstrap;
use crate::world::disasters::restored;
use crate::world::machines::machine::Machine;
use crate::world::stalls::Writes;

/// Returns the mishaps of the run.
pub fn run(cluster: &mut Cluster) -> Outcome<Vec<Mishap>> {
    let size = *cluster.rng.pick(&[1, 3, 3, 3, 3, 3, 5, 5]);
    let grows = size > 1 && cluster.rng.chance(0.3);
    let site = &mut Site::new(cluster, size);

    let early = found_cluster(site, grows)?;
    if size == 1 || site.cluster.rng.chance(0.2) {
        repair_from_memory(site)?;
    }
    let copies = take_copies(site, early);
    live(site)?;

    // The last writes are only on a bare majority, to which the bad members belong.
    let order = shuffled(site);
    let minority = size / 2;
    let (lagging, writing) = order.split_at(if site.cluster.rng.chance(0.85) { minority } else { 0 });
    leave_behind(site, lagging)?;

    let bad_count = minority.min(site.cluster.rng.between(1, 2) as usize);
    let mishaps: BTreeMap<usize, Mishap> =
        writing[..bad_count].iter().map(|m| (*m, draw_mishap(&mut site.cluster.rng, grows))).collect();
    let is_blackout = site.cluster.rng.chance(0.6);
    for m in writing.iter().filter(|m| is_blackout || mishaps.contains_key(m)) {
        site.cluster.lose_power(*m);
    }
    mishaps.iter().try_for_each(|(m, mishap)| mishap.strike(site, *m, &copies))?;

    for (m, mishap) in &mishaps {
        if mishap.is_damage() && site.cluster.rng.chance(0.5) {
            crash_during_first_start(site, *m)?;
        }
    }

    let returning: Vec<usize> =
        shuffled(site).into_iter().filter(|m| mishaps.get(m) != Some(&Mishap::Gone)).collect();
    if is_blackout && mishaps.len() == 1 && !lagging.is_empty() && site.cluster.rng.chance(0.4) {
        lagging.iter().for_each(|m| site.cluster.lose_power(*m));
        site.holders.extend(writing);
        site.cluster.network.cut_off.clear();
        site.start_all(returning)?;
    } else {
        start_in_disorder(site, &returning)?;
    }
    check_intact_members(site)?;
    check_bad_members(site, &mishaps)?;
    replace_stopped_members(site, &copies)?;
    site.machines().for_each(|m| site.cluster.mark_intact(m));
    Ok(mishaps.into_values().collect())
}

fn draw_mishap(rng: &mut Rng, has_grown: bool) -> Mishap {
    if has_grown && rng.chance(0.6) {
        return *rng.pick(&[Mishap::Empty, Mishap::EarlyCopy, Mishap::EarlyCopy]);
    }
    *rng.pick(&Mishap::COMMON)
}

/// Starts a new cluster, until all members have served clients for a while.
pub fn found_cluster(site: &mut Site<'_>, grows: bool) -> Outcome<Vec<EarlyCopy>> {
    let mut early = Vec::new();
    if grows {
        early = grow_cluster(site)?;
    } else {
        for m in shuffled(site) {
            site.start(m)?;
            pause(site, 3)?;
        }
    }

    wait_for_all(site)?;
    site.cluster.clocks.upgrade_ns.end = site.cluster.now_ns();
    live(site)?;
    Ok(early)
}

/// One member founds the cluster, and the others join one by one, as under kubeadm.
fn grow_cluster(site: &mut Site<'_>) -> Outcome<Vec<EarlyCopy>> {
    site.limit_founders(1);
    site.start(0)?;
    site.pass(5 * SECOND)?;
    let mut early = vec![copy_early(site, 0)];

    for m in 1..site.hosts.len() {
        operator::add_learner(site, m)?;
        pause(site, 3)?;

        early.push(copy_early(site, m));
        if site.cluster.rng.chance(0.4) {
            let earlier = site.cluster.rng.below(m as u64) as usize;
            early[earlier] = copy_early(site, earlier);
        }
        operator::promote(site, m)?;
    }
    Ok(early)
}

fn copy_early(site: &Site<'_>, m: usize) -> EarlyCopy {
    let node = site.node(m).expect("it is running");
    let is_alone = node.state().members.voters().all(|voter| voter.id == node.id());
    EarlyCopy { directory: site.cluster.machine(m).copy_files(), is_alone }
}

pub fn wait_for_all(site: &mut Site<'_>) -> Outcome {
    let all_serve = |site: &Site<'_>| site.machines().all(|m| site.is_serving(m));
    require!(
        "no_progress",
        "undamaged-cluster-works",
        site.pass_until(RECOVERY_NS, all_serve)?,
        "a cluster without damage does not work"
    );
    site.pass(2 * SECOND)
}

/// Ordinary times, with a power failure now and then.
fn live(site: &mut Site<'_>) -> Outcome {
    pause(site, 20)?;
    while site.cluster.rng.chance(0.4) {
        let m = shuffled(site)[0];
        site.cluster.lose_power(m);
        pause(site, 2)?;
        site.start(m)?;
        wait_for_all(site)?;
    }
    Ok(())
}

/// After one pass of the scrubber, a member with a damaged log counts as intact.
fn repair_from_memory(site: &mut Site<'_>) -> Outcome {
    let m = shuffled(site)[0];
    site.log(|| format!("the log of m{m} is damaged"));
    site.cluster.pass_until(RECOVERY_NS, |cluster| cluster.storage(m).is_idle())?;

    let Cluster { world, rng, .. } = site.cluster;
    damage_file(&mut world.machines[m].disk, "wal/", false, rng);
    world.machines.scrub_log(&mut world.env, m);
    site.pass(5 * SECOND)?;

    site.cluster.lose_power(m);
    site.start(m)?;
    wait_for_all(site)
}

fn take_copies(site: &mut Site<'_>, early: Vec<EarlyCopy>) -> Copies {
    site.log(|| "the directories are copied".to_owned());
    let state = site.node(0).expect("all members run").state();
    let members = if early.is_empty() {
        bootstrap(0, site.size).members()
    } else {
        state.members.iter().cloned().collect()
    };
    let backup = restored(state, members, Numbering::Skips);
    Copies {
        directories: site.cluster.world.machines.iter().map(Machine::copy_files).collect(),
        backup,
        early,
    }
}

pub fn leave_behind(site: &mut Site<'_>, lagging: &[usize]) -> Outcome {
    for m in lagging {
        site.cluster.network.cut_off.insert(*m);
        if site.cluster.rng.chance(0.5) {
            site.cluster.lose_power(*m);
        }
    }

    let count = *site.cluster.rng.pick(&[1, 1, 1, 5]);
    write(site, count)
}

/// Lets time pass until so many further writes are acknowledged.
pub fn write(site: &mut Site<'_>, further: u64) -> Outcome {
    let count = site.cluster.calls.write_count + further;
    let has_written = |site: &Site<'_>| site.cluster.calls.write_count >= count;
    require!(
        "no_progress",
        "majority-writes",
        site.pass_until(5 * RECOVERY_NS, has_written)?,
        "a majority accepts no writes"
    );
    Ok(())
}

/// The power fails again before the member has met another one, or has written its ledger.
fn crash_during_first_start(site: &mut Site<'_>, m: usize) -> Outcome {
    site.cluster.network.silenced.insert(m);
    site.cluster.world.stall_disk(m, Writes::Ledger);
    site.start(m)?;
    site.pass(2 * STEP_NS)?;

    site.cluster.lose_power(m);
    site.cluster.world.release_disk(m);
    site.cluster.network.silenced.clear();
    Ok(())
}

/// Starts members at any distance in time and under partitions, and starts those again that have ended.
fn start_in_disorder(site: &mut Site<'_>, returning: &[usize]) -> Outcome {
    for round in 0..2 {
        for m in returning {
            let cut_count = site.cluster.rng.below(site.hosts.len() as u64 / 2 + 1) as usize;
            site.cluster.network.cut_off = shuffled(site).into_iter().take(cut_count).collect();
            if round > 0 && !site.cluster.machine(*m).flags.is_forced && site.cluster.rng.chance(0.3) {
                // A member that has just learned of its loss gets the time to write that down.
                let cut_off = std::mem::replace(&mut site.cluster.network.cut_off, [*m].into());
                site.pass(SECOND / 4)?;
                site.cluster.lose_power(*m);
                site.cluster.network.cut_off = cut_off;
            }

            site.start(*m)?;
            let pause_ns = *site.cluster.rng.pick(&[STEP_NS, SECOND / 2, 4 * SECOND, 15 * SECOND]);
            site.pass(if round == 0 { pause_ns } else { pause_ns / 4 })?;
        }
    }
    site.cluster.network.cut_off.clear();
    Ok(())
}

/// The intact members work without an operator, and have every acknowledged write.
pub fn check_intact_members(site: &mut Site<'_>) -> Outcome {
    site.log(|| "the faults end".to_owned());
    let intact: Vec<usize> = site.intact().collect();
    let count = site.cluster.calls.write_count;
    let all_work =
        |site: &Site<'_>| site.cluster.calls.write_count > count && intact.iter().all(|m| site.follows(*m));

    require!(
        "no_progress",
        "intact-members-work",
        site.pass_until(RECOVERY_NS, all_work)?,
        "the intact members do not work"
    );
    intact.iter().try_for_each(|m| read_all(site, *m))
}

/// Each bad member has stopped, or it recovers. It needs an operator only if another member is gone.
fn check_bad_members(site: &mut Site<'_>, mishaps: &BTreeMap<usize, Mishap>) -> Outcome {
    site.unaware.clear();
    site.start_all(site.alone.clone())?;
    site.pass(3 * SECOND)?;

    for (&m, mishap) in mishaps {
        let has_ended = |site: &Site<'_>| site.node(m).is_none();
        if mishap.is_final() {
            require!(
                "wiped",
                "bad-member-stops",
                site.pass_until(RECOVERY_NS, has_ended)?,
                "m{m} continues after {mishap:?}"
            );
            continue;
        }

        let is_settled = |site: &Site<'_>| has_ended(site) || site.follows(m);
        if !site.pass_until(15 * SECOND, is_settled)? && mishaps.len() > 1 {
            accept_loss(site, m);
        }
        require!(
            "no_progress",
            "bad-member-recovers",
            site.pass_until(RECOVERY_NS, is_settled)?,
            "m{m} does not recover from {mishap:?}"
        );
        if !has_ended(site) {
            read_all(site, m)?;
        }
    }
    Ok(())
}

/// A new member on the same machine has all writes. If it is the first one's and loses its disk too, the flags of the
/// machine would found the cluster again, under the id of the replaced member.
fn replace_stopped_members(site: &mut Site<'_>, copies: &Copies) -> Outcome {
    let stopped: Vec<usize> =
        site.machines().filter(|m| site.is_bad(*m) && site.node(*m).is_none()).collect();
    for &m in &stopped {
        operator::replace(site, m)?;
        read_all(site, m)?;
    }

    if stopped.contains(&0) && copies.early.first().is_some_and(|copy| copy.is_alone) {
        site.cluster.lose_power(0);
        site.prepare_founder(0, 1);
        let mishap = *site.cluster.rng.pick(&[Mishap::Empty, Mishap::EarlyCopy]);
        mishap.strike(site, 0, copies)?;
        site.start(0)?;
        require!(
            "members",
            "replaced-member-stops",
            site.pass_until(5 * SECOND, |site| site.node(0).is_none())?,
            "the replaced m0 continues"
        );
    }
    Ok(())
}

pub fn accept_loss(site: &mut Site<'_>, m: usize) {
    let contents =
        site.cluster.machine(m).directory.ledger.clone().expect("a member that waits has a ledger");
    let doubt = Ledger::decode(contents).expect("it is intact").doubt().expect("it has a doubt").clone();

    site.cluster.pass_input(m, Input::LossAccepted(doubt.id));
    site.log(|| format!("the operator accepts the loss of m{m}: {}", doubt.explanation));
}

/// Reads all keys at a member. The audit compares them with the acknowledged writes.
pub fn read_all(site: &mut Site<'_>, m: usize) -> Outcome {
    site.cluster.succeed(m, Request::Range(list(PREFIX)), "the member follows a leader")?;
    site.cluster.audit()
}

fn pause(site: &mut Site<'_>, seconds_max: u64) -> Outcome {
    let pause_ns = site.cluster.rng.below(seconds_max * SECOND);
    site.pass(pause_ns)
}

pub fn shuffled(site: &mut Site<'_>) -> Vec<usize> {
    let mut members: Vec<usize> = site.machines().collect();
    members.sort_by_cached_key(|_| site.cluster.rng.next());
    members
}
