//! The tables of a page as JSON. Each row is an array, texts are stored by number, times are in ns, and -1 means none.
//!
//! Shape: each table's columns are listed at its function here and in `run.js`, which reads them.

use std::collections::BTreeMap;

use holdfast_scenarios::is_unknown;
use holdfast_sim::describe;
use holdfast_sim::history::{Moment, Op};
use holdfast_sim::record::{
    Class, DeliveryResult, MemberState, MessageKind, MessageRecord, Note, Record, Span, SpanKind, What,
};
use raft::StateRole;
use serde_json::{Value, json};

use super::Subject;
use super::events::{Event, TimedEvent, last_member_states};

/// Texts, each stored once.
#[derive(Default)]
pub struct Texts {
    numbers: BTreeMap<String, usize>,
    pub texts: Vec<String>,
}

impl Texts {
    pub fn number(&mut self, text: String) -> usize {
        if let Some(number) = self.numbers.get(&text) {
            return *number;
        }
        self.numbers.insert(text.clone(), self.texts.len());
        self.texts.push(text);
        self.texts.len() - 1
    }
}

/// Rows that other tables refer to by index.
#[derive(Default)]
struct Table {
    rows: Vec<Value>,
    indexes: BTreeMap<usize, usize>,
}

impl Table {
    /// Index of the row on the page; adds the row if it is not there yet.
    fn row_index(&mut self, number: usize, row: impl FnOnce() -> Value) -> usize {
        *self.indexes.entry(number).or_insert_with(|| {
            self.rows.push(row());
            self.rows.len() - 1
        })
    }
}

/// The tables of one run.
pub struct Tables<'a> {
    subject: &'a Subject<'a>,
    record: &'a Record,
    /// When clients timed out, by op.
    client_timeouts: BTreeMap<usize, Moment>,
    texts: Texts,
    member_states: Table,
    sent_messages: Table,
    ops: Table,
    watch_messages: Vec<Value>,
    notes: Vec<Value>,
    committed: Vec<Value>,
    /// Kind and index of each event, in turn.
    events: Vec<usize>,
}

impl<'a> Tables<'a> {
    pub fn new(subject: &'a Subject<'a>, record: &'a Record) -> Tables<'a> {
        let client_timeouts = record.frames.iter().filter_map(|frame| match frame.what {
            What::ClientTimeout(op) => Some((op as usize, frame.at)),
            _ => None,
        });
        Tables {
            subject,
            record,
            client_timeouts: client_timeouts.collect(),
            texts: Texts::default(),
            member_states: Table::default(),
            sent_messages: Table::default(),
            ops: Table::default(),
            watch_messages: Vec::new(),
            notes: Vec::new(),
            committed: Vec::new(),
            events: Vec::new(),
        }
    }

    /// Writes the events of `window` and everything that they refer to.
    pub fn write(mut self, all: &[TimedEvent], window: std::ops::Range<usize>) -> Value {
        for number in last_member_states(self.record, &all[..window.start]) {
            self.member_state(number);
        }
        let states_before = self.member_states.rows.len();
        for timed in &all[window.clone()] {
            let (kind, index) = self.event(timed);
            self.events.extend([kind, index]);
        }
        let record = self.record;
        let spans: Vec<Value> = record.spans.iter().map(|span| self.span(span)).collect();
        let history = &self.subject.output.history;
        let runs = history.runs.iter();
        let runs: Vec<Value> = runs
            .map(|run| json!([run.member, run.from.at_ns, run.until.map_or(-1, |until| until.at_ns as i64)]))
            .collect();
        let at = |index: usize| all.get(index).map_or(history.end, |timed| timed.at);
        let (from, to) = (at(window.start), at(window.end));
        let members = record.members.iter().map(|id| format!("{id:x}"));
        json!({
            "failure": self.failure(),
            "about": self.subject.about,
            "replay": self.subject.replay,
            "members": members.collect::<Vec<_>>(),
            "names": (0..record.members.len()).map(|m| self.subject.output.plan.names.of(m)).collect::<Value>(),
            "clients": history.ops.iter().map(|op| op.client + 1).max().unwrap_or(0),
            "run": { "end": history.end.at_ns, "turns": history.end.turn, "events": all.len() },
            "window": {
                "from": from.at_ns, "to": to.at_ns, "fromTurn": from.turn, "toTurn": to.turn,
                "before": window.start, "after": all.len() - window.end,
            },
            "kinds": MessageKind::ALL.map(MessageKind::name),
            "deliveryResults": DeliveryResult::ALL.map(DeliveryResult::name),
            "texts": self.texts.texts,
            "processRuns": runs,
            "spans": spans,
            "memberStatesBefore": states_before,
            "memberStates": self.member_states.rows,
            "messages": self.sent_messages.rows,
            "ops": self.ops.rows,
            "watchMessages": self.watch_messages,
            "notes": self.notes,
            "committed": self.committed,
            "events": self.events,
        })
    }

    /// The failed check: its text and time, and the members and the request that it concerns.
    fn failure(&mut self) -> Value {
        let Some(failure) = self.subject.failure else { return Value::Null };
        let at = failure.violation.at;
        let what = &failure.violation.what;
        let ids = self.record.members.iter().enumerate();
        let members: Vec<usize> = ids
            .filter(|(m, id)| {
                names_member(what, &self.subject.output.plan.names.of(*m))
                    || what.contains(&format!("{id:x}"))
            })
            .map(|(m, _)| m)
            .collect();
        let is_concerned = |op: &Op| {
            let answered = op.response.as_ref().map(|response| response.at);
            [Some(op.call), op.arrived, answered].contains(&Some(at))
        };
        let op = self.subject.output.history.ops.iter().position(is_concerned);
        let op = op.map(|number| self.op(number));
        json!({
            "text": failure.to_string(), "check": failure.violation.check, "at": at.at_ns, "turn": at.turn,
            "members": members, "op": op,
        })
    }

    /// Kind and index of an event; `run.js` has the same numbers of kinds.
    fn event(&mut self, timed: &TimedEvent) -> (usize, usize) {
        match timed.event {
            Event::Frame(number) => self.frame(number),
            Event::Call(op) => (9, self.op(op)),
            Event::Arrived(op) => (10, self.op(op)),
            Event::Answered(op) => (11, self.op(op)),
            Event::StreamMessage(stream, index) => (12, self.stream_message(stream, index)),
            Event::CheckFailed => (13, 0),
        }
    }

    fn frame(&mut self, number: usize) -> (usize, usize) {
        let record = self.record;
        let frame = &record.frames[number];
        match &frame.what {
            What::MemberState(_) => (0, self.member_state(number)),
            What::Sent(message) => (1, self.message(*message)),
            What::Ended(message) => (2, self.message(*message)),
            What::Begins(span) => (3, *span),
            What::Ends(span) => (4, *span),
            What::Committed { member, index } => (5, self.committed_entry(frame.at, *member, *index)),
            What::Note(note) => (6, self.note(frame.at, note)),
            What::ClientTimeout(op) => (7, self.op(*op as usize)),
            What::ResponseLost(op) => (8, self.op(*op as usize)),
        }
    }

    /// at, turn, member, role, term, vote, leader, last, durable, committed, applied, revision, compact, leases,
    /// deadline
    fn member_state(&mut self, number: usize) -> usize {
        let frame = &self.record.frames[number];
        let What::MemberState(state) = &frame.what else { unreachable!("the frame has a member's state") };
        let MemberState { member, term, last, durable, committed, applied, .. } = **state;
        let MemberState { revision, compact_revision, leases, .. } = **state;
        let deadline = state.lease_deadline_ns.map_or(-1, |ns| ns as i64);
        let vote = none(state.vote);
        let leader = none(state.leader);
        let role = match state.role {
            StateRole::Follower => 0,
            StateRole::PreCandidate => 1,
            StateRole::Candidate => 2,
            StateRole::Leader => 3,
        };
        let at_ns = frame.at.at_ns;
        let turn = frame.at.turn;
        self.member_states.row_index(number, || {
            json!([
                at_ns,
                turn,
                member,
                role,
                term,
                vote,
                leader,
                last,
                durable,
                committed,
                applied,
                revision,
                compact_revision,
                leases,
                deadline
            ])
        })
    }

    /// from, to, kind, sent, ended, result, flags (1 a copy, 2 late), text
    fn message(&mut self, number: usize) -> usize {
        let MessageRecord { from, to, kind, text, sent_ns, ended_ns, result, is_copy, is_late } =
            &self.record.sent_messages[number];
        let kind = MessageKind::ALL.iter().position(|known| known == kind);
        let result = DeliveryResult::ALL.iter().position(|known| known == result);
        let flags = u8::from(*is_copy) | u8::from(*is_late) << 1;
        let ended = ended_ns.map_or(-1, |ns| ns as i64);
        let texts = &mut self.texts;
        self.sent_messages.row_index(number, || {
            json!([from, to, none(kind), sent_ns, ended, none(result), flags, texts.number(text.clone())])
        })
    }

    /// client, member, call, received, end, outcome (0 none, 1 succeeded, 2 refused, 3 unknown), text, response,
    /// revision
    fn op(&mut self, number: usize) -> usize {
        let history = &self.subject.output.history;
        let op = &history.ops[number];
        let response = op.response.as_ref();
        let outcome = match response.map(|response| &response.result) {
            None => 0,
            Some(Ok(_)) => 1,
            Some(Err(status)) if !is_unknown(*status) => 2,
            Some(Err(_)) => 3,
        };
        let end = response
            .map(|response| response.at)
            .or(self.client_timeouts.get(&number).copied())
            .or(history.runs[op.run].until)
            .map_or(-1, |at| at.at_ns as i64);
        let arrived = op.arrived.map_or(-1, |at| at.at_ns as i64);
        let revision = response.and_then(|response| response.revision()).unwrap_or(-1);
        let texts = &mut self.texts;
        self.ops.row_index(number, || {
            let text = texts.number(describe::request(&op.request));
            let response_text =
                response.map_or(-1, |response| texts.number(describe::response(&response.result)) as i64);
            json!([op.client, op.member, op.call.at_ns, arrived, end, outcome, text, response_text, revision])
        })
    }

    /// at, stream, member, whether the node sent it, text
    fn stream_message(&mut self, stream: usize, index: usize) -> usize {
        let stream_record = &self.subject.output.history.streams[stream];
        let (at, message) = &stream_record.messages[index];
        let is_delivery = matches!(message, holdfast_sim::history::StreamMessage::Delivered(..));
        let text = self.texts.number(describe::stream_message(message));
        self.watch_messages.push(json!([
            at.at_ns,
            stream,
            stream_record.member,
            u8::from(is_delivery),
            text
        ]));
        self.watch_messages.len() - 1
    }

    /// at, turn, member, index, term, text
    fn committed_entry(&mut self, at: Moment, member: usize, index: u64) -> usize {
        let entry = &self.subject.output.history.log[index as usize - 1];
        let text = self.texts.number(describe::command(&entry.command));
        self.committed.push(json!([at.at_ns, at.turn, member, index, entry.term, text]));
        self.committed.len() - 1
    }

    /// at, turn, member, class, text
    fn note(&mut self, at: Moment, note: &Note) -> usize {
        let class = match note.class {
            Class::Crash => 0,
            Class::Start => 1,
            Class::Disk => 2,
            Class::Phase => 3,
            Class::Node | Class::Fork => 4,
            Class::Step | Class::Script => 5,
        };
        let text = self.texts.number(note.text.clone());
        self.notes.push(json!([at.at_ns, at.turn, none(note.member), class, text]));
        self.notes.len() - 1
    }

    /// kind, members, links, text, from, until
    fn span(&mut self, span: &Span) -> Value {
        let kind = match span.kind {
            SpanKind::Cut => 0,
            SpanKind::Clog => 1,
            SpanKind::Pause => 2,
        };
        let text = self.texts.number(span.text.clone());
        let until = span.until_ns.map_or(-1, |ns| ns as i64);
        json!([kind, span.members, span.links, text, span.from_ns, until])
    }
}

fn none(number: Option<usize>) -> i64 {
    number.map_or(-1, |number| number as i64)
}

/// Whether a text contains the name of a member: `m0` is not in `m01`.
fn names_member(text: &str, name: &str) -> bool {
    text.match_indices(name).any(|(at, _)| {
        let before = text[..at].chars().next_back();
        let after = text[at + name.len()..].chars().next();
        !before.is_some_and(char::is_alphanumeric) && !after.is_some_and(char::is_alphanumeric)
    })
}
