//! The record of a run: what helps to understand a failed seed, turn by turn.
//!
//! Kept only on request (`World::with_record`), and never read by the run itself, so a recorded run has the same trace
//! as an unrecorded one. `History` has the requests, responses and watches. `Moment::seq` puts both in one order; a
//! frame of the record comes after the moment of the history with the same number.

mod observation;
pub mod views;

use std::collections::BTreeMap;

use holdfast_core::base::MemberId;
use holdfast_core::peer::PeerMessage;
use holdfast_core::storage::wal::Entry;
use holdfast_scenarios::named_enum;
use raft::StateRole;
use raft::eraftpb::MessageType;

pub use self::observation::append_frames;
use crate::history::Moment;

/// Everything recorded, in order.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// Ids of the members, by number.
    pub members: Vec<MemberId>,
    pub frames: Vec<Frame>,
    pub sent_messages: Vec<MessageRecord>,
    pub spans: Vec<Span>,
    /// By member.
    pub views: Vec<views::MemberViews>,
    /// The logs of the members that the checks may cease to follow.
    pub logs: BTreeMap<usize, Vec<Entry>>,
    /// Newest state of each member. A turn that does not change it adds no frame.
    newest: Vec<Option<MemberState>>,
}

/// One event of the record.
#[derive(Clone, Debug)]
pub struct Frame {
    /// `seq` is that of the last moment of the history; frames have no numbers of their own.
    pub at: Moment,
    pub what: What,
}

#[derive(Clone, Debug)]
pub enum What {
    /// A turn changed the state of a member.
    MemberState(Box<MemberState>),
    /// Index into `Record::sent_messages`.
    Sent(usize),
    Ended(usize),
    /// Index into `Record::spans`.
    Begins(usize),
    Ends(usize),
    /// The first member applied a log entry. `index` starts at 1.
    Committed {
        member: usize,
        index: u64,
    },
    Note(Note),
    /// A client timed out waiting for this request: an index into `History::ops`.
    ClientTimeout(u32),
    /// The response to this request did not reach its client.
    ResponseLost(u32),
}

/// State of a member after a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberState {
    pub member: usize,
    pub role: StateRole,
    pub term: u64,
    /// Member numbers.
    pub vote: Option<usize>,
    pub leader: Option<usize>,
    /// Indexes in its log: the last entry, the last on disk, the last committed, the last applied.
    pub last: u64,
    pub durable: u64,
    pub committed: u64,
    pub applied: u64,
    pub revision: i64,
    pub compact_revision: i64,
    pub leases: u64,
    /// True time at which the next lease ends; `None` if the member does not lead.
    pub lease_deadline_ns: Option<u64>,
}

/// A message from one member to another. Each copy has its own.
#[derive(Clone, Debug)]
pub struct MessageRecord {
    pub from: usize,
    pub to: usize,
    pub kind: MessageKind,
    pub text: String,
    pub sent_ns: u64,
    pub ended_ns: Option<u64>,
    pub result: DeliveryResult,
    /// Whether it is a duplicate, and whether it is delayed for very long.
    pub is_copy: bool,
    pub is_late: bool,
}

named_enum! {
    /// Kinds of messages that the page of a run distinguishes.
    pub enum MessageKind {
        Vote = "vote",
        Append = "append",
        Heartbeat = "heartbeat",
        Snapshot = "snapshot",
        Forward = "forward",
        Request = "request",
        Other = "other",
    }
}

named_enum! {
    /// The result of sending a message. Its name continues a sentence about the message.
    pub enum DeliveryResult {
        InFlight = "is still in flight at the end",
        Arrived = "arrives",
        /// Dropped by the network at random.
        Lost = "is lost",
        /// Sent over a blocked link.
        Cut = "is lost in a partition",
        /// Held back by a script. If the script releases it, that is another `MessageRecord`.
        Held = "is held by the script",
        /// The receiver was not running.
        NotRunning = "is lost, since the receiver is not running",
        /// The receiver has closed its connection to the sender.
        Disconnected = "is lost, since the receiver has closed the connection",
    }
}

/// A fault with a duration.
#[derive(Clone, Debug)]
pub struct Span {
    pub kind: SpanKind,
    /// Members that are paused, or cut off from their clients.
    pub members: Vec<usize>,
    /// Blocked links, as sender and receiver.
    pub links: Vec<(usize, usize)>,
    pub text: String,
    pub from_ns: u64,
    pub until_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    Cut,
    Clog,
    Pause,
}

/// An event that is recorded as text only.
#[derive(Clone, Debug)]
pub struct Note {
    /// `None`: it concerns the whole run.
    pub member: Option<usize>,
    pub class: Class,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A process ends.
    Crash,
    /// A process starts, or refuses its data directory.
    Start,
    /// A disk fault or operation.
    Disk,
    /// The run enters its next phase: faults, recovery or final reads.
    Phase,
    /// An event that a node reports.
    Node,
    /// An event of a forked member, or one that a fork has caused.
    Fork,
    /// A step of a script.
    Step,
    /// What the script of a small world does, in its own words.
    Script,
}

impl Record {
    pub fn new(members: Vec<MemberId>) -> Record {
        Record { newest: vec![None; members.len()], members, ..Record::default() }
    }

    pub fn push(&mut self, at: Moment, what: What) {
        self.frames.push(Frame { at, what });
    }

    /// Records a member's state if it differs from the last recorded one.
    pub fn add_member_state(&mut self, at: Moment, state: MemberState) {
        let member = state.member;
        if self.newest.len() <= member {
            self.newest.resize(member + 1, None);
        }
        if self.newest[member].as_ref() != Some(&state) {
            self.newest[member] = Some(state.clone());
            self.push(at, What::MemberState(Box::new(state)));
        }
    }

    /// Records a message when it is sent. Returns its number, for `end_message`.
    pub fn send(&mut self, at: Moment, message: MessageRecord) -> usize {
        let number = self.sent_messages.len();
        self.sent_messages.push(message);
        self.push(at, What::Sent(number));
        number
    }

    pub fn end_message(&mut self, at: Moment, number: usize, result: DeliveryResult) {
        let message = &mut self.sent_messages[number];
        message.ended_ns = Some(at.at_ns);
        message.result = result;
        self.push(at, What::Ended(number));
    }

    pub fn begin(&mut self, at: Moment, span: Span) {
        self.push(at, What::Begins(self.spans.len()));
        self.spans.push(span);
    }

    /// Ends the last open span of this kind and text.
    pub fn end_span(&mut self, at: Moment, kind: SpanKind, text: &str) {
        let is_wanted = |span: &Span| span.kind == kind && span.until_ns.is_none() && span.text == text;
        if let Some(number) = self.spans.iter().rposition(is_wanted) {
            self.spans[number].until_ns = Some(at.at_ns);
            self.push(at, What::Ends(number));
        }
    }
}

impl MessageKind {
    pub fn of(message: &PeerMessage) -> MessageKind {
        use MessageType::*;
        match message {
            PeerMessage::Raft(message) => match message.get_msg_type() {
                MsgRequestVote | MsgRequestVoteResponse | MsgRequestPreVote | MsgRequestPreVoteResponse => {
                    MessageKind::Vote
                }
                MsgAppend | MsgAppendResponse => MessageKind::Append,
                MsgHeartbeat | MsgHeartbeatResponse => MessageKind::Heartbeat,
                MsgSnapshot => MessageKind::Snapshot,
                _ => MessageKind::Other,
            },
            PeerMessage::Forward { .. } => MessageKind::Forward,
            PeerMessage::Request { .. } | PeerMessage::Response { .. } => MessageKind::Request,
            PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotAck { .. } => MessageKind::Snapshot,
            PeerMessage::Ping | PeerMessage::StateVersion { .. } | PeerMessage::Release { .. } => {
                MessageKind::Other
            }
        }
    }
}
