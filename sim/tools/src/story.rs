//! Describes a run in a few lines: leaders, faults, responses to clients, and the final state.

use holdfast_scenarios::{FlushFault, is_unknown};
use raft::StateRole;

use crate::explain::events::{Event, merge};
use holdfast_sim::describe;
use holdfast_sim::history::{History, Op};
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::record::{Class, MemberState, Record, SpanKind, What};
use holdfast_sim::world::RunOutput;

/// A request that takes longer has two lines: one when it is sent, one when its response arrives.
const LONG_NS: u64 = 500_000_000;

/// If clients send more requests during the faults, the story only counts them.
const REQUESTS_MAX: usize = 100;

/// Describes a recorded run. That of an incident begins at its time 0.
pub fn describe_run(output: &RunOutput) -> Vec<String> {
    let Some(record) = &output.record else { return Vec::new() };
    let mut writer = EventWriter::new(record, &output.history);
    let requests: Vec<&Op> = output.history.ops.iter().filter(|op| writer.is_shown(op)).collect();
    let has_few_requests = requests.len() <= REQUESTS_MAX;
    writer.zero_ns = output.plan.duration.lead_in_ns;
    let mut stalls = long_stalls(output).into_iter().peekable();
    for timed in merge(output, None) {
        while let Some((at_ns, text)) = stalls.next_if(|(at_ns, _)| *at_ns <= timed.at.at_ns) {
            writer.add_line(at_ns, &text);
        }
        let what =
            if let Event::Frame(number) = timed.event { Some(&record.frames[number].what) } else { None };
        if let Some(what) = what.filter(|_| timed.at < output.history.recovery_since) {
            writer.consequence(timed.at.at_ns, what, has_few_requests);
        }
        if has_few_requests || what.is_some_and(|what| !matches!(what, What::ClientTimeout(_))) {
            writer.take(timed.at.at_ns, timed.event);
        }
    }
    if !has_few_requests {
        let successes = requests.iter().filter(|op| op.response.as_ref().is_some_and(|it| it.result.is_ok()));
        let text =
            format!("{} of {} requests during the faults have succeeded", successes.count(), requests.len());
        writer.add_line(output.history.end.at_ns, &text);
    }
    if output.failed.is_none() {
        writer.end();
    }
    writer.lines
}

/// The lines about flushes that have taken long, by their times.
fn long_stalls(output: &RunOutput) -> Vec<(u64, String)> {
    let faults =
        output.flush_faults.iter().enumerate().flat_map(|(m, faults)| faults.iter().map(move |it| (m, it)));
    let stalls = faults.filter_map(|(m, (occurrence, fault))| match fault {
        FlushFault::Stall(lasts_ns @ LONG_NS..) => {
            Some((occurrence.at_ns, format!("the disk of m{m} stalls for {:.3} s", *lasts_ns as f64 / 1e9)))
        }
        _ => None,
    });
    let mut stalls: Vec<(u64, String)> = stalls.collect();
    stalls.sort();
    stalls
}

pub struct EventWriter<'a> {
    pub record: &'a Record,
    pub history: &'a History,
    states: Vec<Option<&'a MemberState>>,
    /// Requests whose clients have timed out.
    timed_out_ops: Vec<u32>,
    /// The time of the run from which the times of the lines count. Earlier events have no lines.
    zero_ns: u64,
    pub lines: Vec<String>,
}

impl<'a> EventWriter<'a> {
    pub fn new(record: &'a Record, history: &'a History) -> EventWriter<'a> {
        let states = vec![None; record.members.len()];
        EventWriter { record, history, states, timed_out_ops: Vec::new(), zero_ns: 0, lines: Vec::new() }
    }

    /// The last recorded state of a member, if it is running.
    pub fn state_of(&self, m: usize) -> Option<&'a MemberState> {
        self.states[m]
    }

    fn add_line(&mut self, at_ns: u64, text: &str) {
        if at_ns >= self.zero_ns {
            self.lines.push(self.line(at_ns, text));
        }
    }

    fn line(&self, at_ns: u64, text: &str) -> String {
        format!("{:>9.3} s  {text}", at_ns.saturating_sub(self.zero_ns) as f64 / 1e9)
    }

    /// Adds the line for a restart, a fault of a disk, or an expiry.
    fn consequence(&mut self, at_ns: u64, what: &What, shows_leases: bool) {
        match what {
            What::Note(note) if note.class == Class::Disk => self.add_line(at_ns, &note.text),
            What::Note(note) if note.class == Class::Start && at_ns > 0 => {
                self.add_line(
                    at_ns,
                    &note
                        .text
                        .split_once(" process run ")
                        .map_or(note.text.clone(), |(starts, _)| starts.to_owned()),
                );
            }
            What::Committed { index, .. } if shows_leases => {
                if let ModelCommand::Expire { id, .. } = self.history.log[*index as usize - 1].command {
                    self.add_line(at_ns, &format!("lease {:x} expires", id.0));
                }
            }
            _ => {}
        }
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
        let all = self.line(at_ns, &format!("every member {without_name}"));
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
            let why = if before.is_some_and(|before| before.term < term) {
                format!("learns of term {term}")
            } else {
                "has received nothing from a majority for an election timeout".to_owned()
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
