//! Applies committed entries to the state, in log order.
//!
//! Only `StateMachine` changes the state otherwise: it completes an applied deletion or compaction, which readers
//! cannot observe, and replaces the state with a leader's snapshot.
//!
//! The result depends only on the state and the entry. An entry that affects many keys takes several turns, and its
//! changes become visible at the end. A crash in between does no harm, since the state is in memory.
//!
//! Source: etcd 3.7.4 `server/etcdserver/apply/`, with the checks in the same order.

mod admin_changes;
mod from_etcd;
mod preview;
mod small;

pub(crate) use from_etcd::check_ranges as check_ranges_for_etcd;
pub(crate) use preview::members_after;

use std::collections::VecDeque;

use self::admin_changes::Description;
use self::small::{apply_checkpoint, apply_small};
use crate::auth::{AuthEvent, Principal};
use crate::base::{LeaseId, LogIndex, MemberId, Term};
use crate::boundary::EndedLease;
use crate::codec::DecodeError;
use crate::command::{Action, Command, CommandHeader, LeaseCheckpoint, RequestId};
use crate::conf::ConfCommand;
use crate::entry_report::Reporter;
use crate::lineage::{self, Claim};
use crate::permit;
use crate::raft::{Committed, Payload};
use crate::request::{Alarm, Request, Response};
use crate::stamp::{Author, Cause, ClientAddress, Envelope, StampedClient};
use crate::state::{LINEAGE_SINCE, STATE_IS_NEWER, State};
use crate::status::Status;
use crate::txn::{GRANT_COST_BYTES, Ranges, RevokeRun, TxnRun, has_put, put_cost_bytes, txn_cost_bytes};
use crate::work::spend_bytes;

/// An entry that has been applied completely.
#[derive(Debug)]
pub struct Applied {
    pub index: LogIndex,
    pub term: Term,
    /// Identifies the caller that waits for `result`, if there is one.
    pub id: RequestId,
    pub result: Option<Result<Response, Status>>,
    pub change: Change,
}

/// What else has to be updated after an entry, because it is not part of the state.
#[derive(Debug, PartialEq)]
pub enum Change {
    None,
    /// The first entry of a leader's term.
    TermStarted,
    /// The same, for the first leader after a restore or a forced start.
    RevisionsSkipped,
    Conf(Box<ConfCommand>),
    /// A lease was granted.
    Granted {
        id: LeaseId,
        ttl: i64,
    },
    /// A lease was revoked by a client, or because it had expired.
    Revoked {
        id: LeaseId,
    },
    /// Lease checkpoints were applied. (`Input::Checkpointed` is about checkpoint files of the whole state.)
    Checkpointed {
        items: Vec<LeaseCheckpoint>,
    },
    Published {
        member: MemberId,
    },
    /// The history before `revision` was compacted; the previous compact revision was `before`. `is_clean`: that
    /// compaction had removed all of its records.
    Compacted {
        revision: i64,
        before: i64,
        is_clean: bool,
    },
    /// An alarm was raised or disarmed.
    Alarm {
        member: MemberId,
        alarm: Alarm,
        is_raised: bool,
    },
    /// Entries are now applied by the rules of this state version.
    Version(u32),
    /// The cluster version has changed, or a downgrade was started or canceled.
    Versions,
    /// Tokens were assigned or revoked.
    Auth(AuthEvent),
}

/// An entry that this program does not support. It must not be skipped, so the member stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unreadable {
    pub index: LogIndex,
    pub why: &'static str,
}

/// Applies entries one by one, and keeps the one that is not finished.
pub struct Applier {
    /// The newest supported state version. It does not affect how an entry is applied.
    version_max: u32,
    current: Option<Current>,
    /// The size that a quota must allow for the last entry: that of the data before it, plus its cost. 0: it needs no
    /// space.
    needed_bytes: u64,
    /// The ranges that the response to the last write lacks. `None`: responses are complete.
    unread: Option<Ranges>,
    /// Whether `take_ended_lease` returns anything.
    pub(crate) describes_leases: bool,
    ended_lease: Option<Box<EndedLease>>,
    pub(crate) reporter: Reporter,
}

struct Current {
    index: LogIndex,
    term: Term,
    id: RequestId,
    run: Run,
    author: Author,
}

#[expect(clippy::large_enum_variant, reason = "there is one at a time, and it is nearly always a write")]
enum Run {
    Write(TxnRun),
    Revoke(LeaseId, RevokeRun),
}

impl Applier {
    /// `version_max`: the newest supported state version.
    pub fn new(version_max: u32) -> Applier {
        Applier {
            version_max,
            current: None,
            needed_bytes: 0,
            unread: None,
            describes_leases: false,
            ended_lease: None,
            reporter: Reporter::default(),
        }
    }

    /// Like `new`, but responses lack the keys of ranges and the previous keys of deletions. To read them can take any
    /// amount of time and memory, and does not change the state.
    pub fn without_ranges(version_max: u32) -> Applier {
        Applier { unread: Some(Ranges::default()), ..Applier::new(version_max) }
    }

    /// Takes the ranges that the response to the last entry lacks. It must be called after each entry.
    pub(crate) fn take_ranges(&mut self) -> Ranges {
        self.unread.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Drops an unfinished entry, because the state was replaced.
    pub fn reset(&mut self) {
        self.current = None;
    }

    /// The size that a quota must allow for the last entry; 0: any quota does.
    pub fn needed_bytes(&self) -> u64 {
        self.needed_bytes
    }

    /// Whether an entry is unfinished. Its revision is then open.
    pub fn is_busy(&self) -> bool {
        self.current.is_some()
    }

    /// Continues with the unfinished entry, or the next one in `queue`. Returns `None` when `work` is used up or there
    /// are no more entries.
    pub fn step(
        &mut self,
        state: &mut State,
        queue: &mut VecDeque<Committed>,
        work: &mut u32,
    ) -> Result<Option<Applied>, Unreadable> {
        if self.current.is_none() {
            if *work == 0 {
                return Ok(None);
            }
            let Some(entry) = queue.pop_front() else { return Ok(None) };
            *work -= 1;
            assert_eq!(entry.index.0, state.applied.0 + 1, "entries are applied in log order");
            if let Payload::Command(bytes) = &entry.payload {
                // Decoding and permissions take time even if the entry changes nothing.
                spend_bytes(work, bytes.len() as u64);
            }
            if let Some(applied) = self.start(state, entry)? {
                return Ok(Some(finish(state, applied)));
            }
        }
        let current = self.current.as_mut().expect("started above");
        let next_revision = state.kv.current().next();
        let done = match &mut current.run {
            Run::Write(run) => write(run, state, &mut self.unread, work).map(|result| (result, Change::None)),
            Run::Revoke(lease, run) => {
                let lease = *lease;
                run.step(&mut state.kv, &mut state.leases, work).map(|_| {
                    state.leases.remove(lease);
                    (Ok(Response::LeaseRevoke { header: Default::default() }), Change::Revoked { id: lease })
                })
            }
        };
        if state.kv.current() == next_revision {
            state.kv.stamps.add_revision(next_revision, &current.author);
        }

        let Some((result, change)) = done else { return Ok(None) };
        let Current { index, term, id, run, author: _ } = self.current.take().expect("in use above");
        if let Run::Write(run) = run {
            self.reporter.set_operations(run.operations);
        }
        Ok(Some(finish(state, Applied { index, term, id, result: Some(result), change })))
    }

    /// Takes the description of the lease that the last entry has ended, if `describes_leases` is set.
    pub(crate) fn take_ended_lease(&mut self) -> Option<Box<EndedLease>> {
        self.ended_lease.take()
    }

    /// Describes a lease while it still has its keys.
    fn describe_end(&mut self, state: &State, id: LeaseId, index: LogIndex, has_expired: bool) {
        self.ended_lease = self.describes_leases.then(|| {
            let key_count = state.leases.keys(id).take(EndedLease::KEY_COUNT_MAX).count() as u64;
            Box::new(EndedLease {
                id,
                ttl_s: state.leases.ttl(id).expect("the caller has found the lease"),
                has_expired,
                index,
                revision: (key_count > 0).then(|| state.kv.current().next()),
                keys: state.leases.keys(id).take(EndedLease::KEYS_MAX).cloned().collect(),
                key_count,
            })
        });
    }

    /// Applies a small entry, or prepares one that may take several turns.
    fn start(&mut self, state: &mut State, entry: Committed) -> Result<Option<Applied>, Unreadable> {
        let Committed { index, term, mut payload } = entry;
        self.needed_bytes = 0;
        let unreadable = |error: DecodeError| Unreadable { index, why: error.0 };
        let without_result =
            |change| Some(Applied { index, term, id: RequestId::default(), result: None, change });
        let address = open_envelope(state, &mut payload).map_err(unreadable)?;
        let (mut command, is_from_etcd) = match payload {
            Payload::Empty => return Ok(without_result(Change::TermStarted)),
            Payload::Claim(_) if self.version_max < LINEAGE_SINCE => {
                return Err(Unreadable { index, why: STATE_IS_NEWER });
            }
            Payload::Claim(bytes) => {
                let claim = Claim::from_entry(bytes).map_err(unreadable)?;
                return Ok(without_result(apply_claim(state, index, term, claim)));
            }
            Payload::Conf(bytes) => {
                let command = ConfCommand::decode(bytes).map_err(unreadable)?;
                return Ok(Some(self.change_members(state, index, term, command, address)));
            }
            Payload::Command(bytes) => Command::decode_entry(bytes).map_err(unreadable)?,
        };
        if let Action::StateVersionSet { version } = command.action
            && version > self.version_max
        {
            return Err(Unreadable { index, why: STATE_IS_NEWER });
        }
        if is_from_etcd {
            from_etcd::prepare(state, &mut command);
        } else if !state.seen.admit(command.header.id) {
            return Ok(without_result(Change::None));
        }
        self.reporter.begin_command(state, &command);
        let id = command.header.id;
        let check = if is_from_etcd { from_etcd::check_permission } else { check_permission };
        if let Err(status) =
            check_alarms(state, &command.action).and_then(|()| check(state, &command.header, &command.action))
        {
            return Ok(Some(Applied { index, term, id, result: Some(Err(status)), change: Change::None }));
        }
        self.needed_bytes = match quota_cost_of(&command.action) {
            0 => 0,
            cost_bytes => state.kv.bytes() + cost_bytes,
        };
        let client = StampedClient::new(command.header.user, address);
        let mut applied = Applied { index, term, id, result: None, change: Change::None };
        match command.action {
            Action::LeaseCheckpoint { term: leader_term, items } => {
                applied.change = apply_checkpoint(state, leader_term == term, items);
            }
            action if is_long(state, term, &action) => {
                let author = self.author_of(state, index, &action, client);
                self.current = Some(Current { index, term, id, run: Run::new(action), author });
                return Ok(None);
            }
            small => {
                let recorded = if is_from_etcd { from_etcd::recorded_index(index, &small) } else { index };
                let (result, change) = apply_small(state, recorded, small, &client);
                (applied.result, applied.change) = (Some(result), change);
            }
        }
        Ok(Some(applied))
    }

    fn change_members(
        &mut self,
        state: &mut State,
        index: LogIndex,
        term: Term,
        command: ConfCommand,
        address: Option<ClientAddress>,
    ) -> Applied {
        if command.header.id == RequestId::default() {
            // It is from a forced start. No leader has logged it, so the last time is not its own.
            state.kv.stamps.clock.stop();
        }

        self.reporter.begin_conf(state, &command);
        let applied = apply_conf(state, index, term, command);
        if let Change::Conf(command) = &applied.change {
            let client = StampedClient::new(command.header.user.clone(), address);
            Description::of_members(&command.change).record(state, &client);
        }
        applied
    }

    /// The author of an action that `is_long`. Also describes the lease that it ends.
    #[inline(always)]
    fn author_of(
        &mut self,
        state: &State,
        index: LogIndex,
        action: &Action,
        client: StampedClient,
    ) -> Author {
        match *action {
            Action::LeaseRevoke { id } => {
                self.describe_end(state, id, index, false);
                Author::new(Cause::Revocation(id), client)
            }
            Action::LeaseExpire { id, .. } => {
                self.describe_end(state, id, index, true);
                Author::new(Cause::Expiry(id), state.leases.holder(id))
            }
            _ => Author::new(Cause::Request, client),
        }
    }
}

impl Run {
    #[inline(always)]
    fn new(action: Action) -> Run {
        match action {
            Action::Put(put) => Run::Write(TxnRun::put(put)),
            Action::DeleteRange(delete) => Run::Write(TxnRun::delete_range(delete)),
            Action::Txn(txn) => Run::Write(TxnRun::txn(txn)),
            Action::LeaseRevoke { id } | Action::LeaseExpire { id, .. } => {
                Run::Revoke(id, RevokeRun::new(id))
            }
            _ => unreachable!("other actions take a single step"),
        }
    }
}

/// Removes the envelope of an entry, and returns the address of its client. This sets the clock of the log, even if the
/// entry is then refused or is a repeat.
fn open_envelope(state: &mut State, payload: &mut Payload) -> Result<Option<ClientAddress>, DecodeError> {
    let next_revision = state.kv.current().next();
    let clock = &mut state.kv.stamps.clock;
    let bytes = match payload {
        Payload::Command(bytes) | Payload::Conf(bytes) => bytes,
        Payload::Claim(_) => return Ok(None),
        Payload::Empty => {
            clock.stop();
            return Ok(None);
        }
    };

    let Envelope { address, time } = Envelope::take(bytes)?;
    if let Some(time) = time {
        clock.advance(time, next_revision);
    }
    Ok(address)
}

fn apply_claim(state: &mut State, index: LogIndex, term: Term, claim: Claim) -> Change {
    // The first claim of a cluster comes in the middle of a term, and so may that of a forced start.
    let starts_term = claim.cause == lineage::ClaimCause::Election && term > state.applied_term;
    if starts_term {
        state.kv.stamps.clock.stop();
    }

    if state.begin_leadership(index, term, claim) {
        Change::RevisionsSkipped
    } else if starts_term {
        Change::TermStarted
    } else {
        Change::None
    }
}

/// Whether an action of an entry in `term` may change keys, and so may take several turns.
fn is_long(state: &State, term: Term, action: &Action) -> bool {
    match *action {
        Action::Put(_) | Action::DeleteRange(_) | Action::Txn(_) => true,
        Action::LeaseRevoke { id } => state.leases.exists(id),
        // If the terms differ, a new leader has already reset the deadlines. No correct member proposes such an entry,
        // see `Proposals::propose_as_leader`.
        Action::LeaseExpire { id, granted, term: leader_term } => {
            leader_term == term && state.leases.granted(id) == Some(granted)
        }
        _ => false,
    }
}

/// Continues a write. If there is a place for `unread` ranges, they are stored there instead of being read.
fn write(
    run: &mut TxnRun,
    state: &mut State,
    unread: &mut Option<Ranges>,
    work: &mut u32,
) -> Option<Result<Response, Status>> {
    let Some(unread) = unread else { return run.step(&mut state.kv, &mut state.leases, work) };
    let written = run.write(&mut state.kv, &mut state.leases, work)?;
    Some(written.map(|(outline, ranges)| {
        *unread = ranges;
        outline
    }))
}

/// The cost of an action for the quota, in bytes. 0: it needs no space.
fn quota_cost_of(action: &Action) -> u64 {
    match action {
        Action::Put(put) => put_cost_bytes(put),
        Action::Txn(txn) => txn_cost_bytes(txn),
        Action::LeaseGrant { .. } => GRANT_COST_BYTES,
        _ => 0,
    }
}

/// Updates the applied index, and completes the header of the response.
fn finish(state: &mut State, mut applied: Applied) -> Applied {
    state.applied = applied.index;
    state.applied_term = applied.term;
    if let Some(Ok(response)) = &mut applied.result {
        let header = match &applied.change {
            Change::Conf(_) => state.membership_header(),
            _ => state.header(),
        };
        let slot = response.header_mut().expect("the response to a command has a header");
        *slot = header;
    }
    applied
}

/// During a CORRUPT alarm, refuses all writes. During a NOSPACE alarm, refuses those that need space. Deletions and
/// compactions are still possible.
fn check_alarms(state: &State, action: &Action) -> Result<(), Status> {
    let (needs_space, writes) = match action {
        Action::Put(_) | Action::LeaseGrant { .. } => (true, true),
        Action::Txn(txn) => (has_put(txn), true),
        Action::DeleteRange(_)
        | Action::Compact { .. }
        | Action::LeaseRevoke { .. }
        | Action::LeaseExpire { .. } => (false, true),
        // As in etcd, no alarm stops these, because renewals wait for them.
        Action::LeaseCheckpoint { .. } => (false, false),
        Action::Alarm { .. } | Action::Publish { .. } | Action::StateVersionSet { .. } => (false, false),
        Action::ClusterVersionSet { .. } | Action::DowngradeSet { .. } => (false, false),
        Action::Auth(_) | Action::Authenticate { .. } => (false, false),
    };
    if writes && state.has_alarm(Alarm::Corrupt) {
        return Err(Status::Corrupt);
    }
    if needs_space && state.has_alarm(Alarm::NoSpace) {
        return Err(Status::NoSpace);
    }
    Ok(())
}

/// Checks the permissions of the user in the header.
fn check_permission(state: &State, header: &CommandHeader, action: &Action) -> Result<(), Status> {
    let principal = Principal { user: &header.user, auth_revision: header.auth_revision };
    let check = |auth| permit::check_action(auth, &state.leases, principal, action);
    let Err(status) = check(&state.auth) else { return Ok(()) };
    state.auth.widened(&header.user).as_ref().map_or(Err(status), check)
}

/// Applies a membership change. A refused or repeated one has no effect, neither on the state nor on Raft.
fn apply_conf(state: &mut State, index: LogIndex, term: Term, command: ConfCommand) -> Applied {
    let id = command.header.id;
    let applied = |result, change| Applied { index, term, id, result, change };
    if !command.is_bootstrap() && !state.seen.admit(id) {
        // Without an id, its caller learns only that the result is unknown.
        return Applied { id: RequestId::default(), ..applied(None, Change::None) };
    }
    let permitted = permit::check_named_admin(&state.auth, &command.header.user);
    if let Err(status) = permitted.and_then(|()| command.check(&state.members)) {
        return applied(Some(Err(status)), Change::None);
    }
    command.apply(&mut state.members);
    let response = command.response(&state.members);
    applied(Some(Ok(response)), Change::Conf(Box::new(command)))
}

/// The command for a request that enters the log unchanged.
pub fn action_of(request: Request) -> Option<Action> {
    Some(match request {
        Request::Put(put) => Action::Put(put),
        Request::DeleteRange(delete) => Action::DeleteRange(delete),
        Request::Txn(txn) => Action::Txn(txn),
        Request::Compact(compact) => Action::Compact { revision: compact.revision },
        Request::LeaseGrant(grant) => Action::LeaseGrant { id: grant.id, ttl: grant.ttl },
        Request::LeaseRevoke { id } => Action::LeaseRevoke { id },
        Request::AlarmSet { activate, member, alarm } => Action::Alarm { activate, member, alarm },
        _ => return None,
    })
}
