//! What the workers of a member report to its core loop.

use std::io;

use holdfast_core::Input;
use thiserror::Error;

/// Messages from other threads of this process to the core loop.
#[derive(Debug)]
pub enum WorkerEvent {
    /// The completion of an effect, or a finding of a worker.
    Input(Input),
    /// The disk has failed. Nothing may be acknowledged after this event.
    DiskFailed(DiskFailure),
    /// The process is shutting down.
    Stop,
}

/// Why a member cannot write its data any more.
#[derive(Debug, Error)]
pub enum DiskFailure {
    #[error("cannot write the log: {operation}: {error}")]
    Write { operation: String, error: io::Error },
    #[error("cannot read the received snapshot {path}: {error}")]
    ReadSnapshot { path: String, error: io::Error },
    /// The thread with this description is gone.
    #[error("{0} has ended unexpectedly")]
    WorkerEnded(&'static str),
}
