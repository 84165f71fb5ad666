//! The connections between processes. As in the server, each begins with introductions, which probes repeat.

use std::collections::BTreeMap;

use holdfast_core::base::{Lsn, MemberId};
use holdfast_core::boundary::Halt;
use holdfast_core::introduction::Introduction;
use holdfast_core::{Input, Node};

use super::World;
use super::boot::peer_url;
use super::event::{Event, ProcessEvent};
use super::observations::Observation;
use crate::plan::SECOND;
use crate::record::DeliveryResult;

/// The time between two probes, and between two hellos to a process that has not accepted the first.
const PROBE_NS: u64 = SECOND;

/// A process ends so long after another one has reported its removal, unless its own data shows that by then.
const DISMISSAL_NS: u64 = SECOND;

/// What a process knows about the others.
#[derive(Default)]
pub struct Connections {
    /// The machines of the members to which its node has asked it to connect.
    addresses: BTreeMap<MemberId, usize>,
    /// By machine.
    peers: BTreeMap<usize, Peer>,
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

/// A process of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    pub m: usize,
    run: usize,
    id: MemberId,
}

#[derive(Clone, Debug)]
pub struct HandshakeInFlight {
    pub from: Sender,
    pub to: usize,
    pub to_run: usize,
    pub handshake: Handshake,
    /// Its number in the record of the run, if there is one.
    pub recorded: Option<usize>,
}

/// What a connection carries besides messages.
#[derive(Clone, Debug)]
pub enum Handshake {
    /// Opens a connection to the member with this id.
    Hello { to: MemberId, introduced: Box<Introduced> },
    /// The response to a hello.
    Greeting { is_refused: bool, introduced: Box<Introduced> },
    /// The response to the hello of a member that has been removed.
    Dismissal,
    /// Repeats the introduction on an open connection.
    Probe(Box<Introduced>),
}

/// An introduction, with what only the simulator knows about its sender.
#[derive(Clone, Debug)]
pub struct Introduced {
    introduction: Introduction,
    /// The last frame on its disk, if it serves clients.
    frame: Option<Lsn>,
}

impl Connections {
    pub fn close(&mut self, id: MemberId) {
        self.addresses.remove(&id);
        for peer in self.peers.values_mut().filter(|peer| peer.process.id == id) {
            peer.state = PeerState::Refused;
        }
    }
}

impl Handshake {
    pub fn name(&self) -> &'static str {
        match self {
            Handshake::Hello { .. } => "hello",
            Handshake::Greeting { is_refused: false, .. } => "greeting",
            Handshake::Greeting { is_refused: true, .. } => "refusal",
            Handshake::Dismissal => "notice of its removal",
            Handshake::Probe(_) => "probe",
        }
    }
}

impl World {
    fn running_node(&self, m: usize) -> &Node {
        self.machines[m].node().expect("it is running")
    }

    fn connections(&mut self, m: usize) -> &mut Connections {
        &mut self.machines[m].process.as_mut().expect("it is running").connections
    }

    fn sender(&self, m: usize) -> Sender {
        let process = self.machines[m].process.as_ref().expect("it is running");
        Sender { m, run: process.run, id: process.node.id() }
    }

    fn is_running(&self, process: Sender) -> bool {
        self.machines[process.m].run_number() == Some(process.run)
    }

    /// What the process of `m` thinks of the last one that it knows on the other machine.
    fn last_peer(&self, m: usize, other: usize) -> Option<&Peer> {
        self.machines[m].process.as_ref()?.connections.peers.get(&other)
    }

    /// The same, if that one still runs.
    fn peer(&self, m: usize, other: usize) -> Option<&Peer> {
        self.last_peer(m, other).filter(|peer| self.is_running(peer.process))
    }

    fn accepted(&self, m: usize, (other, run): (usize, usize)) -> Option<Sender> {
        let peer = self.last_peer(m, other)?;
        (peer.process.run == run && peer.state == PeerState::Accepted).then_some(peer.process)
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

    /// Whether the process of `m` looks for the member of another machine there.
    pub(super) fn has_address(&self, m: usize, other: usize) -> bool {
        let addresses = self.machines[m].process.as_ref().map(|process| &process.connections.addresses);
        addresses.is_some_and(|addresses| addresses.get(&self.machines[other].id) == Some(&other))
    }

    fn set_state(&mut self, m: usize, process: Sender, state: PeerState) {
        let now_ns = self.env.clock.now_ns;
        let peers = &mut self.connections(m).peers;

        // A late packet of an earlier process does not disturb the connection to its successor.
        if peers.get(&process.m).is_some_and(|known| known.process.run > process.run) {
            return;
        }
        let earlier = peers.insert(process.m, Peer { process, state, since_ns: now_ns });
        if earlier.is_none_or(|earlier| earlier.state != state || earlier.process != process) {
            self.env.trace.line(now_ns, || format!("m{m} has {state:?} m{}", process.m));
        }
    }

    pub(super) fn on_connect(&mut self, m: usize, id: MemberId, peer_urls: Vec<String>) {
        if self.env.plan.network.has_connections {
            // A member may be added before its machine exists.
            let machine = (0..self.env.plan.members_max()).find(|it| peer_urls.contains(&peer_url(*it)));
            self.connections(m).addresses.extend(machine.map(|machine| (id, machine)));
            self.connect_now(m);
        }
        self.machines[m].process.as_mut().expect("it is running").connect(id, peer_urls);
    }

    /// Lets a process try again at once to reach the members from which it has had no response.
    pub fn connect_now(&mut self, m: usize) {
        let Some(process) = &mut self.machines[m].process else { return };
        process.connections.peers.retain(|_, peer| peer.state != PeerState::Greeted);
        self.env.clock.schedule_after(0, ProcessEvent::Connect.of(process.run));
    }

    /// Opens the connections that a process lacks, and probes the others.
    pub(super) fn keep_connected(&mut self, m: usize) {
        if !self.is_awake(m) {
            return;
        }
        let now_ns = self.env.clock.now_ns;
        let connections = &mut self.machines[m].process.as_mut().expect("it is awake").connections;
        connections.peers.retain(|other, _| !self.network.is_broken(m, *other));

        let is_probe_due = connections.probe_ns <= now_ns;
        if is_probe_due {
            connections.probe_ns = now_ns + PROBE_NS;
        }
        let is_dismissed = connections.dismissed_ns.is_some_and(|at_ns| at_ns + DISMISSAL_NS <= now_ns);

        for (id, other) in connections.addresses.clone() {
            self.greet(m, id, other);
        }
        if is_probe_due {
            self.probe(m);
        }

        let node = self.running_node(m);
        if is_dismissed && !node.state().members.is_removed(node.id()) {
            self.on_halt(m, &Halt::Removed);
        }
    }

    fn greet(&mut self, m: usize, id: MemberId, other: usize) {
        let is_running = self.machines.get(other).is_some_and(|machine| machine.process.is_some());
        if other == m || !is_running || self.network.is_silent(m, other) || self.network.is_broken(m, other) {
            return;
        }

        let peer = self.peer(m, other);
        if self.is_open(m, other) || peer.is_some_and(|peer| self.env.clock.now_ns < peer.since_ns + PROBE_NS)
        {
            return;
        }

        // What the other one has sent before it closed the connection is still read.
        let is_accepted = peer.is_some_and(|peer| peer.state == PeerState::Accepted);
        self.set_state(
            m,
            self.sender(other),
            if is_accepted { PeerState::Accepted } else { PeerState::Greeted },
        );
        let introduced = self.introduced(m, self.running_node(m).introduction(id));
        self.transmit(m, other, Handshake::Hello { to: id, introduced });
    }

    fn probe(&mut self, m: usize) {
        let acquaintances = self.running_node(m).acquaintances();
        for other in 0..self.machines.len() {
            let Some(id) = self.machines[other].node().map(Node::id) else { continue };
            if self.is_open(m, other) && acquaintances.contains(&id) {
                let introduced = self.introduced(m, self.running_node(m).repeated_introduction(id));
                self.transmit(m, other, Handshake::Probe(introduced));
            }
        }
    }

    fn introduced(&self, m: usize, introduction: Introduction) -> Box<Introduced> {
        let introduction = Introduction::decode(introduction.encode()).expect("a member has encoded it");

        let machine = &self.machines[m];
        let frame = machine.is_serving().then_some(machine.directory.last_append.through);
        Box::new(Introduced { introduction, frame })
    }

    /// Sends a handshake from one running process to another.
    fn transmit(&mut self, from: usize, to: usize, handshake: Handshake) {
        let to_run = self.sender(to).run;
        let sent = HandshakeInFlight { from: self.sender(from), to, to_run, handshake, recorded: None };
        self.network.send_handshake(&mut self.env, sent);
    }

    /// The machine to which a process has an open connection for a member. Without one, it learns of the loss, unless
    /// a partition hides that.
    pub(super) fn route(&mut self, m: usize, id: MemberId) -> Option<usize> {
        // A copy of a member comes after its original, so it receives only what that one cannot.
        let Connections { peers, addresses, .. } = &self.machines[m].process.as_ref()?.connections;
        let mut receivers = peers.values().filter(|peer| peer.process.id == id).map(|peer| peer.process.m);
        let receiver = receivers.find(|to| self.is_open(m, *to));

        if receiver.is_none() && !addresses.get(&id).is_some_and(|to| self.network.is_silent(m, *to)) {
            self.report_loss(self.sender(m), id);
        }
        receiver
    }

    /// The id of a process whose packet has arrived at `m`, if that has accepted it. Otherwise it learns of the loss.
    pub(super) fn read_from(&mut self, m: usize, (other, run): (usize, usize)) -> Option<MemberId> {
        let accepted = self.accepted(m, (other, run));
        if accepted.is_none()
            && self.machines[other].run_number() == Some(run)
            && !self.network.is_silent(m, other)
        {
            self.report_loss(self.sender(other), self.running_node(m).id());
        }
        accepted.map(|process| process.id)
    }

    fn report_loss(&mut self, to: Sender, member: MemberId) {
        let after_ns = self.env.plan.network.base_ns.1;
        self.env.clock.schedule_after(after_ns, ProcessEvent::Lost(member).of(to.run));
    }

    pub(super) fn on_handshake(&mut self, number: u64) {
        let machine = &self.machines[self.network.handshakes[&number].to];
        if self.env.clock.now_ns < machine.paused_until_ns {
            return self.env.clock.schedule_at(machine.paused_until_ns, Event::Handshake { number });
        }

        let sent = self.network.handshakes.remove(&number).expect("it arrives once");
        let HandshakeInFlight { from: sender, to: m, to_run, handshake, recorded } = sent;
        if machine.run_number() != Some(to_run) {
            return self.env.record_end(recorded, DeliveryResult::NotRunning);
        }
        self.env.record_end(recorded, DeliveryResult::Arrived);

        match handshake {
            Handshake::Hello { to, introduced } => self.on_hello(m, sender, to, *introduced),
            Handshake::Greeting { is_refused, introduced } => {
                let is_accepted = self.meet(m, sender, *introduced) && !is_refused;
                self.set_state(m, sender, if is_accepted { PeerState::Accepted } else { PeerState::Refused });
            }
            Handshake::Dismissal => {
                let now_ns = self.env.clock.now_ns;
                self.env.trace.line(now_ns, || format!("m{m} is told that it was removed"));
                self.connections(m).dismissed_ns.get_or_insert(now_ns);
            }
            Handshake::Probe(introduced) => {
                if self.read_from(m, (sender.m, sender.run)).is_some() && !self.meet(m, sender, *introduced) {
                    self.set_state(m, sender, PeerState::Refused);
                }
            }
        }
    }

    fn on_hello(&mut self, m: usize, sender: Sender, to: MemberId, introduced: Introduced) {
        let node = self.running_node(m);
        if to != node.id() || !introduced.introduction.names_cluster(node.cluster_id()) {
            let input = Input::MistakenForAnother(Box::new(introduced.introduction));
            return self.machines.add_input(&mut self.env, m, input);
        }

        let is_removed = node.state().members.is_removed(sender.id);
        let is_dismissed = is_removed && node.confirms_removal(&introduced.introduction);
        let is_refused = !self.meet(m, sender, introduced) || is_removed;
        self.set_state(m, sender, if is_refused { PeerState::Refused } else { PeerState::Accepted });

        if self.is_running(sender) {
            let response = if is_dismissed {
                Handshake::Dismissal
            } else {
                let introduced = self.introduced(m, self.running_node(m).introduction(sender.id));
                Handshake::Greeting { is_refused, introduced }
            };
            self.transmit(m, sender.m, response);
        }
    }

    /// Passes an introduction to a node. Returns whether that accepts its sender.
    fn meet(&mut self, m: usize, sender: Sender, introduced: Introduced) -> bool {
        let Introduced { introduction, frame } = introduced;
        let frame = frame.filter(|_| self.machines[m].is_serving());
        self.env.observe(m, || Observation::Meeting { from: sender.m, frame });

        let verdict = self.running_node(m).judge(&introduction);
        if self.is_running(sender) {
            self.check(|checks, env, machines| checks.observe_meeting(env, machines, [sender.m, m], verdict));
        }

        self.pass_news(m, Input::Introduced(Box::new(introduction)));
        self.checks.runs[m].is_idle = false;
        self.machines.schedule_turn_now(&mut self.env, m);
        verdict.is_ok()
    }
}
