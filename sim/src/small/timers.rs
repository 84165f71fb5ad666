//! What a leader does by its clock: it ends leases, compacts the history, and compares the data. Each happens when its
//! setting says so, also if the leader changes.

use holdfast_core::base::LeaseId;
use holdfast_core::boundary::{EventKind, IntegrityCheck, Note};
use holdfast_core::request::{LeaseGrantRequest, PutRequest};
use holdfast_core::{AutoCompaction, Request, Response};

use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS};
use super::{Outcome, ms, require};
use crate::plan::{MS, SECOND};

pub fn run(cluster: &mut Cluster) -> Outcome {
    match cluster.rng.below(4) {
        0 => expire_leases(cluster),
        1 => inherit_long_lease(cluster),
        2 => compact_by_age(cluster),
        _ => compact_by_count(cluster),
    }
}

/// Moves the leadership, if there is another member. Returns whether it has.
fn move_leader(cluster: &mut Cluster) -> Outcome<bool> {
    let leader = cluster.settle("a cluster without faults")?;
    if cluster.size() == 1 {
        return Ok(false);
    }
    let target = cluster.other_than(&[leader]);
    cluster.succeed(leader, Request::MoveLeader { target: cluster.id(target) }, "all members run")?;
    Ok(true)
}

/// A lease with one key, whose deletion shows its end.
struct Lease {
    id: LeaseId,
    ttl_ns: u64,
    /// When its last grant or renewal was sent, and when that was acknowledged.
    sent_ns: u64,
    acknowledged_ns: u64,
}

fn grant(cluster: &mut Cluster, id: i64, ttl: u64) -> Outcome<Lease> {
    let id = LeaseId(id);
    let m = cluster.other_than(&[]);
    let sent_ns = cluster.now_ns();
    cluster.succeed(
        m,
        Request::LeaseGrant(LeaseGrantRequest { id, ttl: ttl as i64 }),
        "nothing is broken",
    )?;
    let acknowledged_ns = cluster.now_ns();

    let put = PutRequest { lease: id, ..cluster.calls.put(&format!("held/{id}"), 10) };
    cluster.succeed(m, Request::Put(put), "the lease is new")?;
    Ok(Lease { id, ttl_ns: ttl * SECOND, sent_ns, acknowledged_ns })
}

/// Checks that a lease has ended after its TTL, and by `latest_ns`. Returns when it has.
fn check_end(cluster: &mut Cluster, watcher: usize, lease: &Lease, latest_ns: u64) -> Outcome<u64> {
    let key = format!("held/{}", lease.id);
    let ended_ns = |cluster: &Cluster| {
        let mut events = cluster.watchers[watcher].events.iter();
        let end =
            events.find(|(_, event)| event.kind == EventKind::Delete && *event.kv.key == *key.as_bytes());
        end.map(|(at_ns, _)| *at_ns)
    };
    cluster.pass(latest_ns.saturating_sub(cluster.now_ns()))?;

    let name = format!("lease {:x}, with a TTL of {},", lease.id.0, ms(lease.ttl_ns));
    let ended_ns = ended_ns(cluster).filter(|ended_ns| *ended_ns <= latest_ns);
    require!(
        "lease_late",
        "timer-lease-ends",
        ended_ns.is_some(),
        "{name} has not ended at {}",
        ms(latest_ns)
    );

    let ended_ns = ended_ns.expect("that was required");
    let earliest_ns = lease.sent_ns + lease.ttl_ns;
    require!(
        "lease_early",
        "timer-lease-lasts",
        ended_ns >= earliest_ns,
        "{name} ends at {}, before {}",
        ms(ended_ns),
        ms(earliest_ns)
    );
    Ok(ended_ns)
}

/// Many leases end at about the same time, at the rate that the leader is allowed. Source: guarantees.md, "Leases".
fn expire_leases(cluster: &mut Cluster) -> Outcome {
    const LEASE_COUNT: u64 = 24;
    let per_s = 2 * cluster.rng.between(3, 30);
    let size = *cluster.rng.pick(&[1, 3]);
    cluster.found(size, |member, _| {
        let sizes = &mut member.sizes;
        sizes.window_revokes_max = per_s as u32 / 2;
        sizes.pending_revokes_max = 4;
        sizes.spread_leases_min = per_s as u32;
        sizes.spread_leases_per_s = per_s as u32 * 3 / 4;
    })?;
    let watcher = cluster.watch(0, "held/", 0);

    let ttl = cluster.rng.between(3, 5);
    let mut leases = Vec::new();
    for id in 0..LEASE_COUNT {
        leases.push(grant(cluster, 100 + id as i64, ttl)?);
    }
    cluster.pass_up_to(SECOND)?;
    renew(cluster, &mut leases[0])?;

    // "A new leader gives each lease its full TTL again, plus an election timeout."
    let has_moved = cluster.rng.chance(0.5) && move_leader(cluster)?;
    let inherited_ns = if has_moved { cluster.now_ns() + ELECTION_NS } else { 0 };
    let backlog_ns = (4 * LEASE_COUNT / (3 * per_s) + u64::from(LEASE_COUNT > per_s / 2)) * SECOND;
    let slack_ns = 2 * HEARTBEAT_NS + LEASE_COUNT * cluster.round_ns() + backlog_ns;

    let mut ends_ns = Vec::new();
    for lease in &leases {
        let latest_ns = lease.acknowledged_ns.max(inherited_ns) + lease.ttl_ns + slack_ns;
        ends_ns.push(check_end(cluster, watcher, lease, latest_ns)?);
    }

    // Any half second overlaps at most two of the leader's.
    let within_half_second =
        |first_ns: &u64| ends_ns.iter().filter(|ns| (*first_ns..first_ns + SECOND / 2).contains(ns)).count();
    let count = ends_ns.iter().map(within_half_second).max().unwrap_or(0) as u64;
    require!(
        "busy",
        "timer-lease-rate",
        count <= per_s,
        "{count} leases end in half a second, and {per_s} may in one"
    );
    Ok(())
}

/// Renews a lease, which must then report its whole TTL.
fn renew(cluster: &mut Cluster, lease: &mut Lease) -> Outcome {
    let m = cluster.other_than(&[]);
    lease.sent_ns = cluster.now_ns();
    cluster.succeed(m, Request::LeaseKeepAlive { id: lease.id }, "nothing is broken")?;
    lease.acknowledged_ns = cluster.now_ns();

    let response =
        cluster.succeed(m, Request::LeaseTimeToLive { id: lease.id, keys: false }, "nothing is broken")?;
    let Response::LeaseTimeToLive { ttl, .. } = response else { unreachable!("the request is for the TTL") };
    let whole_s = (lease.ttl_ns / SECOND) as i64;
    let is_whole = (whole_s - 1..=whole_s).contains(&ttl);
    require!(
        "lease_remaining",
        "timer-renewal-counts",
        is_whole,
        "a renewed lease has {ttl} of {whole_s} s left"
    );
    Ok(())
}

/// With `LeaseCheckpoint`, a new leader adds only the time since the last checkpoint, and an election timeout.
fn inherit_long_lease(cluster: &mut Cluster) -> Outcome {
    const INTERVAL_NS: u64 = SECOND;
    cluster.found_with(3, |plan, _| plan.settings.lease_checkpoint_ns = Some(INTERVAL_NS))?;
    let watcher = cluster.watch(0, "held/", 0);
    let mut lease = grant(cluster, 100, 15)?;

    if cluster.rng.chance(0.5) {
        cluster.pass(4 * SECOND)?;
        renew(cluster, &mut lease)?;
    }
    let pause_ns = cluster.rng.between(SECOND / 10, 12 * SECOND);
    cluster.pass(pause_ns)?;
    move_leader(cluster)?;

    // A checkpoint has whole seconds.
    let added_ns = INTERVAL_NS + SECOND + ELECTION_NS + 3 * HEARTBEAT_NS + 2 * cluster.prompt_ns();
    check_end(cluster, watcher, &lease, lease.acknowledged_ns + lease.ttl_ns + added_ns).map(drop)
}

/// Runs the load for so many periods, and moves the leadership once in some runs. Returns whether it has.
fn run_periods(
    cluster: &mut Cluster,
    period_ns: u64,
    mut check: impl FnMut(&Cluster) -> Outcome,
) -> Outcome<bool> {
    const STEP_COUNT: u64 = 50;
    let moves_at = cluster.rng.below(2 * STEP_COUNT);
    let mut has_moved = false;
    for step in 0..STEP_COUNT {
        has_moved |= step == moves_at && move_leader(cluster)?;
        cluster.pass(period_ns / 10)?;
        check(cluster)?;
    }
    Ok(has_moved)
}

/// The highest revision that clients had seen at a time.
fn revision_at(cluster: &Cluster, at_ns: u64) -> i64 {
    let calls = &cluster.calls.list;
    calls[..calls.partition_point(|call| call.sent_ns <= at_ns)].last().map_or(0, |call| call.known_revision)
}

/// The compact revision, which is never lower than the first revision.
fn compacted(cluster: &Cluster) -> i64 {
    cluster.node(0).gauges().compact_revision.max(1)
}

/// As in etcd, the history is between one and two periods long, and the hashes of compactions are compared.
fn compact_by_age(cluster: &mut Cluster) -> Outcome {
    let retention_ns = cluster.rng.between(1, 3) * SECOND;
    cluster.found_with(3, |plan, _| {
        plan.settings.auto_compaction = Some(AutoCompaction::Periodic { retention_ns });
        plan.settings.integrity.compaction_ns = Some(retention_ns);
    })?;
    cluster.begin_load(60 * MS, 10, 50)?;
    let since_ns = cluster.now_ns();

    let has_moved = run_periods(cluster, retention_ns, |cluster| {
        let oldest =
            revision_at(cluster, cluster.now_ns().saturating_sub(5 * retention_ns / 2 + 3 * HEARTBEAT_NS));
        let youngest = revision_at(cluster, cluster.now_ns().saturating_sub(retention_ns / 2)).max(1);
        require!(
            "auto_compaction",
            "timer-history-has-its-age",
            (oldest..=youngest).contains(&compacted(cluster)),
            "the compact revision is {}, not {oldest} to {youngest}, with a retention of {}",
            compacted(cluster),
            ms(retention_ns)
        );
        Ok(())
    })?;

    let count =
        cluster.notes(since_ns).filter(|(_, note)| matches!(note, Note::AutoCompaction { .. })).count();
    let count_max = ((cluster.now_ns() - since_ns) / retention_ns) as usize + 1 + usize::from(has_moved);
    require!(
        "busy",
        "timer-one-compaction-a-period",
        count <= count_max,
        "{count} compactions, not {count_max}"
    );
    check_comparisons(cluster, since_ns, IntegrityCheck::Compaction, retention_ns, has_moved)
}

/// The history has at least so many revisions, and at most those of one interval more. The data is compared.
fn compact_by_count(cluster: &mut Cluster) -> Outcome {
    let retention = cluster.rng.between(1, 20) as i64;
    let every_ns = cluster.rng.between(1, 2) * SECOND;
    // With equal intervals, a compaction would come in the middle of each comparison.
    let comparison_ns = every_ns * 7 / 10;
    cluster.found_with(3, |plan, rng| {
        plan.settings.auto_compaction = Some(AutoCompaction::Revision { retention, every_ns });
        plan.settings.integrity.periodic_ns = Some(comparison_ns);
        plan.settings.integrity.initial = true;
        for member in &mut plan.members {
            let flush_ns = member.disk.sync_ns.1 * rng.between(1, 4);
            member.disk.sync_ns = (flush_ns / 2, flush_ns);
        }
    })?;
    cluster.begin_load(60 * MS, 10, 50)?;
    let since_ns = cluster.now_ns();

    let has_moved = run_periods(cluster, every_ns, |cluster| {
        let least = revision_at(cluster, cluster.now_ns().saturating_sub(2 * every_ns + 3 * HEARTBEAT_NS))
            - retention;
        let most = (cluster.node(0).gauges().revision - retention).max(1);
        require!(
            "auto_compaction",
            "timer-history-has-its-length",
            (least..=most).contains(&compacted(cluster)),
            "the compact revision is {}, not {least} to {most}, with a retention of {retention}",
            compacted(cluster)
        );
        Ok(())
    })?;
    check_comparisons(cluster, since_ns, IntegrityCheck::Periodic, comparison_ns, has_moved)
}

/// Checks that the leader has compared once in each interval, and has usually had something to compare.
fn check_comparisons(
    cluster: &Cluster,
    since_ns: u64,
    kind: IntegrityCheck,
    interval_ns: u64,
    has_moved: bool,
) -> Outcome {
    let counts = cluster.notes(since_ns).filter_map(|(_, note)| match note {
        Note::Compared { check, count } if *check == kind => Some(*count),
        _ => None,
    });
    let counts: Vec<u32> = counts.collect();
    let due_count = ((cluster.now_ns() - since_ns) / interval_ns) as usize;
    let allowed = due_count - 1 - usize::from(has_moved)..=due_count + 1 + usize::from(has_moved);

    // A periodic comparison counts the other members, unless a compaction comes in between.
    let is_complete = |count: &u32| if kind == IntegrityCheck::Periodic { *count == 2 } else { *count > 0 };
    require!(
        "corruption",
        "timer-comparisons-when-due",
        allowed.contains(&counts.len())
            && counts.iter().any(is_complete)
            && counts.iter().all(|count| *count <= 2),
        "the {kind:?} comparisons have counted {counts:?}, and {allowed:?} were due"
    );
    Ok(())
}
