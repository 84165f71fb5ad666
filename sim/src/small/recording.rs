//! The record of a small world, from which `story` and `explain` tell its run. The run itself never reads it.

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::boundary::Note;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::storage::wal::Entry;
use holdfast_core::{Response, Status};

use super::SmallWorld;
use super::calls::Call;
use super::cluster::Cluster;
use super::network::Packet;
use crate::checks::Violation;
use crate::describe;
use crate::history::{History, Moment, Op, ProcessRun, RecordedResponse};
use crate::plan::{Plan, Profile};
use crate::record::views::{MemberViews, Role, StatusView};
use crate::record::{
    self, Class, DeliveryResult, MemberState, MessageKind, MessageRecord, Record, Span, SpanKind, What,
    append_frames,
};
use crate::trace::Trace;
use crate::world::RunOutput;
use crate::world::boot::recover_disk;

/// The numbers of the two clients that a record tells apart.
const LOAD_CLIENT: u32 = 0;
pub const SCRIPT_CLIENT: u32 = 1;

#[derive(Default)]
pub struct Recording {
    record: Record,
    history: History,
    /// By machine.
    logs: Vec<Vec<Entry>>,
}

impl Recording {
    pub fn into_output(mut self, world: SmallWorld, seed: u64, failed: Option<Violation>) -> RunOutput {
        self.history.ids = self.record.members.clone();
        if self.history.recovery_since == Moment::default() {
            self.history.recovery_since = self.history.end;
        }

        RunOutput {
            small_world: Some(world),
            history: self.history,
            failed,
            trace: Trace::new(false),
            record: Some(Box::new(self.record)),
            incident: None,
            marks: Default::default(),
            coverage: Default::default(),
            excuses: Default::default(),
            counts: Default::default(),
            plan: Box::new(Plan::draw_sized(seed, Profile::NoFaults, 1)),
            performed: Default::default(),
            holders: Vec::new(),
            forks: Default::default(),
            flush_faults: Vec::new(),
            crash_points: Vec::new(),
        }
    }

    fn last_run_of(&self, m: usize) -> usize {
        self.history.runs.iter().rposition(|run| run.member == m).expect("it has been started")
    }

    fn add_note(&mut self, at: Moment, member: Option<usize>, class: Class, text: String) {
        self.record.push(at, What::Note(record::Note { member, class, text }));
    }
}

impl Cluster {
    /// Enters an event, if the run is recorded.
    fn record<T>(&self, enter: impl FnOnce(&mut Recording, Moment) -> T) -> Option<T> {
        self.transcript.record(self.now_ns, |recording, at| {
            recording.history.end = at;
            recording.record.members = (0..self.members.len()).map(|m| self.id(m)).collect();
            recording.record.views.resize_with(self.members.len(), MemberViews::default);
            recording.logs.resize_with(self.members.len(), Vec::new);
            enter(recording, at)
        })
    }

    /// Tells the trace and the story what the script does.
    pub fn log(&self, text: impl Fn() -> String) {
        self.log_as(None, Class::Script, text);
    }

    pub(super) fn log_as(&self, member: Option<usize>, class: Class, text: impl Fn() -> String) {
        self.trace(&text);
        self.record(|recording, at| recording.add_note(at, member, class, text()));
    }

    /// Tells only the trace.
    pub fn trace(&self, text: impl FnOnce() -> String) {
        self.transcript.line(self.now_ns, text);
    }

    pub(super) fn record_rest(&self) {
        self.trace(|| "the clients leave".to_owned());
        self.record(|recording, at| {
            recording.history.recovery_since = at;
            recording.add_note(at, None, Class::Phase, "recovery".to_owned());
        });
    }

    pub(super) fn record_start(&self, m: usize) {
        self.record(|recording, at| {
            recording.history.runs.push(ProcessRun { member: m, from: at, until: None });
            let text = format!("m{m} starts process run {}", self.members[m].run_count);
            recording.add_note(at, Some(m), Class::Start, text);

            let found = recover_disk(&self.members[m].disk, STATE_VERSION).ok().and_then(|it| it.found);
            recording.logs[m] = found.map(|found| found.log.entries).unwrap_or_default();
        });
    }

    pub(super) fn record_end(&self, m: usize) {
        self.record(|recording, at| {
            let run = recording.last_run_of(m);
            recording.history.runs[run].until = Some(at);
        });
        self.record_member(m);
    }

    pub(super) fn record_pause(&self, m: usize, duration_ns: u64) {
        let text = || format!("m{m} pauses for {}", super::ms(duration_ns));
        self.trace(text);
        self.record(|recording, at| {
            let span = Span {
                kind: SpanKind::Pause,
                members: vec![m],
                links: Vec::new(),
                text: text(),
                from_ns: at.at_ns,
                until_ns: Some(at.at_ns + duration_ns),
            };
            recording.record.begin(at, span);
        });
    }

    pub(super) fn record_append(&self, m: usize, frames: Bytes) {
        self.record(|recording, _| append_frames(&mut recording.logs[m], frames));
    }

    pub(super) fn record_note(&self, m: usize, note: &Note) {
        self.trace(|| format!("m{m}: {note:?}"));
        self.record(|recording, at| {
            let name = |id| self.number_of(id).map_or(format!("{id:x}"), |m| format!("m{m}"));
            let text = match note {
                Note::Doubting(why) => Some(format!("m{m} is in doubt: {why}")),
                Note::DoubtEnded { .. } => Some(format!("m{m} is no longer in doubt")),
                Note::LogRepaired => Some(format!("m{m} has repaired its log")),
                _ => describe::note(&format!("m{m}"), note, name),
            };
            if let Some(text) = text {
                recording.add_note(
                    at,
                    Some(m),
                    if is_told(note) { Class::Script } else { Class::Node },
                    text,
                );
            }
        });
    }

    /// Enters what a member has now.
    pub(super) fn record_member(&self, m: usize) {
        self.record(|Recording { record, logs, .. }, at| {
            let member = &self.members[m];
            let number_of = |id| self.number_of(id);
            let views = &mut record.views[m];
            let of_machine = StatusView {
                role: Role::Down,
                clock_rate: 1.0,
                wall_clock_ahead_s: member.clock_ahead_ms / 1000,
                ..views.status.get(&()).copied().unwrap_or_default()
            };
            let status = member.node().map_or(of_machine, |node| of_machine.with_node(node, number_of));
            views.status.set(at.at_ns, (), status);
            views.observe_verdict(at.at_ns, member.node());
            views.observe_log(at.at_ns, &logs[m]);

            let Some(node) = member.node() else { return };
            let quota_bytes = member.setup.config.admit.quota_bytes;
            views.observe_space(at.at_ns, node, quota_bytes, member.setup.options.memory_limit_bytes);
            if !node.is_applying() && !node.is_loading() {
                views.observe_keys(at.at_ns, node);
                views.observe_leases(at.at_ns, node, |deadline| deadline.0);
            }

            let durable = node.log_progress().persisted.0;
            record.add_member_state(at, MemberState::of(m, node, durable, number_of, |deadline| deadline.0));
        });
    }

    /// Returns the number of the packet in the record.
    pub(super) fn record_sent(
        &self,
        (from, to): (usize, usize),
        packet: &Packet,
        is_late: bool,
    ) -> Option<usize> {
        self.record(|recording, at| {
            let (kind, text) = match packet {
                Packet::Message(message) => (MessageKind::of(message), describe::peer_message(message)),
                Packet::Hello { .. } => (MessageKind::Other, "hello".to_owned()),
                Packet::Greeting { is_refused: false, .. } => (MessageKind::Other, "greeting".to_owned()),
                Packet::Greeting { is_refused: true, .. } => (MessageKind::Other, "refusal".to_owned()),
                Packet::Dismissal => (MessageKind::Other, "notice of its removal".to_owned()),
                Packet::Probe(_) => (MessageKind::Other, "probe".to_owned()),
            };
            let message = MessageRecord {
                from,
                to,
                kind,
                text,
                sent_ns: at.at_ns,
                ended_ns: None,
                result: DeliveryResult::InFlight,
                is_copy: false,
                is_late,
            };
            recording.record.send(at, message)
        })
    }

    pub(super) fn record_delivery(&self, number: Option<usize>, result: DeliveryResult) {
        if let Some(number) = number {
            self.record(|recording, at| recording.record.end_message(at, number, result));
        }
    }

    /// Calls are recorded in the order of their numbers.
    pub(super) fn record_call(&self, call: &Call) {
        self.record(|recording, at| {
            let op = Op {
                client: if call.is_of_load { LOAD_CLIENT } else { SCRIPT_CLIENT },
                member: call.member,
                run: recording.last_run_of(call.member),
                credentials: call.credentials.clone(),
                request: call.request.clone(),
                call: at,
                arrived: Some(at),
                response: None,
            };
            recording.history.ops.push(op);
        });
    }

    pub(super) fn record_reply(&self, number: usize, result: &Result<Response, Status>) {
        self.record(|recording, at| {
            let op = &mut recording.history.ops[number];
            let gauges = self.node(op.member).gauges();
            let (applied, committed) = (gauges.applied, gauges.committed);
            op.response = Some(RecordedResponse { at, result: result.clone(), applied, committed });
        });
    }

    /// A copy of a member comes after its original.
    fn number_of(&self, id: MemberId) -> Option<usize> {
        (0..self.members.len()).find(|m| self.id(*m) == id)
    }
}

/// Whether the story has this report, which is what some world is about.
fn is_told(note: &Note) -> bool {
    matches!(
        note,
        Note::Alarm { .. }
            | Note::AutoCompaction { .. }
            | Note::DataDiffers { .. }
            | Note::Doubting(_)
            | Note::DoubtEnded { .. }
            | Note::LogRepaired
            | Note::Removed
    )
}
