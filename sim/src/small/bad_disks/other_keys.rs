//! One member has applied another value than the others. With the default settings, it must not pass that on.

use holdfast_core::request::CompactRequest;
use holdfast_core::verdict::{Reason, Verdict};
use holdfast_core::{Request, Status};

use super::beyond::{MANY_WRITES, keep_log};
use super::operator;
use super::site::{RECOVERY_NS, Site};
use super::splits::put;
use super::story::{found_cluster, read_all, shuffled, write};
use crate::plan::{PlantedFault, SECOND};
use crate::small::calls::get;
use crate::small::member::Exit;
use crate::small::watchers::WatcherState;
use crate::small::{Outcome, require};

const KEY: &str = "altered";

/// Source: docs/operate/troubleshooting.md, "Data differs between members".
const AFTER_COMPACTION_NS: u64 = 65 * SECOND;
const INTERVAL_NS: u64 = 605 * SECOND;

pub fn have_other_keys(site: &mut Site<'_>) -> Outcome {
    let needs_snapshot = site.cluster.rng.chance(0.4);
    site.machines().for_each(|m| keep_log(site, m, !needs_snapshot));
    let leader = found_idle_cluster(site)?;
    let third = (leader + 1) % 3;
    site.cluster.stop(third);
    let altered = alter(site, leader)?;
    if needs_snapshot {
        return send_no_snapshot(site, [altered, leader, third]);
    }

    site.start(third)?;
    site.pass(SECOND)?;
    site.cluster.load.interval_ns = Some(SECOND);
    if site.node(altered).is_some() && site.cluster.rng.chance(0.5) {
        site.request(leader, Request::MoveLeader { target: site.cluster.id(altered) });
    }

    let within_ns = match site.cluster.rng.weighted(&[4, 4, 1]) {
        0 => {
            site.cluster.lose_power(altered);
            site.start(altered)?;
            15 * SECOND
        }
        1 => {
            let revision = site.cluster.calls.revision;
            site.pass(2 * SECOND)?;
            site.request(leader, Request::Compact(CompactRequest { revision, physical: false }));
            AFTER_COMPACTION_NS
        }
        _ => INTERVAL_NS,
    };
    site.pass_until(within_ns, |site| site.node(altered).is_none())?;

    let is_outvoted = matches!(
        &site.cluster.members[altered].exit,
        Some(Exit::Stopped(Verdict::Stop(grounds))) if grounds.reason == Reason::DifferentData
    );
    require!("corruption", "other-keys-stop", is_outvoted, "m{altered} does not stop for its keys");
    write(site, 3)?;
    [leader, third].into_iter().try_for_each(|m| read_all(site, m))
}

/// Only the member that lags can compare its keys with those of both others. Its result must end their dispute too.
pub fn outvote_other_keys_while_lagging(site: &mut Site<'_>) -> Outcome {
    site.machines().for_each(|m| keep_log(site, m, false));
    let leader = found_idle_cluster(site)?;
    let altered = alter(site, leader)?;
    let lagging = 3 - leader - altered;

    put(site, leader, "filler")?;
    site.pass(SECOND)?;
    site.cluster.stop(lagging);
    for _ in 0..MANY_WRITES {
        put(site, leader, "filler")?;
    }
    site.machines().for_each(|m| site.cluster.stop(m));
    for m in shuffled(site) {
        site.start(m)?;
        let pause_ns = *site.cluster.rng.pick(&[0, 8 * SECOND]);
        site.pass(pause_ns)?;
    }

    site.pass(20 * SECOND)?;
    require!("corruption", "lagging-member-decides", site.node(altered).is_none(), "m{altered} goes on");
    [leader, lagging].into_iter().try_for_each(|m| read_all(site, m))
}

/// Returns its leader.
fn found_idle_cluster(site: &mut Site<'_>) -> Outcome<usize> {
    found_cluster(site, false)?;
    site.cluster.end_checks();
    site.cluster.load.interval_ns = None;
    site.pass(SECOND)?;
    Ok(site.machines().find(|m| site.leads(*m)).expect("the cluster works"))
}

/// Puts a value that changes on its way to one follower. Returns that one.
fn alter(site: &mut Site<'_>, leader: usize) -> Outcome<usize> {
    // The leader then sends no more entries to a member that is down.
    put(site, leader, "filler")?;
    put(site, leader, "filler")?;
    site.pass(3 * SECOND)?;

    site.cluster.world.env.plan.planted = Some(PlantedFault::DivergentValue);
    let written = put(site, leader, KEY);
    site.cluster.world.env.plan.planted = None;
    written?;

    let world = &site.cluster.world;
    let altered = world.checks.divergent_member(&world.machines).expect("a follower runs");
    site.cluster.mark_bad(altered);
    site.hosts[altered].has_no_clients = true;
    Ok(altered)
}

/// The altered member leads when the third one needs a snapshot. With that, the wrong value would have a majority.
fn send_no_snapshot(site: &mut Site<'_>, [altered, sound, third]: [usize; 3]) -> Outcome {
    for _ in 0..MANY_WRITES {
        put(site, sound, "filler")?;
    }
    operator::hand_over_to(site, altered)?;
    site.start(third)?;
    site.pass(RECOVERY_NS)?;

    let value_on = |m: usize| {
        let kv = &site.node(m)?.state().kv;
        kv.get(KEY.as_bytes(), kv.revision()).map(|record| record.to_kv().value)
    };
    let has_spread = value_on(third).is_some() && value_on(third) != value_on(sound);
    require!("corruption", "other-keys-do-not-spread", !has_spread, "m{third} has the value of m{altered}");

    if site.node(altered).is_some() {
        site.cluster.refuse(altered, Request::Range(get(KEY)), Status::Corrupt, "its keys are disputed")?;

        let watcher = site.cluster.watch(altered, KEY, 0);
        site.pass(SECOND)?;
        let is_refused = site.cluster.watchers[watcher].state == WatcherState::Canceled;
        require!("corruption", "disputed-keys-are-not-watched", is_refused, "m{altered} accepts a watch");
    }
    Ok(())
}
