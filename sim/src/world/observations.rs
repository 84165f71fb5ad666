//! What the script of a small world learns about a member, after the event in which it has happened.

use holdfast_core::base::{LogIndex, Lsn, StreamId};
use holdfast_core::boundary::{Eviction, Halt, Note, WatchResponse};
use holdfast_core::verdict::Verdict;

use super::event::Cue;

pub enum Observation {
    /// It does not start, for this reason.
    Refusal(String),
    /// It stops by itself. `End` follows.
    Halt(Halt, Box<Verdict>),
    End,
    /// It follows the effects of that turn.
    Turn {
        has_tick: bool,
    },
    Note(Note),
    /// The index of the request in `History::ops`.
    Reply(usize),
    Delivery(StreamId, WatchResponse),
    Eviction(Eviction),
    CheckpointBegun(LogIndex),
    /// It has received an introduction. `frame`: the last durable one of the sender, if both serve clients.
    Meeting {
        from: usize,
        frame: Option<Lsn>,
    },
    /// It concerns no member.
    Cue(Cue),
}
