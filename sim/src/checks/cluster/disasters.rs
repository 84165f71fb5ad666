//! What the checks expect after a restore or a forced start.

use holdfast_core::internal::raft::Payload;
use holdfast_core::internal::state::LINEAGE_SINCE;
use holdfast_core::request::Member;

use super::Checks;
use super::members::MemberConfig;
use crate::history::LogEntry;
use crate::oracle::auth::EntryUser;
use crate::oracle::members::MemberTable;
use crate::oracle::model::ModelCommand;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// A start with `--force-new-cluster` that has not had its whole effect yet.
#[derive(Clone, Copy, Debug)]
pub struct ForcedStart {
    member: usize,
    /// The last entry that is committed without a quorum. `None`: the member has not started yet.
    through: Option<u64>,
}

impl Checks {
    /// Adds a restore to the history, as an entry that no log contains.
    pub fn on_restore(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        source: usize,
        members: Vec<Member>,
    ) {
        let process = machines[source].process.as_ref().expect("it has made the backup");
        let state = process.node.state();
        let term = state.applied_term.0 + 1;
        self.forget_elections_after(term - 1);
        self.forced_start = None;
        self.wiped_logs.clear();
        self.takeover.keep_grants(state);

        let index = state.applied.0 + 1;
        self.versions.reset_at(index);
        let member_table = MemberTable::of(&members);
        let mut voters: Vec<usize> = member_table.voters().filter_map(|id| machines.number_of(id)).collect();
        voters.sort_unstable();
        self.configs.member_table = member_table.clone();
        self.configs.list.push(MemberConfig { from: index, member_table, voters });

        let seen = env.moment();
        let skips_revisions = state.version >= LINEAGE_SINCE && !env.plan.operators.keeps_revisions;
        env.history.log.push(LogEntry {
            term,
            id: None,
            command: ModelCommand::Restore { members, skips_revisions },
            by: EntryUser::default(),
            payload: Payload::Empty,
            run: process.run,
            seen,
            committed_in: term,
            led_ns: None,
        });
        self.on_entry_committed(env, machines, index);
    }

    pub fn begin_forced_start(&mut self, member: usize) {
        self.forced_start = Some(ForcedStart { member, through: None });
    }

    /// Whether the member starts with `--force-new-cluster`.
    pub fn is_forced(&self, m: usize) -> bool {
        self.forced_start.is_some_and(|forced| forced.member == m)
    }

    /// After a turn: the operator removes the flag when its entries are applied and on the disk.
    pub fn end_forced_start(&mut self, m: usize) {
        let has_had_effect = |through| {
            self.statuses[m].applied >= through
                && self.logs[m].is_booted()
                && self.logs[m].is_durable(through)
        };
        if self.is_forced(m)
            && self.forced_start.and_then(|forced| forced.through).is_some_and(has_had_effect)
        {
            self.forced_start = None;
        }
    }

    /// Checks that a node which was opened with `--force-new-cluster` has committed its whole log.
    pub fn observe_forced_start(&mut self, env: &mut Environment, m: usize, committed: u64) {
        self.forced_start = Some(ForcedStart { member: m, through: Some(committed) });
        let last = self.logs[m].last();
        if committed < last {
            let what = format!(
                "{m} founds a new cluster with {committed} of its {last} entries",
                m = env.plan.names.of(m)
            );
            env.fail("recovery", "forced-start-keeps-log", what);
        }
    }

    /// Whether a forced start has committed this entry. Like the first entries of a cluster, it may be applied before
    /// it is on the disk, since the member serves no client until then.
    pub fn is_committed_by_force(&self, index: u64) -> bool {
        self.forced_start.is_some_and(|forced| Some(index) <= forced.through)
    }
}
