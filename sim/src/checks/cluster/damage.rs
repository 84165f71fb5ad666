//! Checks that members notice damaged checkpoints and lost disks.

use holdfast_core::base::LogIndex;
use holdfast_core::internal::command::Command;
use holdfast_core::introduction::Objection;
use holdfast_core::storage::checkpoint::files::checkpoint_file;
use holdfast_core::storage::recover::Found;

use super::Checks;
use super::members::is_quorum;
use crate::history::LogEntry;
use crate::oracle::model::ModelCommand;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

impl Checks {
    /// Checks at the end of the recovery phase that members have replaced their damaged checkpoints. An older one can
    /// only be replaced after a further entry.
    pub fn check_repaired(&self, env: &mut Environment, machines: &Machines) {
        for m in self.healthy(machines).collect::<Vec<_>>() {
            let newest =
                machines[m].process.as_ref().and_then(|process| process.storage.checkpoints.indexes().last());
            let has_later_entry = newest.is_some_and(|newest| newest.0 < self.statuses[m].applied);
            if let Some(kept) =
                machines.damaged_checkpoints(m).pop().filter(|last| has_later_entry || Some(*last) == newest)
            {
                let what = format!(
                    "{m} has not replaced {}, which is damaged",
                    checkpoint_file(kept),
                    m = env.plan.names.of(m)
                );
                env.fail("scrub", "damaged-checkpoint-replaced", what);
            }
        }
    }

    /// Whether the cluster survives the loss of this disk: the voters that still have their disks must be a quorum.
    /// This must hold for the current membership, for older ones to which a member may fall back if it loses unflushed
    /// data, and for the one after a promotion that is in progress.
    pub fn may_be_wiped(&self, env: &Environment, machines: &Machines, m: usize) -> bool {
        let has_disk = |other: usize| {
            let machine = &machines[other];
            other != m && !machine.is_off && !machine.directory.is_wiped
        };
        let known = |other: usize| self.logs[other].hard.commit.0;
        let others = (0..machines.len()).filter(|other| has_disk(*other));
        let members = others.filter(|other| self.configs.member_table().get(machines[*other].id).is_some());
        let floor = members.map(known).min().unwrap_or(0);
        let newest = env.history.log.len() as u64;
        let mut configs = self.configs.voters_within(floor.min(newest), newest);
        let has_disk_in_use = machines[m].run_count > 0 && self.healthy(machines).any(|healthy| healthy == m);
        let member_table = self.configs.member_table();
        let promoted: Vec<usize> =
            member_table.list().iter().filter_map(|member| machines.number_of(member.id)).collect();
        has_disk_in_use && configs.all(|voters| is_quorum(voters, has_disk)) && is_quorum(&promoted, has_disk)
    }

    /// Whether `witness` has applied a proposal that `m` made before it lost its disk.
    fn knows_lost_run(&self, machines: &Machines, witness: usize, m: usize) -> bool {
        let state = machines[witness].process.as_ref().expect("it is running").node.state();
        let run = self.epochs.get(&(m, state.seen.epoch(machines[m].id)));
        run.is_some_and(|run| *run < machines[m].directory.runs_before_wipe)
    }

    /// Whether `m` is recovering, and was accepted for long enough that `witness` has logged a proposal of its new run.
    fn knows_recovering_run(&self, machines: &Machines, witness: usize, m: usize) -> bool {
        let node = &machines[m].process.as_ref().expect("it is running").node;
        let entries = self.logs[witness].entries.iter();
        let mut ids = entries.filter_map(|entry| Some(Command::decode(entry.data.clone()).ok()?.header.id));
        node.is_in_doubt() && ids.any(|id| id.member == node.id() && id.epoch == node.epoch())
    }

    /// Checks the result of an introduction of `from` to `to`: a witness refuses a wiped member, and no other one is
    /// refused.
    pub fn observe_meeting(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        [from, to]: [usize; 2],
        verdict: Result<(), Objection>,
    ) {
        let may_have_lost = |m: usize| self.wiped_logs.contains_key(&m);
        match verdict {
            Ok(())
                if self.knows_lost_run(machines, to, from)
                    && self.statuses[from].applied == 0
                    && !self.knows_recovering_run(machines, to, from) =>
            {
                let what = format!(
                    "{to} accepts {from}, which has lost a run that it knows",
                    to = env.plan.names.of(to),
                    from = env.plan.names.of(from)
                );
                env.fail("wiped", "witness-refuses-wiped", what);
            }
            Err(objection) if !may_have_lost(from) && !may_have_lost(to) => {
                let what = format!(
                    "{to} refuses {from}, although both are intact: {objection}",
                    to = env.plan.names.of(to),
                    from = env.plan.names.of(from)
                );
                env.fail("wiped", "intact-members-meet", what);
            }
            _ => {}
        }
    }

    /// Whether the log of `m` has had a term or a vote that `found` lacks, or an entry that another voter lacks too.
    pub fn needs_lost_append(&self, m: usize, found: &Found) -> bool {
        let log = &self.logs[m];
        let had = log.hard;
        let has_vote = had.term == found.log.hard.term && had.vote == found.log.hard.vote;

        let last = log.last_durable();
        let has_last =
            |voter: &usize| log.term_of(last).is_some_and(|term| self.logs[*voter].keeps(last, term));
        let voters = self.configs.voters();
        !(has_vote && voters.len() > 1 && voters.iter().all(has_last))
    }

    /// Records that a member starts without its last append, although that was flushed. What it had acknowledged still
    /// counts, and so do its votes for others.
    pub fn on_append_lost(&mut self, m: usize, found: &Found) {
        let log = std::mem::take(&mut self.logs[m]);
        self.logs[m] = log.without_frames_after(found);
        self.wiped_logs.insert(m, log);

        let is_lost_candidacy =
            |term: u64, vote: u64| term > found.log.hard.term.0 && vote == found.identity.member_id.0;
        self.elections.votes.retain(|(term, voter), vote| *voter != m || !is_lost_candidacy(*term, *vote));
    }

    /// Checks that a member stopped after a message showed that it lost entries.
    pub fn check_wiped_member(&self, env: &mut Environment, machines: &Machines, m: usize) {
        let Some(process) = &machines[m].process else { return };
        if process.node.is_in_doubt() {
            return;
        }
        if process.inbox.inputs.is_empty() && self.runs[m].required_index > process.node.gauges().last_index {
            let what = format!(
                "{m} lost its disk and continues, although it had acknowledged entry {} and has only {}",
                self.runs[m].required_index,
                process.node.gauges().last_index,
                m = env.plan.names.of(m)
            );
            return env.fail("wiped", "stops-without-entries", what);
        }
        let epoch = process.node.epoch();
        let status = self.statuses[m];
        let applied = &env.history.log[status.applied_before as usize..status.applied as usize];
        let is_of_later_run = |entry: &LogEntry| {
            // The state does not record which member has proposed an entry of etcd.
            !entry.is_from_etcd()
                && entry.id.is_some_and(|id| id.member == machines[m].id && id.epoch > epoch)
        };
        // The runs of a restored member are counted from the beginning again.
        let is_current = |entry: &&LogEntry| !matches!(entry.command, ModelCommand::Restore { .. });
        if applied.iter().rev().take_while(is_current).any(is_of_later_run) {
            let what = format!(
                "{m} lost its disk and continues, although it received an entry of its own with an epoch after {epoch}",
                m = env.plan.names.of(m)
            );
            env.fail("wiped", "stops-at-later-run", what);
        }
    }
}

/// Checks that a scrub has found all damage.
pub fn check_scrub(env: &mut Environment, machines: &Machines, m: usize, found: &[LogIndex]) {
    if let Some(missed) = machines.damaged_checkpoints(m).into_iter().find(|index| !found.contains(index)) {
        let what =
            format!("{m} does not find the damage in {}", checkpoint_file(missed), m = env.plan.names.of(m));
        env.fail("scrub", "scrub-finds-damage", what);
    }
}
