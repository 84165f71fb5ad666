//! Lost disks: a member loses everything that it had acknowledged, and the cluster must lose nothing.
//!
//! If such a member restarts under its old id with an empty disk, it must stop when a message of the leader shows that
//! it lost entries. Until then Raft guarantees nothing: if it could vote, a member without the lost entries could be
//! elected, here as in etcd. So the simulator ends the process when it receives a vote request.

use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::{Action, MemberRef};
use raft::eraftpb::MessageType;

use super::event::Event;
use super::members::is_quorum;
use super::{Phase, World};
use crate::disk::SimDisk;
use crate::history::LogEntry;
use crate::marks::Mark;
use crate::record::Class;
use crate::rng::derive;

impl World {
    pub(super) fn on_wipe_due(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }
        let candidates: Vec<usize> = (0..self.machines.len()).filter(|m| self.may_be_wiped(*m)).collect();
        if !candidates.is_empty() {
            let leader = self.checker.leader().filter(|leader| candidates.contains(leader));
            let m = match leader {
                Some(leader) if self.fault_rng.chance(0.3) => leader,
                _ => *self.fault_rng.pick(&candidates),
            };
            let returns = self.fault_rng.chance(self.plan.wipes.returns);
            let returns_ns = returns.then(|| self.draw_pause(self.plan.wipes.return_ns));
            self.wipe(m, returns_ns);
        }
        self.schedule_fault(self.plan.wipes.every_ns, Event::Wipe);
    }

    /// Whether the cluster survives the loss of this disk: the voters that still have their disks must be a quorum.
    /// This must hold for the current membership, for older ones to which a member may fall back if it loses unflushed
    /// data, and for the one after a promotion that is in progress.
    pub(super) fn may_be_wiped(&self, m: usize) -> bool {
        let has_disk = |other: usize| {
            let machine = &self.machines[other];
            other != m && !machine.is_off && !machine.directory.is_wiped
        };
        let known = |other: usize| self.checker.logs[other].durable_hard().commit.0;
        let others = (0..self.machines.len()).filter(|other| has_disk(*other));
        let members =
            others.filter(|other| self.checker.configs.member_table().get(self.ids[*other]).is_some());
        let (floor, newest) = (members.map(known).min().unwrap_or(0), self.history.log.len() as u64);
        let mut configs = self.checker.configs.voters_within(floor.min(newest), newest);
        let has_disk_in_use = self.machines[m].run_count > 0 && self.healthy().any(|healthy| healthy == m);
        let member_table = self.checker.configs.member_table();
        let promoted: Vec<usize> =
            member_table.list().iter().filter_map(|member| self.number_of(member.id)).collect();
        has_disk_in_use && configs.all(|voters| is_quorum(voters, has_disk)) && is_quorum(&promoted, has_disk)
    }

    /// Loses a disk for a script. Errors: the cluster would not survive it.
    pub(super) fn wipe_for(&mut self, m: usize, returns_ns: Option<u64>) -> Result<(), String> {
        match self.may_be_wiped(m) {
            true => self.wipe(m, returns_ns),
            false => return Err(format!("the cluster would lose its quorum of disks without that of m{m}")),
        }
        Ok(())
    }

    /// Loses a disk. The machine restarts after `returns_ns`, or never.
    pub(super) fn wipe(&mut self, m: usize, returns_ns: Option<u64>) {
        self.counts.wipes += 1;
        self.record_action(None, Action::Wipe { member: MemberRef::Number(m), returns_ns });
        self.marks.hit(Mark::DiskLost);
        self.marks.hit_if(Mark::DiskOfLeaderLost, self.checker.statuses[m].leads);
        self.log(Some(m), Class::Disk, || format!("m{m} loses its disk"));
        self.trace.fold(m as u64);
        if let Some(process) = self.machines[m].process.take() {
            self.close_run(m, process.run);
        }
        let faults = self.machines[m].disk.faults.clone();
        let seed = derive(derive(self.plan.seed, m as u64), self.now_ns);
        let machine = &mut self.machines[m];
        let lost_disk = std::mem::replace(&mut machine.disk, SimDisk::new(seed, faults));
        machine.disk.flush_faults = lost_disk.flush_faults;
        machine.directory.last_append = (String::new(), 0);
        machine.directory.watermark = None;
        machine.revision_history.clear();
        // What it had acknowledged still counts: committed entries are on other disks too.
        self.checker.wiped_logs.insert(m, std::mem::take(&mut self.checker.logs[m]));
        (machine.directory.is_wiped, machine.joins, machine.is_known) = (true, true, false);
        match returns_ns {
            Some(pause_ns) => self.schedule_after(pause_ns, Event::Start { member: m as u32 }),
            None => machine.is_off = true,
        }
    }

    /// Whether a message may be delivered to a member that lost its disk. A vote request ends the process instead.
    pub(super) fn may_reach_wiped(&mut self, m: usize, message: &PeerMessage) -> bool {
        let PeerMessage::Raft(raft_message) = message else { return true };
        match raft_message.get_msg_type() {
            MessageType::MsgRequestVote => {
                self.switch_off(m, "before it votes with an empty disk");
                return false;
            }
            MessageType::MsgHeartbeat if raft_message.to == self.ids[m].0 && raft_message.commit > 0 => {
                let process = self.machines[m].process.as_mut().expect("it is running");
                if raft_message.term >= self.checker.statuses[m].term {
                    process.required_index = process.required_index.max(raft_message.commit);
                }
            }
            _ => {}
        }
        true
    }

    /// Checks that a member stopped after a message showed that it lost entries.
    pub(super) fn check_wiped_member(&mut self, m: usize) {
        let Some(process) = &self.machines[m].process else { return };
        if process.inbox.is_empty() && process.required_index > process.node.gauges().last_index {
            return self
                .fail("wiped", format!("m{m} lost its disk and continues, although a message showed which entries it had acknowledged"));
        }
        let (epoch, status) = (process.node.epoch(), self.checker.statuses[m]);
        let applied = &self.history.log[status.applied_before as usize..status.applied as usize];
        let is_of_later_run =
            |entry: &LogEntry| entry.id.is_some_and(|id| id.member == self.ids[m] && id.epoch > epoch);
        if applied.iter().any(is_of_later_run) {
            self.fail("wiped", format!("m{m} lost its disk and continues, although it received an entry of a later run of its own"));
        }
    }

    /// Handles a member that stops because it lost data that others count on.
    pub(super) fn on_loss_noticed(&mut self, m: usize) {
        self.marks.hit(Mark::WipedMemberRefused);
        self.switch_off(m, "because its disk was lost");
    }
}

/// Whether this is the reason of a member that stops because it lost its data.
pub(super) fn reports_data_loss(why: &str) -> bool {
    why.contains("the data directory was lost or replaced")
}
