//! What the node holds, for the checks of the simulator.

use super::{Leadership, Node, Phase};
use crate::base::{Instant, LeaseId};
use crate::holdings::Holdings;

impl Node {
    /// What this node holds at `now`. Without clients and faults, each holding must end. Periodic work, such as a
    /// comparison of the data, may begin it again.
    #[doc(hidden)]
    pub fn holdings(&self, now: Instant) -> Holdings {
        let Node {
            phase,
            consensus,
            machine,
            cluster,
            leadership,
            requests,
            watch,
            checkpoint,
            integrity,
            log_repair,
            memory,
            prefix_quotas,
            // This has one record for each member.
            trust: _,
            // These have a fixed size, or last for one turn.
            config: _,
            sizes: _,
            work: _,
            auto_compactor: _,
            etcd_move: _,
            relief: _,
        } = self;
        let mut held = Holdings::default();
        held.flag("unfinished start", *phase != Phase::Serving);
        held.flag("doubt", self.is_in_doubt());
        held.flag("damaged log", log_repair.is_some());
        held.count("connections to removed members", cluster.leaving.len());
        held.count("promises of memory", memory.promises.count());
        held.count("promises of quotas", prefix_quotas.promises.count());
        consensus.add_holdings(&mut held);
        machine.add_holdings(&mut held);
        requests.add_holdings(now, &mut held);
        watch.add_holdings(&mut held);
        checkpoint.add_holdings(&mut held);
        integrity.add_holdings(&mut held);
        if let Some(Leadership { deadlines, snapshots, renewed_at: _, disk_race: _, tried_successors: _ }) =
            leadership
        {
            deadlines.add_holdings(&mut held);
            snapshots.add_holdings(&mut held);
        }
        held
    }

    /// When a lease expires by this member's clock. `None`: it does not lead, or has not assigned the deadline yet.
    #[doc(hidden)]
    pub fn lease_deadline(&self, id: LeaseId) -> Option<Instant> {
        self.leadership.as_ref()?.deadlines.deadline(id)
    }
}
