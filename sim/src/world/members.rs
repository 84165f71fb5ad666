//! The membership according to committed entries. It determines which machines run, and what a quorum is.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::Note;
use holdfast_core::peer::PeerMessage;
use holdfast_core::state::STATE_IS_NEWER;
use raft::eraftpb::MessageType;

use super::event::Event;
use super::machine::Machine;
use super::wipes::reports_data_loss;
use super::{Phase, World};
use crate::check::RepeatFilter;
use crate::marks::Mark;
use crate::oracle::members::{Change, MemberTable};
use crate::oracle::model::ModelCommand;
use crate::plan::MemberMachine;
use crate::record::Class;
use crate::rng::derive;

/// The membership from a log entry on.
#[derive(Clone, Debug)]
pub struct Config {
    /// The entry that caused it.
    pub(super) from: u64,
    pub(super) member_table: MemberTable,
    /// Numbers of the voters.
    pub(super) voters: Vec<usize>,
}

/// All committed memberships.
#[derive(Clone, Debug, Default)]
pub struct Configs {
    /// Oldest first. The first one contains the initial members, even before their entries are applied.
    pub(super) list: Vec<Config>,
    /// The current membership, with the names that members have published.
    pub(super) member_table: MemberTable,
    seen: RepeatFilter,
}

impl Configs {
    pub fn new(voters: usize) -> Configs {
        let first = Config { from: 0, member_table: MemberTable::default(), voters: (0..voters).collect() };
        Configs { list: vec![first], ..Configs::default() }
    }

    /// The current membership.
    pub fn member_table(&self) -> &MemberTable {
        &self.member_table
    }

    /// Numbers of the current voters.
    pub fn voters(&self) -> &[usize] {
        &self.newest().voters
    }

    /// Ids of all members after entry `index` is applied, including initial members whose entries follow later.
    pub fn members_at(&self, index: u64) -> Vec<MemberId> {
        self.at(index).member_table.list().iter().map(|member| member.id).collect()
    }

    fn newest(&self) -> &Config {
        self.list.last().expect("there is always one")
    }

    /// The membership after entry `index` is applied.
    fn at(&self, index: u64) -> &Config {
        &self.list[self.list.partition_point(|config| config.from <= index) - 1]
    }

    /// Voters of each membership that a member has while it applies the entries from `from` to `to`.
    pub fn voters_within(&self, from: u64, to: u64) -> impl Iterator<Item = &[usize]> {
        let first = self.list.partition_point(|config| config.from <= from) - 1;
        let end = self.list.partition_point(|config| config.from <= to);
        self.list[first..end].iter().map(|config| &config.voters[..])
    }

    /// Voters of the memberships with which entry `index` can have been committed. The leader may have applied all
    /// entries before it, or only those before the last membership change.
    pub fn voters_for(&self, index: u64) -> impl Iterator<Item = &[usize]> {
        let end = self.list.partition_point(|config| config.from < index).max(1);
        self.list[end.saturating_sub(2)..end].iter().map(|config| &config.voters[..])
    }

    pub fn is_voter_at(&self, id: MemberId, index: u64) -> bool {
        self.at(index).member_table.voters().any(|voter| voter == id)
    }

    pub fn is_learner_at(&self, id: MemberId, index: u64) -> bool {
        self.at(index).member_table.get(id).is_some_and(|member| member.is_learner)
    }

    pub fn is_removed(&self, id: MemberId) -> bool {
        self.member_table.is_removed(id)
    }
}

/// Whether `votes` selects more than half of the voters.
pub fn is_quorum(voters: &[usize], votes: impl Fn(usize) -> bool) -> bool {
    2 * voters.iter().filter(|m| votes(**m)).count() > voters.len()
}

impl World {
    /// Members that can run: all current members, except for those whose directory is damaged.
    pub(super) fn healthy(&self) -> impl Iterator<Item = usize> + '_ {
        let member_table = self.checker.configs.member_table();
        let can_run = |m: &usize| {
            let machine = &self.machines[*m];
            !machine.directory.is_refused
                && !machine.is_off
                && !machine.directory.is_wiped
                && member_table.get(self.ids[*m]).is_some()
        };
        (0..self.machines.len()).filter(can_run)
    }

    /// Machines in use: those of members, of members that are being added, and of removed members that have not learned
    /// of their removal.
    pub(super) fn in_use(&self) -> Vec<usize> {
        let is_in_use = |m: &usize| self.machines[*m].has_started && !self.machines[*m].is_off;
        let in_use: Vec<usize> = (0..self.machines.len()).filter(is_in_use).collect();
        // Clients need a member to send requests to, even if none is running.
        if in_use.is_empty() { (0..self.machines.len()).collect() } else { in_use }
    }

    /// Machines that clients use. They learn of a new member when it has published its name, as it serves no clients
    /// before.
    pub(super) fn serving(&self) -> Vec<usize> {
        let serving = self.in_use();
        let known: Vec<usize> = serving.iter().copied().filter(|m| self.machines[*m].is_known).collect();
        if known.is_empty() { serving } else { known }
    }

    /// Adds a machine for a new member. `None`: the limit is reached.
    pub(super) fn add_machine(&mut self, id: MemberId) -> Option<usize> {
        let m = self.machines.len();
        if m >= self.plan.members_max() {
            return None;
        }
        let faults = self.plan.member(m).disk.clone();
        let mut machine = Machine::new(derive(self.plan.seed, m as u64), faults);
        (machine.joins, machine.has_started, machine.is_known) = (true, false, false);
        self.machines.push(machine);
        self.ids.push(id);
        self.checker.add_machine();
        Some(m)
    }

    /// Adds the machines of members that are known from the beginning of the run.
    pub(super) fn add_known_machines(&mut self) {
        for MemberMachine { id, takes_address_of } in std::mem::take(&mut self.plan.membership.known_members)
        {
            let m = self.add_machine(id).expect("the plan has machines for all of these members");
            if let Some(former) = takes_address_of {
                self.admin.set_successor(former, m);
            }
        }
    }

    /// The members that were added during the run, with their machines.
    pub(super) fn known_members(&self) -> Vec<MemberMachine> {
        let joining_members = self.plan.members.len()..self.machines.len();
        joining_members
            .map(|m| MemberMachine { id: self.ids[m], takes_address_of: self.admin.successor_of(m) })
            .collect()
    }

    /// From now on, the cluster may learn of this machine. Until then nothing may depend on it, as a random run adds a
    /// machine when it draws its member, and a recorded plan has all of them from the beginning.
    pub(super) fn announce(&mut self, m: usize) {
        self.announced_count = self.announced_count.max(m + 1);
    }

    /// Schedules the first start of a machine, unless it has already been scheduled.
    pub(super) fn schedule_first_start(&mut self, m: usize, pause_ns: u64) {
        if !self.machines[m].has_started && !self.machines[m].is_off {
            self.machines[m].has_started = true;
            self.announce(m);
            self.schedule_after(pause_ns, Event::Start { member: m as u32 });
        }
    }

    /// Handles a newly committed entry. If it changes the membership, quorums are different from now on.
    pub(super) fn on_entry_committed(&mut self, index: u64) {
        let entry = &self.history.log[index as usize - 1];
        let configs = &mut self.checker.configs;
        let is_repeat = entry.id.is_some_and(|id| configs.seen.is_repeat(id));
        match &entry.command {
            _ if is_repeat => {}
            ModelCommand::Publish { member, name, client_urls } => {
                configs.member_table.publish(*member, name, client_urls);
            }
            ModelCommand::Member(change) => {
                let (change, is_bootstrap) = (change.clone(), entry.id.is_none());
                if configs.member_table.change(&change).is_ok() {
                    self.on_members_changed(index, &change, is_bootstrap);
                }
            }
            ModelCommand::Nothing => self.observe_downgrade(index),
            ModelCommand::NoSpace(member) => self.check_space_alarm(*member),
            _ => self.observe_corrupt_alarm(index),
        }
    }

    fn on_members_changed(&mut self, index: u64, change: &Change, is_bootstrap: bool) {
        let member_table = self.checker.configs.member_table.clone();
        let numbers: Option<Vec<usize>> = member_table.voters().map(|id| self.number_of(id)).collect();
        match numbers {
            // Every member has the initial ones from the start.
            Some(_) if is_bootstrap => self.checker.configs.list[0].member_table = member_table,
            Some(voters) => self.use_membership(index, change, member_table, voters),
            None => {
                self.fail("members", format!("entry {index} adds a member without a machine: {change:?}"))
            }
        }
    }

    fn use_membership(
        &mut self,
        index: u64,
        change: &Change,
        member_table: MemberTable,
        mut voters: Vec<usize>,
    ) {
        voters.sort_unstable();
        self.log(None, Class::Node, || format!("entry {index} is {change:?}: voters are {voters:?}"));
        let is_cut = self.faults.is_cut();
        let from = index;
        self.checker.configs.list.push(Config { from, member_table, voters });
        self.counts.member_changes += 1;
        self.marks.hit_if(Mark::MembersChangedWhileCut, is_cut);
        match change {
            Change::Add { id, is_learner, .. } => {
                self.marks.hit(if *is_learner { Mark::LearnerAdded } else { Mark::VoterAdded });
                if self.phase != Phase::Faults
                    && let Some(m) = self.number_of(*id)
                {
                    let is_off = std::mem::take(&mut self.machines[m].is_off);
                    self.machines[m].has_started &= !is_off;
                    self.schedule_first_start(m, 1);
                }
            }
            Change::Promote(id) => {
                self.check_caught_up(*id);
                self.marks.hit(Mark::LearnerPromoted);
                self.marks.hit_if(Mark::LearnerPromotedWhileCut, is_cut);
            }
            Change::Remove(id) => {
                self.marks.hit(Mark::MemberRemoved);
                self.marks.hit_if(
                    Mark::WipedMemberRemoved,
                    self.number_of(*id).is_some_and(|m| self.machines[m].directory.is_wiped),
                );
            }
            Change::Update { .. } => {}
        }
    }

    /// Checks that a promoted learner had at least nine tenths of the entries that every voter had on disk when the
    /// promotion was requested. The leader that approved the promotion has at least these entries, and the learner's
    /// log has only grown since.
    pub(super) fn check_caught_up(&mut self, id: MemberId) {
        let Some(m) = self.number_of(id) else { return };
        let floor = self.checker.promotions.get(&m).copied().unwrap_or(0);
        let last = self.checker.logs[m].last();
        if !self.machines[m].directory.is_wiped && last * 10 < floor * 9 {
            self.fail("members", format!("m{m} is promoted with {last} entries, but all voters had {floor}"));
        }
    }

    /// Records the committed entries that every voter has on disk when a promotion is requested.
    pub(super) fn note_promotion(&mut self, id: MemberId) {
        let Some(m) = self.number_of(id) else { return };
        let committed = self.history.log.len() as u64;
        let others = self.healthy().filter(|other| *other != m);
        let least = others.map(|other| self.checker.logs[other].last_durable()).min().unwrap_or(0);
        let floor = self.checker.promotions.entry(m).or_insert(u64::MAX);
        *floor = (*floor).min(least.min(committed));
    }

    /// After the fault phase, all current members run. Other machines are switched off, except for those of removed
    /// members.
    pub(super) fn settle_members(&mut self) {
        for m in 0..self.machines.len() {
            if self.machines[m].directory.is_wiped {
                self.switch_off(m, "because its disk was lost");
            } else if self.checker.configs.member_table().get(self.ids[m]).is_some() {
                self.schedule_first_start(m, 1);
            } else if self.machines[m].has_started && !self.checker.configs.is_removed(self.ids[m]) {
                // A removed member may still have to notify the others of its removal.
                self.switch_off(m, "because it is not a member");
            }
        }
    }

    /// Switches a machine off permanently.
    pub(super) fn switch_off(&mut self, m: usize, why: &str) {
        self.machines[m].is_off = true;
        if let Some(process) = self.machines[m].process.take() {
            self.log(Some(m), Class::Crash, || format!("m{m} is switched off {why}"));
            self.close_run(m, process.run);
        }
    }

    /// Handles a member that stops by itself. This is correct if it was removed, lost its disk, or does not support a
    /// later version of the state.
    pub(super) fn on_halt(&mut self, m: usize, why: &str) {
        if self.machines[m].directory.is_wiped && reports_data_loss(why) {
            return self.on_loss_noticed(m);
        }
        if why.contains(STATE_IS_NEWER) {
            return self.on_newer_state(m, why);
        }
        if why.contains("invalid downgrade") {
            return self.on_older_release(m, why);
        }
        if why.contains("found data inconsistency") && self.expects_divergence() {
            return self.on_inconsistent_start(m);
        }
        if !self.checker.configs.is_removed(self.ids[m]) || !why.contains("permanently removed") {
            return self.fail("halt", format!("m{m} stopped: {why}"));
        }
        self.stop_removed_member(m, why);
    }

    /// An operator may restart a removed member, and then see why it does not run.
    fn stop_removed_member(&mut self, m: usize, why: &str) {
        let Some(process) = self.machines[m].process.take() else { return };
        self.log(Some(m), Class::Crash, || format!("m{m} stops: {why}"));
        self.close_run(m, process.run);
        let mut rng = self.rng_for("halt", m as u64, self.machines[m].run_count);
        if self.phase == Phase::Faults && rng.chance(0.3) {
            let (low, high) = self.plan.crashes.restart_ns;
            self.schedule_after(rng.between(low, high), Event::Start { member: m as u32 });
        } else {
            self.machines[m].is_off = true;
        }
    }

    /// Whether a member reports a message that was meant for another one.
    pub(super) fn is_misdirected(&mut self, m: usize, from: MemberId) -> bool {
        let Some(process) = &mut self.machines[m].process else { return false };
        let index = process.misdirected_from.iter().position(|stray| *stray == from);
        index.map(|index| process.misdirected_from.remove(index)).is_some()
    }

    /// Whether a member was removed while it was leader, and is notifying the others. If it stopped now in a cluster of
    /// two, the other member could not continue, as in etcd. So random faults do not stop it.
    pub(super) fn is_leaving(&self, m: usize) -> bool {
        self.machines[m].process.as_ref().is_some_and(|process| process.is_leaving)
    }

    /// Handles an event that a member reports about itself or the cluster.
    pub(super) fn observe_member_note(&mut self, m: usize, note: &Note) {
        match note {
            Note::Published { .. } => {
                self.machines[m].is_known = !self.machines[m].directory.is_wiped;
                self.machines[m].journal.begin(self.now_ns);
                self.machines[m].process.iter_mut().for_each(|process| process.connections.is_serving = true);
            }
            Note::Removed if self.checker.configs.is_removed(self.ids[m]) => {
                let led = self.checker.statuses[m].led;
                self.marks.hit_if(Mark::LeaderRemovedItself, led);
                if let Some(process) = &mut self.machines[m].process {
                    process.is_leaving = led;
                }
            }
            Note::Downgraded { .. } => self.on_downgraded(m),
            Note::StateVersion { version } => self.observe_version(m, *version),
            Note::DataDiffers { member, .. } => self.on_data_differs(m, *member),
            Note::CompactionHash { revision, compact_revision, hash } => {
                self.check_compaction_hash(m, (*revision, *compact_revision), *hash);
            }
            Note::Removed => self.fail("members", format!("m{m} reports that it was removed")),
            _ => {}
        }
    }

    /// Checks that a member has the commit of a membership change on disk before it reports it to others. Otherwise it
    /// could lose the change in a crash and need the old quorum again, of which some members may already have left.
    pub(super) fn check_change_written(&mut self, m: usize, message: &PeerMessage) {
        let reported = match message {
            PeerMessage::SnapshotChunk(chunk) => chunk.index.0,
            PeerMessage::Raft(message) => match message.get_msg_type() {
                MessageType::MsgAppend | MessageType::MsgHeartbeat => message.commit,
                _ => return,
            },
            _ => return,
        };
        let (change, on_disk) =
            (self.checker.configs.at(reported).from, self.checker.logs[m].commit_on_disk());
        if change > on_disk {
            let what = format!(
                "m{m} reports the membership change {change} as committed, but the commit index on its disk is {on_disk}"
            );
            self.fail("durability", what);
        }
    }

    /// Checks that the list of members and raft's configuration match the entries that the member has applied.
    pub(super) fn check_configuration(&mut self, m: usize) {
        let Some(process) = &self.machines[m].process else { return };
        let (applied, id) = (process.node.state().applied.0, self.ids[m]);
        let config = self.checker.configs.at(applied);
        // The list of initial members grows entry by entry.
        if applied < self.plan.members.len() as u64 || config.member_table.is_removed(id) {
            return;
        }
        let listed: Vec<_> = process.node.state().members.iter().collect();
        let expected = config.member_table.list();
        let is_same =
            |(known, expected): (&&holdfast_core::request::Member, &holdfast_core::request::Member)| {
                (known.id, &known.peer_urls, known.is_learner)
                    == (expected.id, &expected.peer_urls, expected.is_learner)
            };
        let agrees = listed.len() == expected.len() && listed.iter().zip(&expected).all(is_same);
        let voters: Vec<MemberId> = expected.iter().filter(|m| !m.is_learner).map(|m| m.id).collect();
        let learners: Vec<MemberId> = expected.iter().filter(|m| m.is_learner).map(|m| m.id).collect();
        let raft = process.node.configuration();
        if agrees && raft.as_ref().is_none_or(|raft| *raft == (voters, learners)) {
            return;
        }
        let what = format!(
            "m{m} has the members {listed:?}, and raft has {raft:?}, after entry {applied}; expected {expected:?}"
        );
        self.fail("members", what);
    }
}
