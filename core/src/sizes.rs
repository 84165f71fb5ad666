//! The sizes of batches, windows and slices that no setting changes, and the floors below which no budget applies.
//!
//! Small data never fills a large batch, and never gets above a floor. So these are values, not constants, and the
//! simulator lowers them.

macro_rules! sizes {
    ($($(#[$doc:meta])* $name:ident = $default:expr,)*) => {
        /// The sizes that one member uses. Like `Limits`, they never affect the result of an entry.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Sizes { $($(#[$doc])* pub $name: u32,)* }

        impl Default for Sizes {
            fn default() -> Sizes {
                Sizes { $($name: $default,)* }
            }
        }

        impl Sizes {
            /// Each size with its name.
            pub fn each_mut(&mut self) -> impl Iterator<Item = (&'static str, &mut u32)> {
                [$((stringify!($name), &mut self.$name),)*].into_iter()
            }
        }
    };
}

sizes! {
    /// Records visited for one chunk of a backup's history.
    backup_records_max = 2_000,
    /// Bytes of keys and values after which such a chunk ends.
    backup_bytes_max = 4 << 20,
    /// Leases in one record of a checkpoint.
    record_leases_max = 4096,
    /// Bytes of history after which a record of a checkpoint ends. `StateDecoder::decoded` relies on the default.
    record_bytes_max = 64 << 10,
    /// Snapshots that a leader sends at the same time. Further ones are reported to raft-rs as failed, which tries
    /// again.
    transfers_max = 2,
    /// Chunks of a snapshot in flight.
    transfer_chunks_max = 4,
    /// `Ready` values taken in one turn. raft-rs returns one or two, and many only after a start with a long log.
    readies_max = 64,
    /// Bytes of committed entries in one `Ready`. The others follow in the next.
    ready_bytes_max = 8 << 20,
    /// Expired leases that are revoked in half a second. As in etcd.
    window_revokes_max = 500,
    /// Revocations of expired leases that are proposed and not yet applied. As in etcd.
    pending_revokes_max = 16,
    /// With this many leases or more, a new leader spreads their deadlines, so that they do not all expire together.
    spread_leases_min = 1_000,
    /// Deadlines in one second when they are spread: three quarters of the revocations that are possible in a second,
    /// so that other leases can expire too.
    spread_leases_per_s = 750,
    /// Leases in one `LeaseCheckpoint` command. As in etcd. At most one such command is proposed in a turn.
    checkpointed_leases_max = 1_000,
    /// Hashes of compactions that are kept. Source: etcd 3.7.4 server/storage/mvcc/hash.go (hashStorageMaxSize).
    compaction_hashes_max = 10,
    /// The work after which a read counts as long. It is small, so that a turn starts many reads.
    first_slice_work_max = 100,
    /// The work that a long read does before the next one continues.
    slice_work_max = 2_000,
    /// Bytes of events after which a batch for lagging watchers ends, at the end of a revision.
    batch_bytes_max = 1 << 20,
    /// The batches of events that are being collected may together be as large as the credit of so many streams.
    collected_credits_max = 16,
    /// A revision with more events for a watcher counts as large: it has to wait for memory. A txn has no more puts.
    revision_events_max = 128,
    /// A share of the memory limit is never smaller than this, so that even a tiny limit leaves a member usable.
    floor_share_bytes = 2 << 20,
    /// Such a write still gets through when larger ones have all the memory for writes in flight.
    floor_write_bytes = 4 << 10,
    /// The program needs up to this much to send a response: its longest value, encoded, and perhaps as JSON too.
    floor_encoded_bytes = 3 << 20,
    /// A client may have large responses of this size waiting to be sent, however many they are.
    floor_unsent_bytes = 1 << 20,
    /// Long reads get a tenth of the work of a turn, so that other requests soon have the next one. But they get this.
    floor_long_work = 1_000,
    /// A batch of events of this size never waits for spare memory. The stream itself costs about as much.
    floor_batch_bytes = 4 << 10,
    /// A stream whose watchers take no more than this is not refused for the memory of others.
    floor_client_bytes = crate::memory::MODEST_BYTES as u32,
    /// The log in memory may be this long even beside a small state. That is ten times the 5,000 small entries that
    /// etcd keeps.
    floor_tail_bytes = 8 << 20,
    /// A follower refuses entries for their size alone only if its log in memory is longer than this.
    floor_backlog_bytes = 8 << 20,
}
