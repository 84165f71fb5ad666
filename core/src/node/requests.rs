//! The requests that this member has accepted and not responded to yet: of clients, of other members, and its own.

use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::authentication::{Authentication, Barrier, presumed_identity};
use super::pending::{Event, Pending, Until};
use super::proposals::{ClientCommand, Proposals};
use super::quota::is_full;
use super::versions::delay_for_state_version;
use super::{ClusterView, Config, Turn, View};
use crate::admit::{AdmitConfig, Admitted, admit, is_linearizable_read, raise_alarm};
use crate::base::{Instant, LeaseId, LogIndex, MemberId, WaiterId};
use crate::boundary::{Effect, Input, StreamOp};
use crate::command::Action;
use crate::holdings::Holdings;
use crate::lease::Deadlines;
use crate::peer::{Caller, DataHash};
use crate::raft::Consensus;
use crate::read::{Query, Read, ReadResult, Reads};
use crate::request::{Alarm, Credentials, Request, Response, UserIdentity};
use crate::state::State;
use crate::status::Status;
use crate::txn::Ranges;

mod membership;
mod remote;

/// All requests, by what they wait for.
pub(super) struct Requests {
    /// Requests that wait for the log.
    pub proposals: Proposals,
    /// Requests that wait for a read index, the response of another member, or their turn to be executed.
    pub reads: Reads,
    /// Requests that wait for an event on this member.
    pub pending: Pending,
    /// Tokens, and requests that wait for the hash or the check of a password.
    pub authentication: Authentication,
    /// Results for the corruption checks, which take them on the next tick.
    pub hash_results: Vec<HashResult>,
    /// The renewals that have arrived in this turn, with their users.
    pub renewals: Vec<(LeaseId, Option<UserIdentity>)>,
    /// Chooses the ids of new leases.
    rng: ChaCha8Rng,
}

/// The result of a request that a corruption check has made.
pub(super) enum HashResult {
    /// A read on this member, for the comparison with this number.
    Own {
        round: u64,
        result: ReadResult,
    },
    Peer {
        member: MemberId,
        hash: DataHash,
    },
}

impl Requests {
    /// `epoch` identifies this run of the member.
    pub fn new(config: &Config, epoch: u64, consensus: &Consensus, seed: u64) -> Requests {
        let last_index = consensus.last_index();
        let last_term = consensus.term_of(last_index).unwrap_or_default();
        Requests {
            proposals: Proposals::new(config.id(), epoch),
            reads: Reads::default(),
            pending: Pending::default(),
            authentication: Authentication::new(config.auth_token_ttl_ns, (last_term, last_index)),
            hash_results: Vec::new(),
            renewals: Vec::new(),
            rng: ChaCha8Rng::seed_from_u64(seed),
        }
    }

    /// Identifies this run of the member in its proposals, and in its requests to other members.
    pub fn epoch(&self) -> u64 {
        self.proposals.epoch
    }

    /// How long an input has to wait, if it does.
    pub fn delay_of(&mut self, turn: &Turn<'_>, view: &View<'_>, input: &Input) -> Option<Until> {
        if !view.consensus.is_booted() && matches!(input, Input::Client { .. } | Input::Stream { .. }) {
            return Some(Until::Booted);
        }
        if let Input::Stream { op: StreamOp::Close, stream } = input {
            self.pending.close_stream(*stream);
        }
        if let Some(job) = self.authentication.catch_up(input, view.state) {
            self.begin_barrier(turn, job);
            return Some(Until::CaughtUp);
        }

        // Operations of one watch stream keep their order. They have one token, so one barrier serves all of them.
        if let Input::Stream { stream, .. } = input
            && let Some((index, barrier)) = self.pending.wait_of_stream(*stream)
        {
            return Some(Until::Applied { index, barrier, deadline: turn.deadline });
        }

        match self.authentication.needed_entry(input, view.state) {
            Some(index) => Some(self.await_token(turn, index)),
            None => delay_for_state_version(turn, view, input),
        }
    }

    /// Begins to wait for the entry of a token. After a restore, that entry may never come, and a client that times out
    /// does not log in again. So the leader is asked at the same time how far the log is committed.
    fn await_token(&mut self, turn: &Turn<'_>, index: LogIndex) -> Until {
        let barrier = self.authentication.add_barrier(Barrier::TokenEntry);
        self.begin_barrier(turn, barrier);
        Until::Applied { index, barrier, deadline: turn.deadline }
    }

    fn begin_barrier(&mut self, turn: &Turn<'_>, job: u64) {
        let caller = Caller::Login { job };
        self.reads.linearizable(Read {
            caller,
            query: Query::Barrier,
            identity: None,
            deadline: turn.deadline,
        });
    }

    /// How long an input has to wait after its wait `ended`. A request may need both the entry of its token and a state
    /// version, and auth may have been enabled meanwhile.
    pub fn delay_after(
        &mut self,
        turn: &Turn<'_>,
        view: &View<'_>,
        ended: Until,
        input: &Input,
    ) -> Option<Until> {
        match (ended, self.authentication.needed_entry(input, view.state)) {
            (Until::StateVersion { .. }, needed) => needed.map(|index| self.await_token(turn, index)),
            (_, None) => delay_for_state_version(turn, view, input),
            // The entry does not exist or has not come in time, so the token is refused.
            (_, Some(_)) => None,
        }
    }

    /// Checks the request of a client, and returns how to serve it, and its user.
    pub fn admit(
        &mut self,
        turn: &Turn<'_>,
        view: &View<'_>,
        credentials: &Credentials,
        request: Request,
    ) -> Result<(Admitted, Option<UserIdentity>), Status> {
        let is_compared_with_etcd = matches!(request, Request::HashKv { .. }) && view.state.follows_etcd();
        if view.is_learner() && !request.is_served_by_learner() && !is_compared_with_etcd {
            return Err(Status::NotSupportedForLearner);
        }
        let authenticated = self.authentication.identify(turn.now, credentials, &view.state.auth);
        // `identify_read` decides about the token of such a read.
        let authenticated =
            authenticated.or_else(|status| is_linearizable_read(&request).then_some(None).ok_or(status));
        let identity = authenticated.as_ref().map(Option::as_ref).map_err(|status| *status);
        let quota_bytes = view.machine.quota_bytes(view.config);
        let config = AdmitConfig { quota_bytes, ..view.config.admit.clone() };
        let admitted = admit(request, identity, &config, view.state, &mut self.rng)?;
        if must_wait_for_disk(&admitted, view.consensus) {
            return Err(Status::DiskStalled);
        }
        let identity = if view.state.auth.is_enabled() {
            authenticated.unwrap_or_default()
        } else {
            presumed_identity(credentials, &admitted, &view.state.auth)
        };
        Ok((admitted, identity))
    }

    /// Queues a read of a client or of another member that has to see everything acknowledged before it.
    pub fn read_linearizable(&mut self, read: Read) {
        if let Query::KeepAlive(id) = read.query {
            self.renewals.push((id, read.identity.clone()));
        }
        self.reads.linearizable(read);
    }

    /// Refuses a request that needs more space than this member has, as soon as its alarm is in the state. A client
    /// that then lists the alarms has to find this one: tools disarm the alarms that they find.
    /// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/quota.go (check).
    pub fn refuse_for_space(&mut self, turn: &Turn<'_>, view: &View<'_>, caller: Caller) {
        if !is_full(view.state, view.config.id()) {
            self.proposals.propose_own(turn, raise_alarm(view.config.id(), Alarm::NoSpace));
        }
        let timeout = Some((turn.deadline, Status::NoSpace));
        self.pending.wait(caller, Event::NoSpaceAlarm, Err(Status::NoSpace), timeout);
    }

    /// Proposes a command of a client, unless too many entries wait to be applied or the request is too large.
    pub fn propose(&mut self, turn: &mut Turn<'_>, view: &View<'_>, caller: Caller, command: ClientCommand) {
        let is_revocation = matches!(command.action, Action::LeaseRevoke { .. });
        let extra = if is_revocation { view.config.limits.revokes_max } else { 0 };
        let bytes_max = view.config.admit.request_bytes_max;
        let result = if view.is_overloaded(extra) {
            Err(Status::TooManyRequests)
        } else {
            self.proposals.propose_for_client(turn, caller, command, &view.state.auth, bytes_max)
        };
        if let Err(status) = result {
            self.reply(turn, view.state, caller, Err(status));
        }
    }

    /// Responds to the caller of this member's proposal number `counter`, which was applied. If there is a caller, the
    /// `ranges` of the response are read first.
    pub fn on_applied(
        &mut self,
        turn: &mut Turn<'_>,
        state: &State,
        counter: u64,
        result: Option<Result<Response, Status>>,
        ranges: Ranges,
    ) {
        let Some(waiting) = self.proposals.take_waiting(counter) else { return };
        let (Some(caller), Some(result)) = (waiting.caller, result) else { return };
        if waiting.physical && state.kv.is_compacting() {
            return self.pending.wait(caller, Event::Compacted, result, None);
        }
        match result {
            Ok(outline) if !ranges.is_empty() => self.reads.jobs.complete_write(caller, outline, ranges),
            result => self.reply(turn, state, caller, result),
        }
    }

    /// Executes the reads that are ready, up to the work limit of a turn. Only a leader has `deadlines` of leases.
    pub fn execute_reads(&mut self, turn: &mut Turn<'_>, view: &View<'_>, deadlines: Option<&mut Deadlines>) {
        let mut work = view.config.limits.work_max;
        let mut results = Vec::new();
        while let Some(reads) = self.reads.take_confirmed(view.state.applied) {
            for mut read in reads {
                match self.authentication.identify_read(turn.now, &mut read, &view.state.auth) {
                    Ok(()) => self.reads.local(read),
                    Err(status) => results.push((read.caller, ReadResult::Done(Err(status)))),
                }
            }
        }
        self.reads.step(&view.machine.read_context(turn.now), deadlines, &mut work, &mut results);
        self.reply_all(turn, view.state, results);
    }

    /// Repeats the requests and proposals that the old leader may have lost, and responds to the callers that waited
    /// for the new one.
    pub fn on_leader_changed(&mut self, turn: &mut Turn<'_>, state: &State, leader: Option<MemberId>) {
        if state.follows_etcd() {
            self.proposals.await_takeover();
        } else if leader.is_some() {
            self.proposals.repeat();
        }
        let mut results = Vec::new();
        self.reads.on_leader_changed(&mut results);
        self.reply_all(turn, state, results);
        if let Some(leader) = leader {
            self.pending.on_event(turn, Event::Leads(leader));
        }
    }

    /// On each tick: ends all requests whose deadline has passed, and repeats those that were lost.
    pub fn expire(&mut self, turn: &mut Turn<'_>, view: &View<'_>, cluster: &ClusterView) {
        let has_leader = view.consensus.leader().is_some();
        let mut results = Vec::new();
        self.reads.on_tick(turn.now, has_leader, &mut results);
        self.reply_all(turn, view.state, results);
        for (caller, status) in self.proposals.expire(turn.now, cluster, &view.state.members) {
            self.reply(turn, view.state, caller, Err(status));
        }
        if view.is_state_whole() {
            self.end_skipped_proposals(turn, view.state);
        }
        self.repeat_lost_proposals(turn, view, cluster);
        self.pending.expire(turn);
        self.expire_promotions(turn, has_leader);
        self.repeat_lost_promotions(turn, view);
        self.authentication.expire_tokens(turn.now);
    }

    /// Tells the callers at once whose results this member can no longer learn.
    pub fn end_skipped_proposals(&mut self, turn: &mut Turn<'_>, state: &State) {
        for caller in self.proposals.take_skipped(&state.seen) {
            self.reply(turn, state, caller, Err(Status::TimeoutDueToConnectionLost));
        }
    }

    fn repeat_lost_proposals(&mut self, turn: &mut Turn<'_>, view: &View<'_>, cluster: &ClusterView) {
        let is_safe = |change: &_| membership::check_strict(view, cluster, turn.now, change).is_ok();
        for caller in self.proposals.repeat_lost(turn.now, view, is_safe) {
            // The first copy may still arrive, so this must not look like a refusal.
            turn.reply(caller, Err(Status::Timeout));
        }
    }

    /// Removes callers that no longer wait. One pass serves all of them: when a thousand clients time out together, a
    /// pass for each would block the node.
    pub fn drop_abandoned(&mut self, turn: &mut Turn<'_>) {
        if turn.abandoned.is_empty() {
            return;
        }
        turn.abandoned.sort_unstable();
        let is_gone = |waiter: WaiterId| turn.abandoned.binary_search(&waiter).is_ok();
        self.reads.abandon(is_gone);
        self.proposals.abandon(is_gone);
        self.pending.abandon(is_gone);
        turn.abandoned.clear();
    }

    /// Passes the result of a proposal or a read to its caller, which may be a part of this node.
    pub fn reply(
        &mut self,
        turn: &mut Turn<'_>,
        state: &State,
        caller: Caller,
        result: Result<Response, Status>,
    ) {
        self.reply_all(turn, state, [(caller, ReadResult::Done(result))]);
    }

    fn reply_all(
        &mut self,
        turn: &mut Turn<'_>,
        state: &State,
        results: impl IntoIterator<Item = (Caller, ReadResult)>,
    ) {
        for (caller, result) in results {
            match caller {
                Caller::Login { job } => match self.authentication.take_barrier(job) {
                    // If the barrier has timed out, the request continues with the state that this member has.
                    Some(Barrier::CatchUp(waiter)) => self.pending.on_caught_up(waiter),
                    Some(Barrier::TokenEntry) if matches!(result, ReadResult::Reached) => {
                        self.pending.on_barrier_reached(job);
                    }
                    // The inputs wait until their own deadlines.
                    Some(Barrier::TokenEntry) => {}
                    None => self.authentication.on_login_result(turn, job, result, &state.auth),
                },
                Caller::Integrity { round } => self.hash_results.push(HashResult::Own { round, result }),
                Caller::Local(waiter) => {
                    let ReadResult::Done(result) = result else {
                        unreachable!("only other members and logins receive other results")
                    };
                    self.authentication.drop_token(waiter);
                    let is_held = self.reads.jobs.holds_response(waiter);
                    turn.effects.push(Effect::Reply { waiter, result, is_held, full_group: None });
                }
                Caller::Peer { .. } => turn.reply_to_read(caller, result),
            }
        }
    }

    pub fn assert_invariants(&self, consensus: &Consensus) {
        assert!(self.renewals.is_empty(), "a renewal counts in the turn in which it arrives");
        assert!(
            self.authentication.kept_token_count() <= self.reads.count(),
            "a token is dropped with its read"
        );
        self.authentication.assert_invariants();
        self.proposals.assert_invariants();
        self.pending.assert_invariants(consensus.is_booted());
        self.reads.jobs.assert_invariants();
    }

    pub fn add_holdings(&self, now: Instant, held: &mut Holdings) {
        let Requests { proposals, reads, pending, authentication, hash_results, renewals, rng: _ } = self;
        held.count("results of comparisons", hash_results.len());
        held.count("arrived renewals", renewals.len());
        proposals.add_holdings(held);
        reads.add_holdings(held);
        pending.add_holdings(held);
        authentication.add_holdings(now, held);
    }
}

/// Whether the response would have to wait for a stalled disk while another voter could serve the request.
fn must_wait_for_disk(admitted: &Admitted, consensus: &Consensus) -> bool {
    let needs_log = matches!(
        admitted,
        Admitted::Linearizable(_)
            | Admitted::Propose { .. }
            | Admitted::Conf(_)
            | Admitted::Login { .. }
            | Admitted::HashPassword { .. }
    );
    needs_log && consensus.has_given_up_on_disk()
}
