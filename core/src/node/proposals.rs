//! Proposals: commands that are to enter the log, and the callers that wait for their results.
//!
//! A leader appends them to its own log; other members forward them to the leader. After a change of leader, proposals
//! of clients are sent to the new leader too, since the old one may have lost them. A command that does not reach the
//! log in time is also sent again. One that enters the log twice is applied once (`AppliedRequests`). If the deadline
//! passes first, the client gets a timeout, and the write may still take effect.
//!
//! etcd applies every entry, also a repeated one. So while it may lead, nothing is repeated. No entry of etcd follows
//! the takeover, so a proposal that has not been applied by then can safely be repeated.

mod backlog;
mod logging;
mod stamper;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use self::backlog::Backlog;
use self::stamper::Stamper;
use super::{ClusterView, Turn, View};
use crate::auth::Auth;
use crate::base::{Instant, LogIndex, MemberId, Term, WaiterId};
use crate::boundary::Input;
use crate::command::{Action, Command, CommandHeader, RequestId};
use crate::conf::{ConfChangeKind, ConfCommand};
use crate::holdings::Holdings;
use crate::members::Members;
use crate::peer::{Caller, PeerMessage, Proposal};
use crate::raft::Consensus;
use crate::request::UserIdentity;
use crate::seen::AppliedRequests;
use crate::stamp::ClientAddress;
use crate::state::State;
use crate::status::Status;

/// Proposals that wait for a leader or for their result.
pub(super) struct Proposals {
    member: MemberId,
    /// Identifies this run of the member. It is derived from the `Lsn` of the boot record, and so rises without a
    /// counter on the disk.
    pub epoch: u64,
    counter: u64,
    /// Not in the log yet: new in this turn, or no leader is known. Ascending by counter.
    queued: VecDeque<Queued>,
    /// In the log, or forwarded to the leader; by counter.
    in_flight: BTreeMap<u64, Queued>,
    /// The counters of those for which the log had no room in the last turn.
    pub refused: BTreeSet<u64>,
    /// A membership change from another member. It waits until this one, as the leader of the term, has applied the
    /// previous change and the entries of earlier terms.
    forwarded_change: Option<(Term, Bytes)>,
    /// Whether a membership change of this member has been applied in this turn.
    has_finished_change: bool,
    backlog: Backlog,
    pub stamper: Stamper,
    /// No `Offer::DueBy` has a higher index.
    due_by_max: LogIndex,
    /// The proposals in flight up to this counter are repeated at the takeover.
    awaits_takeover: u64,
    /// Those up to this counter are never repeated.
    unrepeatable: u64,
    /// See `TestOptions::imitates_etcd`.
    pub imitates_etcd: bool,
    /// See `Node::new_proposals`.
    pub recorded: Option<Vec<(u64, WaiterId)>>,
}

struct Queued {
    counter: u64,
    proposal: Proposal,
    waiting: Waiting,
    /// Set if only the leader of this term may propose it. It is dropped when leadership changes (etcd #15247:
    /// revocations of an old leader removed leases that had been renewed with the new one).
    leader_of: Option<Term>,
    /// It was already proposed to a leader, so it may be in a log: it can time out, but not be refused.
    is_repeat: bool,
    /// `None`: the current leader has not been offered it, or is this member and has logged it.
    offer: Option<Offer>,
}

/// What a member knows about a proposal that the leader may lack.
#[derive(Clone, Copy)]
enum Offer {
    ForwardedAt(Instant),
    /// Unless it is in the log up to this index, it counts as lost.
    DueBy(LogIndex),
}

/// Who has asked for a change.
pub(super) struct Proposer {
    pub identity: Option<UserIdentity>,
    pub address: Option<ClientAddress>,
}

/// A command that a client wants to have applied.
pub(super) struct ClientCommand {
    pub action: Action,
    pub author: Proposer,
    /// Respond only when the compaction has removed the old revisions (`physical` of etcd's CompactionRequest).
    pub physical: bool,
}

/// The caller that waits for a proposal; `None` for the node's own proposals.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    pub caller: Option<Caller>,
    /// Respond only when the compaction has removed the old revisions.
    pub physical: bool,
    pub since: Instant,
    pub deadline: Instant,
}

impl Waiting {
    fn new(turn: &Turn<'_>, caller: Option<Caller>) -> Waiting {
        Waiting { caller, physical: false, since: turn.now, deadline: turn.deadline }
    }
}

impl Proposals {
    pub fn new(member: MemberId, epoch: u64) -> Proposals {
        let queued = VecDeque::new();
        let in_flight = BTreeMap::new();
        Proposals {
            member,
            epoch,
            counter: 0,
            queued,
            in_flight,
            refused: BTreeSet::new(),
            forwarded_change: None,
            has_finished_change: false,
            backlog: Backlog::default(),
            stamper: Stamper::default(),
            due_by_max: LogIndex(0),
            awaits_takeover: 0,
            unrepeatable: 0,
            imitates_etcd: false,
            recorded: None,
        }
    }

    pub fn begin_turn(&mut self, now: Instant, state: &State, inputs: &[Input]) {
        self.stamper.begin_turn(now, state, inputs);
        if let Some(recorded) = &mut self.recorded {
            recorded.clear();
        }
    }

    /// Queues a command of a client. Errors: it is too large.
    pub fn propose_for_client(
        &mut self,
        turn: &Turn<'_>,
        caller: Caller,
        command: ClientCommand,
        auth: &Auth,
        bytes_max: usize,
    ) -> Result<(), Status> {
        let ClientCommand { action, author, physical } = command;
        let header = self.next_header(author.identity.as_ref(), auth);
        let command = Command { header, action };
        if command.etcd_bytes() > bytes_max {
            return Err(Status::RequestTooLarge);
        }
        let waiting = Waiting { physical, ..Waiting::new(turn, Some(caller)) };
        let bytes = command.encode_in(self.stamper.envelope_of(author.address));
        self.queue(Proposal::Command(bytes), waiting, None);
        Ok(())
    }

    /// Queues a membership change.
    pub fn propose_change(
        &mut self,
        turn: &Turn<'_>,
        caller: Caller,
        author: Proposer,
        change: ConfChangeKind,
        auth: &Auth,
    ) {
        let header = self.next_header(author.identity.as_ref(), auth);
        let mut bytes = ConfCommand { header, change }.encode();
        if let Some(envelope) = self.stamper.envelope_of(author.address) {
            bytes = envelope.around(&bytes);
        }
        self.queue(Proposal::Conf(bytes), Waiting::new(turn, Some(caller)), None);
    }

    /// Queues a command of the node itself. No caller waits for it.
    pub fn propose_own(&mut self, turn: &Turn<'_>, action: Action) {
        self.queue_own(turn, action, None);
    }

    /// Queues a command without an effect, if the program wants the leader's time in the log.
    pub fn propose_wanted_time(&mut self, turn: &Turn<'_>, consensus: &Consensus) {
        if self.stamper.takes_wish_for_time(consensus.is_leader()) && consensus.leader().is_some() {
            self.propose_own(turn, Action::LeaseCheckpoint { term: Term(0), items: Vec::new() });
        }
    }

    /// Queues a command that is valid only from the leader of `term`, which this member is.
    pub fn propose_as_leader(&mut self, turn: &Turn<'_>, term: Term, action: Action) {
        self.queue_own(turn, action, Some(term));
    }

    fn queue_own(&mut self, turn: &Turn<'_>, action: Action, leader_of: Option<Term>) {
        let header = CommandHeader { id: self.next_id(), ..CommandHeader::default() };
        let command = Command { header, action }.encode();
        self.queue(Proposal::Command(command), Waiting::new(turn, None), leader_of);
    }

    fn queue(&mut self, proposal: Proposal, waiting: Waiting, leader_of: Option<Term>) {
        let counter = self.counter;
        if let (Some(recorded), Some(Caller::Local(waiter))) = (&mut self.recorded, waiting.caller) {
            recorded.push((counter, waiter));
        }
        self.queued.push_back(Queued {
            counter,
            proposal,
            waiting,
            leader_of,
            is_repeat: false,
            offer: None,
        });
    }

    fn next_id(&mut self) -> RequestId {
        self.counter += 1;
        RequestId { member: self.member, epoch: self.epoch, counter: self.counter }
    }

    /// The header of a client's command: its user, and the auth revision at which that user was authenticated.
    fn next_header(&mut self, identity: Option<&UserIdentity>, auth: &Auth) -> CommandHeader {
        let principal = auth.principal(identity);
        let user = principal.user.to_owned();
        let auth_revision = principal.auth_revision;
        CommandHeader { id: self.next_id(), user, auth_revision }
    }

    /// The open proposals of local clients after this counter, with their counters.
    pub fn waiters_after(&self, counter: u64) -> impl Iterator<Item = (u64, WaiterId)> {
        let in_flight = self.in_flight.range(counter + 1..).map(|(_, proposal)| proposal);
        let queued = self.queued.iter().rev().take_while(move |proposal| proposal.counter > counter);

        in_flight.chain(queued).filter_map(|proposal| match proposal.waiting.caller? {
            Caller::Local(waiter) => Some((proposal.counter, waiter)),
            _ => None,
        })
    }

    /// Whether a proposal has got an id in this run.
    pub fn has_begun(&self) -> bool {
        self.counter > 0
    }

    /// The counter that the next proposal will get.
    pub fn next_counter(&self) -> u64 {
        self.counter + 1
    }

    /// Whether the proposal with this counter waits for a leader or for its result.
    pub fn contains(&self, counter: u64) -> bool {
        self.in_flight.contains_key(&counter)
            || self.queued.binary_search_by_key(&counter, |queued| queued.counter).is_ok()
    }

    pub fn len(&self) -> usize {
        self.queued.len() + self.in_flight.len()
    }

    /// Whether a leader could append one of the queued proposals now. Membership changes count only if `may_change`.
    pub fn has_queued(&self, may_change: bool) -> bool {
        (may_change && self.forwarded_change.is_some())
            || self.queued.iter().any(|queued| may_change || matches!(queued.proposal, Proposal::Command(_)))
    }

    /// Removes a proposal that was applied, and returns its caller.
    pub fn take_waiting(&mut self, counter: u64) -> Option<Waiting> {
        let queued = self.in_flight.remove(&counter).or_else(|| {
            // The proposal was queued for the new leader, but the old one had already committed it.
            let position = self.queued.binary_search_by_key(&counter, |queued| queued.counter).ok()?;
            self.queued.remove(position)
        })?;
        self.has_finished_change |= matches!(queued.proposal, Proposal::Conf(_));
        Some(queued.waiting)
    }

    /// Forgets callers that no longer wait. Their commands are not proposed again: the client may have sent another
    /// request since.
    pub fn abandon(&mut self, is_gone: impl Fn(WaiterId) -> bool) {
        for queued in self.queued.iter_mut().chain(self.in_flight.values_mut()) {
            let caller = &mut queued.waiting.caller;
            caller.take_if(|caller| matches!(caller, Caller::Local(waiter) if is_gone(*waiter)));
        }
        self.queued.retain(|queued| !queued.is_repeat || queued.waiting.caller.is_some());
    }

    /// After a change of leader: queues everything that clients wait for once more.
    pub fn repeat(&mut self) {
        self.repeat_if(|_| true);
        self.queued.iter_mut().for_each(|queued| queued.offer = None);
    }

    /// Messages to the leader were lost: queues the commands once more, ahead of later ones. Each gets one such copy,
    /// since a full connection loses messages too.
    pub fn repeat_forwarded(&mut self) {
        self.repeat_if(|queued| {
            queued.offer.is_some() && !queued.is_repeat && matches!(queued.proposal, Proposal::Command(_))
        });
    }

    /// On each tick: queues the proposals once more that were lost on their way to the leader, or that it has dropped.
    /// A late one may only be waiting in the log, and repeating it would add to the overload that delays it.
    ///
    /// Returns the callers of the membership changes that it gives up, because they are no longer safe.
    pub fn repeat_lost(
        &mut self,
        now: Instant,
        view: &View<'_>,
        is_safe: impl Fn(&ConfChangeKind) -> bool,
    ) -> Vec<Caller> {
        self.backlog.forget_applied(view.consensus.term(), view.state.applied);
        if view.state.follows_etcd() {
            return Vec::new();
        }

        for queued in self.in_flight.values_mut() {
            // A leader drops all membership changes but one, and they are too small and rare to overload it.
            let patience_ns = match queued.proposal {
                Proposal::Conf(_) => view.config.heartbeat_ns,
                Proposal::Command(_) => view.config.election_timeout_ns(),
            };
            if matches!(queued.offer, Some(Offer::ForwardedAt(at)) if now.since_ns(at) >= patience_ns) {
                queued.offer = Some(Offer::DueBy(view.consensus.last_index()));
                self.due_by_max = self.due_by_max.max(view.consensus.last_index());
            }
        }

        let applied = view.state.applied;
        let is_lost = |queued: &Queued| matches!(queued.offer, Some(Offer::DueBy(index)) if index <= applied);
        let is_unsafe = |queued: &Queued| match &queued.proposal {
            Proposal::Conf(bytes) => {
                ConfCommand::decode(bytes.clone()).is_ok_and(|conf| !is_safe(&conf.change))
            }
            Proposal::Command(_) => false,
        };
        let given_up = self.take_callers(|queued| is_lost(queued) && is_unsafe(queued));
        self.repeat_if(is_lost);
        given_up
    }

    /// A leader drops the membership changes that arrive during another one. So when one has been applied, this queues
    /// the next one that is still safe. Waiting for `repeat_lost` would allow only a few in each second.
    pub fn repeat_next_change(&mut self, state: &State, is_safe: impl Fn(&ConfChangeKind) -> bool) {
        if !std::mem::take(&mut self.has_finished_change) || state.follows_etcd() {
            return;
        }

        let is_next = |queued: &&Queued| match &queued.proposal {
            Proposal::Conf(bytes) if queued.offer.is_some() && queued.waiting.caller.is_some() => {
                ConfCommand::decode(bytes.clone()).is_ok_and(|conf| is_safe(&conf.change))
            }
            _ => false,
        };
        let next = self.in_flight.values().find(is_next).map(|queued| queued.counter);
        self.repeat_if(|queued| Some(queued.counter) == next);
    }

    /// A new leader or its snapshot can shorten this member's log. An idle cluster would then never reach the indexes
    /// by which proposals are due, so they are lowered to the end of the log.
    pub fn follow_shortened_log(&mut self, last_index: LogIndex) {
        if self.due_by_max <= last_index {
            return;
        }

        self.due_by_max = last_index;
        for queued in self.in_flight.values_mut() {
            if let Some(Offer::DueBy(index)) = &mut queued.offer {
                *index = last_index.min(*index);
            }
        }
    }

    /// Removes the proposals that count as applied although this member has seen no result, and returns their callers.
    /// A snapshot has skipped them, or too many later ones have overtaken them.
    pub fn take_skipped(&mut self, applied: &AppliedRequests) -> Vec<Caller> {
        let Proposals { member, epoch, .. } = *self;
        self.take_callers(|queued| applied.contains(RequestId { member, epoch, counter: queued.counter }))
    }

    fn take_callers(&mut self, is_over: impl Fn(&Queued) -> bool) -> Vec<Caller> {
        let mut callers = Vec::new();
        let mut stays = |queued: &Queued| {
            let caller = queued.waiting.caller.filter(|_| is_over(queued));
            callers.extend(caller);
            caller.is_none()
        };

        self.in_flight.retain(|_, queued| stays(queued));
        self.queued.retain(stays);
        callers
    }

    /// After a change of leader while etcd may lead.
    pub fn await_takeover(&mut self) {
        self.awaits_takeover = self.last_in_flight();
    }

    pub fn on_takeover(&mut self) {
        let last = self.awaits_takeover;
        self.repeat_if(|queued| queued.counter <= last);
    }

    /// A snapshot skips entries of etcd, among which any proposal in flight may be.
    pub fn forbid_repeats(&mut self) {
        self.unrepeatable = self.last_in_flight();
    }

    fn last_in_flight(&self) -> u64 {
        self.in_flight.keys().next_back().copied().unwrap_or(0)
    }

    fn repeat_if(&mut self, is_due: impl Fn(&Queued) -> bool) {
        let is_repeated =
            |queued: &Queued| queued.waiting.caller.is_some() && queued.counter > self.unrepeatable;
        let repeated = self.in_flight.extract_if(.., |_, queued| is_due(queued) && is_repeated(queued));
        self.queued.extend(repeated.map(|(_, queued)| Queued { is_repeat: true, ..queued }));
        self.queued.make_contiguous().sort_by_key(|queued| queued.counter);
    }

    /// Drops what this member has decided as the leader, and cannot log now. Later it could be wrong: a member that is
    /// added meanwhile may not support a higher state version.
    pub fn drop_decisions(&mut self) {
        self.queued.retain(|queued| queued.leader_of.is_none());
    }

    /// Forwards queued proposals to the leader. Without one they stay queued until their deadline.
    pub fn forward(&mut self, turn: &mut Turn<'_>, leader: Option<MemberId>) {
        self.forwarded_change = None;
        self.drop_decisions();
        let Some(leader) = leader.filter(|_| !self.queued.is_empty()) else { return };
        let queued = std::mem::take(&mut self.queued);
        let commands = queued.iter().map(|queued| queued.proposal.clone()).collect();
        for queued in queued {
            self.in_flight
                .insert(queued.counter, Queued { offer: Some(Offer::ForwardedAt(turn.now)), ..queued });
        }
        turn.send(leader, PeerMessage::Forward { commands });
    }

    /// Removes proposals whose deadline has passed, and returns their callers: first those that were never proposed,
    /// second those that may be in a log. Deadlines rise with the counter, so the search ends at the first later one.
    pub fn expire(
        &mut self,
        now: Instant,
        cluster: &ClusterView,
        members: &Members,
    ) -> Vec<(Caller, Status)> {
        let mut unproposed = Vec::new();
        let mut possibly_logged = Vec::new();
        while let Some(expired) = self.queued.pop_front_if(|queued| queued.waiting.deadline <= now) {
            let Some(caller) = expired.waiting.caller else { continue };
            if expired.is_repeat {
                possibly_logged.push((caller, expired.waiting.since))
            } else {
                unproposed.push((caller, unproposed_status(&expired.proposal)))
            }
        }
        while let Some(first) = self.in_flight.first_entry()
            && first.get().waiting.deadline <= now
        {
            let waiting = first.remove().waiting;
            possibly_logged.extend(waiting.caller.map(|caller| (caller, waiting.since)));
        }
        let status = |(caller, since)| (caller, cluster.timeout_since(since, members));
        unproposed.into_iter().chain(possibly_logged.into_iter().map(status)).collect()
    }

    pub fn assert_invariants(&self) {
        let counters = || self.queued.iter().map(|queued| queued.counter);
        assert!(counters().is_sorted_by(|one, next| one < next), "proposals keep their order");
        assert!(counters().all(|counter| !self.in_flight.contains_key(&counter)), "each is in one place");
        let newest = counters().next_back().max(self.in_flight.keys().next_back().copied());
        assert!(newest.is_none_or(|newest| newest <= self.counter), "the next counter is unused");
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Proposals {
            queued,
            in_flight,
            refused: _,
            forwarded_change,
            backlog,
            stamper: _,
            member: _,
            epoch: _,
            counter: _,
            due_by_max: _,
            awaits_takeover: _,
            unrepeatable: _,
            has_finished_change: _,
            imitates_etcd: _,
            recorded: _,
        } = self;
        held.count("queued proposals", queued.len());
        held.count("proposals in flight", in_flight.len());
        held.count("forwarded commands", backlog.len());
        held.flag("forwarded membership change", forwarded_change.is_some());
    }
}

/// The error for a proposal that no leader accepted before its deadline.
fn unproposed_status(proposal: &Proposal) -> Status {
    if let Proposal::Command(bytes) = proposal
        && let Ok(Command { action: Action::DowngradeSet { target: Some(_) }, .. }) =
            Command::decode(bytes.clone())
    {
        // etcd starts a downgrade with a linearizable read, which times out with another error.
        // Source: etcd 3.7.4 server/etcdserver/version/version.go (DowngradeEnable).
        return Status::Timeout;
    }
    Status::ContextDeadlineExceeded
}
