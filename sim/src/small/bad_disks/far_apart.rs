//! Courses in which two sides have gone on for long before they meet. Neither may lose an acknowledged write.

use holdfast_core::Request;
use holdfast_core::base::LeaseId;
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::request::{CompactRequest, LeaseGrantRequest, PutRequest};

use super::beyond::{MANY_WRITES, OLDER_COPY, keep_log};
use super::mishap::{directory_of_other_cluster, identity_of};
use super::operator;
use super::site::{RECOVERY_NS, Site};
use super::splits::{highest_revision, put};
use super::story::{check_intact_members, found_cluster, read_all, shuffled, wait_for_all, write};
use crate::plan::SECOND;
use crate::small::{Outcome, require};
use crate::world::boot::bootstrap;
use crate::world::disasters::{restored, restored_disk};

/// Two members return to copies while the third is down. Either side may have the later term and the longer log.
pub fn meet_after_a_distant_fork(site: &mut Site<'_>) -> Outcome {
    let late = 0;
    site.machines().for_each(|m| keep_log(site, m, false));
    found_cluster(site, false)?;
    let copies = [1, 2].map(|m| (m, site.cluster.machine(m).copy_files()));
    go_on(site, &[0, 1, 2])?;
    read_all(site, late)?;

    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.cluster.give_up_history()?;
    site.cluster.continue_history(0);
    site.cluster.mark_bad(late);
    for (m, copy) in copies {
        site.exchange_directory(m, copy, OLDER_COPY);
        site.start(m)?;
    }
    go_on(site, &[1, 2])?;

    site.hosts[late].has_no_clients = true;
    site.start(late)?;
    let has_joined = site.pass_until(15 * SECOND, |site| site.follows(late))?;
    require!("durability", "distant-fork-stays-apart", !has_joined, "m{late} has joined another history");
    [1, 2].into_iter().try_for_each(|m| read_all(site, m))
}

/// Two copies are a majority of the cluster as it was, and serve while the three others cannot reach them.
pub fn meet_copies_from_before_the_growth_late(site: &mut Site<'_>) -> Outcome {
    site.machines().for_each(|m| keep_log(site, m, false));
    found_cluster(site, false)?;
    let copies = [0, 1].map(|m| (m, site.cluster.machine(m).copy_files()));
    for _ in 0..2 {
        let m = site.add_machine();
        keep_log(site, m, false);
        site.pass(6 * SECOND)?;
        operator::add_learner(site, m)?;
        operator::promote(site, m)?;
    }
    go_on(site, &[0, 1, 2, 3, 4])?;
    read_all(site, 2)?;
    let revision = |site: &Site<'_>| site.node(2).map(|node| node.state().kv.revision());
    let has_grown =
        |site: &Site<'_>| site.node(2).is_some_and(|node| node.state().members.iter().count() == 5);
    let acknowledged = revision(site);

    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.cluster.give_up_history()?;
    site.cluster.continue_history(0);
    for (m, copy) in copies {
        site.exchange_directory(m, copy, OLDER_COPY);
        site.start(m)?;
    }
    go_on(site, &[0, 1])?;

    site.cluster.load.interval_ns = None;
    site.pass(SECOND)?;
    site.give_up_guarantee()?;
    site.start_all(2..5)?;
    site.pass(20 * SECOND)?;
    require!(
        "durability",
        "copies-overwrite-nobody",
        (2..5).all(|m| site.follows(m)) && has_grown(site) && revision(site) >= acknowledged,
        "the three sound members do not serve their data"
    );
    Ok(())
}

/// A single member is forced, and keeps the flag. Its cluster grows, and acknowledges writes that it lacks.
pub fn forget_the_force_flag(site: &mut Site<'_>) -> Outcome {
    site.limit_founders(1);
    site.start(0)?;
    write(site, 3)?;
    site.cluster.stop(0);
    site.cluster.give_up_history()?;
    site.cluster.continue_history(i64::MAX);
    site.cluster.machine_mut(0).flags.is_forced = true;
    site.start(0)?;
    site.pass(5 * SECOND)?;

    for m in [1, 2] {
        operator::add_learner(site, m)?;
        operator::promote(site, m)?;
        site.pass(6 * SECOND)?;
    }
    site.cluster.stop(0);
    write(site, 3)?;

    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.start(0)?;
    let is_alone = site.pass_until(10 * SECOND, |site| site.is_serving(0))?;
    require!("identity", "force-acts-once", !is_alone, "m0 has forced a cluster again");

    site.start_all([1, 2])?;
    site.pass_until(RECOVERY_NS, |site| site.follows(0))?;
    read_all(site, 0)
}

/// Nobody uses the forced member. It must not stop the others, although they return one by one.
pub fn force_by_mistake_during_an_outage(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    site.machines().for_each(|m| site.cluster.lose_power(m));
    site.cluster.mark_bad(0);
    site.cluster.machine_mut(0).flags.is_forced = true;

    for m in site.machines() {
        site.start(m)?;
        site.pass(10 * SECOND)?;
    }
    check_intact_members(site)
}

/// One backup is restored twice. Each time, one clock is a year off. Revisions must rise all the same.
pub fn restore_twice_with_a_wrong_clock(site: &mut Site<'_>) -> Outcome {
    const YEAR_MS: i64 = 365 * 24 * 3600 * 1000;
    found_cluster(site, false)?;
    let state = site.node(0).expect("all members run").state();
    let backup = restored(state, bootstrap(0, 3).members(), Numbering::Skips);
    write(site, 3)?;
    site.give_up_guarantee()?;

    for _ in 0..2 {
        let used_revision = highest_revision(site);
        let wrong = shuffled(site)[0];
        let wrong_ms = *site.cluster.rng.pick(&[-YEAR_MS, YEAR_MS]);
        for m in site.machines() {
            site.cluster.lose_power(m);
            site.cluster.set_clock(m, if m == wrong { wrong_ms } else { 0 });
            let disk = restored_disk(identity_of(site.cluster.machine(m)), &backup, &mut site.cluster.rng);
            site.exchange_directory(m, disk, "the restored backup");
        }
        for m in shuffled(site) {
            site.start(m)?;
            let pause_ns = *site.cluster.rng.pick(&[0, 5 * SECOND]);
            site.pass(pause_ns)?;
        }
        wait_for_all(site)?;

        let revision = put(site, 0, "token")?;
        require!(
            "write",
            "revisions-rise",
            revision > Some(used_revision),
            "a put gets revision {revision:?}, after {used_revision} was used"
        );
    }
    Ok(())
}

/// Two hosts get the volumes of an earlier cluster. The third has all later writes, and waits until theirs are back.
pub fn meet_old_volumes_in_the_majority(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    write(site, 3)?;
    site.give_up_guarantee()?;
    site.cluster.load.interval_ns = None;

    let seed = site.cluster.rng.next();
    let mut originals = Vec::new();
    for m in [1, 2] {
        site.cluster.stop(m);
        originals.push((m, site.cluster.machine(m).copy_files()));
        site.exchange_directory(m, directory_of_other_cluster(seed, 3, m, false)?, "an old volume");
    }
    site.start_all([1, 2])?;
    site.pass(20 * SECOND)?;

    require!("halt", "written-member-waits", site.node(0).is_some(), "old volumes have stopped m0");
    let reports = |m: usize| site.node(m).is_some_and(|node| !node.other_side().is_empty());
    require!(
        "report",
        "split-without-a-leader-is-reported",
        (0..3).all(reports),
        "a member reports no split"
    );

    for (m, original) in originals {
        site.cluster.stop(m);
        site.exchange_directory(m, original, "its own directory back");
    }
    site.start_all([1, 2])?;
    let has_recovered = site.pass_until(RECOVERY_NS, |site| (0..3).all(|m| site.follows(m)))?;
    require!("no_progress", "right-volumes-recover", has_recovered, "the right volumes form no cluster");
    Ok(())
}

/// The only voter of an earlier cluster runs unnoticed, and deletes a key when its lease ends. That is no use of it.
pub fn let_a_lease_expire_on_an_old_volume(site: &mut Site<'_>) -> Outcome {
    found_cluster(site, false)?;
    site.give_up_guarantee()?;
    site.cluster.load.interval_ns = None;

    let old = Site::of_earlier_cluster(site.cluster.rng.next(), 3, 0, |earlier| {
        found_cluster(earlier, false)?;
        earlier.pass(5 * SECOND)?;
        [1, 2].into_iter().try_for_each(|m| operator::shrink_by(earlier, m))?;
        earlier.cluster.load.interval_ns = None;

        let lease = LeaseId(7);
        let put = PutRequest { lease, ..earlier.cluster.calls.put("lock", 8) };
        for request in [Request::LeaseGrant(LeaseGrantRequest { id: lease, ttl: 5 }), Request::Put(put)] {
            earlier.cluster.succeed(0, request, "it leads")?;
        }
        Ok(())
    })?;
    site.cluster.lose_power(0);
    site.cluster.network.cut_off.insert(0);
    site.exchange_directory(0, old, "an old volume");
    site.start(0)?;
    site.pass(15 * SECOND)?;

    site.cluster.network.cut_off.clear();
    site.pass(20 * SECOND)?;
    require!("identity", "expiry-is-no-use", site.node(0).is_none(), "m0 goes on with its old volume");
    Ok(())
}

/// Lets these members write, change their leader, compact, and restart. Their logs then no longer reach back.
fn go_on(site: &mut Site<'_>, members: &[usize]) -> Outcome {
    write(site, 3)?;
    for _ in 0..site.cluster.rng.below(4) {
        let successor = *site.cluster.rng.pick(members);
        operator::hand_over_to(site, successor)?;
    }
    let write_count = *site.cluster.rng.pick(&[3, MANY_WRITES]);
    write(site, write_count)?;

    if let Some(revision) = site.node(members[0]).map(|node| node.state().kv.revision()) {
        site.request(members[0], Request::Compact(CompactRequest { revision, physical: false }));
    }
    if site.cluster.rng.chance(0.5) {
        members.iter().for_each(|m| site.cluster.stop(*m));
        site.start_all(members.iter().copied())?;
    }
    write(site, 3)
}
