//! The account of a member's memory, and how a limit is divided.
//!
//! There are three rules. The data has its quota. A reserve keeps the way out open. Clients share all the rest, and
//! when that is used up, the one that holds most is refused.

/// A client that holds no more than this is not refused for the memory of others.
pub const MODEST_BYTES: u64 = 64 << 10;

/// The parts of a memory limit, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Shares {
    /// Two thirds, for the data. What is left lets a full member serve its clients.
    pub data_bytes: u64,
    /// An eighth, which is given to nobody in advance. Half of it serves small clients while a large one gives way. The
    /// other half is for the growth of one turn, and for freed memory that the process has not returned yet.
    pub reserve_bytes: u64,
    /// A sixteenth. Clients have this much even if the data was written under a higher limit, so that they can delete
    /// it.
    pub client_bytes_min: u64,
    /// A sixteenth, for each part that no alarm stops: users with their roles, the writes in flight, and the log for a
    /// follower that lags.
    pub backlog_bytes: u64,
    /// A thirty-second, for each part that drops or delays what does not fit: tokens, the end of the log, and the
    /// queues between members.
    pub queue_bytes: u64,
}

impl Shares {
    /// Divides a limit.
    pub fn of(limit_bytes: u64) -> Shares {
        Shares {
            data_bytes: limit_bytes / 3 * 2,
            reserve_bytes: limit_bytes / 8,
            client_bytes_min: limit_bytes / 16,
            backlog_bytes: limit_bytes / 16,
            queue_bytes: limit_bytes / 32,
        }
    }

    /// What clients may take from the reserve before the largest one is disconnected, and again until it is gone.
    pub fn overdraft_bytes(&self) -> u64 {
        self.reserve_bytes / 4
    }
}

/// What clients may have, for the account in `clients`.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientShare {
    pub bytes_max: u64,
    /// What modest clients may take beyond that.
    pub overdraft_bytes: u64,
    /// What clients hold in the node: watchers, large responses and events.
    pub node_bytes: u64,
}

impl ClientShare {
    pub const UNLIMITED: ClientShare = ClientShare { bytes_max: u64::MAX, overdraft_bytes: 0, node_bytes: 0 };
}

/// What the responses or the events of clients may have in a turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    pub bytes: u64,
    pub largest_client_bytes: u64,
}

impl Room {
    pub const UNLIMITED: Room = Room { bytes: u64::MAX, largest_client_bytes: 0 };

    /// What is left for responses if events have taken so much, or the reverse. There is always some for small ones.
    pub fn left_by(&self, taken_bytes: u64) -> u64 {
        self.bytes.saturating_sub(taken_bytes).max(self.bytes / 16)
    }

    /// The memory to ask of the largest client, for something that has reached this size and does not fit. `None`: no
    /// client is clearly larger.
    pub fn claim(&self, reached_bytes: u64) -> Option<u64> {
        Some(2 * reached_bytes).filter(|bytes| *bytes < self.largest_client_bytes)
    }
}

/// The memory of a member by its use, in bytes, as the allocator counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryAccount {
    /// The existing keys with their newest values.
    pub key_bytes: u64,
    /// Older values and tombstones, which a compaction frees.
    pub history_bytes: u64,
    /// Leases, their lists of keys, and a leader's deadlines.
    pub lease_bytes: u64,
    /// Users, roles, alarms, and the ids of applied proposals.
    pub metadata_bytes: u64,
    /// Kept for tombstones, the deadlines and holders of leases, and the copies of leases and metadata in snapshots.
    pub reserve_bytes: u64,
    /// Simple tokens.
    pub token_bytes: u64,
    /// Watchers.
    pub watcher_bytes: u64,
    /// The entries of the log that are in memory.
    pub log_bytes: u64,
    /// The state that is being decoded from a snapshot.
    pub snapshot_bytes: u64,
    /// The chunks of snapshots that are being sent or received.
    pub transfer_bytes: u64,
    /// Large responses, and watch events that clients have not read.
    pub response_bytes: u64,
    /// What the program has reported last.
    pub program: ProgramMemory,
}

/// The memory outside of the node, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProgramMemory {
    /// The connections of clients, and their open calls and streams.
    pub connection_bytes: u64,
    /// Large requests, and responses that are encoded but not sent.
    pub buffer_bytes: u64,
    /// What the process has had for some seconds beyond all other parts of the account.
    pub other_bytes: u64,
    /// The most that the program would free by disconnecting one client, or 0 if it cannot disconnect clients.
    pub largest_client_bytes: u64,
}

impl MemoryAccount {
    /// Each part with its name in metrics.
    pub fn parts(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        let parts = [
            ("keys", self.key_bytes),
            ("history", self.history_bytes),
            ("leases", self.lease_bytes),
            ("metadata", self.metadata_bytes),
            ("reserve", self.reserve_bytes),
            ("tokens", self.token_bytes),
            ("watchers", self.watcher_bytes),
            ("log", self.log_bytes),
            ("snapshot", self.snapshot_bytes),
            ("transfers", self.transfer_bytes),
            ("responses", self.response_bytes),
            ("connections", self.program.connection_bytes),
            ("buffers", self.program.buffer_bytes),
            ("other", self.program.other_bytes),
        ];
        parts.into_iter()
    }

    /// All parts except for the reserve.
    pub fn used_bytes(&self) -> u64 {
        self.parts().map(|(_, bytes)| bytes).sum::<u64>() - self.reserve_bytes
    }

    /// The replicated state with its reserve.
    pub fn data_bytes(&self) -> u64 {
        self.key_bytes + self.history_bytes + self.lease_bytes + self.metadata_bytes + self.reserve_bytes
    }

    /// The `data_bytes` at which a member with this limit raises NOSPACE. Clients do not lower it, but much memory that
    /// nothing explains does.
    pub fn data_bytes_max(&self, limit_bytes: u64) -> u64 {
        let shares = Shares::of(limit_bytes);
        let needed_bytes = shares.reserve_bytes + shares.queue_bytes + self.program.other_bytes;
        limit_bytes.saturating_sub(needed_bytes).min(shares.data_bytes)
    }

    /// What clients hold: connections, streams, watchers, requests and responses.
    pub fn client_bytes(&self) -> u64 {
        self.program.connection_bytes + self.program.buffer_bytes + self.watcher_bytes + self.response_bytes
    }

    /// What clients share under this limit: all that the data, the reserve and the member itself leave.
    pub fn client_bytes_max(&self, limit_bytes: u64) -> u64 {
        let shares = Shares::of(limit_bytes);
        let own_bytes = self.used_bytes() + self.reserve_bytes - self.client_bytes();
        limit_bytes.saturating_sub(shares.reserve_bytes + own_bytes).max(shares.client_bytes_min)
    }

    /// The same with its overdraft, which is at least `floor_bytes`.
    #[doc(hidden)]
    pub fn client_share(&self, limit_bytes: u64, floor_bytes: u64) -> ClientShare {
        ClientShare {
            bytes_max: self.client_bytes_max(limit_bytes),
            overdraft_bytes: Shares::of(limit_bytes).overdraft_bytes().max(floor_bytes),
            node_bytes: self.watcher_bytes + self.response_bytes,
        }
    }

    /// The memory that connections and their streams may have under this limit.
    pub fn connection_bytes_max(&self, limit_bytes: u64) -> u64 {
        self.client_bytes_max(limit_bytes).saturating_sub(self.watcher_bytes)
    }

    /// The memory that tombstones can have. It is less than their reserve only if the data was written under a higher
    /// limit.
    pub(crate) fn free_bytes(&self, limit_bytes: u64) -> u64 {
        peak_bytes_max(limit_bytes).saturating_sub(self.used_bytes() - self.client_bytes())
    }
}

/// The most memory that a member plans to use.
pub fn peak_bytes_max(limit_bytes: u64) -> u64 {
    limit_bytes - Shares::of(limit_bytes).reserve_bytes / 2
}
