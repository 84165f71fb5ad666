//! What the workers of a member report to its core loop.

use std::io;

use holdfast_core::base::{LogIndex, Lsn};
use holdfast_core::boundary::EtcdDifference;
use holdfast_core::boundary::PastRevision;
use holdfast_core::request::Secret;
use thiserror::Error;

/// Messages from other threads of this process to the core loop.
#[derive(Debug)]
pub enum Event {
    /// All log frames up to this one are on stable storage.
    Persisted(Lsn),
    /// A step of the checkpoint was written, or failed.
    Checkpointed {
        ok: bool,
    },
    /// The checkpoint at this index is damaged.
    CheckpointDamaged(LogIndex),
    /// The result of `Effect::HashPassword`.
    PasswordHashed {
        job: u64,
        hash: Secret,
    },
    PasswordChecked {
        job: u64,
        fits: bool,
        entropy: u128,
    },
    /// How this member differs from those that run etcd.
    ComparedWithEtcd(Option<EtcdDifference>),
    /// Past revisions with their times, which the journal has recorded.
    Recalled(Vec<PastRevision>),
    /// The disk has failed. Nothing may be acknowledged after this event.
    DiskFailed(DiskFailure),
    /// The process is shutting down.
    Stop,
}

/// Why a member cannot write its data any more.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum DiskFailure {
    #[error("cannot write the log: {operation}: {error}")]
    Write { operation: String, error: io::Error },
    /// The thread with this description is gone.
    #[error("{0} has ended unexpectedly")]
    WorkerEnded(&'static str),
}
