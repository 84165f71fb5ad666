//! Checks that Holdfast never leads etcd, that etcd never leads after the takeover, and that no proposal is applied
//! twice.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::LeaseId;
use holdfast_core::boundary::Input;
use holdfast_core::internal::command::{Command, RequestId};
use holdfast_core::internal::state::State;
use holdfast_core::peer::{PeerMessage, PeerRequest};
use holdfast_core::request::Request;
use raft::eraftpb::MessageType;

use super::Checks;
use super::members::is_quorum;
use crate::describe;
use crate::history::LogEntry;
use crate::marks::Mark;
use crate::oracle::model::ModelCommand;
use crate::world::environment::Environment;

/// What the committed entries of etcd have contained.
#[derive(Debug, Default)]
pub struct Takeover {
    is_committed: bool,
    /// With the proposing runs. A converted directory has a new log, so a later run may draw the same epoch.
    ids: BTreeSet<(RequestId, usize)>,
    /// The entry that has granted each lease of etcd or of a backup. The members do not record it.
    grants: BTreeMap<LeaseId, u64>,
}

impl Takeover {
    /// Records the entries that have granted the leases of a state that is about to be restored.
    pub fn keep_grants(&mut self, state: &State) {
        let leases = state.leases.iter(None).filter(|lease| lease.granted.0 > 0);
        self.grants.extend(leases.map(|lease| (lease.id, lease.granted.0)));
    }

    /// Checks a newly committed entry, and completes it for the model.
    pub fn observe(&mut self, env: &mut Environment, index: u64, entry: &mut LogEntry) {
        let Some(id) = entry.id else { return };
        if self.ids.contains(&(id, entry.run)) {
            let what = format!("entry {index} repeats {id:?}, which etcd has applied");
            env.fail("takeover", "no-repeat-of-etcd", what);
        }
        let grant_of = |id| self.grants.get(&id).copied().unwrap_or(0);
        match &mut entry.command {
            ModelCommand::Expire { id, granted: granted @ 0, .. } => *granted = grant_of(*id),
            ModelCommand::Checkpoint { items, .. } => {
                for item in items.iter_mut().filter(|item| item.granted.0 == 0) {
                    item.granted.0 = grant_of(item.id);
                }
            }
            _ => {}
        }
        if !entry.is_from_etcd() {
            let is_beside_etcd = !self.is_committed && env.plan.all_members().any(|member| member.runs_etcd);
            env.marks.hit_if(Mark::TakeoverBesideEtcd, is_beside_etcd);
            self.is_committed = true;
            return;
        }
        if self.is_committed {
            let what = format!("etcd commits entry {index} after the takeover");
            env.fail("takeover", "etcd-ends-at-takeover", what);
        }
        self.ids.insert((id, entry.run));
        let is_login = matches!(entry.command, ModelCommand::Login { .. });
        let is_mixed = env.plan.all_members().any(|member| !member.runs_etcd);
        env.marks.hit_if(Mark::LoginBesideEtcd, is_login && is_mixed);
        if let ModelCommand::Request(Request::LeaseGrant(grant)) = &entry.command {
            self.grants.entry(grant.id).or_insert(index);
        }
    }
}

impl Checks {
    /// Checks that a new leader runs etcd, or that a majority does not.
    pub fn check_program_of_leader(&self, env: &mut Environment, m: usize) {
        let runs_holdfast = |m: usize| !env.plan.member(m).runs_etcd;
        // A candidate counts the votes by the membership that it has applied, which may not be the newest.
        let status = &self.statuses[m];
        let mut memberships = self.configs.voters_within(status.applied_before, status.applied);
        if env.plan.settings.begins_with_etcd
            && runs_holdfast(m)
            && !memberships.any(|voters| is_quorum(voters, runs_holdfast))
        {
            env.fail(
                "takeover",
                "no-vote-of-etcd",
                format!("{m} was elected with the vote of an etcd", m = env.plan.names.of(m)),
            );
        }
    }
}

/// Checks that an etcd receives no command of a Holdfast leader.
pub fn check_inputs_of_etcd(env: &mut Environment, m: usize, inputs: &[Input]) {
    let has_own_command = |input: &Input| match input {
        Input::Peer { message: PeerMessage::Raft(message), .. } => {
            message.get_entries().iter().any(|entry| Command::decode(entry.data.clone()).is_ok())
        }
        _ => false,
    };
    if env.plan.member(m).runs_etcd && inputs.iter().any(has_own_command) {
        let what = format!("{m} runs etcd, and receives an entry of Holdfast", m = env.plan.names.of(m));
        env.fail("takeover", "no-entry-for-etcd", what);
    }
}

/// Checks that the connections to etcd let it lead Holdfast. Each direction alone must keep Holdfast from leading etcd,
/// although a run goes wrong only if both fail to.
pub fn check_passed(env: &mut Environment, message: &PeerMessage, is_to_etcd: bool, is_passed: bool) {
    let is_for_leader = match message {
        PeerMessage::Raft(message) => match message.get_msg_type() {
            // It only names the leader, so it passes in both directions.
            MessageType::MsgHeartbeat if message.commit == 0 && message.context.is_empty() => is_to_etcd,
            MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse => true,
            _ => false,
        },
        PeerMessage::Forward { .. }
        | PeerMessage::SnapshotAck { .. }
        | PeerMessage::Request { request: PeerRequest::ReadIndex, .. } => true,
        PeerMessage::Response { .. } | PeerMessage::SnapshotChunk(_) => false,
        _ => return,
    };
    if is_passed != (is_for_leader == is_to_etcd) {
        let verb = if is_passed { "passes" } else { "drops" };
        let what = format!("a connection to etcd {verb} {}", describe::peer_message(message));
        env.fail("takeover", "direction-of-connection", what);
    }
}
