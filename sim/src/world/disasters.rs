//! Disasters: the whole cluster stops, and an operator founds a new one from a backup or from a single member.
//!
//! The checks know one history, so the backup or the member has every entry that was applied anywhere. The new cluster
//! must then keep all guarantees, as if the old one had continued.

use holdfast_core::base::{LogIndex, Term};
use holdfast_core::internal::backup::{Backup, Restore, whole_history};
use holdfast_core::internal::conf::ConfCommand;
use holdfast_core::internal::driver::{ReliableDisk, Setup};
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::{LINEAGE_SINCE, State};
use holdfast_core::request::Member;
use holdfast_core::storage::checkpoint::Checkpoints;
use holdfast_core::storage::wal::{EntryKind, HardState, Identity, Layout, LogResume};
use holdfast_scenarios::{Action, MemberRef};

use super::World;
use super::boot::config;
use super::environment::Phase;
use super::event::Event;
use crate::checks::cluster::commands::change;
use crate::disk::{DiskFaults, SimDisk};
use crate::marks::Mark;
use crate::record::Class;
use crate::rng::Rng;

impl World {
    pub(super) fn on_restore_due(&mut self) {
        let members = self.members_that(World::has_whole_backup);
        if !members.is_empty() {
            let source = *self.env.random.faults.pick(&members);
            self.restore(source).expect("its backup has every entry");
        }
        self.env.schedule_fault(self.env.plan.operators.restore_every_ns, Event::Restore);
    }

    pub(super) fn on_forced_start_due(&mut self) {
        let members = self.members_that(World::has_whole_log);
        if !members.is_empty() {
            let learner = members.iter().find(|m| !self.checks.configs.voters().contains(m));
            let survivor = *learner.unwrap_or_else(|| self.env.random.faults.pick(&members));
            self.force_new_cluster(survivor).expect("its log has every entry");
            self.upgrade_forced_member(survivor);
        }
        self.env.schedule_fault(self.env.plan.operators.force_every_ns, Event::ForcedStart);
    }

    /// The members from which a new cluster can be founded. After the fault phase there are none.
    fn members_that(&self, suits: fn(&World, usize) -> bool) -> Vec<usize> {
        let is_possible = self.env.phase == Phase::Faults;
        self.checks.healthy(&self.machines).filter(|m| is_possible && suits(self, *m)).collect()
    }

    fn has_whole_backup(&self, m: usize) -> bool {
        let committed = self.env.history.log.len();
        let has_initial_members = committed >= self.env.plan.members.len();
        has_initial_members && self.checks.statuses[m].applied == committed as u64
    }

    /// Whether the member can continue alone without a loss. Its log must not end with a change of the member itself.
    fn has_whole_log(&self, m: usize) -> bool {
        let Some(last) = self.env.history.log.last() else { return false };
        let committed = self.env.history.log.len() as u64;
        let log = &self.checks.logs[m];
        let mut later_changes = (committed + 1..=log.last())
            .filter_map(|index| log.at(index).filter(|record| record.kind == EntryKind::Conf))
            .filter_map(|record| ConfCommand::decode(record.data.clone()).ok());
        log.keeps(committed, last.term)
            && log.last_durable() == log.last()
            && later_changes.all(|command| change(command.change).id() != self.machines[m].id)
            && self.machines[m].disk.counts.damaged == 0
            && !self.env.plan.member(m).runs_etcd
    }

    /// Replaces the directories of all members by a backup of member `source`. Their ids stay, as they do with the same
    /// URLs and token. Errors: the backup would lack entries.
    pub(super) fn restore(&mut self, source: usize) -> Result<(), String> {
        if !self.has_whole_backup(source) {
            return Err(format!(
                "{source} has not applied all committed entries, so its backup lacks some; see `restore_apart`",
                source = self.env.plan.names.of(source)
            ));
        }
        self.env.record_action(None, Action::Restore(MemberRef::Number(source)));
        self.env.marks.hit(Mark::Restored);
        self.env.log(None, Class::Disk, |names| {
            format!("all members are restored from a backup of {source}", source = names.of(source))
        });
        let as_new =
            |member: Member| Member { id: member.id, peer_urls: member.peer_urls, ..Member::default() };
        let members: Vec<Member> =
            self.checks.configs.member_table().list().into_iter().map(as_new).collect();
        let process = self.machines[source].process.as_ref().expect("it has applied entries");
        let numbering =
            if self.env.plan.operators.keeps_revisions { Numbering::Continues } else { Numbering::Skips };
        let state = restored(process.node.state(), members.clone(), numbering);
        self.checks.on_restore(&mut self.env, &self.machines, source, members.clone());
        for m in 0..self.machines.announced_count {
            self.destroy(m, "for a restore");
        }
        self.clients.admin.forget_requests();
        let hard = HardState { term: state.applied_term, commit: state.applied, ..HardState::default() };
        for Member { id, .. } in members {
            let m = self.machines.number_of(id).expect("each member has a machine");
            self.write_directory(m, config(&self.env.plan, m, id).identity, &state, hard, Vec::new());
            self.env.plan.member_mut(m).runs_etcd = false;
            let machine = &mut self.machines[m];
            machine.etcd.until_ns = None;
            (machine.is_destroyed, machine.is_off, machine.has_started) = (false, false, false);
            // Like a new member, it serves clients only after it has published its name.
            (machine.joins, machine.is_known) = (true, false);
            let pause_ns = self.machines.draw_restart(&self.env, m);
            self.machines.schedule_first_start(&mut self.env, m, pause_ns);
        }
        Ok(())
    }

    /// Destroys all machines but one, and restarts that with `--force-new-cluster`. Errors: entries would be lost.
    pub(super) fn force_new_cluster(&mut self, survivor: usize) -> Result<(), String> {
        if !self.has_whole_log(survivor) {
            return Err(format!(
                "{survivor} cannot continue alone with all committed entries; the step `force` allows a loss",
                survivor = self.env.plan.names.of(survivor)
            ));
        }
        self.env.record_action(None, Action::ForceNewCluster(MemberRef::Number(survivor)));
        self.env.marks.hit(Mark::ClusterForced);
        self.env.marks.hit_if(Mark::LearnerForced, !self.checks.configs.voters().contains(&survivor));
        for m in (0..self.machines.announced_count).filter(|m| *m != survivor) {
            self.destroy(m, "and never returns");
        }
        self.clients.admin.forget_requests();
        self.checks.begin_forced_start(survivor);
        // The forced entries get the term on the disk. It must be the same if a crash makes the member repeat them.
        self.end_run(survivor, true, "before it founds a new cluster");
        self.machines[survivor].disk.lose_power();
        Ok(())
    }

    /// Destroys a machine with its disk, and with all messages that are in flight.
    fn destroy(&mut self, m: usize, why: &str) {
        self.switch_off(m, why);
        self.machines[m].is_destroyed = true;
        self.checks.logs[m] = Default::default();
        self.network.end_messages();
    }
}

/// The directory that a restore of this state writes.
pub fn restored_disk(identity: Identity, state: &State, rng: &mut Rng) -> SimDisk {
    let mut disk = SimDisk::new(rng.next(), DiskFaults::default());

    let mut checkpoints = Checkpoints::default();
    let mut encoder = StateEncoder::begin(state, identity);
    while !encoder.is_finished() {
        disk.perform(checkpoints.plan(encoder.next_step(&state.kv, 64 << 10)));
    }

    let mut layout = Layout::new(identity, Setup::LAYOUT, LogResume::default());
    disk.perform(layout.begin_after(state.applied, state.applied_term, rng.next()));
    disk
}

/// The state of a cluster that is restored from a backup of `state`. The restore counts as an entry of the history, so
/// the index is one higher than in a real one.
pub fn restored(state: &State, members: Vec<Member>, numbering: Numbering) -> State {
    let backup = Backup { index: LogIndex(state.applied.0 + 1), ..Backup::of(state) };
    let restore = with_history(Restore::begin(backup, members).expect("the state is valid"), state);
    // The operator uses the oldest release that a member may run.
    let restored =
        if state.version >= LINEAGE_SINCE { restore.found_cluster(numbering) } else { restore.finish() };
    assert_eq!(restored.applied_term, Term(state.applied_term.0 + 1), "a restore begins a new term");
    restored
}

/// Continues a restore with the history of `state`, which is read in chunks as a client does.
pub(crate) fn with_history(mut restore: Restore, state: &State) -> Restore {
    for record in whole_history(&state.kv, &Backup::of(state)).flatten() {
        restore.record(record).expect("the state is valid");
    }
    restore
}
