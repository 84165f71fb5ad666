//! Executes one read, in slices.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::{Query, Read, ReadContext, auth, listing};
use crate::auth::Right;
use crate::backup::{Backup, read_history};
use crate::base::{Key, KeyRange, LeaseId, Revision};
use crate::cluster_version::ClusterVersion;
use crate::lease::{Deadlines, Renewal};
use crate::mvcc::{CompactionHash, HashRun};
use crate::peer::Caller;
use crate::range::{RangeRun, read_revision};
use crate::request::{Alarm, Header, Response, UserIdentity};
use crate::sizes::Sizes;
use crate::state::State;
use crate::status::Status;
use crate::txn::{Ranges, ReadTxnRun};
use crate::work::spend_bytes;

/// A response that is being read from the state.
#[expect(
    clippy::large_enum_variant,
    reason = "most jobs are queries, and a box would cost each an allocation"
)]
pub(super) enum Job {
    Query(QueryJob),
    Write(Box<WriteJob>),
}

pub(super) struct QueryJob {
    read: Read,
    run: Run,
    /// The header of the response: the state when the read started, however long it takes.
    header: Header,
    /// The auth revision at which the permissions were checked. `None`: they need no second check.
    checked_revision: Option<u64>,
}

/// The ranges in the response to a write that has been applied.
pub(super) struct WriteJob {
    caller: Caller,
    /// The response without the keys of `ranges`.
    outline: Response,
    ranges: Ranges,
    oldest_revision: Revision,
    /// Whether the state was replaced, so that it may lack that revision.
    is_on_other_state: bool,
}

enum Run {
    NotStarted,
    Range(Box<RangeRun>),
    Txn(Box<ReadTxnRun>),
    HashKv {
        run: HashRun,
        compact_revision: Revision,
        revision: Revision,
    },
    Hash {
        run: HashRun,
        compact_revision: Revision,
    },
    Keys(Box<KeysRun>),
    /// The response was copied in one step. `copied_bytes`: its cost, as `listing::cost_bytes` counts it.
    Listed {
        bytes: u64,
        copied_bytes: u64,
    },
}

/// Lists the keys of a lease, while others may be attached.
struct KeysRun {
    id: LeaseId,
    identity: Option<UserIdentity>,
    after: Option<Key>,
    keys: Vec<Bytes>,
    /// The memory of all keys that have been listed.
    bytes: u64,
    ttl: i64,
    granted_ttl: i64,
}

/// The result of a slice.
pub(super) enum Progress {
    Done(Result<Response, Status>),
    More,
    Reached,
    /// A keep-alive waits until its lease is revoked, or its recorded remaining time is reset.
    Delayed,
    /// Leadership was lost after the round.
    NotLeader,
}

impl Job {
    pub fn query(read: Read) -> Job {
        Job::Query(QueryJob { read, run: Run::NotStarted, header: Header::default(), checked_revision: None })
    }

    /// `outline`: the response without the keys of `ranges`, of which there is at least one.
    pub fn write(caller: Caller, outline: Response, ranges: Ranges) -> Job {
        let oldest_revision = ranges.oldest_revision().expect("there is a range");
        Job::Write(Box::new(WriteJob { caller, outline, ranges, oldest_revision, is_on_other_state: false }))
    }

    pub fn caller(&self) -> Caller {
        match self {
            Job::Query(job) => job.read.caller,
            Job::Write(job) => job.caller,
        }
    }

    /// The read of a job that is not a write.
    pub fn into_read(self) -> Read {
        match self {
            Job::Query(job) => job.read,
            Job::Write(_) => unreachable!("the ranges of a write wait for nothing but memory"),
        }
    }

    /// The oldest revision that the job needs. Compactions must not remove it.
    pub fn revision(&self) -> Option<Revision> {
        match self {
            Job::Query(job) => job.run.revision(),
            Job::Write(job) => Some(job.oldest_revision),
        }
    }

    /// The memory of the keys in the response so far, and that of the largest range among them.
    pub fn held_bytes(&self) -> (u64, u64) {
        let of = |ranges: &Ranges| (ranges.held_bytes(), ranges.largest_bytes());
        match self {
            Job::Query(QueryJob { run: Run::Range(run), .. }) => (run.held_bytes(), run.held_bytes()),
            Job::Query(QueryJob { run: Run::Txn(run), .. }) => of(run.ranges()),
            Job::Query(QueryJob { run: Run::Keys(run), .. }) => (run.bytes, run.bytes),
            Job::Query(QueryJob { run: Run::Listed { bytes, .. }, .. }) => (*bytes, *bytes),
            Job::Query(_) => (0, 0),
            Job::Write(job) => of(&job.ranges),
        }
    }

    /// What the response has allocated so far.
    pub fn allocated_bytes(&self) -> u64 {
        match self {
            Job::Query(QueryJob { run: Run::Range(run), .. }) => run.allocated_bytes(),
            Job::Query(QueryJob { run: Run::Txn(run), .. }) => run.ranges().allocated_bytes(),
            // The keys of a lease are encoded in one piece.
            Job::Query(QueryJob { run: Run::Keys(run), .. }) => 2 * run.bytes,
            Job::Query(_) => self.held_bytes().0,
            Job::Write(job) => job.ranges.allocated_bytes(),
        }
    }

    /// What the last step has copied without counting its work, because it could not be split.
    pub fn copied_bytes(&self) -> u64 {
        match self {
            Job::Query(QueryJob { run: Run::Listed { copied_bytes, .. }, .. }) => *copied_bytes,
            _ => 0,
        }
    }

    /// Drops all that has been read. A query starts again at the revision that is current then.
    pub fn restart(&mut self) {
        match self {
            Job::Query(job) => job.run = Run::NotStarted,
            Job::Write(job) => job.ranges.restart(),
        }
    }

    pub fn on_state_replaced(&mut self) {
        self.restart();
        if let Job::Write(job) = self {
            job.is_on_other_state = true;
        }
    }

    pub fn step(
        &mut self,
        ctx: &ReadContext<'_>,
        sizes: &Sizes,
        deadlines: Option<&mut Deadlines>,
        work: &mut u32,
    ) -> Progress {
        match self {
            Job::Query(job) => job.step(ctx, sizes, deadlines, work),
            Job::Write(job) => job.step(ctx.state, work),
        }
    }
}

impl WriteJob {
    fn step(&mut self, state: &State, work: &mut u32) -> Progress {
        if std::mem::take(&mut self.is_on_other_state) && self.oldest_revision < state.kv.compacted() {
            // The client gets the same error as if this member had never applied the write itself.
            return Progress::Done(Err(Status::Timeout));
        }
        if !self.ranges.step(&state.kv, work) {
            return Progress::More;
        }
        // The outline is needed again if the complete response has to wait for memory.
        let mut response = self.outline.clone();
        self.ranges.fill(&mut response);
        Progress::Done(Ok(response))
    }
}

impl QueryJob {
    fn step(
        &mut self,
        ctx: &ReadContext<'_>,
        sizes: &Sizes,
        deadlines: Option<&mut Deadlines>,
        work: &mut u32,
    ) -> Progress {
        let run = match &mut self.run {
            Run::NotStarted => match start(&self.read, ctx, sizes, deadlines) {
                Ok(run) => {
                    self.run = run;
                    self.header = ctx.state.header();
                    let auth = &ctx.state.auth;
                    let has_user = auth.is_enabled() && self.read.identity.is_some();
                    let rechecks = has_user && self.read.query.is_checked_twice();
                    self.checked_revision = rechecks.then(|| auth.revision());
                    &mut self.run
                }
                Err(Progress::Done(result)) => {
                    let copied_bytes = listing::cost_bytes(&self.read.query, &result, ctx.state);
                    self.run = Run::Listed { bytes: listing::held_bytes(&result), copied_bytes };
                    return Progress::Done(result);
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
    let mut ids: Vec<LeaseId> = deadlines.into_iter().flat_map(Deadlines::ids).collect();
    if ids.len() < state.leases.len() {
        let listed: BTreeSet<LeaseId> = ids.iter().copied().collect();
        ids.extend(state.leases.ids().filter(|id| !listed.contains(id)));
    }
    ids
}

/// Starts a query that may take several turns, or returns its result immediately.
fn start(
    read: &Read,
    ctx: &ReadContext<'_>,
    sizes: &Sizes,
    deadlines: Option<&mut Deadlines>,
) -> Result<Run, Progress> {
    let query = &read.query;
    let now = ctx.now;
    let state = ctx.state;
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
            let revision = revision_of(Revision(range.revision), state)?;
            if state.kv.end_of_skip(revision).is_some() {
                return Err(Progress::Done(Err(Status::Compacted)));
            }
            Ok(Run::Range(Box::new(RangeRun::new(range, revision.0))))
        }
        Query::Txn(txn) => Ok(Run::Txn(Box::new(ReadTxnRun::new(txn.clone(), &state.kv)))),
        Query::KeepAlive(id) => match deadlines.expect("checked above").renew(*id, now, &state.leases) {
            Renewal::Ok(ttl) => done(Response::LeaseKeepAlive { header, id: *id, ttl }),
            Renewal::Unknown => done(Response::LeaseKeepAlive { header, id: *id, ttl: 0 }),
            Renewal::Expiring | Renewal::Resetting => Err(Progress::Delayed),
        },
        Query::TimeToLive { id, keys } => {
            time_to_live(read, *id, *keys, ctx, deadlines.expect("checked above"))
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
        Query::HashKv { revision } => hash_for_client(Revision(*revision), ctx),
        Query::DataHash { revision } => {
            // Members may differ in whether they have applied a new state version, so they use their own formula.
            let start = |Revision(revision)| HashRun::new(revision, state.kv.compact_revision());
            start_hash(Revision(*revision), state, start)
        }
        Query::Downgrade(target) => Err(Progress::Done(check_downgrade(*target, state))),
        Query::Backup => done(Response::Backup { header, backup: Box::new(Backup::of(state)) }),
        Query::BackupHistory(request) => {
            Err(Progress::Done(read_history(&state.kv, request, sizes).map(Response::BackupHistory)))
        }
        Query::Changes(query) => {
            let answer = query.answer(state, state.auth.principal(read.identity.as_ref()));
            done(Response::Changes { header, answer: Box::new(answer) })
        }
        Query::Hash => {
            let compact_revision = state.kv.compacted();
            Ok(Run::Hash { run: HashRun::new(state.kv.revision(), compact_revision.0), compact_revision })
        }
    }
}

fn time_to_live(
    read: &Read,
    id: LeaseId,
    lists_keys: bool,
    ctx: &ReadContext<'_>,
    deadlines: &mut Deadlines,
) -> Result<Run, Progress> {
    let header = ctx.state.header();
    let leases = &ctx.state.leases;
    let done = |ttl, granted_ttl| {
        Err(Progress::Done(Ok(Response::LeaseTimeToLive { header, id, ttl, granted_ttl, keys: vec![] })))
    };
    let Some(granted_ttl) = leases.ttl(id) else { return done(-1, 0) };
    let ttl = deadlines.remaining_s(id, ctx.now, leases).unwrap_or(granted_ttl);
    if !lists_keys {
        return done(ttl, granted_ttl);
    }
    let identity = read.identity.clone();
    Ok(Run::Keys(Box::new(KeysRun {
        id,
        identity,
        after: None,
        keys: Vec::new(),
        bytes: 0,
        ttl,
        granted_ttl,
    })))
}

/// Hashes as etcd does: the hash recorded at a compaction also covers the revisions that it removed.
fn hash_for_client(revision: Revision, ctx: &ReadContext<'_>) -> Result<Run, Progress> {
    let state = ctx.state;
    let hashes = ctx.hashes;
    let of_revision = || start_hash(revision, state, |revision| state.hash_of_revision(revision));
    // 0 means the current revision, never a compaction at revision 0.
    if revision <= Revision(0) {
        return of_revision();
    }
    if let Some(CompactionHash { revision: hash_revision, compact_revision, hash }) = hashes.at(revision.0) {
        let header = state.header();
        return Err(Progress::Done(Ok(Response::HashKv { header, hash, compact_revision, hash_revision })));
    }
    match hashes.under_way(revision.0).map(Revision).zip(hashes.run_of(revision.0)) {
        Some((compact_revision, run)) => {
            Ok(Run::HashKv { run, compact_revision, revision: revision_of(revision, state)? })
        }
        None => of_revision(),
    }
}

/// Negative revisions mean the current one.
fn start_hash(
    revision: Revision,
    state: &State,
    start: impl Fn(Revision) -> HashRun,
) -> Result<Run, Progress> {
    let revision = revision_of(revision.max(Revision(0)), state)?;
    Ok(Run::HashKv { run: start(revision), compact_revision: state.kv.compacted(), revision })
}

/// Checks whether the cluster can be downgraded to `target`, and returns the current version.
fn check_downgrade(target: Option<ClusterVersion>, state: &State) -> Result<Response, Status> {
    if let Some(target) = target {
        state.versions.check_downgrade(target)?;
    }
    Ok(Response::Downgrade { header: state.header(), version: state.versions.cluster })
}

fn revision_of(requested: Revision, state: &State) -> Result<Revision, Progress> {
    let current = state.kv.revision();
    let compacted = state.kv.compact_revision();
    read_revision(requested.0, current, compacted).map(Revision).map_err(|status| Progress::Done(Err(status)))
}

/// The result of a read, for its caller.
type Completed = Result<Response, Status>;

impl Run {
    fn revision(&self) -> Option<Revision> {
        match self {
            Run::Range(run) => Some(Revision(run.revision())),
            Run::Txn(run) => Some(Revision(run.oldest_revision())),
            // The hash covers what a compaction at this revision leaves, so no later compaction may start.
            Run::HashKv { compact_revision, .. } | Run::Hash { compact_revision, .. } => {
                Some(*compact_revision)
            }
            Run::NotStarted | Run::Keys(_) | Run::Listed { .. } => None,
        }
    }

    fn step(&mut self, ctx: &ReadContext<'_>, header: Header, work: &mut u32) -> Option<Completed> {
        let state = ctx.state;
        match self {
            Run::NotStarted | Run::Listed { .. } => unreachable!("the job starts the run, or has its result"),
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
                let compact_revision = compact_revision.0;
                let hash_revision = revision.0;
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
            spend_bytes(work, key.len() as u64);
            let key_bytes = Bytes::copy_from_slice(key);
            self.after = Some(key.clone());
            let principal = auth.principal(self.identity.as_ref());
            if let Err(status) = auth.check(principal, &KeyRange::single(key_bytes.clone()), Right::Read) {
                return Some(Err(status));
            }
            self.bytes += listing::ITEM_BYTES + key_bytes.len() as u64;
            self.keys.push(key_bytes);
        }
        None
    }
}
