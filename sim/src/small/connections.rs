//! The connections between processes. As in the server, each begins with introductions, which probes repeat.

use std::collections::BTreeMap;

use holdfast_core::Input;
use holdfast_core::base::{Lsn, MemberId};
use holdfast_core::introduction::Introduction;
use holdfast_core::peer::PeerMessage;

use super::agenda::Agenda;
use super::cluster::{Cluster, HEARTBEAT_NS};
use super::member::Exit;
use super::network::{Arrival, Introduced, Packet, Sender};
use super::{Outcome, require};
use crate::plan::SECOND;
use crate::record::DeliveryResult;

/// The time between two probes, and between two hellos to a process that has not accepted the first.
const PROBE_NS: u64 = SECOND;

/// A process ends so long after another one has reported its removal, unless its own data shows that by then.
const DISMISSAL_NS: u64 = SECOND;

/// What a process knows about the others.
#[derive(Default)]
pub(super) struct Connections {
    pub arrivals: Agenda<Arrival>,
    /// The machines of the members to which its node has asked it to connect.
    pub addresses: BTreeMap<MemberId, usize>,
    /// By machine.
    peers: BTreeMap<usize, Peer>,
    /// When it next looks after its connections.
    pub upkeep_ns: u64,
    probe_ns: u64,
    dismissed_ns: Option<u64>,
}

/// The last process of a machine with which this one has had to do.
#[derive(Clone, Copy)]
struct Peer {
    process: Sender,
    state: PeerState,
    /// When this one has last greeted it, or has judged it.
    since_ns: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerState {
    Greeted,
    Accepted,
    Refused,
}

/// A process that serves clients has received the introduction of another one that does.
pub struct Meeting {
    pub at_ns: u64,
    pub from: usize,
    pub to: usize,
    /// The last durable frame of the sender when it introduced itself.
    pub frame: Lsn,
}

/// The peer URL of a machine.
pub fn url_of(m: usize) -> String {
    format!("http://m{m}:2380")
}

impl Cluster {
    pub(super) fn sender(&self, m: usize) -> Sender {
        Sender { m, run: self.members[m].run_count, id: self.node(m).id() }
    }

    /// What the process of `m` thinks of the one that runs on the other machine now.
    fn peer(&self, m: usize, other: usize) -> Option<&Peer> {
        self.members[m].connections.peers.get(&other).filter(|peer| self.is_running(peer.process))
    }

    fn is_running(&self, process: Sender) -> bool {
        let member = &self.members[process.m];
        member.driver.is_some() && member.run_count == process.run
    }

    fn has_accepted(&self, m: usize, process: Sender) -> bool {
        let peer = self.members[m].connections.peers.get(&process.m);
        peer.is_some_and(|peer| peer.process == process && peer.state == PeerState::Accepted)
    }

    fn is_open(&self, from: usize, to: usize) -> bool {
        let state = |m, other| self.peer(m, other).map(|peer| peer.state);
        state(from, to) == Some(PeerState::Accepted)
            && state(to, from) != Some(PeerState::Refused)
            && !self.network.is_broken(from, to)
    }

    /// Whether messages pass between two machines, in both directions.
    pub fn are_connected(&self, one: usize, other: usize) -> bool {
        self.is_open(one, other) && self.is_open(other, one) && !self.network.is_silent(one, other)
    }

    fn set_state(&mut self, m: usize, process: Sender, state: PeerState) {
        let peer = Peer { process, state, since_ns: self.now_ns };
        let peers = &mut self.members[m].connections.peers;

        // A late packet of an earlier process does not disturb the connection to its successor.
        if peers.get(&process.m).is_some_and(|known| known.process.run > process.run) {
            return;
        }
        let earlier = peers.insert(process.m, peer);
        if earlier.is_none_or(|earlier| earlier.state != state || earlier.process != process) {
            self.trace(|| format!("m{m} has {state:?} m{}", process.m));
        }
    }

    pub(super) fn on_connect(&mut self, m: usize, id: MemberId, peer_urls: &[String]) {
        // A member may be added before its machine exists.
        let machine = (0..=self.members.len()).find(|other| peer_urls.contains(&url_of(*other)));
        self.members[m].connections.addresses.extend(machine.map(|machine| (id, machine)));
        self.connect_now(m);
    }

    pub(super) fn on_disconnect(&mut self, m: usize, id: MemberId) {
        let connections = &mut self.members[m].connections;
        connections.addresses.remove(&id);
        for peer in connections.peers.values_mut().filter(|peer| peer.process.id == id) {
            peer.state = PeerState::Refused;
        }
    }

    /// Lets a process try again at once to reach the members from which it has had no response.
    pub fn connect_now(&mut self, m: usize) {
        let connections = &mut self.members[m].connections;
        connections.peers.retain(|_, peer| peer.state != PeerState::Greeted);
        connections.upkeep_ns = self.now_ns;
    }

    /// Opens the connections that a process lacks, and probes the others.
    pub(super) fn keep_connected(&mut self, m: usize) -> Outcome {
        let connections = &mut self.members[m].connections;
        connections.upkeep_ns = self.now_ns + HEARTBEAT_NS;
        connections.peers.retain(|other, _| !self.network.is_broken(m, *other));

        let is_probe_due = connections.probe_ns <= self.now_ns;
        if is_probe_due {
            connections.probe_ns = self.now_ns + PROBE_NS;
        }
        for (id, other) in connections.addresses.clone() {
            self.greet(m, id, other);
        }
        if is_probe_due {
            self.probe(m);
        }
        self.follow_dismissal(m)
    }

    fn greet(&mut self, m: usize, id: MemberId, other: usize) {
        let is_running = self.members.get(other).is_some_and(|member| member.driver.is_some());
        if other == m || !is_running || self.network.is_silent(m, other) || self.network.is_broken(m, other) {
            return;
        }

        let peer = self.peer(m, other).copied();
        if self.is_open(m, other) || peer.is_some_and(|peer| self.now_ns < peer.since_ns + PROBE_NS) {
            return;
        }

        // What the other one has sent before it closed the connection is still read.
        let state =
            if self.has_accepted(m, self.sender(other)) { PeerState::Accepted } else { PeerState::Greeted };
        self.set_state(m, self.sender(other), state);
        self.transmit(m, other, Packet::Hello { to: id, introduced: self.introduction(m, id) });
    }

    fn probe(&mut self, m: usize) {
        let acquaintances = self.node(m).acquaintances();
        for other in self.running() {
            let id = self.node(other).id();
            if self.is_open(m, other) && acquaintances.contains(&id) {
                self.transmit(m, other, Packet::Probe(self.introduction(m, id)));
            }
        }
    }

    fn follow_dismissal(&mut self, m: usize) -> Outcome {
        let dismissed_ns = self.members[m].connections.dismissed_ns;
        let is_due = dismissed_ns.is_some_and(|at_ns| at_ns + DISMISSAL_NS <= self.now_ns);
        let node = self.node(m);
        if !is_due || node.state().members.is_removed(node.id()) {
            return Ok(());
        }

        let may_stop = self.members[m].may_stop();
        require!("members", "intact-member-stays", may_stop, "m{m} is told that it was removed");
        self.kill(m);
        self.members[m].exit = Some(Exit::Removed);
        Ok(())
    }

    fn introduction(&self, m: usize, to: MemberId) -> Box<Introduced> {
        let encoded = self.node(m).introduction(to).encode();
        let introduction = Introduction::decode(encoded).expect("a member has encoded it");

        let member = &self.members[m];
        let frame = member.last_append.as_ref().filter(|_| member.is_serving()).map(|append| append.through);
        Box::new(Introduced { introduction, frame })
    }

    pub(super) fn send_message(&mut self, from: usize, id: MemberId, message: PeerMessage) {
        self.network.sent.count(&message);
        if self.network.lost.take_if(|is_lost| is_lost(&message)).is_some() {
            return self.log(|| format!("a message of m{from} is lost"));
        }

        // A copy of a member comes after its original, so it receives only what that one cannot.
        let Connections { peers, addresses, .. } = &self.members[from].connections;
        let mut receivers = peers.values().filter(|peer| peer.process.id == id).map(|peer| peer.process.m);
        if let Some(to) = receivers.find(|to| self.is_open(from, *to)) {
            return self.transmit(from, to, Packet::Message(message));
        }

        if !addresses.get(&id).is_some_and(|to| self.network.is_silent(from, *to)) {
            self.let_arrive(from, self.network.one_way_ns, Arrival::Loss { of: id, has_ended: false });
        }
    }

    /// Handles all that has reached a process.
    pub(super) fn receive(&mut self, m: usize) {
        while let Some(arrival) = self.members[m].connections.arrivals.take_due(self.now_ns) {
            match arrival {
                Arrival::Packet(sender, packet, recorded) => {
                    self.record_delivery(recorded, DeliveryResult::Arrived);
                    self.on_packet(m, sender, packet);
                }
                Arrival::Loss { of, has_ended } => self.report_loss(m, of, has_ended),
            }
        }
    }

    fn on_packet(&mut self, m: usize, sender: Sender, packet: Packet) {
        match packet {
            Packet::Hello { to, introduced } => self.on_hello(m, sender, to, introduced),
            Packet::Greeting { is_refused, introduced } => {
                let is_accepted = self.meet(m, sender, introduced) && !is_refused;
                self.set_state(m, sender, if is_accepted { PeerState::Accepted } else { PeerState::Refused });
            }
            Packet::Dismissal => {
                self.log(|| format!("m{m} is told that it was removed"));
                self.members[m].connections.dismissed_ns.get_or_insert(self.now_ns);
            }
            Packet::Probe(_) | Packet::Message(_) if !self.has_accepted(m, sender) => {
                if self.is_running(sender) && !self.network.is_silent(m, sender.m) {
                    let loss = Arrival::Loss { of: self.node(m).id(), has_ended: false };
                    self.let_arrive(sender.m, self.network.one_way_ns, loss);
                }
            }
            Packet::Probe(introduced) => {
                if !self.meet(m, sender, introduced) {
                    self.set_state(m, sender, PeerState::Refused);
                }
            }
            Packet::Message(message) => self.deliver(sender.m, m, message),
        }
    }

    fn on_hello(&mut self, m: usize, sender: Sender, to: MemberId, introduced: Box<Introduced>) {
        let node = self.node(m);
        if to != node.id() {
            return self.driver(m).inputs.push(Input::MistakenForAnother(Box::new(introduced.introduction)));
        }

        let is_removed = node.state().members.is_removed(sender.id);
        let is_dismissed = is_removed && node.confirms_removal(&introduced.introduction);
        let is_refused = !self.meet(m, sender, introduced) || is_removed;
        self.set_state(m, sender, if is_refused { PeerState::Refused } else { PeerState::Accepted });

        if self.is_running(sender) {
            let response = if is_dismissed {
                Packet::Dismissal
            } else {
                Packet::Greeting { is_refused, introduced: self.introduction(m, sender.id) }
            };
            self.transmit(m, sender.m, response);
        }
    }

    /// Passes an introduction to a node. Returns whether that accepts its sender.
    fn meet(&mut self, m: usize, sender: Sender, introduced: Box<Introduced>) -> bool {
        let Introduced { introduction, frame } = *introduced;
        if let Some(frame) = frame.filter(|_| self.members[m].is_serving()) {
            self.meetings.push(Meeting { at_ns: self.now_ns, from: sender.m, to: m, frame });
        }
        self.members[m].has_met_another = true;

        let is_accepted = self.node(m).judge(&introduction).is_ok();
        self.driver(m).inputs.push(Input::Introduced(Box::new(introduction)));
        is_accepted
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize, message: PeerMessage) {
        if self.network.tapped == Some(to) {
            self.network.copies.push((from, message.clone()));
        }

        let peer = self.members[to].connections.peers.get(&from);
        let from = peer.map_or(self.id(from), |peer| peer.process.id);
        self.driver(to).inputs.push(Input::Peer { from, message });
    }

    pub fn report_loss(&mut self, m: usize, of: MemberId, has_ended: bool) {
        let inputs = &mut self.driver(m).inputs;
        inputs.push(Input::Unreachable { member: of });
        if has_ended {
            inputs.push(Input::PeerEnded(of));
        }
    }
}
