//! Plans without random values: what a scenario leaves open is the same for each seed.

use holdfast_core::IntegrityChecks;

use super::{MS, MemberPlan, Plan, SECOND};
use crate::disk::DiskFaults;

impl Plan {
    /// Gives everything that was drawn a fixed plain value: links and disks take a millisecond, clocks are exact, and
    /// limits are those of production.
    pub fn use_fixed_values(&mut self) {
        let timing = &mut self.timing;
        (timing.turn_ns, timing.split, timing.client_delay_ns, timing.completion_ns) =
            ((0, 0), 0.0, (MS, MS), (0, 0));
        let network = &mut self.network;
        (network.base_ns, network.tail) = ((MS, MS), 0.0);
        (network.keeps_order, network.reports_loss, network.passes_bytes) = (true, 1.0, false);
        (self.timing.needless_turns, self.network.false_losses, self.network.hostile) = (0.0, 0.0, 0.0);
        self.timing.work_unit_ns = 0;
        self.crashes.restart_ns = (100 * MS, 100 * MS);
        self.crashes.power = 1.0;
        self.streams.credit_ns = (MS, MS);
        (self.settings.heartbeat_ns, self.settings.election_ticks, self.drift) = (100 * MS, 10, 0.0);
        (self.settings.lease_checkpoint_ns, self.settings.watch_progress_ns) = (None, 600 * SECOND);
        (self.settings.auto_compaction, self.settings.integrity) = (None, IntegrityChecks::default());
        (self.clients.cancels_timed_out, self.clients.reply_lost) = (0.0, 0.0);
        let disk = DiskFaults { sync_ns: (MS, MS), torn: 0.0, ..DiskFaults::default() };
        self.members.fill(MemberPlan::plain(disk));
    }
}
