//! Reads: requests that are served from the state without changing it.
//!
//! A linearizable read waits for a round that confirms leadership, and then until the index of that round is applied.
//! One round serves all reads that were queued before it. A leader runs rounds through Raft; other members request the
//! index from the leader. Then the read is executed at a fixed revision, in slices between turns, so that a large read
//! delays no others. Requests that only the leader can serve (keep-alives, remaining times of leases) are forwarded.

mod auth;
mod questions;

pub use auth::AuthQuery;
pub use questions::{Promotion, Question, Questions};

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use crate::auth::Right;
use crate::backup::{Backup, HistoryRequest, history_chunk};
use crate::base::{Instant, Key, KeyRange, LeaseId, LogIndex, WaiterId};
use crate::cluster_version::ClusterVersion;
use crate::lease::{Deadlines, Renewal};
use crate::mvcc::{CompactionHash, CompactionHashes, HashRun};
use crate::peer::{Caller, PeerRequest};
use crate::range::{RangeRun, read_revision};
use crate::request::{Alarm, Header, Identity, RangeRequest, Response, TxnRequest};
use crate::state::State;
use crate::status::Status;
use crate::txn::ReadTxnRun;

/// Work that one read does before the next one continues.
const JOB_SLICE_WORK: u32 = 2_000;

/// The kinds of reads, with their parameters.
#[derive(Clone, Debug)]
pub enum Query {
    /// Another member requests a read index.
    ReadIndex,
    /// The caller continues by itself when the state contains everything that a linearizable read would see.
    Barrier,
    Range(RangeRequest),
    Txn(TxnRequest),
    KeepAlive(LeaseId),
    TimeToLive {
        id: LeaseId,
        keys: bool,
    },
    Leases,
    Members,
    Alarms(Alarm),
    HashKv {
        revision: i64,
    },
    /// HashKV for another member, which compares the result with its own. Always uses the current compact revision.
    DataHash {
        revision: i64,
    },
    Hash,
    /// Whether the cluster can be downgraded to this version, and the current cluster version.
    Downgrade(Option<ClusterVersion>),
    Backup,
    BackupHistory(HistoryRequest),
    Auth(AuthQuery),
}

/// A query with its caller.
#[derive(Clone, Debug)]
pub struct Read {
    pub caller: Caller,
    pub query: Query,
    /// Checked when the read starts, and for some queries again at its end.
    pub identity: Option<Identity>,
    pub deadline: Instant,
}

/// What a read can use in one turn.
pub struct ReadContext<'a> {
    pub now: Instant,
    pub state: &'a State,
    pub hashes: &'a CompactionHashes,
    /// An entry is partly applied, so that the keys attached to leases may be incomplete.
    pub is_applying: bool,
}

/// All reads of this member, by their stage.
#[derive(Default)]
pub struct Reads {
    /// Waiting for a round to start.
    queued: Vec<Read>,
    /// Rounds and requests of reads, and the requests of other parts of the node.
    pub questions: Questions,
    /// Refused by a member that is not the leader. They wait for the next tick or leader: otherwise two members without
    /// a leader would send each other requests as fast as the network allows.
    refused: Vec<Read>,
    /// Confirmed; waiting for the index to be applied.
    confirmed: VecDeque<(LogIndex, Vec<Read>)>,
    /// Being executed.
    jobs: VecDeque<Job>,
    /// Keep-alives of leases that have expired, but whose revocation is not applied yet, or whose recorded remaining
    /// time is not reset yet.
    delayed: Vec<Read>,
}

struct Job {
    read: Read,
    run: Run,
    /// The header of the response: the state when the read started, however long it takes.
    header: Header,
    /// The auth revision at which the permissions were checked. `None`: they need no second check.
    checked_revision: Option<u64>,
}

enum Run {
    NotStarted,
    Range(Box<RangeRun>),
    Txn(Box<ReadTxnRun>),
    HashKv { run: HashRun, compact_revision: i64, revision: i64 },
    Hash { run: HashRun, compact_revision: i64 },
    Keys(Box<KeysRun>),
}

/// Lists the keys of a lease, while others may be attached.
struct KeysRun {
    id: LeaseId,
    identity: Option<Identity>,
    after: Option<Key>,
    keys: Vec<Bytes>,
    ttl: i64,
    granted_ttl: i64,
}

/// The result of a read.
#[derive(Debug)]
pub enum ReadResult {
    Done(Result<Response, Status>),
    /// For `Query::ReadIndex`.
    Index(LogIndex),
    /// For `Query::Barrier`.
    Reached,
    /// For a member whose request only the leader can serve.
    NotLeader,
}

/// A result with its recipient.
pub type ReadReply = (Caller, ReadResult);

impl Read {
    /// The request for a query that only the leader can execute.
    fn leader_request(&self) -> PeerRequest {
        let identity = self.identity.clone();
        match self.query {
            Query::KeepAlive(id) => PeerRequest::KeepAlive { id, identity },
            Query::TimeToLive { id, keys } => PeerRequest::TimeToLive { id, keys, identity },
            _ => unreachable!("this member executes the other queries itself"),
        }
    }
}

impl Query {
    /// Whether only the leader can execute this query.
    fn needs_leader(&self) -> bool {
        matches!(self, Query::KeepAlive(_) | Query::TimeToLive { .. })
    }

    /// The error of a read that timed out. etcd proposes queries about alarms, users and roles, so without a leader
    /// they fail like writes.
    ///
    /// Source: etcd 3.7.4 server/etcdserver/v3_server.go (waitLeader, raftRequest, LinearizableReadNotify).
    fn timeout(&self, has_leader: bool) -> Status {
        match self {
            _ if has_leader => Status::Timeout,
            Query::KeepAlive(_) | Query::TimeToLive { .. } => Status::NoLeader,
            Query::Alarms(_) | Query::Auth(_) => Status::ContextDeadlineExceeded,
            _ => Status::Timeout,
        }
    }
}

impl Reads {
    /// Queues a read that has to see everything acknowledged before it.
    pub fn linearizable(&mut self, read: Read) {
        self.queued.push(read);
    }

    /// Starts a read of this member's current state.
    pub fn local(&mut self, read: Read) {
        self.jobs.push_back(Job::new(read));
    }

    /// Number of reads in all stages.
    pub fn count(&self) -> usize {
        let confirmed: usize = self.confirmed.iter().map(|(_, reads)| reads.len()).sum();
        let waiting = self.queued.len() + self.questions.reads() + self.refused.len();
        waiting + confirmed + self.jobs.len() + self.delayed.len()
    }

    /// Whether to start a round. Reads that arrive during a round wait for the next, which starts when the current one
    /// is confirmed, but no later than the next tick, since a round may be lost.
    pub fn wants_round(&self) -> bool {
        (!self.queued.is_empty() || self.questions.has_overdue_round()) && !self.questions.has_current_round()
    }

    /// Whether a read waits for a round, or for a request to the leader.
    pub fn wants_requests(&self) -> bool {
        self.wants_round()
            || self.questions.has_overdue_reads()
            || self.queued.iter().any(|read| read.query.needs_leader())
    }

    /// Round `number` has been started. It serves all queued reads.
    pub fn start_round(&mut self, number: u64) {
        let reads = std::mem::take(&mut self.queued);
        self.questions.add(number, Question::Round(reads));
    }

    /// Round `number` is confirmed at `index`, and with it all earlier rounds. Unknown numbers are ignored.
    pub fn on_confirmed(&mut self, number: u64, index: LogIndex, results: &mut Vec<ReadReply>) {
        if !self.questions.is_round(number) {
            return;
        }
        for question in self.questions.take(number) {
            let Question::Round(reads) = question else { unreachable!("it is a round") };
            let (index_requests, reads): (Vec<_>, Vec<_>) =
                reads.into_iter().partition(|read| matches!(read.query, Query::ReadIndex));
            results.extend(index_requests.into_iter().map(|read| (read.caller, ReadResult::Index(index))));
            self.confirmed.push_back((index, reads));
        }
    }

    /// The requests that a follower sends to the leader, with their numbers: one for the read index of all waiting reads,
    /// and one for each query that only the leader can execute.
    pub fn take_requests(&mut self) -> Vec<(u64, PeerRequest)> {
        let (for_leader, reads): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.queued).into_iter().partition(|read| read.query.needs_leader());
        let mut requests = self.questions.take_overdue_reads();
        for read in for_leader {
            let request = read.leader_request();
            requests.push((self.questions.ask(Question::Read(read)), request));
        }
        if self.questions.has_current_round() {
            self.queued = reads;
        } else if !reads.is_empty() || self.questions.has_overdue_round() {
            requests.push((self.questions.ask(Question::Round(reads)), PeerRequest::ReadIndex));
        }
        requests
    }

    /// The member that received the request for these reads is not the leader. The request is sent again later, to the
    /// next leader.
    pub fn refuse(&mut self, reads: impl IntoIterator<Item = Read>) {
        self.refused.extend(reads);
    }

    /// After a change of leader: repeats pending requests with the new one. Requests of other members are returned to
    /// them.
    pub fn on_leader_changed(&mut self, results: &mut Vec<ReadReply>) {
        self.queued.append(&mut self.refused);
        self.queued.extend(self.questions.take_reads(|_| true));
        self.queued.retain(|read| {
            let is_own = !matches!(read.caller, Caller::Peer { .. });
            if !is_own {
                results.push((read.caller, ReadResult::NotLeader));
            }
            is_own
        });
    }

    /// The state was replaced by a later one: running reads start again.
    pub fn on_state_replaced(&mut self) {
        for job in &mut self.jobs {
            job.run = Run::NotStarted;
        }
    }

    /// Repeats rounds and requests without a response, and ends reads that have timed out.
    pub fn on_tick(&mut self, now: Instant, has_leader: bool, results: &mut Vec<ReadReply>) {
        self.questions.tick();
        self.queued.append(&mut self.refused);
        self.queued.extend(self.questions.take_reads(|read| read.deadline <= now));
        let mut expire = |reads: &mut Vec<Read>| {
            reads.retain(|read| {
                let expired = read.deadline <= now;
                if expired {
                    results.push((read.caller, ReadResult::Done(Err(read.query.timeout(has_leader)))));
                }
                !expired
            });
        };
        expire(&mut self.queued);
        expire(&mut self.delayed);
        self.confirmed.iter_mut().for_each(|(_, reads)| expire(reads));
    }

    /// Drops the running reads of callers that no longer wait.
    pub fn abandon(&mut self, is_gone: impl Fn(WaiterId) -> bool) {
        self.jobs.retain(|job| !matches!(job.read.caller, Caller::Local(waiter) if is_gone(waiter)));
    }

    /// The lowest revision that a running read needs. Compactions must not remove it.
    pub fn pinned_revision(&self) -> Option<i64> {
        self.jobs.iter().filter_map(|job| job.run.revision()).min()
    }

    /// Whether `step` would make progress now.
    pub fn has_work(&self) -> bool {
        !self.jobs.is_empty()
    }

    /// Executes reads in slices, in turn, until `work` is used up.
    pub fn step(
        &mut self,
        ctx: &ReadContext<'_>,
        mut deadlines: Option<&mut Deadlines>,
        work: &mut u32,
        results: &mut Vec<ReadReply>,
    ) {
        let state = ctx.state;
        while let Some((index, _)) = self.confirmed.front()
            && *index <= state.applied
        {
            let (_, reads) = self.confirmed.pop_front().expect("the queue is not empty");
            self.jobs.extend(reads.into_iter().map(Job::new));
        }
        if !self.delayed.is_empty() {
            let delayed = std::mem::take(&mut self.delayed);
            let (waiting, ready) = delayed.into_iter().partition(|read| match read.query {
                Query::KeepAlive(id) => {
                    let is_held = deadlines.as_ref().is_some_and(|deadlines| deadlines.is_held(id, ctx.now));
                    state.leases.exists(id) && is_held
                }
                _ => false,
            });
            self.delayed = waiting;
            self.jobs.extend(ready.into_iter().map(Job::new));
        }
        while *work > 0
            && let Some(mut job) = self.jobs.pop_front()
        {
            let slice = (*work).min(JOB_SLICE_WORK);
            let mut remaining = slice - 1;
            match job.step(ctx, deadlines.as_deref_mut(), &mut remaining) {
                Progress::Done(result) => results.push((job.read.caller, ReadResult::Done(result))),
                Progress::More => self.jobs.push_back(job),
                Progress::Reached => results.push((job.read.caller, ReadResult::Reached)),
                Progress::Delayed => self.delayed.push(job.read),
                Progress::NotLeader => match job.read.caller {
                    // The request is sent to the new leader.
                    Caller::Local(_) | Caller::Login { .. } | Caller::Integrity { .. } => {
                        self.queued.push(job.read)
                    }
                    caller @ Caller::Peer { .. } => results.push((caller, ReadResult::NotLeader)),
                },
            }
            *work -= slice - remaining;
        }
    }
}

enum Progress {
    Done(Result<Response, Status>),
    More,
    Reached,
    /// A keep-alive waits until its lease is revoked, or its recorded remaining time is reset.
    Delayed,
    /// Leadership was lost after the round.
    NotLeader,
}

impl Job {
    fn new(read: Read) -> Job {
        Job { read, run: Run::NotStarted, header: Header::default(), checked_revision: None }
    }

    fn step(&mut self, ctx: &ReadContext<'_>, deadlines: Option<&mut Deadlines>, work: &mut u32) -> Progress {
        let run = match &mut self.run {
            Run::NotStarted => match start(&self.read, ctx, deadlines) {
                Ok(run) => {
                    self.run = run;
                    self.header = ctx.state.header();
                    let auth = &ctx.state.auth;
                    let rechecks = self.read.identity.is_some() && self.read.query.is_checked_twice();
                    self.checked_revision = rechecks.then(|| auth.revision());
                    &mut self.run
                }
                Err(progress) => return progress,
            },
            run => run,
        };
        let Some(result) = run.step(ctx, self.header, work) else { return Progress::More };
        let is_old = self.checked_revision.is_some_and(|checked| checked != ctx.state.auth.revision());
        Progress::Done(if is_old { Err(Status::AuthOldRevision) } else { result })
    }
}

/// On the leader, leases are sorted by deadline (`Deadlines::ids`), elsewhere by id, as in etcd. Leases without a
/// deadline come last.
fn lease_ids(state: &State, deadlines: Option<&Deadlines>) -> Vec<LeaseId> {
    let mut ids: Vec<LeaseId> =
        deadlines.into_iter().flat_map(Deadlines::ids).filter(|id| state.leases.exists(*id)).collect();
    if ids.len() < state.leases.len() {
        let listed: BTreeSet<LeaseId> = ids.iter().copied().collect();
        ids.extend(state.leases.ids().filter(|id| !listed.contains(id)));
    }
    ids
}

/// Starts a query that may take several turns, or returns its result immediately.
fn start(read: &Read, ctx: &ReadContext<'_>, deadlines: Option<&mut Deadlines>) -> Result<Run, Progress> {
    let (query, now, state) = (&read.query, ctx.now, ctx.state);
    let header = state.header();
    let done = |response| Err(Progress::Done(Ok(response)));
    let deadlines = deadlines.filter(|deadlines| deadlines.is_leader());
    if query.needs_leader() && deadlines.is_none() {
        return Err(Progress::NotLeader);
    }
    if ctx.is_applying && state.auth.is_enabled() && query.reads_lease_keys() {
        return Err(Progress::More);
    }
    auth::check(query, read.identity.as_ref(), ctx).map_err(|status| Progress::Done(Err(status)))?;
    match query {
        Query::ReadIndex => unreachable!("the round returns the result"),
        Query::Barrier => Err(Progress::Reached),
        Query::Auth(query) => {
            let principal = state.auth.principal(read.identity.as_ref());
            Err(Progress::Done(auth::respond(query, principal, state, header)))
        }
        Query::Range(range) => {
            let revision = revision_of(range.revision, state)?;
            Ok(Run::Range(Box::new(RangeRun::new(range, revision))))
        }
        Query::Txn(txn) => Ok(Run::Txn(Box::new(ReadTxnRun::new(txn.clone(), &state.kv)))),
        Query::KeepAlive(id) => match deadlines.expect("checked above").renew(*id, now, &state.leases) {
            Renewal::Ok(ttl) => done(Response::LeaseKeepAlive { header, id: *id, ttl }),
            Renewal::Unknown => done(Response::LeaseKeepAlive { header, id: *id, ttl: 0 }),
            Renewal::Expiring | Renewal::Resetting => Err(Progress::Delayed),
        },
        Query::TimeToLive { id, keys } => {
            let Some(granted_ttl) = state.leases.ttl(*id) else {
                let none =
                    Response::LeaseTimeToLive { header, id: *id, ttl: -1, granted_ttl: 0, keys: vec![] };
                return done(none);
            };
            let deadlines = deadlines.expect("checked above");
            let ttl = deadlines.remaining_s(*id, now, &state.leases).unwrap_or(granted_ttl);
            if *keys {
                let identity = read.identity.clone();
                let keys = KeysRun { id: *id, identity, after: None, keys: Vec::new(), ttl, granted_ttl };
                return Ok(Run::Keys(Box::new(keys)));
            }
            done(Response::LeaseTimeToLive { header, id: *id, ttl, granted_ttl, keys: vec![] })
        }
        Query::Leases => done(Response::LeaseLeases { header, ids: lease_ids(state, deadlines.as_deref()) }),
        Query::Members => {
            let header = state.membership_header();
            done(Response::MemberList { header, members: state.members.iter().cloned().collect() })
        }
        Query::Alarms(kind) => {
            let matches = |alarm: &Alarm| *kind == Alarm::None || alarm == kind;
            let alarms = state.alarms.iter().filter(|(_, alarm)| matches(alarm)).copied().collect();
            done(Response::AlarmList { header, alarms })
        }
        Query::HashKv { revision } => hash_for_client(*revision, ctx),
        Query::DataHash { revision } => start_hash(state.kv.compact_revision(), *revision, state),
        Query::Downgrade(target) => Err(Progress::Done(check_downgrade(*target, state))),
        Query::Backup => done(Response::Backup { header, backup: Box::new(Backup::of(state)) }),
        Query::BackupHistory(request) => {
            Err(Progress::Done(history_chunk(&state.kv, request).map(Response::BackupHistory)))
        }
        Query::Hash => {
            let compact_revision = state.kv.compact_revision();
            Ok(Run::Hash { run: HashRun::new(state.kv.revision(), compact_revision), compact_revision })
        }
    }
}

/// Hashes as etcd does: the hash recorded at a compaction also covers the revisions that it removed.
fn hash_for_client(revision: i64, ctx: &ReadContext<'_>) -> Result<Run, Progress> {
    let (state, hashes) = (ctx.state, ctx.hashes);
    let compact_revision = state.kv.compact_revision();
    // 0 means the current revision, never a compaction at revision 0.
    if revision <= 0 {
        return start_hash(compact_revision, revision, state);
    }
    if let Some(CompactionHash { revision: hash_revision, compact_revision, hash }) = hashes.at(revision) {
        let header = state.header();
        return Err(Progress::Done(Ok(Response::HashKv { header, hash, compact_revision, hash_revision })));
    }
    start_hash(hashes.under_way(revision).unwrap_or(compact_revision), revision, state)
}

/// Negative revisions mean the current one.
fn start_hash(compact_revision: i64, revision: i64, state: &State) -> Result<Run, Progress> {
    let revision = revision_of(revision.max(0), state)?;
    Ok(Run::HashKv { run: HashRun::new(revision, compact_revision), compact_revision, revision })
}

/// Checks whether the cluster can be downgraded to `target`, and returns the current version.
fn check_downgrade(target: Option<ClusterVersion>, state: &State) -> Result<Response, Status> {
    if let Some(target) = target {
        state.versions.check_downgrade(target)?;
    }
    Ok(Response::Downgrade { header: state.header(), version: state.versions.cluster })
}

fn revision_of(requested: i64, state: &State) -> Result<i64, Progress> {
    let (current, compacted) = (state.kv.revision(), state.kv.compact_revision());
    read_revision(requested, current, compacted).map_err(|status| Progress::Done(Err(status)))
}

/// The result of a read, for its caller.
type Completed = Result<Response, Status>;

impl Run {
    fn revision(&self) -> Option<i64> {
        match self {
            Run::Range(run) => Some(run.revision()),
            Run::Txn(run) => Some(run.oldest_revision()),
            // The hash covers what a compaction at this revision leaves, so no later compaction may start.
            Run::HashKv { compact_revision, .. } | Run::Hash { compact_revision, .. } => {
                Some(*compact_revision)
            }
            Run::NotStarted | Run::Keys(_) => None,
        }
    }

    fn step(&mut self, ctx: &ReadContext<'_>, header: Header, work: &mut u32) -> Option<Completed> {
        let state = ctx.state;
        match self {
            Run::NotStarted => unreachable!("the job starts the run"),
            Run::Range(run) => {
                let mut response = run.step(&state.kv, work)?;
                response.header = header;
                Some(Ok(Response::Range(response)))
            }
            Run::Txn(run) => Some(run.step(&state.kv, work)?.map(|mut response| {
                response.header = header;
                Response::Txn(response)
            })),
            Run::HashKv { run, compact_revision, revision } => {
                let hash = run.step(&state.kv, work)?;
                let (compact_revision, hash_revision) = (*compact_revision, *revision);
                Some(Ok(Response::HashKv { header, hash, compact_revision, hash_revision }))
            }
            Run::Hash { run, .. } => Some(Ok(Response::Hash { header, hash: run.step(&state.kv, work)? })),
            Run::Keys(run) => run.step(ctx, header, work),
        }
    }
}

impl KeysRun {
    /// Permissions are checked for each key as it is listed, since another user may have attached it meanwhile.
    fn step(&mut self, ctx: &ReadContext<'_>, header: Header, work: &mut u32) -> Option<Completed> {
        let auth = &ctx.state.auth;
        while *work > 0 && !ctx.is_applying {
            *work -= 1;
            let Some(key) = ctx.state.leases.key_after(self.id, self.after.as_ref()) else {
                let KeysRun { id, ttl, granted_ttl, .. } = *self;
                let keys = std::mem::take(&mut self.keys);
                return Some(Ok(Response::LeaseTimeToLive { header, id, ttl, granted_ttl, keys }));
            };
            let key_bytes = Bytes::copy_from_slice(key);
            self.after = Some(key.clone());
            let principal = auth.principal(self.identity.as_ref());
            if let Err(status) = auth.check(principal, &KeyRange::single(key_bytes.clone()), Right::Read) {
                return Some(Err(status));
            }
            self.keys.push(key_bytes);
        }
        None
    }
}

#[cfg(test)]
#[path = "read_tests.rs"]
mod tests;
