//! Reads from a cluster what takes more than one call. Nothing here parses flags or prints.

mod connection;
pub mod diagnosis;
pub mod diff;
mod hashes;
pub mod history;
pub mod moment;
pub mod observer;
mod past;
mod probe;
pub mod side;
pub mod stamps;
pub mod survey;
pub mod top;
pub mod why;

use std::time::Duration;

/// How long a command that asks each member waits.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For the first response of a member.
    pub dial: Duration,
    /// For the response to a request.
    pub call: Duration,
}
