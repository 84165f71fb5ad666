//! The way of a message: from a member through the network to another one.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::Input;
use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::CrashTrigger;
use raft::eraftpb::MessageType;

use super::World;
use super::faults::forgeries::forge;
use super::network::MessageInFlight;
use crate::describe;
use crate::marks::Mark;
use crate::plan::PlantedFault;
use crate::record::{Class, DeliveryResult};

impl World {
    pub fn on_send(&mut self, m: usize, to: MemberId, message: PeerMessage) {
        let machine = self.machines.number_of(to).filter(|number| *number != m);
        if machine.is_none() && !self.checks.have_ended {
            let what = format!(
                "{m} sends to {to:x}: {}",
                describe::peer_message(&message),
                m = self.env.plan.names.of(m)
            );
            return self.env.fail("send", "receiver-is-member", what);
        }
        self.check(|checks, env, machines| {
            checks.observe_send(env, machines, m, &message);
            checks.count_send(env, machines, m, &message);
            checks.check_chunk(env, m, &message);
        });
        let grants_vote = matches!(&message, PeerMessage::Raft(message)
        if message.get_msg_type() == MessageType::MsgRequestVoteResponse && !message.reject);

        self.network.sent.count(&message);
        let receiver = if self.env.plan.network.has_connections { self.route(m, to) } else { machine };
        if self.network.lost.take_if(|is_lost| is_lost(&message)).is_some() {
            self.env.log(None, Class::Script, |names| format!("a message of {} is lost", names.of(m)));
        } else if let Some(receiver) = receiver {
            self.network.send(&mut self.env, &self.machines, m, receiver, message);
        }

        let probability = self.env.plan.crashes.after_vote;
        if grants_vote && self.crash_after(m, CrashTrigger::Vote, probability, "after a granted vote") {
            self.env.marks.hit(Mark::CrashAfterVote);
        }
    }

    pub(super) fn on_message(&mut self, index: u32) {
        let sent = self.network.take(index);
        let MessageInFlight { from, to, .. } = sent;
        if sent.is_ended {
            return self.env.record_end(sent.recorded, DeliveryResult::Lost);
        }
        if !self.is_understood(&sent) {
            return self.env.record_end(sent.recorded, DeliveryResult::Lost);
        }
        let Some(process) = &self.machines[to].process else {
            if let Some(successor) = self.clients.admin.successor(to) {
                return self.deliver_to_successor(sent, successor);
            }
            self.env.record_end(sent.recorded, DeliveryResult::NotRunning);
            return self.network.lose(&mut self.env, &self.machines, from, to, &sent.message);
        };
        // Messages sent after the end of the connection are lost. Those that were already in flight may still arrive.
        if process
            .disconnected
            .iter()
            .any(|(id, since)| *id == self.machines[from].id && *since <= sent.sent_ns)
        {
            self.env.record_end(sent.recorded, DeliveryResult::Disconnected);
            return self.network.lose(&mut self.env, &self.machines, from, to, &sent.message);
        }
        self.env
            .marks
            .hit_if(Mark::MessageOfRemovedMember, self.checks.configs.is_removed(self.machines[from].id));
        let run = process.run;
        let is_wiped = self.machines[to].directory.is_wiped;
        let sender =
            self.accepted_sender(&sent).filter(|_| !is_wiped || self.may_reach_wiped(to, &sent.message));
        let Some(sender) = sender else {
            self.env.record_end(sent.recorded, DeliveryResult::NotRunning);
            return self.network.lose(&mut self.env, &self.machines, from, to, &sent.message);
        };
        self.network.mark_arrival(&mut self.env, &self.machines, &sent, run);
        self.env.record_end(sent.recorded, DeliveryResult::Arrived);
        let MessageInFlight { message, sent_ns, .. } = sent;
        self.env.trace.fold(sent_ns);
        self.env
            .trace
            .line(self.env.clock.now_ns, || format!("m{from} => m{to} {}", describe::peer_message(&message)));
        let Some(message) = self.transport(message) else { return };
        forge(&mut self.env, &mut self.machines, from, to, &message);
        if self.network.tapped == Some(to) {
            self.network.copies.push((sender, message.clone()));
        }
        self.machines.add_input(&mut self.env, to, Input::Peer { from: sender, message });
    }

    /// The id of the sender, if a connection carries the message to its receiver, which is running.
    fn accepted_sender(&mut self, sent: &MessageInFlight) -> Option<MemberId> {
        if self.env.plan.network.has_connections {
            return self.read_from(sent.to, (sent.from, sent.from_run));
        }
        self.is_carried(sent).then_some(self.machines[sent.from].id)
    }

    /// Delivers a message for a removed member to the one that took over its address. Connections authenticate the
    /// sender. Only raft messages contain their receiver; all others belong to a connection that has ended.
    fn deliver_to_successor(&mut self, sent: MessageInFlight, successor: usize) {
        let MessageInFlight { from, to, message, .. } = sent;
        let id = self.machines[from].id;
        let Some(process) = self.machines[successor].process.as_ref() else {
            return self.network.lose(&mut self.env, &self.machines, from, to, &message);
        };
        if from == successor || process.has_disconnected(id) || !matches!(message, PeerMessage::Raft(_)) {
            return self.network.lose(&mut self.env, &self.machines, from, to, &message);
        }
        self.checks.runs[successor].misdirected_from.push(id);
        self.env.marks.hit(Mark::MessageForFormerMember);
        self.env.trace.line(self.env.clock.now_ns, || {
            format!("m{from} => m{successor}, addressed to m{to}: {}", describe::peer_message(&message))
        });
        self.machines.add_input(&mut self.env, successor, Input::Peer { from: id, message });
    }

    /// Encodes and decodes a message again, if the plan requires that.
    fn transport(&mut self, message: PeerMessage) -> Option<PeerMessage> {
        if !self.network.plan.passes_bytes {
            return Some(message);
        }
        let bytes = self.faults.garbled(&self.env, PlantedFault::GarbledMessage, message.encode());
        match PeerMessage::decode(bytes) {
            Ok(decoded) if decoded == message => Some(decoded),
            other => {
                self.env.fail("codec", "message-round-trip", format!("{message:?} is decoded as {other:?}"));
                None
            }
        }
    }
}
