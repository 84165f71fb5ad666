//! A follower sends a write to its leader as soon as it can reach it, and again exactly when the write may be lost.

use std::collections::BTreeMap;

use holdfast_core::base::{Instant, MemberId};
use holdfast_core::boundary::{Effect, Input, Note};
use holdfast_core::command::Command;
use holdfast_core::peer::{PeerMessage, Proposal};
use holdfast_core::request::Request;

use super::{After, Before, Monitor, Verdict, require};
use crate::describe;

/// A message that arrives within this fraction of an election timeout after a loss may have been sent before it.
const LATE_MESSAGE_DIVISOR: u64 = 10;

#[derive(Debug, Default)]
pub struct Forwarding {
    leader: Option<MemberId>,
    /// The last copy of each open write, by the counter of its proposal.
    copies: BTreeMap<u64, Forwarded>,
    /// The members that may be unreachable.
    losses: BTreeMap<MemberId, Loss>,
    /// Whether this turn has changed the leader.
    has_new_leader: bool,
    /// The proposals up to this counter are older than the current leader.
    inherited_counter: u64,
}

#[derive(Debug)]
struct Forwarded {
    at: Instant,
    is_first: bool,
    /// Once it is late: if it is not in the log up to this index, it counts as lost.
    due_by: Option<u64>,
    may_repeat: bool,
    must_repeat: bool,
}

#[derive(Debug)]
struct Loss {
    at: Instant,
    has_message_since: bool,
}

impl Forwarding {
    fn on_forward(&mut self, after: &After<'_>, to: MemberId, proposals: &[Proposal]) -> Verdict {
        let now = after.turn.now;
        let may_reach = self.losses.get(&to).is_none_or(|loss| loss.has_message_since);
        let is_removed = after.turn.node.state().members.is_removed(to);
        require!("retry", may_reach || is_removed, "forwards a write to a leader that it cannot reach");

        for proposal in proposals {
            let Proposal::Command(bytes) = proposal else { continue };
            let counter = Command::decode(bytes.clone()).expect("a member encodes it").header.id.counter;

            let earlier = self.copies.get(&counter);
            let has_reason =
                earlier.is_none_or(|it| it.may_repeat || now.since_ns(it.at) >= after.election_ns);
            require!("busy", has_reason, "repeats a write that may still be on its way");

            let is_first = earlier.is_none() && !self.has_new_leader && counter > self.inherited_counter;
            let copy = Forwarded { at: now, is_first, due_by: None, may_repeat: false, must_repeat: false };
            self.copies.insert(counter, copy);
        }
        Ok(())
    }

    fn find_lost_copies(&mut self, after: &After<'_>) {
        for copy in self.copies.values_mut() {
            copy.must_repeat |= copy.due_by.is_some_and(|index| index <= after.before.applied);
            if after.turn.now.since_ns(copy.at) >= after.election_ns {
                copy.due_by.get_or_insert(after.turn.gauges.last_index);
            }
        }
    }

    fn check_open_writes(&self, after: &After<'_>) -> Verdict {
        let node = after.turn.node;
        let is_reachable = |id| !self.losses.contains_key(&id) && !node.state().members.is_removed(id);
        let reaches_leader = self.leader.is_some_and(|id| id != node.id() && is_reachable(id));
        if !reaches_leader || self.leader != node.election_status().leader {
            return Ok(());
        }

        for (counter, waiter) in node.proposals_after(0) {
            let request = after.request(waiter);
            let is_write = matches!(request, Request::Put(_) | Request::Txn(_) | Request::DeleteRange(_));
            let is_on_its_way = self.copies.get(&counter).is_some_and(|copy| !copy.must_repeat);
            require!("retry", is_on_its_way || !is_write, "does not forward {}", describe::request(request));
        }
        Ok(())
    }
}

impl Monitor for Forwarding {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        match input {
            Input::Unreachable { member } => {
                let earlier = self.losses.insert(*member, Loss { at: before.now, has_message_since: false });
                let has_lost_leader = earlier.is_none() && before.is_first && self.leader == Some(*member);
                for copy in self.copies.values_mut() {
                    copy.may_repeat = true;
                    copy.must_repeat |= has_lost_leader && copy.is_first;
                }
            }
            Input::Peer { from, message } => {
                let Some(loss) = self.losses.get_mut(from) else { return };
                loss.has_message_since = true;

                let is_read = before.is_booted || matches!(message, PeerMessage::Raft(_));
                if is_read && before.now.since_ns(loss.at) > before.election_ns / LATE_MESSAGE_DIVISOR {
                    self.losses.remove(from);
                }
            }
            _ => {}
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        match effect {
            // Nothing is repeated while etcd may lead, and `takeover` checks that.
            _ if after.env.plan.settings.begins_with_etcd => {}
            Effect::Note(Note::LeaderChanged { leader, .. }) => {
                self.leader = *leader;
                self.has_new_leader = true;
                self.copies.clear();
                if let Some(loss) = leader.and_then(|leader| self.losses.get_mut(&leader)) {
                    loss.has_message_since = true;
                }
            }
            Effect::Send { to, message: PeerMessage::Forward { commands } } => {
                self.on_forward(after, *to, commands)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let has_new_leader = std::mem::take(&mut self.has_new_leader);
        if after.turn.gauges.proposals == 0 {
            self.copies.clear();
            return Ok(());
        }

        if has_new_leader {
            let counters = after.turn.node.proposals_after(0).map(|(counter, _)| counter);
            self.inherited_counter = counters.max().unwrap_or(0);
        }
        if after.turn.has_tick {
            self.find_lost_copies(after);
        }
        self.check_open_writes(after)
    }
}
