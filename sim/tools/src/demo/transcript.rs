//! A transcript of a scripted run: all events in order, without times and other numbers that change easily.
//!
//! Tests compare it with a stored text, so that the effect of a change on the protocol becomes visible.

use holdfast_scenarios::{Action, FilterAction, MemberGroup, MemberRef, MessageFilter};

use crate::explain::events::{Event, merge};
use crate::story::EventWriter;
use holdfast_sim::describe;
use holdfast_sim::history::StreamMessage;
use holdfast_sim::record::{Class, DeliveryResult, MessageRecord, What};
use holdfast_sim::world::RunOutput;

/// The lines of a recorded run up to the recovery phase. Equal lines in a row become one.
pub fn transcript(output: &RunOutput) -> Vec<String> {
    let Some(record) = &output.record else { return Vec::new() };
    let mut writer = TranscriptWriter {
        writer: EventWriter::new(record, &output.history),
        filters: Vec::new(),
        held: Vec::new(),
        lines: Vec::new(),
    };
    let mut actions = output.performed.done.iter().peekable();
    let recovery_since = output.history.recovery_since;
    for timed in merge(output, None).into_iter().filter(|timed| timed.at < recovery_since) {
        while let Some(action) = actions.next_if(|action| action.at.seq <= timed.at.seq) {
            writer.action(action.name.as_deref(), &action.action);
        }
        writer.take(timed.at.at_ns, timed.event);
    }
    writer.lines.iter().map(Line::to_text).collect()
}

struct TranscriptWriter<'a> {
    writer: EventWriter<'a>,
    /// The message filters of the script, each with its name and the description of its messages.
    filters: Vec<(String, String)>,
    /// The lines about held messages since the last action on a message filter.
    held: Vec<String>,
    lines: Vec<Line>,
}

/// A line, and how often it was repeated.
struct Line {
    text: String,
    /// The revision at the end of the line, for the first and the last repetition.
    revisions: Option<(String, String)>,
    times: u32,
}

impl Line {
    fn to_text(&self) -> String {
        let Line { text, revisions, times } = self;
        let revision = match revisions {
            Some((first, last)) if first != last => format!(", revisions {first} to {last}"),
            Some((first, _)) => format!(", revision {first}"),
            None => String::new(),
        };
        let times = if *times > 1 { format!(" ({times} times)") } else { String::new() };
        format!("{text}{revision}{times}")
    }
}

impl TranscriptWriter<'_> {
    fn add_line(&mut self, whole: &str) {
        let (text, revision) = match whole.rsplit_once(", revision ") {
            Some((text, revision)) => (text, Some(revision.to_owned())),
            None => (whole, None),
        };
        if let Some(last) = self.lines.last_mut().filter(|last| last.text == text) {
            last.times += 1;
            match (&mut last.revisions, revision) {
                (Some((_, until)), Some(revision)) => *until = revision,
                (revisions, revision) => *revisions = revision.map(|at| (at.clone(), at)),
            }
            return;
        }
        let revisions = revision.map(|at| (at.clone(), at));
        self.lines.push(Line { text: text.to_owned(), revisions, times: 1 });
    }

    fn take(&mut self, at_ns: u64, event: Event) {
        match event {
            Event::Frame(number) => self.frame(number),
            Event::StreamMessage(stream, index) => {
                let stream = &self.writer.history.streams[stream];
                let (m, message) = (stream.member, &stream.messages[index].1);
                match message {
                    StreamMessage::Op(holdfast_core::boundary::StreamOp::Credit { .. }) => {}
                    StreamMessage::Op(_) => self
                        .add_line(&format!("watch request to m{m}: {}", describe::stream_message(message))),
                    StreamMessage::Delivered(..) => self
                        .add_line(&format!("watch response of m{m}: {}", describe::stream_message(message))),
                }
            }
            _ => {}
        }
        self.writer.take(at_ns, event);
        for line in std::mem::take(&mut self.writer.lines) {
            // Log indexes are left out, since they change with every version of the program.
            let text = line.get(TIME_COLUMNS..).unwrap_or_default();
            let text = text.split_once(" at entry ").map_or(text, |(text, _)| text);
            let text = text.split_once(" from entry ").map_or(text, |(text, _)| text);
            self.add_line(text);
        }
    }

    fn frame(&mut self, number: usize) {
        match &self.writer.record.frames[number].what {
            What::MemberState(state) => {
                let before = self.writer.state_of(state.member);
                let is_new =
                    before.is_none_or(|before| (before.term, before.vote) != (state.term, state.vote));
                if let Some(vote) = state.vote.filter(|vote| is_new && *vote != state.member)
                    && before.is_some()
                {
                    self.add_line(&format!("m{} votes for m{vote} in term {}", state.member, state.term));
                }
            }
            What::Sent(message) => {
                let message = self.writer.record.sent_messages[*message].clone();
                self.message(&message);
            }
            What::Note(note)
                if note.class == Class::Start && !note.text.ends_with("the state at entry 0") =>
            {
                let m = note.member.expect("the note names a member");
                self.add_line(&match note.text.contains("starts process run") {
                    true => format!("m{m} restarts"),
                    false => format!("m{m} refuses to start"),
                });
            }
            What::Note(note) if note.class == Class::Disk => {
                let m = note.member.expect("the note names a member");
                let kinds = [
                    ("flips", "a bit flips"),
                    ("was lost", "a write was lost"),
                    ("was misplaced", "a write was misplaced"),
                ];
                let kind = kinds.iter().find(|(fragment, _)| note.text.contains(fragment));
                let what = kind.map_or("an operation fails", |(_, what)| what);
                self.add_line(&format!("on the disk of m{m} {what}"));
            }
            _ => {}
        }
    }

    /// Adds a line for a message that a script holds, once for each kind and link until the next action on a filter.
    /// Dropped messages have no lines, since the line of the filter describes them.
    fn message(&mut self, message: &MessageRecord) {
        if message.result != DeliveryResult::Held {
            return;
        }
        let kind = message.text.split([' ', '(', ':']).next().unwrap_or_default();
        let text = format!("m{} => m{} {kind} is held", message.from, message.to);
        if !self.held.contains(&text) {
            self.add_line(&text);
            self.held.push(text);
        }
    }

    fn action(&mut self, name: Option<&str>, action: &Action) {
        let messages_of = |writer: &TranscriptWriter, name: &str| {
            let filter = writer.filters.iter().find(|(filter, _)| filter == name);
            filter.map_or("messages".to_owned(), |(_, messages)| messages.clone())
        };
        let text = match action {
            Action::Filter { action, filter } => {
                let messages = describe(filter);
                self.filters.push((name.unwrap_or_default().to_owned(), messages.clone()));
                let verb = match action {
                    FilterAction::Hold => "held",
                    FilterAction::Copy => "copied",
                    FilterAction::Drop => "dropped",
                };
                format!("{messages} are {verb} from now on")
            }
            Action::Release { name, count: u64::MAX, .. } => {
                format!("all held {} are released", messages_of(self, name))
            }
            Action::Release { name, count, .. } => {
                format!("the first {count} of the held {} are released", messages_of(self, name))
            }
            Action::Heal(Some(name)) if name.starts_with("filter") => {
                format!("{} are delivered normally again", messages_of(self, name))
            }
            Action::Heal(None) if !self.filters.is_empty() => {
                "all messages are delivered normally again".to_owned()
            }
            Action::Clock { member: MemberRef::Number(m), rate } => {
                format!("the clock of m{m} runs at {rate}")
            }
            Action::WallClock { member: MemberRef::Number(m), ahead_s } if *ahead_s != 0 => {
                format!("the wall clock of m{m} is {ahead_s} s ahead")
            }
            _ => return,
        };
        self.held.clear();
        self.add_line(&text);
    }
}

/// Width of the time at the beginning of a line.
const TIME_COLUMNS: usize = 13;

fn describe(filter: &MessageFilter) -> String {
    let MessageFilter { kind, from, to, .. } = filter;
    let side = |preposition: &str, group: &Option<MemberGroup>| match group {
        Some(MemberGroup::Of(members)) => {
            let members: Vec<String> = members.iter().map(describe::member).collect();
            format!(" {preposition} {}", members.join(" "))
        }
        _ => String::new(),
    };
    format!("{} messages{}{}", kind.unwrap_or("all"), side("from", from), side("to", to))
}
