//! The machine of a member that has left the cluster of a run for one of its own.

use holdfast_core::base::MemberId;
use holdfast_core::internal::driver::{Driver, Setup};
use holdfast_core::{Effect, Input, Instant};

use crate::disk::SimDisk;

pub struct Machine {
    pub setup: Setup,
    pub disk: SimDisk,
    pub process: Option<Driver>,
}

impl Machine {
    /// `running`: the other members that respond to it. Errors: why the directory is refused.
    pub fn start(&mut self, seed: u64, now: Instant, running: &[MemberId]) -> Result<(), String> {
        let process = Driver::start(&self.disk, &self.setup, seed, now)?;
        process.node.check_forced_start(running).map_err(|refusal| refusal.to_string())?;

        self.process = Some(process);
        Ok(())
    }

    /// Finishes the writes of the last turn, takes another one, and returns its effects.
    pub fn take_turn(&mut self, now: Instant, wall_ms: i64, has_tick: bool) -> Vec<Effect> {
        let Some(process) = &mut self.process else { return Vec::new() };
        process.finish_writes(&mut self.disk);
        process.inputs.push(Input::WallClock(wall_ms));
        process.take_turn(&mut self.disk, now, has_tick);
        std::mem::take(&mut process.effects.list)
    }
}
