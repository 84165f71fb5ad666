//! Describes a scripted run in a few lines: leaders, partitions, responses to clients, and the final state.

use holdfast_scenarios::is_unknown;

use raft::StateRole;

use crate::explain::events::{Event, merge};
use holdfast_sim::describe;
use holdfast_sim::history::{History, Op};
use holdfast_sim::record::{Class, MemberState, Record, SpanKind, What};
use holdfast_sim::world::RunOutput;

/// A request that takes longer has two lines: one when it is sent, one when its response arrives.
const LONG_NS: u64 = 500_000_000;

/// Describes a recorded run.
pub fn describe_run(output: &RunOutput) -> Vec<String> {
    let Some(record) = &output.record else { return Vec::new() };
    let mut writer = EventWriter::new(record, &output.history);
    for timed in merge(output, None) {
        writer.take(timed.at.at_ns, timed.event);
    }
    writer.end();
    writer.lines
}

pub struct EventWriter<'a> {
    pub record: &'a Record,
    pub history: &'a History,
    states: Vec<Option<&'a MemberState>>,
    /// Requests whose clients have timed out.
    timed_out_ops: Vec<u32>,
    pub lines: Vec<String>,
}

impl<'a> EventWriter<'a> {
    pub fn new(record: &'a Record, history: &'a History) -> EventWriter<'a> {
        let states = vec![None; record.members.len()];
        EventWriter { record, history, states, timed_out_ops: Vec::new(), lines: Vec::new() }
    }

    /// The last recorded state of a member, if it is running.
    pub fn state_of(&self, m: usize) -> Option<&'a MemberState> {
        self.states[m]
    }

    fn add_line(&mut self, at_ns: u64, text: &str) {
        self.lines.push(format!("{:>9.3} s  {text}", at_ns as f64 / 1e9));
    }

    pub fn take(&mut self, at_ns: u64, event: Event) {
        match event {
            Event::Frame(number) => self.frame(at_ns, &self.record.frames[number].what),
            Event::Call(op) => {
                let op = &self.history.ops[op];
                if self.is_shown(op) && !is_short(op) {
                    self.add_line(
                        at_ns,
                        &format!("request to m{}: {}", op.member, describe::request(&op.request)),
                    );
                }
            }
            Event::Answered(number) => {
                let op = &self.history.ops[number];
                if self.is_shown(op) && !self.timed_out_ops.contains(&(number as u32)) {
                    self.write_response(at_ns, op);
                }
            }
            Event::Arrived(_) | Event::StreamMessage(..) | Event::CheckFailed => {}
        }
    }

    /// Whether a request has lines of its own. Those of the final reads are summarized at the end.
    fn is_shown(&self, op: &Op) -> bool {
        op.call < self.history.recovery_since
    }

    fn write_response(&mut self, at_ns: u64, op: &Op) {
        let Some(response) = &op.response else { return };
        let revision = response.revision().map_or(String::new(), |revision| format!(", revision {revision}"));
        let request = describe::request(&op.request);
        let result = describe::response(&response.result);
        let note = match &response.result {
            Err(status) if is_unknown(*status) => ". It may have taken effect or not",
            _ => "",
        };
        self.add_line(at_ns, &format!("m{} answers {request}: {result}{revision}{note}", op.member));
    }

    fn frame(&mut self, at_ns: u64, what: &'a What) {
        match what {
            What::MemberState(state) => self.member_state(at_ns, state),
            What::Begins(span) => {
                let span = &self.record.spans[*span];
                match (span.kind, span.text.split_once(": ")) {
                    (SpanKind::Cut, Some((_, parts))) => {
                        self.add_line(at_ns, &format!("network partition: {parts}"))
                    }
                    _ => self.add_line(at_ns, &span.text),
                }
            }
            What::Ends(_) => self.add_line(at_ns, "the partition ends"),
            What::Note(note) if note.class == Class::Phase => match note.text.as_str() {
                "recovery" => {
                    self.add_line(at_ns, "recovery: the faults end, and the cluster must make progress")
                }
                _ => self.add_line(at_ns, "final reads: every member must return all data"),
            },
            What::Note(note) if note.class == Class::Crash => {
                self.states[note.member.expect("the note names a member")] = None;
                self.note(at_ns, &note.text);
            }
            What::Note(note) if is_shown(&note.text) => self.add_line(at_ns, &note.text),
            What::ClientTimeout(number) => {
                let op = &self.history.ops[*number as usize];
                if self.is_shown(op) {
                    self.timed_out_ops.push(*number);
                    let request = describe::request(&op.request);
                    self.add_line(
                        at_ns,
                        &format!("m{} does not answer {request} before the client's timeout", op.member),
                    );
                }
            }
            _ => {}
        }
    }

    /// Adds a line, or merges it into the previous one if the same happens to several members at one moment.
    fn note(&mut self, at_ns: u64, text: &str) {
        let without_name = text.split_once(' ').map_or(text, |(_, rest)| rest);
        let all = format!("{:>9.3} s  every member {without_name}", at_ns as f64 / 1e9);
        let is_same = |line: &String| *line == all || line.ends_with(&format!("s  m0 {without_name}"));
        match self.lines.last_mut().filter(|line| is_same(line)) {
            Some(line) => *line = all,
            None => self.add_line(at_ns, text),
        }
    }

    fn member_state(&mut self, at_ns: u64, state: &'a MemberState) {
        let m = state.member;
        let before = self.states[m].replace(state);
        let led = before.is_some_and(|before| before.role == StateRole::Leader);
        let leads = state.role == StateRole::Leader;
        let term = state.term;
        if leads && !led {
            let others = self.states.iter().flatten();
            let others: Vec<String> = others
                .filter(|other| other.member != m && other.role == StateRole::Leader)
                .map(|other| {
                    format!("; m{} still considers itself the leader of term {}", other.member, other.term)
                })
                .collect();
            self.add_line(at_ns, &format!("m{m} leads in term {term}{}", others.concat()));
        } else if led && !leads {
            let why = match before.is_some_and(|before| before.term < term) {
                true => format!("learns of term {term}"),
                false => "has received nothing from a majority for an election timeout".to_owned(),
            };
            self.add_line(at_ns, &format!("m{m} {why} and steps down"));
        }
        let follows = state.leader.filter(|leader| !leads && *leader != m);
        if let (Some(leader), Some(before)) = (follows, before)
            && before.leader != follows
            && before.term < term
            && before.term > 1
        {
            self.add_line(at_ns, &format!("m{m} follows m{leader} in term {term}"));
        }
    }

    fn end(&mut self) {
        let final_ops: Vec<&Op> = self.history.ops.iter().filter(|op| !self.is_shown(op)).collect();
        let answered = final_ops.iter().filter(|op| op.response.is_some()).count();
        let end_ns = self.history.end.at_ns;
        self.add_line(
            end_ns,
            &format!("{answered} of {} final requests are answered, on every member", final_ops.len()),
        );
        let at = |state: &MemberState| (state.applied, state.revision, state.term);
        let states: Vec<_> = self.states.iter().flatten().map(|state| at(state)).collect();
        if let Some(((applied, revision, term), rest)) = states.split_first()
            && rest.iter().all(|other| *other == (*applied, *revision, *term))
            && let Some(digest) = self.history.digests.iter().rfind(|digest| digest.applied == *applied)
        {
            let (count, hash) = (states.len(), digest.hash);
            let text = format!(
                "all {count} members have applied entry {applied}: revision {revision}, state hash {hash:016x}"
            );
            self.add_line(end_ns, &text);
        }
    }
}

/// Whether an event that a node reports has a line of its own.
fn is_shown(text: &str) -> bool {
    text.contains("overwrites its log") || text.contains("installs the snapshot")
}

fn is_short(op: &Op) -> bool {
    op.response.as_ref().is_some_and(|response| response.at.at_ns - op.call.at_ns < LONG_NS)
}
