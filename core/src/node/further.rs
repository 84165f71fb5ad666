//! The inputs and outputs with which the boundary grows.

use super::figures::EMPTY_BYTES;
use super::log_repair::LogRepair;
use super::relief::Relief;
use super::{Node, PastSize};
use crate::base::{LogIndex, WaiterId};
use crate::boundary::{Effect, FurtherInput, FurtherOutput};
use crate::raft::Evidence;

impl Node {
    /// Handles an optional input, between two turns.
    pub fn pass(&mut self, input: FurtherInput) {
        match input {
            FurtherInput::DamagedCheckpoint(index) => self.checkpoint.on_damaged(index),
            FurtherInput::PastSize(reported) => {
                let bytes = reported.bytes.saturating_sub(EMPTY_BYTES);
                self.machine.replay.recall_size(PastSize { bytes, ..reported });
            }
            FurtherInput::ResponseBudget(bytes) => {
                self.requests.reads.jobs.limit_memory(bytes, self.config.request_timeout_ns());
            }
            FurtherInput::EventBudget(bytes) => self.watch.limit_memory(bytes),
            FurtherInput::MemoryLimit(bytes) => self.memory.limit_bytes = Some(bytes),
            FurtherInput::ProgramMemory(program) => self.memory.program = program,
            FurtherInput::PrefixQuotas(rules) => self.prefix_quotas.rules = Some(rules),
            FurtherInput::FreeSpace { retention_ns } => self.relief = Some(Relief::new(retention_ns)),
            FurtherInput::OrderedElections { round_trip_ns } => {
                self.consensus.order_elections(self.config.heartbeat_ns, round_trip_ns)
            }
            FurtherInput::PeerEnded(member) => self.consensus.on_ended(member, Evidence::ClosedPort),
            FurtherInput::PeerDisconnected(member) => self.consensus.on_ended(member, Evidence::NoAnswer),
            FurtherInput::Ledger(contents) => self.on_ledger(contents),
            FurtherInput::LedgerStored => self.on_ledger_stored(),
            FurtherInput::Introduced(introduction) => self.on_introduced(*introduction),
            FurtherInput::AwaitObjections { wait_ns } => self.trust.await_objections(wait_ns),
            FurtherInput::MistakenForAnother(introduction) => self.on_mistaken_for_another(*introduction),
            FurtherInput::LossAccepted(id) => self.trust.on_loss_accepted(id),
            FurtherInput::DamagedLog(through) => {
                self.log_repair = Some(LogRepair::new(through, self.consensus.last_index()));
            }
            FurtherInput::ReadsCheckpoints => self.checkpoint.may_read = true,
            FurtherInput::CheckpointRead(result) => {
                if let Some(incoming) = self.checkpoint.incoming() {
                    incoming.on_read(result);
                }
            }
            FurtherInput::ReportEndedLeases => self.machine.describe_ended_leases(),
            FurtherInput::ReportAppliedEntries => self.machine.report_entries(),
            FurtherInput::WallClock(unix_ms) => self.requests.proposals.stamper.wall_ms = Some(unix_ms),
            FurtherInput::Sender(waiter, address) => {
                self.requests.proposals.stamper.senders.add(waiter, address);
            }
            FurtherInput::TimeWanted => self.requests.proposals.stamper.is_time_wanted = true,
            FurtherInput::ComparedWithEtcd(difference) => self.etcd_move.difference = difference,
        }
    }

    /// Takes the next optional result of the last turn. The next turn drops those that are left.
    pub fn next_output(&mut self) -> Option<FurtherOutput> {
        self.outputs.pop_front()
    }

    pub(super) fn collect_outputs(&mut self, effects: &[Effect]) {
        for effect in effects {
            let Effect::Reply { waiter, .. } = effect else { continue };
            self.requests.proposals.stamper.senders.take(*waiter);
            if self.holds_response(*waiter) {
                self.outputs.push_back(FurtherOutput::ResponseHeld(*waiter));
            }
        }
    }

    /// Whether the reply to this waiter still counts against [`FurtherInput::ResponseBudget`].
    pub fn holds_response(&self, waiter: WaiterId) -> bool {
        self.requests.reads.jobs.holds_response(waiter)
    }

    /// Makes this node log its commands as an etcd would, for the simulator. Call it before the first turn.
    #[doc(hidden)]
    pub fn imitate_etcd(&mut self) {
        self.requests.proposals.imitates_etcd = true;
    }

    /// Passes [`FurtherInput::DamagedCheckpoint`].
    pub fn report_damaged_checkpoint(&mut self, index: LogIndex) {
        self.pass(FurtherInput::DamagedCheckpoint(index));
    }

    /// Passes [`FurtherInput::PastSize`].
    pub fn recall_size(&mut self, reported: PastSize) {
        self.pass(FurtherInput::PastSize(reported));
    }

    /// Passes [`FurtherInput::ResponseBudget`].
    pub fn limit_response_memory(&mut self, budget_bytes: u64) {
        self.pass(FurtherInput::ResponseBudget(budget_bytes));
    }
}
