//! Reads: requests that are served from the state without changing it.
//!
//! A linearizable read waits for a round that confirms leadership, and then until the index of that round is applied.
//! One round serves all reads that were queued before it. A leader runs rounds through Raft; other members request the
//! index from the leader. Then the read is executed at a fixed revision, in slices between turns, so that a large read
//! delays no others. Requests that only the leader can serve (keep-alives, remaining times of leases) are forwarded.

mod auth;
mod fair_queue;
mod job;
mod jobs;
mod listing;
mod memory;
mod questions;
mod turns;

pub use auth::AuthQuery;
pub(crate) use auth::{check as check_permission, may_renew};
pub use memory::{MemoryUse, READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
pub use questions::{Promotion, Question, Questions};

use std::collections::VecDeque;

use crate::backup::HistoryRequest;
use crate::base::{Instant, LeaseId, LogIndex, WaiterId};
use crate::changes::ChangesQuery;
use crate::cluster_version::ClusterVersion;
use crate::holdings::Holdings;
use crate::lease::Deadlines;
use crate::mvcc::CompactionHashes;
use crate::peer::{Caller, PeerRequest};
use crate::request::{Alarm, RangeRequest, Response, TxnRequest, UserIdentity};
use crate::state::State;
use crate::status::Status;
use job::Progress;
use jobs::Jobs;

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
    Changes(Box<ChangesQuery>),
}

/// A query with its caller.
#[derive(Clone, Debug)]
pub struct Read {
    pub caller: Caller,
    pub query: Query,
    /// Checked when the read starts, and for some queries again at its end.
    pub identity: Option<UserIdentity>,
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
    pub(crate) jobs: Jobs,
    /// Keep-alives of leases that have expired, but whose revocation is not applied yet, or whose recorded remaining
    /// time is not reset yet.
    delayed: Vec<Read>,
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
    pub(crate) fn needs_leader(&self) -> bool {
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
        self.jobs.start(read);
    }

    /// Number of reads in all stages.
    pub fn count(&self) -> usize {
        let confirmed: usize = self.confirmed.iter().map(|(_, reads)| reads.len()).sum();
        let waiting = self.queued.len() + self.questions.reads() + self.refused.len();
        waiting + confirmed + self.jobs.count() + self.delayed.len()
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

    /// The requests that a follower sends to the leader, with their numbers: one for the read index of all waiting
    /// reads, and one for each query that only the leader can execute.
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
        self.jobs.on_state_replaced();
    }

    /// Repeats rounds and requests without a response, and ends reads that have timed out.
    pub fn on_tick(&mut self, now: Instant, has_leader: bool, results: &mut Vec<ReadReply>) {
        self.jobs.on_tick(now, results);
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
        self.jobs.abandon(is_gone);
    }

    /// The lowest revision that a running read needs. Compactions must not remove it.
    pub fn pinned_revision(&self) -> Option<i64> {
        self.jobs.pinned_revision().map(|revision| revision.0)
    }

    /// Whether `step` would make progress now.
    pub fn has_work(&self) -> bool {
        self.jobs.has_work()
    }

    /// Takes the reads of the oldest confirmed round, if its index is applied.
    pub(crate) fn take_confirmed(&mut self, applied: LogIndex) -> Option<Vec<Read>> {
        self.confirmed.pop_front_if(|(index, _)| *index <= applied).map(|(_, reads)| reads)
    }

    /// Executes reads in slices. Renewals, new reads and long reads may each do `work`.
    pub fn step(
        &mut self,
        ctx: &ReadContext<'_>,
        deadlines: Option<&mut Deadlines>,
        work: &mut u32,
        results: &mut Vec<ReadReply>,
    ) {
        let state = ctx.state;
        while let Some(reads) = self.take_confirmed(state.applied) {
            reads.into_iter().for_each(|read| self.jobs.start(read));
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
            ready.into_iter().for_each(|read| self.jobs.start(read));
        }
        self.jobs.step(ctx, deadlines, *work, |job, progress| match progress {
            Progress::Done(result) => results.push((job.caller(), ReadResult::Done(result))),
            Progress::More => unreachable!("the job continues"),
            Progress::Reached => results.push((job.caller(), ReadResult::Reached)),
            Progress::Delayed => self.delayed.push(job.into_read()),
            Progress::NotLeader => match job.caller() {
                // The request is sent to the new leader.
                Caller::Local(_) | Caller::Login { .. } | Caller::Integrity { .. } => {
                    self.queued.push(job.into_read());
                }
                caller @ Caller::Peer { .. } => results.push((caller, ReadResult::NotLeader)),
            },
        });
    }

    pub(crate) fn add_holdings(&self, held: &mut Holdings) {
        let Reads { queued, questions, refused, confirmed, jobs, delayed } = self;
        held.count("reads that wait for a round", queued.len());
        held.count("reads that wait for a leader", refused.len());
        held.count("confirmed rounds", confirmed.len());
        held.count("delayed renewals", delayed.len());
        questions.add_holdings(held);
        jobs.add_holdings(held);
    }
}

#[cfg(test)]
mod tests;
