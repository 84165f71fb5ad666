//! Puts a recorded run into sentences. Stories, pages and transcripts select them by topic, and lay them out.

mod unrecorded;

use std::collections::BTreeSet;

use holdfast_core::boundary::StreamOp;
use holdfast_scenarios::{Action, LinkFault, MemberGroup, MemberNames, is_unknown};
use holdfast_sim::checks::history::matching::goes_through_log;
use holdfast_sim::describe;
use holdfast_sim::history::{History, Moment, Op, StreamMessage};
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::record::{Class, DeliveryResult, MemberState, MessageRecord, Note, Record, SpanKind, What};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::recorded_plan::PerformedAction;
use raft::StateRole;

use crate::explain::events::{Event, merge};
use crate::faults::{self, filtered_messages};

/// A request that takes longer has two sentences: one when it is sent, one when its response arrives.
const LONG_NS: u64 = 500_000_000;

/// An event of a run in words.
pub struct Sentence {
    pub at: Moment,
    pub topic: Topic,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// Leaders, snapshots, partitions, pauses, and the phases and the end of the run.
    Cluster,
    Crash,
    /// Starts of processes and faults of disks, with their details.
    Machine,
    /// The faults that have no other topic, and their ends.
    Fault,
    /// Votes and watch messages, and starts and faults of disks without details.
    Protocol,
    /// The request of a step, or its result.
    Request,
    /// The same for a client of a workload.
    RandomRequest,
    /// How many requests during the faults have succeeded.
    RequestCount,
    Expiry,
    /// What becomes of a write whose client receives no result.
    Fate,
}

/// All sentences about a run, in order. A run without a record has none.
pub fn narrate(output: &RunOutput) -> Vec<Sentence> {
    let Some(record) = &output.record else { return Vec::new() };
    let client_of = |op: usize| output.history.ops[op].client;
    let mut narrator = Narrator {
        output,
        names: &output.plan.names,
        record,
        history: &output.history,
        now: Moment::default(),
        states: vec![None; record.members.len()],
        timed_out_ops: Vec::new(),
        filters: Vec::new(),
        held: Vec::new(),
        has_full_disk: false,
        link_faults: Vec::new(),
        of_steps: match output.small_world {
            Some(_) => output.script_clients.clone(),
            None => output.performed.steps.iter().filter_map(|step| step.op).map(client_of).collect(),
        },
        of_holders: output
            .holders
            .iter()
            .flat_map(|holder| holder.ops.iter().copied())
            .map(client_of)
            .collect(),
        sentences: Vec::new(),
    };
    let mut actions = output.performed.done.iter().peekable();
    for timed in merge(output, None) {
        while let Some(action) = actions.next_if(|action| action.at.seq <= timed.at.seq) {
            narrator.action(action);
        }
        narrator.now = timed.at;
        narrator.event(timed.event);
    }
    actions.for_each(|action| narrator.action(action));
    narrator.sentences.extend(unrecorded::sentences(output));
    narrator.sentences.sort_by_key(|sentence| sentence.at.at_ns);

    narrator.now = output.history.end;
    narrator.request_count();
    if output.failed.is_none() {
        narrator.final_state();
    }
    narrator.sentences
}

struct Narrator<'a> {
    output: &'a RunOutput,
    names: &'a MemberNames,
    record: &'a Record,
    history: &'a History,
    now: Moment,
    /// The last recorded state of each member that is running.
    states: Vec<Option<&'a MemberState>>,
    timed_out_ops: Vec<usize>,
    /// The message filters of the script, each with its name and the description of its messages.
    filters: Vec<(String, String)>,
    /// The texts about held messages since the last action on a message filter.
    held: Vec<String>,
    has_full_disk: bool,
    /// The faults of single links that have not ended.
    link_faults: Vec<&'a PerformedAction>,
    /// The numbers of clients.
    of_steps: BTreeSet<u32>,
    of_holders: BTreeSet<u32>,
    sentences: Vec<Sentence>,
}

impl<'a> Narrator<'a> {
    fn add(&mut self, topic: Topic, text: impl Into<String>) {
        self.sentences.push(Sentence { at: self.now, topic, text: text.into() });
    }

    fn is_during_faults(&self, at: Moment) -> bool {
        at < self.history.recovery_since
    }

    /// Adds a sentence about a request, unless it is that of a holder or one of the final reads.
    fn add_request(&mut self, op: &Op, text: String) {
        if self.is_during_faults(op.call) && !self.of_holders.contains(&op.client) {
            self.add(
                if self.of_steps.contains(&op.client) { Topic::Request } else { Topic::RandomRequest },
                text,
            );
        }
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Frame(number) => self.frame(&self.record.frames[number].what),
            Event::Call(op) => self.call(&self.history.ops[op]),
            Event::Answered(op) if !self.timed_out_ops.contains(&op) => self.response(&self.history.ops[op]),
            Event::StreamMessage(stream, index) => {
                let stream = &self.history.streams[stream];
                self.stream_message(stream.member, &stream.messages[index].1);
            }
            Event::Answered(_) | Event::Arrived(_) | Event::CheckFailed => {}
        }
    }

    fn call(&mut self, op: &Op) {
        if op.response.as_ref().is_none_or(|response| response.at.at_ns - op.call.at_ns >= LONG_NS) {
            self.add_request(
                op,
                format!("request to {}: {}", self.names.of(op.member), describe::request(&op.request)),
            );
        }
    }

    fn response(&mut self, op: &Op) {
        let Some(response) = &op.response else { return };
        let revision = response
            .revision()
            .filter(|revision| *revision > 0)
            .map_or(String::new(), |revision| format!(", revision {revision}"));
        let request = describe::request(&op.request);
        let result = describe::response(&response.result);
        let note = match &response.result {
            Err(status) if is_unknown(*status) && goes_through_log(&op.request) => {
                ". It may have taken effect or not"
            }
            _ => "",
        };
        self.add_request(
            op,
            format!("{} answers {request}: {result}{revision}{note}", self.names.of(op.member)),
        );
    }

    fn timeout(&mut self, number: usize) {
        self.timed_out_ops.push(number);
        let op = &self.history.ops[number];
        let request = describe::request(&op.request);
        self.add_request(
            op,
            format!("{} does not answer {request} before the client's timeout", self.names.of(op.member)),
        );
    }

    fn stream_message(&mut self, m: usize, message: &StreamMessage) {
        let direction = match message {
            StreamMessage::Op(StreamOp::Credit { .. }) => return,
            StreamMessage::Op(_) => "request to",
            StreamMessage::Delivered(..) => "response of",
        };
        self.add(
            Topic::Protocol,
            format!("watch {direction} {m}: {}", describe::stream_message(message), m = self.names.of(m)),
        );
    }

    fn frame(&mut self, what: &'a What) {
        match what {
            What::MemberState(state) => self.member_state(state),
            What::Sent(message) => self.message(&self.record.sent_messages[*message]),
            What::Begins(span) => {
                let span = &self.record.spans[*span];
                let text = match (span.kind, span.text.split_once(": ")) {
                    (SpanKind::Cut, Some((_, parts))) => format!("network partition: {parts}"),
                    _ => span.text.clone(),
                };
                self.add(Topic::Cluster, text);
            }
            What::Ends(_) => self.add(Topic::Cluster, "the partition ends"),
            What::Committed { index, .. } if self.is_during_faults(self.now) => {
                if let ModelCommand::Expire { id, .. } = self.history.log[*index as usize - 1].command {
                    self.add(Topic::Expiry, format!("lease {:x} expires", id.0));
                }
            }
            What::Note(note) => self.note(note),
            What::ClientTimeout(op) => self.timeout(*op as usize),
            What::ResponseLost(op) => {
                let op = &self.history.ops[*op as usize];
                self.add_request(op, format!("the response to {} is lost", describe::request(&op.request)));
            }
            What::Committed { .. } | What::Ended(_) => {}
        }
    }

    fn note(&mut self, Note { member, class, text }: &Note) {
        match (class, *member) {
            (Class::Phase, _) if text == "recovery" => {
                self.add(Topic::Cluster, "recovery: the faults end, and the cluster must make progress");
            }
            (Class::Phase, _) => self.add(Topic::Cluster, "final reads: every member must return all data"),
            (Class::Script, _) => self.add(Topic::Fault, text),
            (Class::Fork, _) => self.add(Topic::Cluster, text),
            (Class::Crash, Some(m)) => {
                self.states[m] = None;
                self.add(Topic::Crash, text);
            }
            (Class::Start, Some(m))
                if self.is_during_faults(self.now) || self.output.small_world.is_some() =>
            {
                self.start(m, text);
            }
            (Class::Disk, Some(m)) if self.is_during_faults(self.now) => self.disk_fault(m, text),
            _ if text.contains("overwrites its log") || text.contains("installs the snapshot") => {
                self.add(Topic::Cluster, text);
            }
            _ => {}
        }
    }

    fn start(&mut self, m: usize, text: &str) {
        let started = text.split_once(" process run ").map(|(started, _)| started);
        if self.now.at_ns > 0 {
            self.add(Topic::Machine, started.unwrap_or(text));
        }
        if !text.ends_with("the state at entry 0") {
            let verb = if started.is_some() { "restarts" } else { "refuses to start" };
            self.add(Topic::Protocol, format!("{m} {verb}", m = self.names.of(m)));
        }
    }

    fn disk_fault(&mut self, m: usize, text: &str) {
        self.add(Topic::Machine, text);
        let kinds = [
            ("flips", "a bit flips"),
            ("was lost", "a write was lost"),
            ("was misplaced", "a write was misplaced"),
        ];
        let kind = kinds.iter().find(|(fragment, _)| text.contains(fragment));
        let what = kind.map_or("an operation fails", |(_, what)| what);
        self.add(Topic::Protocol, format!("on the disk of {m} {what}", m = self.names.of(m)));
    }

    fn member_state(&mut self, state: &'a MemberState) {
        let m = state.member;
        let before = self.states[m].replace(state);
        if before.is_some_and(|before| (before.term, before.vote) != (state.term, state.vote))
            && let Some(vote) = state.vote.filter(|vote| *vote != m)
        {
            self.add(
                Topic::Protocol,
                format!(
                    "{m} votes for {vote} in term {}",
                    state.term,
                    m = self.names.of(m),
                    vote = self.names.of(vote)
                ),
            );
        }
        let led = before.is_some_and(|before| before.role == StateRole::Leader);
        let leads = state.role == StateRole::Leader;
        let term = state.term;
        if leads && !led {
            let others = self.states.iter().flatten();
            let others: Vec<String> = others
                .filter(|other| other.member != m && other.role == StateRole::Leader)
                .map(|other| {
                    format!(
                        "; {} still considers itself the leader of term {}",
                        self.names.of(other.member),
                        other.term
                    )
                })
                .collect();
            self.add(
                Topic::Cluster,
                format!("{m} leads in term {term}{}", others.concat(), m = self.names.of(m)),
            );
        } else if led && !leads {
            let why = if before.is_some_and(|before| before.term < term) {
                format!("learns of term {term}")
            } else {
                "has received nothing from a majority for an election timeout".to_owned()
            };
            self.add(Topic::Cluster, format!("{m} {why} and steps down", m = self.names.of(m)));
        }
        let follows = state.leader.filter(|leader| !leads && *leader != m);
        if let (Some(leader), Some(before)) = (follows, before)
            && before.leader != follows
            && before.term < term
            && before.term > 1
        {
            self.add(
                Topic::Cluster,
                format!(
                    "{m} follows {leader} in term {term}",
                    m = self.names.of(m),
                    leader = self.names.of(leader)
                ),
            );
        }
    }

    /// Describes a message that a script holds, once for each kind and link until the next action on a filter.
    /// Dropped messages are left out, since the sentence about the filter describes them.
    fn message(&mut self, message: &MessageRecord) {
        if message.result != DeliveryResult::Held {
            return;
        }
        let kind = message.text.split(['(', ':']).next().unwrap_or_default();
        let text = format!("{} => {} {kind} is held", self.names.of(message.from), self.names.of(message.to));
        if !self.held.contains(&text) {
            self.add(Topic::Protocol, text.clone());
            self.held.push(text);
        }
    }

    fn action(&mut self, performed: &'a PerformedAction) {
        let PerformedAction { at, name, action, .. } = performed;
        if let Action::Filter { filter, .. } = action {
            self.filters.push((name.clone().unwrap_or_default(), filtered_messages(self.names, filter)));
        }
        self.has_full_disk |= matches!(action, Action::FillDisk(_));

        self.now = *at;
        if *action == Action::Heal(None) && std::mem::take(&mut self.has_full_disk) {
            self.add(Topic::Fault, "all disks have space again");
        }

        self.follow_links(performed);

        let messages_of = |name: &str| {
            let filter = self.filters.iter().find(|(filter, _)| filter == name);
            filter.map_or("messages".to_owned(), |(_, messages)| messages.clone())
        };
        let text = match action {
            Action::Release { name, count: u64::MAX, .. } => {
                format!("all held {} are released", messages_of(name))
            }
            Action::Release { name, count, .. } => {
                format!("the first {count} of the held {} are released", messages_of(name))
            }
            Action::Heal(Some(name)) if name.starts_with("filter") => {
                format!("{} are delivered normally again", messages_of(name))
            }
            Action::Heal(None) if !self.filters.is_empty() => {
                "all messages are delivered normally again".to_owned()
            }
            Action::Start(_) => return,
            _ if action.as_holder_fault().is_some() => {
                faults::describe(action, self.output).expect("it is a fault")
            }
            // The record has these, with their details.
            Action::CutLinks(_) | Action::CutClients(_) | Action::Clog { .. } | Action::Pause { .. } => {
                return;
            }
            Action::Crash { .. } | Action::CrashAfter { .. } | Action::ChangeRelease { .. } => return,
            Action::Damage { .. } | Action::Mishandle { .. } => return,
            _ => match faults::describe(action, self.output) {
                Some(text) => text,
                None => return,
            },
        };
        self.held.clear();
        self.add(Topic::Fault, text);
    }

    fn follow_links(&mut self, performed: &'a PerformedAction) {
        match &performed.action {
            Action::Cut { .. } | Action::Impair { .. } => self.link_faults.push(performed),
            Action::Heal(healed) => {
                let is_ended = |fault: &mut &PerformedAction| {
                    healed.as_ref().is_none_or(|name| faults::is_healed_by(fault, name))
                };
                for fault in self.link_faults.extract_if(.., is_ended).collect::<Vec<_>>() {
                    self.add(Topic::Fault, self.repair_text(&fault.action));
                }
            }
            _ => {}
        }
    }

    fn repair_text(&self, fault: &Action) -> String {
        let group = |members| describe::group(self.names, members);
        match fault {
            Action::Impair { from, to, fault, .. } => {
                let kind = if matches!(fault, LinkFault::Loss(_)) { "loss" } else { "delay" };
                format!("the {kind} between {} and {} ends", group(from), group(to))
            }
            _ => {
                let link = fault.holder_link().expect("a partition among members has links instead of sides");
                let members = if matches!(link.members, MemberGroup::Of(_)) {
                    group(link.members)
                } else {
                    "the members".to_owned()
                };
                format!("{} reaches {members} again", link.holder.escape_debug())
            }
        }
    }

    fn request_count(&mut self) {
        let ops: Vec<&Op> = self.history.ops.iter().filter(|op| self.is_during_faults(op.call)).collect();
        let successes =
            ops.iter().filter(|op| op.response.as_ref().is_some_and(|it| it.result.is_ok())).count();
        let text = format!("{successes} of {} requests during the faults have succeeded", ops.len());
        self.add(Topic::RequestCount, text);
    }

    fn final_state(&mut self) {
        let ops: Vec<&Op> = self.history.ops.iter().filter(|op| !self.is_during_faults(op.call)).collect();
        let answered = ops.iter().filter(|op| op.response.is_some()).count();
        if !ops.is_empty() {
            let text = format!("{answered} of {} final requests are answered, on every member", ops.len());
            self.add(Topic::Cluster, text);
        }
        let at = |state: &MemberState| (state.applied, state.revision, state.term);
        let states: Vec<_> = self.states.iter().flatten().map(|state| at(state)).collect();
        if let Some(((applied, revision, term), rest)) = states.split_first()
            && rest.iter().all(|other| *other == (*applied, *revision, *term))
            && let Some(digest) = self.history.digests.iter().rfind(|digest| digest.applied == *applied)
        {
            let count = states.len();
            let hash = digest.hash;
            let text = format!(
                "all {count} members have applied entry {applied}: revision {revision}, state hash {hash:016x}"
            );
            self.add(Topic::Cluster, text);
        }
    }
}
