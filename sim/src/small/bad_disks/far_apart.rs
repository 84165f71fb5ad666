//! Courses in which two sides have gone on for long before they meet. Neither may lose an acknowledged write.

use holdfast_core::Request;
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::request::CompactRequest;

use super::beyond::{MANY_WRITES, OLDER_COPY, keep_log};
use super::mishap::identity_of;
use super::operator;
use super::site::{RECOVERY_NS, Site};
use super::splits::{highest_revision, put};
use super::story::{found_cluster, read_all, shuffled, wait_for_all, write};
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
        site.start_all(0..3)?;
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
