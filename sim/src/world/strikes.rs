//! Faults between two slices of a job. Few turns end there, so faults at random times would rarely meet one.
//!
//! A pause holds the job while the cluster goes on. The next slice then follows all that has arrived meanwhile: a new
//! leader, a snapshot, a compaction, or the end of its request.

use holdfast_core::Node;

use super::World;
use super::environment::Phase;
use super::event::Event;
use super::faults::pauses::pause_at_random;
use crate::marks::Mark;

/// The share of the strikes that end the process.
const CRASH_SHARE: f64 = 0.3;

/// Work that can take several turns. A run strikes each kind once, so that frequent ones do not crowd out the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    Entry,
    Tombstones,
    Compaction,
    CountOfGroups,
    Snapshot,
    Read,
    Events,
    /// Also hashes, and the leases of a new leader.
    Maintenance,
}

fn unfinished_jobs(node: &Node, work_max: u64) -> impl Iterator<Item = Job> {
    let store = &node.state().kv;
    let work = node.turn_work();
    let jobs = [
        (Job::Entry, node.is_applying()),
        (Job::Tombstones, store.is_deleting()),
        (Job::Compaction, store.is_compacting()),
        (Job::CountOfGroups, store.is_counting()),
        (Job::Snapshot, node.is_loading()),
        (Job::Read, work.reading >= work_max),
        (Job::Events, work.watching >= work_max),
        (Job::Maintenance, work.maintaining >= work_max),
    ];
    jobs.into_iter().filter_map(|(job, is_unfinished)| is_unfinished.then_some(job))
}

impl World {
    /// After a turn.
    pub(super) fn consider_strike(&mut self, m: usize) {
        let probability = self.env.plan.timing.strike;
        let Some(process) = self.machines[m].process.as_ref().filter(|_| probability > 0.0) else { return };

        let work_max = self.env.plan.member(m).limits.work_max.into();
        let struck = &mut self.faults.struck_jobs;
        if let Some(job) = unfinished_jobs(&process.node, work_max).find(|job| !struck.contains(job))
            && self.env.phase == Phase::Faults
            && self.env.random.faults.chance(probability)
        {
            struck.push(job);
            self.env.clock.schedule_at(self.env.clock.now_ns, Event::Strike { run: process.run as u32 });
        }
    }

    pub(super) fn strike(&mut self, m: usize) {
        self.env.marks.hit(Mark::StrikeBetweenSlices);
        if self.env.phase == Phase::Faults
            && self.faults.crashes_left > 0
            && self.env.random.faults.chance(CRASH_SHARE)
        {
            self.crash_at_random(m);
        } else {
            pause_at_random(&mut self.env, &mut self.machines, &self.checks, m);
        }
    }
}
