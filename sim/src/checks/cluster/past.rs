//! Checks queries for the revision at an earlier time.

use holdfast_core::AutoCompaction;
use holdfast_core::boundary::PastRevision;

use crate::marks::Mark;
use crate::plan::{MS, SECOND};
use crate::world::environment::Environment;
use crate::world::machines::Machines;
use crate::world::machines::journal::{Journal, true_ms};

/// Queries about earlier times in each run of a member's process.
const QUERIES: u64 = 4;

/// A member cannot notice that its clock is wrong by so little, and its answers are then wrong by as much.
const UNNOTICED_MS_MAX: i64 = 60_000;

/// Checks that a query for the revision at an earlier time has a correct result, or a reason for none. Clients whose
/// clock differs from the member's get no result.
pub fn check_past(env: &mut Environment, machines: &Machines, m: usize) {
    let mut rng = env.random.rng_for("question", m as u64, env.clock.now_ns);
    let journal = &machines[m].journal;
    let Some(past) = journal.past.as_ref().filter(|_| journal.ahead_ms == 0) else { return };
    if journal.errors_ms.iter().any(|error_ms| error_ms.abs() <= UNNOTICED_MS_MAX) {
        return;
    }

    let now_ns = env.clock.now_ns;
    for at_ns in (0..QUERIES).map(|_| rng.between(0, now_ns)).chain([now_ns]) {
        let at_ns = at_ns / MS * MS;
        let Ok(response) = past.at(true_ms(at_ns), journal.clocks(env.clock.now_ns));
        let recorded = journal.recorded.partition_point(|(recorded_ns, _)| recorded_ns / MS * MS <= at_ns);
        let found = match response {
            Ok(found) => found,
            Err(why) if journal.must_know(recorded) => {
                let what = format!(
                    "{m} has recorded the revision at {at_ns} ns, but answers {why:?}",
                    m = env.plan.names.of(m)
                );
                return env.fail("read", "recorded-revision-known", what);
            }
            Err(_) => continue,
        };
        let correct_revision = recorded.checked_sub(1).map(|last| journal.recorded[last].1);
        if correct_revision != Some(found.revision) {
            let revision = found.revision;
            let second = at_ns as f64 / SECOND as f64;
            let what = format!(
                "{m} reports revision {revision} for {second} s, but it was {correct_revision:?}",
                m = env.plan.names.of(m)
            );
            return env.fail("read", "past-revision", what);
        }
        env.marks.hit(Mark::PastRevisionReported);
    }
}

/// Checks that a process that starts learns of a recorded revision that is older than its retention.
pub fn check_recalled(env: &mut Environment, m: usize, journal: &Journal, recalled: &[PastRevision]) {
    let Some(AutoCompaction::Periodic { retention_ns }) = env.plan.settings.auto_compaction else { return };
    // A compaction may be late by a tenth of the retention.
    // Source: etcd 3.7.4 server/etcdserver/api/v3compactor/periodic.go (retryDivisor).
    let at_ns = env.clock.now_ns.checked_sub(retention_ns + retention_ns / 10);
    let Some(revision) = at_ns.and_then(|at_ns| journal.revision_at(at_ns)) else { return };
    if !recalled.iter().any(|past| past.age_ns >= retention_ns && past.revision >= revision) {
        let what = format!(
            "{m} has forgotten the age of revision {revision}: {recalled:?}",
            m = env.plan.names.of(m)
        );
        env.fail("auto_compaction", "ages-survive-restart", what);
    }
}
