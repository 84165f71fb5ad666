//! Checks queries for the revision at an earlier time.

use super::Checks;
use crate::marks::Mark;
use crate::plan::{MS, SECOND};
use crate::world::environment::Environment;
use crate::world::machines::Machines;
use crate::world::machines::journal::START_MS;

/// Queries about earlier times in each run of a member's process.
const QUERIES: u64 = 4;

impl Checks {
    /// The latest revision that any member had reached at this time.
    pub fn newest_revision_at(&self, at_ns: u64) -> Option<i64> {
        let newest = self.members.iter().filter_map(|member| {
            let known = member.revision_history.partition_point(|(since_ns, _)| *since_ns <= at_ns);
            Some(member.revision_history[known.checked_sub(1)?].1)
        });
        newest.max()
    }
}

/// Checks that a query for the revision at an earlier time has a correct result, or none. Clients whose clock
/// differs from the member's get no result.
pub fn check_past(env: &mut Environment, machines: &Machines, m: usize) {
    let mut rng = env.random.rng_for("question", m as u64, env.clock.now_ns);
    let journal = &machines[m].journal;
    let Some(past) = journal.past.as_ref().filter(|_| journal.ahead_ms == 0) else { return };
    for _ in 0..QUERIES {
        let at_ns = rng.between(0, env.clock.now_ns) / MS * MS;
        let Ok(response) = past.at(START_MS + (at_ns / MS).cast_signed(), journal.clocks(env.clock.now_ns));
        let Ok(found) = response else { continue };
        let recorded = journal.recorded.partition_point(|(recorded_ns, _)| recorded_ns / MS * MS <= at_ns);
        let correct_revision = recorded.checked_sub(1).map(|last| journal.recorded[last].1);
        if correct_revision != Some(found.revision) {
            let revision = found.revision;
            let second = at_ns as f64 / SECOND as f64;
            let what =
                format!("m{m} reports revision {revision} for {second} s, but it was {correct_revision:?}");
            return env.fail("read", what);
        }
        env.marks.hit(Mark::PastRevisionReported);
    }
}
