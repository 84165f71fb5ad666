//! Courses in which a loss may go unnoticed, or a majority has wrong data. Even then, no member may spread the harm.

use holdfast_core::Request;
use holdfast_core::storage::ledger::DoubtCause;
use holdfast_core::verdict::{Reason, Remedy};

use super::mishap::{damage_header, directory_of_other_cluster, write_noise};
use super::site::{RECOVERY_NS, Site};
use super::story::{check_intact_members, found_cluster, read_all, write};
use super::volume::{Lineage, shrink_to};
use super::{far_apart, hosts, operator, other_keys};
use crate::plan::{MS, SECOND};
use crate::small::cluster::{Cluster, LEDGER_NS};
use crate::small::{Outcome, require};
use crate::world::stalls::Writes;

/// After so many, a member with a short log no longer sees where another one parts from it.
pub(super) const MANY_WRITES: u64 = 80;

pub(super) const OLDER_COPY: &str = "an older copy of its directory";

type Course = fn(&mut Site<'_>) -> Outcome;

/// Each with its weight, its number of voters and its name. In the heavy ones, few runs reach the moment that matters.
const COURSES: [(u32, usize, &str, Course); 21] = [
    (4, 3, "forget an election", forget_an_election),
    (1, 3, "found again without the survivor", found_again_without_the_survivor),
    (1, 3, "serve alone unnoticed", serve_alone_unnoticed),
    (4, 5, "meet a stranger without a ledger", meet_a_stranger_without_a_ledger),
    (1, 3, "return with an abandoned fork", return_with_an_abandoned_fork),
    (4, 3, "return to copies from before the growth", return_to_copies_from_before_the_growth),
    (1, 3, "return to a copy that does not list the leader", return_to_a_copy_that_does_not_list_the_leader),
    (1, 3, "return to an early copy beside a replay", return_to_an_early_copy_beside_a_replay),
    (1, 3, "return with a fork that one voter sees", return_with_a_fork_that_one_voter_sees),
    (1, 3, "run a copy with the same urls", run_a_copy_with_the_same_urls),
    (1, 3, "lose all evidence beside a stranger", lose_all_evidence_beside_a_stranger),
    (2, 3, "crash while catching up", crash_while_catching_up),
    (4, 3, "meet after a distant fork", far_apart::meet_after_a_distant_fork),
    (2, 3, "meet copies from before the growth late", far_apart::meet_copies_from_before_the_growth_late),
    (1, 3, "forget the force flag", far_apart::forget_the_force_flag),
    (1, 3, "force by mistake during an outage", far_apart::force_by_mistake_during_an_outage),
    (1, 3, "restore twice with a wrong clock", far_apart::restore_twice_with_a_wrong_clock),
    (3, 3, "have other keys", other_keys::have_other_keys),
    (1, 3, "outvote other keys while lagging", other_keys::outvote_other_keys_while_lagging),
    (1, 3, "meet old volumes in the majority", far_apart::meet_old_volumes_in_the_majority),
    (1, 3, "let a lease expire on an old volume", far_apart::let_a_lease_expire_on_an_old_volume),
];

/// These courses leave members of several histories behind, so no storm can follow, and no rest.
pub fn run(cluster: &mut Cluster) -> Outcome {
    let (_, size, name, course) = COURSES[cluster.rng.weighted(&COURSES.map(|(weight, ..)| weight))];
    cluster.log(|| format!("the course is: {name}"));
    course(&mut Site::new(cluster, size))?;
    cluster.audit()
}

/// A term gets two leaders. The member with the entries of the first one must not serve them as those of the second.
fn forget_an_election(site: &mut Site<'_>) -> Outcome {
    let are_logs_long = site.cluster.rng.chance(0.3);
    site.machines().for_each(|m| keep_log(site, m, are_logs_long));
    found_cluster(site, false)?;
    let leads = |m: &usize| site.leads(*m);
    let lagging = (0..3).find(leads).expect("the cluster works");
    let [forgetful, intact] = [1, 2].map(|distance| (lagging + distance) % 3);

    site.cluster.lose_power(lagging);
    let copy = site.cluster.machine(forgetful).copy_files();
    write(site, 3)?;
    if site.cluster.rng.chance(0.3) {
        drop_entries(site, intact)?;
    }
    site.cluster.lose_power(forgetful);
    site.cluster.lose_power(intact);
    site.exchange_directory(forgetful, copy, OLDER_COPY);

    site.cluster.give_up_history()?;
    site.cluster.continue_history(0);
    site.cluster.mark_bad(intact);
    site.start(forgetful)?;
    site.start(lagging)?;
    let write_count = *site.cluster.rng.pick(&[3, 10]);
    write(site, write_count)?;

    site.start(intact)?;
    site.cluster.load.interval_ns = None;
    site.pass(15 * SECOND)?;
    let hash = |m: usize| site.node(m).map(|node| node.state().hash());
    require!(
        "state_hash",
        "follower-has-same-data",
        !site.follows(intact) || hash(intact) == hash(lagging),
        "m{intact} serves other data"
    );
    Ok(())
}

/// The machines of removed members are emptied, and start with their old flags. The last member ignores them.
fn found_again_without_the_survivor(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    [1, 2].into_iter().try_for_each(|m| operator::shrink_by(site, m))?;
    (0..3).for_each(|m| site.cluster.lose_power(m));

    site.cluster.load.interval_ns = None;
    for m in [1, 2] {
        start_empty(site, m)?;
    }
    site.pass(10 * SECOND)?;
    site.start(0)?;
    site.pass(15 * SECOND)?;
    require!("no_progress", "survivor-serves", site.follows(0), "the last member does not serve");
    Ok(())
}

/// The first member founds its cluster again while the others are down. Beside one of them, it does not start again.
fn serve_alone_unnoticed(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, true)?;
    (0..3).for_each(|m| site.cluster.lose_power(m));

    site.cluster.load.interval_ns = None;
    site.cluster.mark_bad(0);
    start_empty(site, 0)?;
    require!(
        "no_progress",
        "empty-member-founds",
        site.pass_until(RECOVERY_NS, |site| site.follows(0))?,
        "a new cluster does not start"
    );
    site.cluster.lose_power(0);

    site.start(1)?;
    site.pass(SECOND)?;
    site.alone.insert(0);
    site.start(0)?;
    require!(
        "wiped",
        "witness-stops-founder",
        !site.pass_until(20 * SECOND, |site| site.follows(0))?,
        "m0 serves beside a witness"
    );
    Ok(())
}

/// One member has lost its ledger, and another has the directory of an earlier cluster. With a third one that lags,
/// they would be a majority without the last write.
fn meet_a_stranger_without_a_ledger(site: &mut Site<'_>) -> Outcome {
    let [forgetful, lagging, stranger] = [0, 1, 2];
    keep_log(site, forgetful, false);
    found_cluster(site, false)?;
    write(site, MANY_WRITES)?;

    site.cluster.network.cut_off.extend([forgetful, lagging]);
    write(site, 1)?;
    (0..5).for_each(|m| site.cluster.lose_power(m));

    [forgetful, stranger].into_iter().for_each(|m| site.cluster.mark_bad(m));
    site.cluster.machine_mut(forgetful).directory.ledger = None;
    let foreign = directory_of_other_cluster(site.cluster.rng.next(), 5, stranger, false)?;
    site.exchange_directory(stranger, foreign, "the directory of an earlier cluster");
    site.cluster.network.cut_off.clear();
    site.start_all(0..3)?;
    site.pass(20 * SECOND)?;

    site.start_all(3..5)?;
    check_intact_members(site)?;
    require!(
        "identity",
        "stranger-stops",
        site.pass_until(RECOVERY_NS, |site| site.node(stranger).is_none())?,
        "the stranger continues"
    );
    Ok(())
}

/// A forced start was a mistake, and the two others have gone on. When its volume returns, it stops neither.
fn return_with_an_abandoned_fork(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    site.cluster.mark_bad(0);
    site.cluster.network.cut_off.insert(0);
    site.cluster.stop(0);
    let ahead_ms = *site.cluster.rng.pick(&[0, 3_600_000]);
    site.cluster.set_clock(0, ahead_ms);
    site.cluster.machine_mut(0).flags.is_forced = true;
    site.start(0)?;
    site.pass(5 * SECOND)?;
    site.cluster.stop(0);

    site.cluster.machine_mut(0).flags.is_forced = false;
    site.hosts[0].has_no_clients = true;
    site.hosts[0].lineage = Lineage::Earlier(0);
    site.cluster.network.cut_off.clear();
    write(site, 3)?;

    site.has_members_file = site.cluster.rng.chance(0.5);
    site.start(0)?;
    for m in [1, 2] {
        site.cluster.stop(m);
        hosts::pass(site, 8 * SECOND)?;
        hosts::start(site, m)?;
        hosts::pass(site, 8 * SECOND)?;
    }

    site.hosts[0].is_switched_off = true;
    site.cluster.stop(0);
    hosts::pass(site, 20 * SECOND)?;
    [1, 2].into_iter().try_for_each(|m| read_all(site, m))
}

/// Two copies are a majority of the cluster as it was. They have no clients, so they stop if the others start late.
fn return_to_copies_from_before_the_growth(site: &mut Site<'_>) -> Outcome {
    site.machines().for_each(|m| keep_log(site, m, true));
    found_cluster(site, false)?;
    let copies = [0, 1].map(|m| site.cluster.machine(m).copy_files());
    for is_log_long in [true, false] {
        let m = site.add_machine();
        keep_log(site, m, is_log_long);
        site.pass(6 * SECOND)?;
        operator::add_learner(site, m)?;
        operator::promote(site, m)?;
    }

    if site.cluster.rng.chance(0.6) {
        // Without a later term here, the terms of the committed entries would show the fork to every member.
        operator::hand_over_to(site, 3)?;
        write(site, MANY_WRITES)?;
    }
    write(site, 1)?;

    (0..5).for_each(|m| site.cluster.lose_power(m));
    site.give_up_guarantee()?;
    for (m, copy) in copies.into_iter().enumerate() {
        site.exchange_directory(m, copy, OLDER_COPY);
        site.start(m)?;
    }
    site.cluster.load.interval_ns = None;
    let delay = *site.cluster.rng.pick(&[SECOND, 10 * SECOND]);
    site.pass(delay)?;
    site.start_all(2..5)?;
    site.pass(20 * SECOND)?;

    let leaders = (0..5).filter(|m| site.leads(*m));
    let count = leaders.count();
    require!("election", "copies-form-one-cluster", count == 1, "the machines have {count} leaders");
    Ok(())
}

/// The leader remembers what the member has acknowledged since the copy, and must learn that those entries are gone.
fn return_to_a_copy_that_does_not_list_the_leader(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    let copy = site.cluster.machine(0).copy_files();
    let newcomer = site.add_machine();
    site.pass(6 * SECOND)?;
    operator::add_learner(site, newcomer)?;
    operator::promote(site, newcomer)?;
    operator::hand_over_to(site, newcomer)?;
    write(site, 1)?;

    site.cluster.lose_power(0);
    site.cluster.mark_bad(0);
    site.exchange_directory(0, copy, OLDER_COPY);

    // It meets the leader before any other member can tell it of its loss.
    site.cluster.network.cut_off.extend([0, newcomer]);
    site.start(0)?;
    site.pass(SECOND / 4)?;
    site.cluster.network.cut_off.clear();
    require!(
        "no_progress",
        "copy-catches-up",
        site.pass_until(RECOVERY_NS, |site| site.follows(0))?,
        "m0 does not catch up"
    );
    read_all(site, 0)
}

/// A voter that still replays its log names only the voters of that time. A copy from then must wait for the later one.
fn return_to_an_early_copy_beside_a_replay(site: &mut Site<'_>) -> Outcome {
    let [replaying, copied, newest] = [0, 1, 2];
    site.limit_founders(2);
    keep_log(site, replaying, true);
    site.start_all([replaying, copied])?;
    write(site, 10)?;

    let copy = site.cluster.machine(copied).copy_files();
    operator::add_learner(site, newest)?;
    operator::promote(site, newest)?;
    site.pass(LEDGER_NS + SECOND)?;
    site.cluster.lose_power(replaying);
    write(site, 3)?;

    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.cluster.mark_bad(copied);
    site.exchange_directory(copied, copy, OLDER_COPY);
    site.cluster.plan_mut(replaying).limits.work_max = 1;
    site.cluster.plan_mut(replaying).turn_ns = 20 * MS;
    site.start_all([replaying, copied])?;
    site.pass(15 * SECOND)?;

    site.start(newest)?;
    check_intact_members(site)
}

/// Two copies have gone on for a moment, and one returns. It must not wait for the voter that refuses it.
fn return_with_a_fork_that_one_voter_sees(site: &mut Site<'_>) -> Outcome {
    let [forked, forgetful, witness] = [0, 1, 2];
    keep_log(site, forgetful, false);
    keep_log(site, witness, true);
    found_cluster(site, false)?;
    let copies = [forked, forgetful].map(|m| site.cluster.machine(m).copy_files());
    write(site, MANY_WRITES)?;

    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.give_up_guarantee()?;
    let original = site.cluster.machine(forgetful).copy_files();
    for (m, copy) in [forked, forgetful].into_iter().zip(copies) {
        site.exchange_directory(m, copy, OLDER_COPY);
        site.start(m)?;
    }
    write(site, 3)?;

    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.exchange_directory(forgetful, original, "its own directory back");
    site.start_all([forgetful, witness])?;
    write(site, 1)?;

    site.start(forked)?;

    let has_way_out = |site: &Site<'_>| {
        let Some(node) = site.node(forked) else { return true };
        let remedy = node.verdict().grounds().and_then(|grounds| grounds.next_step.remedy.as_ref());
        matches!(remedy, Some(Remedy::Replace | Remedy::Choose(_)))
    };
    require!(
        "no_progress",
        "fork-asks-for-replacement",
        site.pass_until(20 * SECOND, has_way_out)?,
        "m{forked} has another log, but neither stops nor asks for an operator"
    );
    Ok(())
}

/// "A process that serves clients stays" (guarantees.md), also if nothing else tells it from its copy.
fn run_a_copy_with_the_same_urls(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    let (original, copy) = (0, site.hosts.len());
    site.add_copy_of(original, site.cluster.machine(original).copy_files());
    site.cluster.machine_mut(copy).flags.client_url_of = original;
    site.hosts[copy].has_no_clients = true;
    write(site, 3)?;

    site.start(copy)?;
    let has_stopped = site.pass_until(5 * SECOND, |site| site.node(copy).is_none())?;
    require!("identity", "same-copy-stops", has_stopped, "the copy of m{original} runs beside it");
    read_all(site, original)
}

/// One of two other hosts calls a member removed whose files have nothing to compare. That is not most of them.
fn lose_all_evidence_beside_a_stranger(site: &mut Site<'_>) -> Outcome {
    let [damaged, stranger] = [0, 1];
    found_cluster(site, false)?;
    site.cluster.lose_power(damaged);
    site.cluster.lose_power(stranger);
    site.give_up_guarantee()?;

    let machine = site.cluster.machine_mut(damaged);
    damage_header(&mut machine.disk, &machine.directory.last_append);
    machine.directory.ledger = None;

    let seed = site.cluster.rng.next();
    let foreign = Site::of_earlier_cluster(seed, 3, stranger, |it| shrink_to(it, stranger))?;
    site.exchange_directory(stranger, foreign, "the directory of an earlier cluster");
    site.hosts[stranger].lineage = Lineage::Earlier(stranger);
    site.has_members_file = true;
    [stranger, damaged].into_iter().try_for_each(|m| hosts::start(site, m))
}

/// A member with a damaged log loses power again while it catches up, with a slow ledger. Its doubt must survive that.
fn crash_while_catching_up(site: &mut Site<'_>) -> Outcome {
    let damaged = 0;
    for m in site.machines() {
        keep_log(site, m, true);
        site.cluster.plan_mut(m).limits.append_bytes_max = 1;
    }
    found_cluster(site, false)?;
    write(site, 1)?;
    site.cluster.lose_power(damaged);
    site.cluster.mark_bad(damaged);
    write(site, 30)?;

    let Cluster { world, rng, .. } = site.cluster;
    let machine = &mut world.machines[damaged];
    write_noise(&mut machine.disk, &machine.directory.last_append, rng);
    world.stall_disk(damaged, Writes::Ledger);
    site.start(damaged)?;

    // It may also refuse its log. Otherwise the power fails as soon as it has new entries on its disk.
    let Some(node) = site.node(damaged) else { return Ok(()) };
    let last_index = node.gauges().last_index;
    let has_more = |cluster: &Cluster| cluster.node(damaged).log_progress().persisted.0 > last_index;
    site.cluster.pass_until(2 * SECOND, has_more)?;

    // After a write that looks torn, a member may wait for any shorter time.
    let reason = site.cluster.node(damaged).verdict().grounds().map(|grounds| &grounds.reason);
    let was_in_doubt = matches!(reason, Some(Reason::Doubt { cause: DoubtCause::DamagedAppend, .. }));
    site.cluster.lose_power(damaged);

    site.cluster.network.silenced.insert(damaged);
    site.start(damaged)?;
    site.pass(SECOND)?;
    let has_forgotten = was_in_doubt && site.node(damaged).is_some_and(|node| !node.is_in_doubt());
    require!("durability", "doubt-survives-a-crash", !has_forgotten, "m{damaged} no longer doubts its log");
    Ok(())
}

/// Lets a member write a checkpoint of its last entry. After its next start, it has no entry in memory.
fn drop_entries(site: &mut Site<'_>, m: usize) -> Outcome {
    let interval_ns = site.cluster.load.interval_ns.take();
    site.pass(SECOND / 2)?;
    site.cluster.succeed(m, Request::Defragment, "its disk works")?;
    site.pass(SECOND / 2)?;

    site.cluster.plan_mut(m).limits.log_tail_bytes_max = 0;
    site.cluster.load.interval_ns = interval_ns;
    Ok(())
}

/// Lets a member keep all its entries, or as few as it can.
pub(super) fn keep_log(site: &mut Site<'_>, m: usize, is_long: bool) {
    let limits = &mut site.cluster.plan_mut(m).limits;
    limits.checkpoint_log_bytes_min = if is_long { 128 << 20 } else { 32 << 10 };
    limits.log_tail_bytes_max = if is_long { 64 << 20 } else { 1 << 10 };
}

fn start_empty(site: &mut Site<'_>, m: usize) -> Outcome {
    site.empty_disk(m);
    site.start(m)
}
