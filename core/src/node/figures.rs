//! Figures about a member: the Status response, metrics, and what the simulator checks.

use bytes::Bytes;
use raft::StateRole;

use super::LogProgress;
use super::Node;
use super::log_repair::LogRepair;
use crate::base::{Instant, MemberId, StreamId, WaiterId};
use crate::cluster_version::ClusterVersion;
use crate::read::MemoryUse;
use crate::request::{Concern, StatusResponse};
use crate::work::TurnWork;

/// The state of a member in numbers, for metrics.
#[derive(Clone, Copy, Debug)]
pub struct Gauges {
    /// The member knows a leader, possibly itself.
    pub has_leader: bool,
    /// The member is the leader.
    pub is_leader: bool,
    /// The member does not vote.
    pub is_learner: bool,
    /// The disk has not completed a log write for at least an election timeout.
    pub is_stalled: bool,
    /// The current term of Raft.
    pub term: u64,
    /// The commit index.
    pub committed: u64,
    /// The applied index.
    pub applied: u64,
    /// Last entry of the log, committed or not.
    pub last_index: u64,
    /// Proposals without a response so far.
    pub proposals: u64,
    /// The size of the database: the largest size of the data since the last defragmentation.
    pub bytes: u64,
    /// The current size of the data.
    pub bytes_in_use: u64,
    /// The number of keys at the current revision.
    pub keys: u64,
    /// The current revision.
    pub revision: i64,
    /// The revision of the last compaction; -1 if there was none.
    pub compact_revision: i64,
    /// Revisions that were compacted are still being removed.
    pub is_compacting: bool,
    /// Revisions removed by compactions. Starts again at 0 when the state is replaced by a leader's snapshot.
    pub compacted_records: u64,
    /// A number that rises with each change of users and roles.
    pub auth_revision: u64,
    /// The version at which the cluster operates.
    pub cluster_version: ClusterVersion,
}

/// A member's part in elections and leases. Together with its `Gauges`, it describes the member after each turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ElectionStatus {
    /// Its role in Raft.
    pub role: StateRole,
    /// The leader that this member follows, possibly itself.
    pub leader: Option<MemberId>,
    /// The member that this one voted for in its current term.
    pub vote: Option<MemberId>,
    /// Number of leases.
    pub leases: u64,
    /// The earliest lease deadline, by this member's clock; `None` on followers.
    pub lease_deadline: Option<Instant>,
}

/// Sizes of a member's queues.
#[derive(Clone, Copy, Debug)]
pub struct Queues {
    /// Reads in all their stages, including requests of other members.
    pub reads: u64,
    /// Proposals without a response so far.
    pub proposals: u64,
    /// Raft messages that wait for the disk.
    pub messages: u64,
    /// Bytes of applied entries that are kept in memory for followers.
    pub tail_bytes: u64,
}

/// The size reported for an empty store. It is not 0, because monitoring divides by the size, and JSON leaves zeros
/// out.
pub(super) const EMPTY_BYTES: u64 = 4096;

impl Node {
    /// The Status response of the Maintenance service.
    pub(super) fn status(&self) -> StatusResponse {
        let mut errors = Vec::new();
        if self.consensus.leader().is_none() {
            errors.push(Concern::NoLeader);
        }
        if self.consensus.is_stalled() {
            errors.push(Concern::DiskStalled);
        }
        errors.extend(self.etcd_move.problem().map(Concern::DiffersFromEtcd));
        errors.extend(self.trust_problems());
        errors.extend(self.is_disputed().then_some(Concern::DisputedData));
        errors.extend(self.log_repair.map(LogRepair::problem).map(Concern::DamagedLog));
        for (member, alarm) in &self.machine.state.alarms {
            errors.push(Concern::Alarm(*member, *alarm));
        }

        StatusResponse {
            header: self.machine.state.header(),
            db_size_bytes: (EMPTY_BYTES + self.machine.db_size_bytes()) as i64,
            db_size_in_use_bytes: (EMPTY_BYTES + self.machine.state.kv.bytes()) as i64,
            leader: self.consensus.leader().unwrap_or_default(),
            raft_index: self.consensus.committed().0,
            raft_applied_index: self.machine.state.applied.0,
            is_learner: self.view().is_learner(),
            db_size_quota_bytes: self.config.admit.quota_bytes.unwrap_or(0) as i64,
            errors,
            state_version: self.machine.state.version,
            cluster_version: self.machine.state.versions.cluster,
            downgrade: self.machine.state.versions.downgrade,
        }
    }

    /// Numbers for metrics. Cheap enough to be called after each turn.
    pub fn gauges(&self) -> Gauges {
        Gauges {
            has_leader: self.consensus.leader().is_some(),
            is_leader: self.consensus.is_leader(),
            is_learner: self.view().is_learner(),
            is_stalled: self.consensus.is_stalled(),
            term: self.consensus.term().0,
            committed: self.consensus.committed().0,
            applied: self.machine.state.applied.0,
            last_index: self.consensus.last_index().0,
            proposals: self.requests.proposals.len() as u64,
            bytes: EMPTY_BYTES + self.machine.db_size_bytes(),
            bytes_in_use: EMPTY_BYTES + self.machine.state.kv.bytes(),
            keys: self.machine.state.kv.live_keys(),
            revision: self.machine.state.kv.revision(),
            compact_revision: self.machine.state.kv.compact_revision(),
            is_compacting: self.machine.state.kv.is_compacting(),
            compacted_records: self.machine.state.kv.compacted_records(),
            auth_revision: self.machine.state.auth.revision(),
            cluster_version: self.machine.state.versions.cluster,
        }
    }

    /// Ids of the voters and learners in Raft's own configuration, ascending; for tests. `None` while a snapshot is
    /// being installed, since the state has another configuration then.
    pub fn configuration(&self) -> Option<(Vec<MemberId>, Vec<MemberId>)> {
        let sorted = |ids: &[u64]| {
            let mut ids: Vec<MemberId> = ids.iter().copied().map(MemberId).collect();
            ids.sort_unstable();
            ids
        };
        let conf = self.consensus.conf();
        (!self.consensus.is_installing()).then(|| (sorted(&conf.voters), sorted(&conf.learners)))
    }

    /// The member's part in elections and leases.
    pub fn election_status(&self) -> ElectionStatus {
        ElectionStatus {
            role: self.consensus.role(),
            leader: self.consensus.leader(),
            vote: self.consensus.vote(),
            leases: self.machine.state.leases.len() as u64,
            lease_deadline: self.leadership.as_ref().and_then(|leadership| leadership.deadlines.earliest()),
        }
    }

    /// The sizes of the queues. Walks over all reads, and over entries that are not applied.
    pub fn queues(&self) -> Queues {
        Queues {
            reads: self.requests.reads.count() as u64,
            proposals: self.requests.proposals.len() as u64,
            messages: self.consensus.held_messages() as u64,
            tail_bytes: self.consensus.tail_bytes(self.machine.state.applied),
        }
    }

    /// The memory of large responses. It is counted only with `Options::response_budget_bytes`.
    pub fn response_memory(&self) -> MemoryUse {
        self.requests.reads.jobs.memory_use()
    }

    /// The watch events whose credit has not been returned, and the watchers that wait for memory.
    pub fn event_memory(&self) -> MemoryUse {
        self.watch.memory_use()
    }

    /// The work of the last turn.
    pub fn turn_work(&self) -> TurnWork {
        self.work
    }

    /// How far the log has come, for traces.
    pub fn log_progress(&self) -> LogProgress {
        LogProgress::of(&self.consensus)
    }

    /// The open proposals of clients after this counter. `EntryReport` has the counter of an applied one.
    pub fn proposals_after(&self, counter: u64) -> impl Iterator<Item = (u64, WaiterId)> {
        self.requests.proposals.waiters_after(counter)
    }

    /// With `TestOptions::records_proposals`: the counters and waiters of the last turn's proposals for clients. Unlike
    /// `proposals_after`, this includes those that have already ended. A login has no waiter, and is left out.
    pub fn new_proposals(&self) -> &[(u64, WaiterId)] {
        self.requests.proposals.recorded.as_deref().unwrap_or_default()
    }

    /// Whether the reply to this waiter still counts against the budget for responses.
    pub fn holds_response(&self, waiter: WaiterId) -> bool {
        self.requests.reads.jobs.holds_response(waiter)
    }

    /// Numbers of watch streams, of watchers, and of lagging watchers.
    pub fn watch_counts(&self) -> (u64, u64, u64) {
        self.watch.counts()
    }

    /// The ranges that are watched, one for each watcher: its stream, key and range end.
    pub fn watched_ranges(&self) -> impl Iterator<Item = (StreamId, &Bytes, &Bytes)> {
        self.watch.ranges()
    }
}
