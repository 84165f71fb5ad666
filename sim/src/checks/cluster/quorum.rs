//! Checks quorums with the membership that the leader had applied. Removed members and learners do not count.

use holdfast_core::Status;
use holdfast_core::request::{Request, Response};

use super::members::is_quorum;
use super::{Checks, MemberStatus};
use crate::checks::{Broken, broken};
use crate::marks::Mark;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

impl Checks {
    /// A leader commits only entries that a quorum has on disk. The leader's own disk need not be part of the quorum.
    pub fn check_quorum(&self, env: &mut Environment, m: usize, before: MemberStatus, now: MemberStatus) {
        let index = now.committed;
        let keeps = |m: usize| self.keeps(m, index, now.term);
        let is_right = {
            let mut configs = self.configs.voters_within(before.applied, now.applied);
            configs.any(|voters| is_quorum(voters, keeps))
        };
        if !is_right {
            let voters = self.configs.voters();
            let what = format!(
                "{m} commits entry {index} of term {}, which only {:?} have on disk; voters are {voters:?}",
                now.term,
                self.keepers(index, now.term),
                m = env.plan.names.of(m)
            );
            env.fail("durability", "commit-needs-quorum", what);
        }
    }

    /// The members that have this entry on disk.
    pub(super) fn keepers(&self, index: u64, term: u64) -> Vec<usize> {
        (0..self.logs.len()).filter(|m| self.keeps(*m, index, term)).collect()
    }

    /// Whether a quorum has this entry on disk. This must be so when it is first applied, whichever member committed
    /// it.
    pub fn is_kept_by_quorum(&self, index: u64, term: u64) -> bool {
        let mut configs = self.configs.voters_for(index);
        configs.any(|voters| is_quorum(voters, |m| self.keeps(m, index, term)))
    }

    /// A leader has the votes of a quorum.
    pub fn check_votes(&self, env: &mut Environment, machines: &Machines, m: usize, term: u64) {
        let id = machines[m].id.0;
        let votes = &self.elections.votes;
        // A single voter sends no vote requests. Later messages show that its own vote is on disk.
        let has_voted = |voter: usize| voter == m || votes.get(&(term, voter)) == Some(&id);
        let MemberStatus { applied_before, applied, .. } = self.statuses[m];
        let is_right = {
            let mut configs = self.configs.voters_within(applied_before, applied);
            configs.any(|voters| voters.contains(&m) && is_quorum(voters, has_voted))
        };
        if !is_right {
            let voters = self.configs.voters();
            let got: Vec<usize> = (0..machines.len()).filter(|voter| has_voted(*voter)).collect();
            let what = format!(
                "{m} leads in term {term} with only the votes of {got:?}; voters are {voters:?}",
                m = env.plan.names.of(m)
            );
            env.fail("election", "leader-has-votes", what);
        }
    }

    pub fn is_learner(&self, machines: &Machines, m: usize) -> bool {
        self.configs.is_learner_at(machines[m].id, self.statuses[m].applied)
    }

    /// Whether `is_learner` was true of the member before or after its last turn.
    fn was_learner(&self, machines: &Machines, m: usize, is_learner: bool) -> bool {
        let MemberStatus { applied_before, applied, .. } = self.statuses[m];
        let was_learner = |index| self.configs.is_learner_at(machines[m].id, index);
        [applied_before, applied].into_iter().any(|index| was_learner(index) == is_learner)
    }

    /// Checks that learners serve only status requests, backups and serializable reads, and that no other member
    /// refuses a request as a learner would.
    pub fn check_service(
        &self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let request = &env.history.ops[op].request;
        let is_served = match request {
            Request::Status | Request::Backup | Request::BackupHistory(_) => true,
            Request::Range(range) => range.serializable,
            _ => false,
        };
        let name = || env.plan.names.of(m);
        let Broken { rule, what } = match result {
            // A voter never becomes a learner.
            Ok(_) if !is_served && self.is_learner(machines, m) => {
                broken!("learner-serves-little", "the learner {} serves {request:?}", name())
            }
            Ok(Response::Status(status)) if !self.was_learner(machines, m, status.is_learner) => {
                broken!("learner-status", "{} reports a wrong learner status: {}", name(), status.is_learner)
            }
            Err(Status::NotSupportedForLearner) => {
                let before = self.statuses[m].applied_before;
                if !is_served && !self.configs.is_voter_at(machines[m].id, before) {
                    return env.marks.hit(Mark::LearnerRefuses);
                }
                broken!("only-learner-refuses", "{} refuses {request:?} as if it were a learner", name())
            }
            _ => return,
        };
        env.fail("learner", rule, what);
    }
}
