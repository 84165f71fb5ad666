//! A leader logs what followers forward, acts on what they have acknowledged, and steps down without them. A follower
//! accepts no entries while it has too many to apply.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::{MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::command::{Command, RequestId};
use holdfast_core::conf::ConfCommand;
use holdfast_core::node::Gauges;
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::Request;
use holdfast_core::status::Status;
use raft::eraftpb::MessageType;

use super::{After, Before, Monitor, Verdict, require};
use crate::world::faults::forgeries::FORGED;

#[derive(Debug, Default)]
pub struct Replication {
    /// The last entry that each follower has acknowledged in this term.
    pub acknowledged: BTreeMap<MemberId, u64>,
    /// The ticks since the leader was elected or the members changed, and the tick of each member's last message.
    ticks: u64,
    heard_at: BTreeMap<MemberId, u64>,
    /// Whether this turn may send appends that are older than an acknowledgement.
    may_be_outdated: bool,
    /// The number of entries that the forwarded proposals of this turn must become.
    forwarded_count: u64,
    /// The commands that were forwarded since the whole log was last applied. Their copies need not become entries.
    forwarded: BTreeSet<RequestId>,
    /// The last promotion of this turn, with what its learner had acknowledged.
    promotion: Option<(WaiterId, u64)>,
}

impl Replication {
    /// A leader counts its followers once in each election timeout. A transfer of its leadership restarts that timer.
    fn check_quorum(&mut self, after: &After<'_>) -> Verdict {
        if !after.has_led() || after.may_drop() || after.has_changed_members(after.before.applied) {
            self.ticks = 0;
            self.heard_at.clear();
        } else if after.turn.has_tick {
            self.ticks += 1;
            let node = after.turn.node;
            let ticks_max = 2 * u64::from(after.election_ticks);
            let is_heard =
                |id| id == node.id() || self.ticks - self.heard_at.get(&id).unwrap_or(&0) <= ticks_max;
            let voters = || node.state().members.voters();
            let has_quorum = 2 * voters().filter(|voter| is_heard(voter.id)).count() > voters().count();
            require!("election", has_quorum, "leads for two election timeouts without a quorum");
        }
        Ok(())
    }
}

impl Monitor for Replication {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let gauges = before.gauges;
        if !gauges.is_leader || !before.is_booted {
            // An earlier input of this turn may have elected the member.
            if let Input::Peer { message: PeerMessage::Forward { commands }, .. } = input {
                let decoded = commands.iter().filter_map(|proposal| match proposal {
                    Proposal::Command(bytes) => Command::decode(bytes.clone()).ok(),
                    Proposal::Conf(_) => None,
                });
                self.forwarded.extend(decoded.map(|command| command.header.id));
            }
            return;
        }
        match input {
            Input::Peer { from, message: PeerMessage::Raft(message) } => {
                self.heard_at.insert(*from, self.ticks);
                let is_valid = message.term == gauges.term
                    && message.priority != FORGED
                    && message.to == before.node.id().0;
                if message.get_msg_type() == MessageType::MsgAppendResponse && is_valid && !message.reject {
                    let index = self.acknowledged.entry(*from).or_default();
                    self.may_be_outdated |= message.index > *index;
                    *index = message.index.max(*index);
                }
            }
            Input::Peer { from, message: PeerMessage::Forward { commands } }
                if !before.node.state().members.is_removed(*from) =>
            {
                let applied = &before.node.state().seen;
                let is_new = |proposal: &&Proposal| match proposal {
                    Proposal::Command(bytes) => Command::decode(bytes.clone()).is_ok_and(|command| {
                        !applied.contains(command.header.id) && self.forwarded.insert(command.header.id)
                    }),
                    Proposal::Conf(bytes) => ConfCommand::decode(bytes.clone())
                        .is_ok_and(|change| !applied.contains(change.header.id)),
                };
                let (changes, writes): (Vec<_>, Vec<_>) = commands
                    .iter()
                    .filter(is_new)
                    .partition(|proposal| matches!(proposal, Proposal::Conf(_)));

                // A leader has only one membership change at a time.
                let may_change = before.is_first && gauges.applied == gauges.last_index;
                self.forwarded_count += writes.len() as u64 + u64::from(!changes.is_empty() && may_change);
            }
            Input::Client { waiter, request: Request::MemberPromote { id }, .. } => {
                self.promotion = self.acknowledged.get(id).map(|index| (*waiter, *index));
            }
            _ => {}
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        if let Effect::Send { to, message: PeerMessage::Raft(message) } = effect
            && let [first, others @ ..] = message.get_entries()
        {
            let bytes: u64 = message.get_entries().iter().map(|entry| entry.data.len() as u64).sum();
            require!(
                "work",
                others.is_empty() || bytes <= after.plan.limits.append_bytes_max,
                "sends {bytes} bytes in one append"
            );
            let is_needed = self.may_be_outdated || self.acknowledged.get(to) < Some(&first.index);
            require!("busy", is_needed, "sends entry {} to a member that has acknowledged it", first.index);
        }
        if let Effect::Reply { waiter, result: Err(Status::LearnerNotReady) } = effect
            && after.has_led()
            && let Some((_, index)) = self.promotion.filter(|(asker, _)| asker == waiter)
        {
            let last = after.turn.gauges.last_index;
            require!(
                "learner",
                10 * index < 9 * last,
                "does not promote a learner with {index} of {last} entries"
            );
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let turn = after.turn;
        let forwarded_count = std::mem::take(&mut self.forwarded_count);
        if !turn.gauges.is_leader || turn.gauges.applied == turn.gauges.last_index {
            self.forwarded.clear();
        }
        self.promotion = None;
        self.may_be_outdated = self.may_be_outdated && turn.node.queues().messages > 0;
        check_backlog(after)?;
        self.check_quorum(after)?;
        if !after.has_led() {
            self.acknowledged.clear();
        } else if !after.may_drop() {
            let count = turn.gauges.last_index - after.before.last_index;
            require!(
                "retry",
                count >= forwarded_count,
                "logs {count} of {forwarded_count} forwarded proposals"
            );
        }
        if turn.gauges.applied == after.before.applied || after.has_changed_members(after.before.applied) {
            return Ok(());
        }
        let lags = |id| id != turn.node.id() && self.acknowledged.get(&id) < Some(&turn.gauges.applied);
        if !turn.gauges.is_leader || !turn.node.state().members.iter().any(|member| lags(member.id)) {
            let bytes = turn.node.queues().tail_bytes;
            require!(
                "memory",
                bytes <= after.plan.limits.log_tail_bytes_max,
                "keeps {bytes} bytes of log for no follower"
            );
        }
        Ok(())
    }
}

fn check_backlog(after: &After<'_>) -> Verdict {
    let Gauges { applied, committed, last_index, is_leader, .. } = *after.before;
    let limits = &after.plan.limits;
    let gauges = &after.turn.gauges;
    let has_accepted = !is_leader && !gauges.is_leader && gauges.last_index > last_index;
    // A snapshot is no burden, since it replaces the backlog.
    if has_accepted
        && !after.has_new_state
        && committed - applied > limits.committed_max as u64
        && after.turn.node.configuration().is_some()
    {
        let backlog = (applied + 1..=committed).filter_map(|index| after.log.at(index));
        let bytes: u64 = backlog.map(|entry| entry.data.len() as u64).sum();
        require!(
            "memory",
            bytes <= limits.log_lag_bytes_max,
            "accepts entries while {bytes} bytes wait to be applied"
        );
    }
    Ok(())
}
