//! Runs a cluster without madsim. All tasks share the queue of the world, which also ends and pauses processes.

use crate::small::Outcome;
use crate::small::cluster::Cluster;

pub struct Schedule;

impl Schedule {
    pub fn new(_seed: u64) -> Schedule {
        Schedule
    }

    pub fn spawn(&mut self, _m: usize) {}

    pub fn kill(&mut self, _m: usize) {}

    pub fn pause(&mut self, _m: usize) {}

    pub fn resume(&mut self, _m: usize) {}

    /// Handles events until the condition holds. Returns false if it does not by `end_ns`.
    pub fn run(
        cluster: &mut Cluster,
        end_ns: u64,
        mut condition: impl FnMut(&Cluster) -> bool,
    ) -> Outcome<bool> {
        while !condition(cluster) {
            let clock = &mut cluster.world.env.clock;
            if clock.queue.next_ns().is_none_or(|at_ns| at_ns > end_ns) {
                clock.now_ns = end_ns;
                return Ok(false);
            }

            let event = clock.advance().expect("one is due");
            cluster.advance(event)?;
        }
        Ok(true)
    }
}
