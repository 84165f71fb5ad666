//! Counters of a run.

use crate::counts;

counts! {
    /// What happened in a run, as numbers.
    Counts {
        events,
        turns,
        /// Client requests.
        ops,
        acknowledged,
        /// Refused for lack of a permission, a user name or a valid token.
        denied,
        crashes,
        power_losses,
        blackouts,
        /// Process runs.
        runs,
        /// Number of times that a member became leader.
        leaders,
        appends,
        checkpoints,
        /// Committed membership changes.
        member_changes,
        /// Lost disks.
        wipes,
        checkpoints_failed,
        reclaims,
        deliveries,
        /// Messages between members: sent, lost, and delivered more than once.
        messages,
        messages_lost,
        messages_repeated,
        partitions,
        clogs,
        /// Faults of every kind except those of single messages: crashes, partitions, clogs, failed and stalled
        /// flushes, flipped bits, refused writes on a full disk, pauses.
        faults,
        pauses,
        flips,
        /// Starts that failed because damage was detected.
        refused_damage,
        dropped_tails,
        restored_checkpoints,
        entries_lost,
        stopped_by_disk_error,
        /// Length of the run in virtual time.
        virtual_ns,
    }
}
