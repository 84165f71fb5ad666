//! The ordinary workload fills a store whose members have unequal quotas or memory limits. The alarm comes when it is
//! due, and the steps of the manual end it, or `--auto-free-space` does. Source: docs/operate/memory.md.

use holdfast_core::boundary::Note;
use holdfast_core::request::{Alarm, StatusResponse};
use holdfast_core::{Request, Response, Status};

use super::calls::{delete, get};
use super::cluster::{Cluster, ELECTION_NS, HEARTBEAT_NS, RECOVERY_NS};
use super::load::PREFIX;
use super::memory::{LIMIT_BYTES, limit_memory};
use super::{Outcome, ms, require};
use crate::plan::{MS, SECOND};

const QUOTA_BYTES: u64 = 150_000;

/// No request of the load has more keys and values, or counts for more with its overhead.
const REQUEST_BYTES_MAX: u64 = 12_000;

/// The history that `--auto-free-space` keeps.
const RETENTION_NS: u64 = SECOND;

/// The member with the least room, and what limits it.
#[derive(Clone, Copy)]
struct Smallest {
    m: usize,
    is_memory: bool,
}

impl Smallest {
    /// The size at which NOSPACE is due: its quota, or two thirds of its limit.
    fn full_bytes(self) -> u64 {
        if self.is_memory { LIMIT_BYTES / 3 * 2 } else { QUOTA_BYTES }
    }

    fn used_bytes(self, cluster: &Cluster) -> u64 {
        let node = cluster.node(self.m);
        if self.is_memory { node.memory().data_bytes() } else { node.gauges().bytes_in_use }
    }

    /// The longest value of the load.
    fn value_len_max(self) -> u64 {
        if self.is_memory { 10_000 } else { 4000 }
    }
}

pub fn run(cluster: &mut Cluster) -> Outcome {
    let size = *cluster.rng.pick(&[1, 3, 3]);
    let smallest = Smallest { m: cluster.rng.below(size) as usize, is_memory: cluster.rng.chance(0.3) };
    let frees_space = cluster.rng.chance(0.5);

    let mut number = 0;
    cluster.found(size as usize, |member, rng| {
        let factor = if number == smallest.m { 1 } else { rng.between(2, 3) };
        number += 1;
        if smallest.is_memory {
            limit_memory(member, factor * LIMIT_BYTES);
        } else {
            member.quota_bytes = Some(factor * QUOTA_BYTES);
            member.limits.log_tail_bytes_max = *rng.pick(&[4 << 10, 1 << 20]);
        }
        member.free_space_ns = frees_space.then_some(RETENTION_NS);
    })?;
    cluster.begin_load(20 * MS, 5, smallest.value_len_max())?;

    if frees_space {
        update_few_keys(cluster, smallest)?;
    } else if size > 1 && smallest.is_memory {
        return_by_snapshot(cluster, smallest)?;
    }
    for _ in 0..if frees_space { 1 } else { 2 } {
        fill(cluster, smallest)?;
        check_full_store(cluster, smallest)?;
        if frees_space {
            await_relief(cluster, smallest)?
        } else {
            follow_manual(cluster, smallest)?
        }

        cluster.load.key_count = 5;
        cluster.pass(cluster.prompt_ns())?;
        let since_ns = cluster.now_ns();
        cluster.pass(SECOND / 2)?;
        cluster.check_load(since_ns, &[], SECOND, "the store has room again")?;
    }
    Ok(())
}

/// History alone never fills a store that frees its own space, if the retention is short enough.
fn update_few_keys(cluster: &mut Cluster, smallest: Smallest) -> Outcome {
    let since_ns = cluster.now_ns();
    let mut used_bytes_max = 0;
    let has_compacted = cluster.pass_until(RECOVERY_NS, |cluster| {
        used_bytes_max = used_bytes_max.max(smallest.used_bytes(cluster));
        cluster.reports.last().is_some_and(|it| matches!(it.note, Note::FreeingSpace { .. }))
    })?;

    // The leader compacts at 80 %, and a follower at 90 %.
    let percent = 100 * used_bytes_max / smallest.full_bytes();
    require!(
        "auto_compaction",
        "quota-space-is-freed-when-due",
        has_compacted && percent >= 79,
        "m{} is {percent} % full; a member has compacted: {has_compacted}",
        smallest.m
    );

    cluster.pass(SECOND)?;
    check_retention(cluster, since_ns)?;
    if cluster.notes(since_ns).any(|(_, note)| matches!(note, Note::Alarm { .. })) {
        // A few large writes can take the last tenth before the next decision.
        return await_no_alarm(cluster, smallest, 2 * RETENTION_NS);
    }
    cluster.check_load(since_ns, &[], SECOND, "the store frees its own space")
}

/// Checks that each compaction has kept what was written within the retention.
fn check_retention(cluster: &Cluster, since_ns: u64) -> Outcome {
    for report in cluster.reports.iter().filter(|report| report.at_ns >= since_ns) {
        let Note::FreeingSpace { revision, .. } = report.note else { continue };
        let young = cluster.calls.list.iter().filter(|call| call.sent_ns + RETENTION_NS > report.at_ns);
        let puts = young.filter_map(|call| match call.response()? {
            Response::Put(put) => Some(put.header.revision),
            _ => None,
        });

        let oldest = puts.min().unwrap_or(i64::MAX);
        require!(
            "auto_compaction",
            "quota-young-history-is-kept",
            revision.0 < oldest,
            "m{} compacts at revision {revision}, but {oldest} is younger than {}",
            report.member,
            ms(RETENTION_NS)
        );
    }
    Ok(())
}

/// A member whose data takes half of its memory receives a snapshot. It has no room for both states.
fn return_by_snapshot(cluster: &mut Cluster, smallest: Smallest) -> Outcome {
    let mut key = 0;
    let mut put = |cluster: &mut Cluster| {
        key += 1;
        let m = cluster.other_than(&[smallest.m]);
        cluster
            .put(m, &format!("{PREFIX}large/{key}"), smallest.value_len_max(), "the store has room")
            .map(drop)
    };
    let interval_ns = cluster.load.interval_ns.take();
    while smallest.used_bytes(cluster) < LIMIT_BYTES / 2 {
        put(cluster)?;
    }

    cluster.kill(smallest.m);
    cluster.pass(2 * ELECTION_NS + HEARTBEAT_NS)?;
    (0..10).try_for_each(|_| put(cluster))?;

    cluster.start(smallest.m)?;
    cluster.settle("a cluster without faults")?;
    cluster.load.interval_ns = interval_ns;
    Ok(())
}

/// Lets the load leak keys until the smallest member raises its alarm.
fn fill(cluster: &mut Cluster, smallest: Smallest) -> Outcome {
    let since_ns = cluster.now_ns();
    let m = smallest.m;
    let alarm = (cluster.id(m), Alarm::NoSpace);
    cluster.load.key_count = 1_000_000;

    // Without clients of its own, it notices only when it applies the writes of the others.
    if cluster.size() > 1 && cluster.rng.chance(0.5) {
        cluster.load.spared.push(m);
    }

    let mut used_bytes_max = 0;
    let mut full_since_ns = None;
    let has_alarm = |cluster: &Cluster| !cluster.node(m).state().alarms.is_empty();
    cluster.pass_until(2 * RECOVERY_NS, |cluster| {
        used_bytes_max = used_bytes_max.max(smallest.used_bytes(cluster));
        if used_bytes_max >= smallest.full_bytes() + REQUEST_BYTES_MAX {
            full_since_ns.get_or_insert(cluster.now_ns());
        }
        has_alarm(cluster) || full_since_ns.is_some_and(|since_ns| cluster.now_ns() > since_ns + SECOND / 2)
    })?;

    cluster.load.spared.clear();

    let alarms = &cluster.node(m).state().alarms;
    let full_bytes = smallest.full_bytes();
    require!(
        "refusal",
        "quota-alarm-when-due",
        alarms.iter().eq([&alarm]) && used_bytes_max + REQUEST_BYTES_MAX >= full_bytes,
        "m{m} has used up to {used_bytes_max} bytes, and knows the alarms {alarms:x?}; its own NOSPACE is due at \
         {full_bytes} bytes, give or take one request of {REQUEST_BYTES_MAX}"
    );

    let refused =
        cluster.load_since(since_ns).find(|call| call.error().is_some_and(|it| it != Status::NoSpace));
    let refused = refused.map(|call| call.describe(cluster.now_ns()));
    require!(
        "refusal",
        "quota-only-refusal",
        refused.is_none(),
        "{refused:?}; the only fault is a full member"
    );
    Ok(())
}

/// A full store refuses puts at all members, also after a restart. It serves reads and deletions.
fn check_full_store(cluster: &mut Cluster, smallest: Smallest) -> Outcome {
    let interval_ns = cluster.load.interval_ns.take();
    cluster.pass(cluster.prompt_ns() + HEARTBEAT_NS)?;
    if cluster.rng.chance(0.4) {
        let m = cluster.other_than(&[]);
        cluster.kill(m);
        cluster.start(m)?;
        cluster.settle("a full cluster")?;
        cluster.pass(3 * HEARTBEAT_NS)?;
    }

    // A store that frees its own space may have found enough history.
    let has_room = 100 * smallest.used_bytes(cluster) < 91 * smallest.full_bytes();
    for m in cluster.running().filter(|_| !has_room) {
        let put = Request::Put(cluster.calls.put("refused", 10));
        cluster.refuse(m, put, Status::NoSpace, "a member has raised NOSPACE")?;
        cluster.succeed(m, Request::Range(get(PREFIX)), "a full store serves reads")?;
        cluster.succeed(m, Request::DeleteRange(delete("refused")), "a full store serves deletions")?;

        let errors = status(cluster, m)?.errors;
        let is_reported = errors.iter().any(|error| error.to_string().contains("alarm:NOSPACE"));
        require!("report", "quota-status-names-the-alarm", is_reported, "m{m} has the errors {errors:?}");
    }

    cluster.load.interval_ns = interval_ns;
    Ok(())
}

fn status(cluster: &mut Cluster, m: usize) -> Outcome<StatusResponse> {
    match cluster.succeed(m, Request::Status, "a member always has a status")? {
        Response::Status(status) => Ok(status),
        _ => unreachable!("the request is for the status"),
    }
}

/// Deletes, compacts, defragments and disarms. Source: docs/operate/troubleshooting.md, "No space".
fn follow_manual(cluster: &mut Cluster, smallest: Smallest) -> Outcome {
    let endpoint = cluster.other_than(&[]);
    cluster.succeed(endpoint, Request::DeleteRange(delete(PREFIX)), "a full store serves deletions")?;
    cluster.compact(endpoint)?;

    for m in cluster.running() {
        cluster.succeed(m, Request::Range(get(PREFIX)), "a full store serves reads")?;
        let before = status(cluster, m)?;
        cluster.succeed(m, Request::Defragment, "the compaction has ended")?;

        let StatusResponse { db_size_bytes, db_size_in_use_bytes, .. } = status(cluster, m)?;
        require!(
            "report",
            "quota-defragmentation-shrinks",
            db_size_bytes == db_size_in_use_bytes && db_size_bytes < before.db_size_bytes / 4,
            "m{m} had {} bytes, and has {db_size_bytes} with {db_size_in_use_bytes} in use",
            before.db_size_bytes
        );
    }

    let disarm = Request::AlarmSet { activate: false, member: cluster.id(smallest.m), alarm: Alarm::NoSpace };
    cluster.succeed(endpoint, disarm, "the store has room")?;
    await_no_alarm(cluster, smallest, cluster.prompt_ns())
}

/// The deletion becomes history, which is compacted after the retention. Then the member disarms its alarm.
fn await_relief(cluster: &mut Cluster, smallest: Smallest) -> Outcome {
    let since_ns = cluster.now_ns();
    let endpoint = cluster.other_than(&[]);
    cluster.load.key_count = 5;
    cluster.succeed(endpoint, Request::DeleteRange(delete(PREFIX)), "a full store serves deletions")?;

    cluster.pass(RETENTION_NS + 4 * HEARTBEAT_NS)?;
    await_no_alarm(cluster, smallest, 2 * RETENTION_NS)?;
    check_retention(cluster, since_ns)
}

fn await_no_alarm(cluster: &mut Cluster, smallest: Smallest, within_ns: u64) -> Outcome {
    let is_disarmed =
        |cluster: &Cluster| cluster.running().all(|m| cluster.node(m).state().alarms.is_empty());
    let is_disarmed = cluster.pass_until(within_ns, is_disarmed)?;
    require!(
        "no_progress",
        "quota-alarm-ends",
        is_disarmed,
        "m{} has {} of {} bytes, but an alarm stays for {}",
        smallest.m,
        smallest.used_bytes(cluster),
        smallest.full_bytes(),
        ms(within_ns)
    );
    Ok(())
}
