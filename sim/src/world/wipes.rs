//! Lost disks: a member loses everything that it had acknowledged, and the cluster must lose nothing.
//!
//! If such a member restarts under its old id with an empty disk, every member that knows of an earlier run must refuse
//! it, and it must stop. Beside a member that has never seen it, it cannot be told from one that starts for the first
//! time. So only then does the simulator end the process before it votes, or confirms a deposed leader.

use holdfast_core::boundary::Halt;
use holdfast_core::peer::PeerMessage;
use holdfast_core::verdict::{Reason, Remedy};
use holdfast_scenarios::{Action, MemberRef};
use raft::eraftpb::MessageType;

use super::World;
use super::environment::Phase;
use super::event::Event;
use crate::disk::SimDisk;
use crate::exceptions::Exception;
use crate::marks::Mark;
use crate::record::Class;
use crate::rng::derive;

impl World {
    pub(super) fn on_wipe_due(&mut self) {
        if self.env.phase != Phase::Faults {
            return;
        }
        let candidates: Vec<usize> = (0..self.machines.len())
            .filter(|m| self.checks.may_be_wiped(&self.env, &self.machines, *m))
            .collect();
        if !self.env.excuses.accept(Exception::DisksOfMajority, candidates.is_empty()) {
            let leader = self.checks.leader().filter(|leader| candidates.contains(leader));
            let m = match leader {
                Some(leader) if self.env.random.faults.chance(0.3) => leader,
                _ => *self.env.random.faults.pick(&candidates),
            };
            let returns = self.env.random.faults.chance(self.env.plan.wipes.returns);
            let returns_ns = returns.then(|| self.env.random.draw_pause(self.env.plan.wipes.return_ns));
            self.wipe(m, returns_ns);
        }
        self.env.schedule_fault(self.env.plan.wipes.every_ns, Event::Wipe);
    }

    /// Loses a disk for a script. Errors: the cluster would not survive it.
    pub(super) fn wipe_for(&mut self, m: usize, returns_ns: Option<u64>) -> Result<(), String> {
        if !self.checks.may_be_wiped(&self.env, &self.machines, m) {
            return Err(format!(
                "the cluster would lose its quorum of disks without that of {m}",
                m = self.env.plan.names.of(m)
            ));
        }
        self.wipe(m, returns_ns);
        Ok(())
    }

    /// Loses a disk. The machine restarts after `returns_ns`, or never.
    fn wipe(&mut self, m: usize, returns_ns: Option<u64>) {
        self.env.counts.wipes += 1;
        self.env.record_action(None, Action::Wipe { member: MemberRef::Number(m), returns_ns });
        self.env.marks.hit(Mark::DiskLost);
        self.env.marks.hit_if(Mark::DiskOfLeaderLost, self.checks.statuses[m].leads);
        self.env.log(Some(m), Class::Disk, |names| format!("{m} loses its disk", m = names.of(m)));
        self.env.trace.fold(m as u64);
        if let Some(process) = self.machines[m].process.take() {
            self.close_run(m, process.run);
        }
        let faults = self.machines[m].disk.faults.clone();
        let seed = derive(derive(self.env.plan.seed, m as u64), self.env.clock.now_ns);
        let machine = &mut self.machines[m];
        let lost_disk = std::mem::replace(&mut machine.disk, SimDisk::new(seed, faults));
        machine.disk.flush_faults = lost_disk.flush_faults;
        machine.directory.last_append = Default::default();
        machine.directory.watermark = None;
        machine.directory.ledger = None;
        machine.directory.runs_before_wipe = self.env.history.runs.len();
        machine.directory.past_size = None;
        self.checks.members[m].revision_history.clear();
        // What it had acknowledged still counts: committed entries are on other disks too.
        self.checks.wiped_logs.insert(m, std::mem::take(&mut self.checks.logs[m]));
        (machine.directory.is_wiped, machine.joins, machine.is_known) = (true, true, false);
        match returns_ns {
            Some(pause_ns) => self.env.clock.schedule_after(pause_ns, Event::Start { member: m as u32 }),
            None => machine.is_off = true,
        }
    }

    /// Whether a message may be delivered to a member that lost its disk, from one that has accepted it. If not, the
    /// process ends.
    pub(super) fn may_reach_wiped(&mut self, m: usize, message: &PeerMessage) -> bool {
        let PeerMessage::Raft(raft_message) = message else { return true };
        if self.machines[m].process.as_ref().is_some_and(|process| process.node.is_in_doubt()) {
            return true;
        }
        let lost_term = self.checks.wiped_logs.get(&m).map_or(0, |log| log.term_on_disk());
        let is_deposed = raft_message.term < lost_term;
        match raft_message.get_msg_type() {
            MessageType::MsgRequestVote => {
                self.env.excuses.count(Exception::UnnoticedEmptyDisk);
                self.switch_off(m, "before it votes with an empty disk");
                return false;
            }
            MessageType::MsgHeartbeat | MessageType::MsgAppend if is_deposed => {
                self.env.excuses.count(Exception::UnnoticedEmptyDisk);
                self.switch_off(m, "before it follows a deposed leader with an empty disk");
                return false;
            }
            MessageType::MsgHeartbeat
                if raft_message.to == self.machines[m].id.0
                    && raft_message.term >= self.checks.statuses[m].term =>
            {
                let required_index = &mut self.checks.runs[m].required_index;
                *required_index = raft_message.commit.max(*required_index);
            }
            _ => {}
        }
        true
    }

    /// Handles a member that stops because it lost data that others count on.
    pub(super) fn on_loss_noticed(&mut self, m: usize) {
        self.env.marks.hit(Mark::WipedMemberRefused);
        self.switch_off(m, "because its disk was lost");
    }
}

/// Whether this is the reason of a member that stops because it lost its data.
pub fn reports_data_loss(halt: &Halt) -> bool {
    let Halt::BadData(grounds) = halt else { return false };
    let asks_for_new_member = matches!(grounds.next_step.remedy, Some(Remedy::Replace | Remedy::Rejoin));
    asks_for_new_member && !matches!(grounds.reason, Reason::ForcedOut { .. })
}
