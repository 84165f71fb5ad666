//! Runs the tasks of a cluster without madsim. Those that are due at the same time run in a fixed order.

use std::collections::BTreeSet;

use super::Task;
use crate::small::Outcome;
use crate::small::cluster::Cluster;

#[derive(Default)]
pub struct Schedule {
    /// The tasks that are neither killed nor paused.
    awake: BTreeSet<Task>,
}

impl Schedule {
    pub fn new(_seed: u64) -> Schedule {
        Schedule::default()
    }

    pub fn spawn(&mut self, task: Task) {
        self.awake.insert(task);
    }

    pub fn kill(&mut self, task: Task) {
        self.awake.remove(&task);
    }

    pub fn pause(&mut self, task: Task) {
        self.awake.remove(&task);
    }

    pub fn resume(&mut self, task: Task) {
        self.awake.insert(task);
    }

    /// Runs the tasks until the condition holds. Returns false if it does not by `end_ns`.
    pub fn run(
        cluster: &mut Cluster,
        end_ns: u64,
        mut condition: impl FnMut(&Cluster) -> bool,
    ) -> Outcome<bool> {
        while !condition(cluster) {
            let awake = cluster.schedule.awake.iter();
            let next = awake.filter_map(|task| Some((cluster.next_ns(*task)?, *task))).min();
            let Some((at_ns, task)) = next.filter(|(at_ns, _)| *at_ns <= end_ns) else {
                cluster.now_ns = end_ns;
                return Ok(false);
            };

            cluster.now_ns = cluster.now_ns.max(at_ns);
            cluster.advance(task)?;
        }
        Ok(true)
    }
}
