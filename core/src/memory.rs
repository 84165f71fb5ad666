//! The account of a member's memory, and how a limit is divided.
//!
//! What stays may take three quarters of the limit: the data, and the connections and watchers of clients. The last
//! quarter is for the program, the log, and requests and responses on their way. The data includes a reserve, so that
//! deleting it needs no further memory. Only writes that the member can refuse make this sum grow.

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

    /// The `data_bytes` at which a member with this limit raises NOSPACE.
    pub fn data_bytes_max(&self, limit_bytes: u64) -> u64 {
        let client_bytes = self.watcher_bytes + self.program.connection_bytes;
        self.lasting_bytes_max(limit_bytes).saturating_sub(client_bytes).min(limit_bytes / 3 * 2)
    }

    /// The memory that connections and their streams may have under this limit.
    pub fn connection_bytes_max(&self, limit_bytes: u64) -> u64 {
        self.client_bytes_max(limit_bytes).saturating_sub(self.watcher_bytes)
    }

    /// Watchers are refused before connections are, so that leaked watchers cost no client its leases.
    pub(crate) fn watcher_bytes_max(&self, limit_bytes: u64) -> u64 {
        (self.client_bytes_max(limit_bytes) / 8 * 7).saturating_sub(self.program.connection_bytes)
    }

    /// The memory that no other part needs, which responses and watch events may have for a moment.
    pub(crate) fn spare_bytes(&self, limit_bytes: u64) -> u64 {
        let needed_bytes = self.used_bytes() - self.response_bytes + self.reserve_bytes;
        peak_bytes_max(limit_bytes).saturating_sub(needed_bytes)
    }

    /// The memory that tombstones can have. It is less than the reserve only if the data was written under a higher
    /// limit.
    pub(crate) fn free_bytes(&self, limit_bytes: u64) -> u64 {
        peak_bytes_max(limit_bytes).saturating_sub(self.used_bytes() - self.response_bytes)
    }

    /// Connections and watchers leave a quarter of what the data has left, so that they never cause NOSPACE alone.
    fn client_bytes_max(&self, limit_bytes: u64) -> u64 {
        let left_bytes = self.lasting_bytes_max(limit_bytes).saturating_sub(self.data_bytes());
        (left_bytes / 4 * 3).max(limit_bytes / 16)
    }

    /// What the data, connections and watchers share. It shrinks if the process has much memory that nothing explains.
    fn lasting_bytes_max(&self, limit_bytes: u64) -> u64 {
        let rest_bytes = self.token_bytes + self.program.other_bytes;
        (limit_bytes / 6 * 5).saturating_sub(rest_bytes).min(limit_bytes / 4 * 3)
    }
}

/// The most memory that a member plans to use. The rest of the limit is for the growth of one turn, and for freed
/// memory that the process has not returned yet.
pub fn peak_bytes_max(limit_bytes: u64) -> u64 {
    limit_bytes / 16 * 15
}
