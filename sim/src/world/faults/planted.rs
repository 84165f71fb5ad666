//! Planted faults that a plan can request. Only tests use them.

use bytes::Bytes;
use holdfast_core::base::{LogIndex, Lsn, MemberId};
use holdfast_core::boundary::{Effect, Halt, Note};
use holdfast_core::internal::command::{Action, Command};
use holdfast_core::internal::stamp::Envelope;
use holdfast_core::peer::{PeerMessage, PeerResponse};
use holdfast_core::request::{Request, Response};
use holdfast_core::storage::wal::{LayoutConfig, RawFrame};
use holdfast_core::{AutoCompaction, IntegrityChecks, Status};
use raft::eraftpb::{Message, MessageType};

use super::Faults;
use crate::plan::{Plan, PlantedFault, SECOND};
use crate::world::environment::{Environment, op_of};
use crate::world::event::Completion;
use crate::world::machines::Machines;
use crate::world::wipes::reports_data_loss;

/// Planted faults of effects change only every nth effect of their kind.
const INTERVAL: u64 = 40;

/// State of the planted faults.
#[derive(Debug, Default)]
pub struct FaultInjector {
    injected: u64,
    /// The last response to a range request at the newest revision.
    old_response: Option<Response>,
    /// The last read index that a follower received, and the number of leaders until then.
    old_index: Option<(LogIndex, u64)>,
    /// For a changed entry: the receiver, the index and the changed data.
    changed: Option<(MemberId, u64, Bytes)>,
}

impl FaultInjector {
    /// The member that has received a changed entry.
    pub fn changed_member(&self) -> Option<MemberId> {
        self.changed.as_ref().map(|(member, ..)| *member)
    }
}

impl Faults {
    /// The effects to perform instead of this one: some are dropped, repeated or changed.
    pub fn apply_planted_fault(
        &mut self,
        env: &Environment,
        planted: PlantedFault,
        effect: Effect,
    ) -> Vec<Effect> {
        match (planted, effect) {
            (PlantedFault::LostDelivery, Effect::Deliver { response, .. })
                if !response.events.is_empty() && self.is_next_due() =>
            {
                Vec::new()
            }
            (PlantedFault::RepeatedDelivery, effect @ Effect::Deliver { .. }) if self.is_next_due() => {
                vec![effect.clone(), effect]
            }
            (PlantedFault::RepeatedResponse, effect @ Effect::Reply { .. }) if self.is_next_due() => {
                vec![effect.clone(), effect]
            }
            (PlantedFault::StaleRange, Effect::Reply { waiter, result: Ok(Response::Range(range)), .. }) => {
                let request = env.history.ops.get(op_of(waiter)).map(|op| &op.request);
                let is_plain = matches!(request, Some(Request::Range(range)) if range.revision == 0
                    && !range.serializable && !range.count_only && range.limit == 0);
                let new_response = Response::Range(range);
                let old = self.injector.old_response.take().filter(|_| is_plain);
                if is_plain {
                    self.injector.old_response = Some(new_response.clone());
                }
                let response = if self.is_next_due() { old } else { None };
                vec![Effect::Reply {
                    waiter,
                    result: Ok(response.unwrap_or(new_response)),
                    is_held: false,
                    full_group: None,
                }]
            }
            (PlantedFault::HaltsWithoutReason, effect @ Effect::Reply { .. }) if self.is_next_due() => {
                vec![
                    effect,
                    Effect::Halt(Halt::UnreadableEntry { index: LogIndex(0), why: "of a planted fault" }),
                ]
            }
            (PlantedFault::LearnersRefusal, Effect::Reply { waiter, result: Ok(_), .. })
                if self.is_next_due() =>
            {
                vec![Effect::Reply {
                    waiter,
                    result: Err(Status::NotSupportedForLearner),
                    is_held: false,
                    full_group: None,
                }]
            }
            (PlantedFault::EarlyCompaction, Effect::Note(Note::AutoCompaction { revision, counter })) => {
                vec![Effect::Note(Note::AutoCompaction { revision: revision + 1, counter })]
            }
            (PlantedFault::IgnoresDataLoss, Effect::Halt(why)) if reports_data_loss(&why) => Vec::new(),
            (PlantedFault::WrongReceiver, Effect::Send { message, .. }) if self.is_next_due() => {
                vec![Effect::Send { to: MemberId(1), message }]
            }
            (planted, Effect::Send { to, mut message }) => {
                self.falsify_message(env, planted, &mut message);
                vec![Effect::Send { to, message }]
            }
            (_, effect) => vec![effect],
        }
    }

    fn falsify_message(&mut self, env: &Environment, planted: PlantedFault, message: &mut PeerMessage) {
        match (planted, message) {
            (PlantedFault::GrantedVote, PeerMessage::Raft(raft_message))
                if raft_message.get_msg_type() == MessageType::MsgRequestVoteResponse =>
            {
                raft_message.reject = false;
            }
            (PlantedFault::DivergentEntry, PeerMessage::Raft(raft_message))
                if has_entry_to_change(raft_message) && self.is_next_due() =>
            {
                let mut entries = raft_message.take_entries().into_vec();
                let last = entries.len() - 1;
                let bytes = entries[last].data.to_vec();
                // The last byte of a command belongs to its value or flags. The result can be decoded but has another
                // meaning.
                let (head, tail) = bytes.split_at(bytes.len() - 1);
                entries[last].data = Bytes::from([head, &[tail[0] ^ 1]].concat());
                raft_message.set_entries(entries.into());
            }
            (PlantedFault::DivergentValue, PeerMessage::Raft(raft_message))
                if raft_message.get_msg_type() == MessageType::MsgAppend =>
            {
                self.change_value(raft_message);
            }
            (PlantedFault::WrongSender, PeerMessage::Raft(raft_message)) if self.is_next_due() => {
                raft_message.from ^= 1
            }
            (
                PlantedFault::StaleReadIndex,
                PeerMessage::Response { response: PeerResponse::ReadIndex(index), .. },
            ) => {
                let leaders = env.counts.leaders;
                match self.injector.old_index.replace((*index, leaders)) {
                    Some((old, before)) if before < leaders => *index = old.min(*index),
                    _ => {}
                }
            }
            _ => {}
        }
    }

    /// Changes the value of the first put that is sent, each time that it is sent to this receiver.
    fn change_value(&mut self, message: &mut Message) {
        let mut entries = message.take_entries().into_vec();
        for entry in &mut entries {
            match &self.injector.changed {
                None => {
                    let Ok(mut command) = Command::decode(entry.data.clone()) else { continue };
                    let Action::Put(put) = &mut command.action else { continue };
                    put.value = Bytes::from([&put.value[..], b"?"].concat());

                    // The time and the author stay, since they would differ even after a compaction of the value.
                    let (_, content) = Envelope::split(&entry.data).expect("it was decoded");
                    let envelope = &entry.data[..entry.data.len() - content.len()];
                    entry.data = [envelope, &command.encode()].concat().into();
                    self.injector.changed = Some((MemberId(message.to), entry.index, entry.data.clone()));
                }
                Some((member, index, data)) if member.0 == message.to && *index == entry.index => {
                    entry.data = data.clone();
                }
                Some(_) => {}
            }
        }
        message.set_entries(entries.into());
    }

    /// The bytes to pass on: sometimes without the last one.
    pub fn garbled(&mut self, env: &Environment, planted: PlantedFault, bytes: Bytes) -> Bytes {
        if env.plan.planted == Some(planted) && self.is_next_due() {
            bytes.slice(..bytes.len() - 1)
        } else {
            bytes
        }
    }

    /// Whether this append is dropped.
    pub fn drops_append(&mut self, env: &Environment, machines: &Machines) -> bool {
        let is_later = env.history.runs.len() > machines.announced_count;
        env.plan.planted == Some(PlantedFault::ForgottenAppend) && is_later && self.is_next_due()
    }

    fn is_next_due(&mut self) -> bool {
        self.injector.injected += 1;
        self.injector.injected.is_multiple_of(INTERVAL)
    }
}

/// Reports an append as durable before it begins.
pub fn complete_too_early(
    env: &mut Environment,
    machines: &mut Machines,
    m: usize,
    frames: &Bytes,
    through: Lsn,
) {
    let Some(planted) = env.plan.planted else { return };
    let is_received = match planted {
        PlantedFault::PersistedTooEarly => true,
        PlantedFault::EarlyVote => !has_entries(frames),
        PlantedFault::EarlyAck => has_entries(frames),
        _ => false,
    };
    if is_received {
        machines.complete(env, m, Completion::Persisted(through.0));
    }
}

/// Applies planted faults that are settings of disk, clock or log layout.
pub fn plant_in_plan(plan: &mut Plan) {
    let planted = plan.planted;
    if planted == Some(PlantedFault::EarlyCompaction) {
        plan.settings.auto_compaction = Some(AutoCompaction::Revision { retention: 1, every_ns: SECOND });
    }
    if planted == Some(PlantedFault::DivergentValue) {
        let pause_ns = Some(SECOND);
        plan.settings.integrity =
            IntegrityChecks { initial: true, periodic_ns: pause_ns, compaction_ns: pause_ns };
    }
    for member in plan.all_members_mut() {
        match planted {
            Some(PlantedFault::FlushIsNoFlush) => member.disk.ignores_flush = true,
            Some(PlantedFault::NamesAreNotFlushed) => {
                member.disk.ignores_directory_flush = true;
                member.layout =
                    LayoutConfig { first_segment_bytes: 16 << 10, segment_bytes: 16 << 10, spares_max: 1 };
            }
            Some(PlantedFault::FastClock) => member.clock_rate *= 2.0,
            _ => {}
        }
    }
}

fn has_entries(frames: &Bytes) -> bool {
    let mut offset = 0;
    while let Some(raw) = RawFrame::read(&frames.slice(offset..)) {
        if raw.decode().is_ok_and(|frame| !frame.entries.is_empty()) {
            return true;
        }
        offset += raw.encoded_len();
    }
    false
}

fn has_entry_to_change(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppend
        && message.get_entries().last().is_some_and(|entry| !entry.data.is_empty())
}
