//! The network between members. Introductions and messages share it, and meet the same faults.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::{Lsn, MemberId};
use holdfast_core::introduction::Introduction;
use holdfast_core::peer::PeerMessage;

use super::cluster::Cluster;
use super::ms;
use crate::plan::MS;
use crate::record::DeliveryResult;

/// By default, it keeps the order of packets, and loses none.
#[derive(Default)]
pub struct Network {
    pub one_way_ns: u64,
    /// The members whose packets vanish in both directions, without an error.
    pub silenced: BTreeSet<usize>,
    /// Pairs of members between which they vanish.
    pub severed: BTreeSet<[usize; 2]>,
    /// The members that reach each other, but not the rest.
    pub cut_off: BTreeSet<usize>,
    /// The members whose connections are broken. Senders learn that their messages are lost.
    pub broken: BTreeSet<usize>,
    /// A member whose packets take this much longer in both directions.
    pub distant: Option<(usize, u64)>,
    pub disorder: Disorder,
    /// The next message of this kind vanishes.
    pub lost: Option<fn(&PeerMessage) -> bool>,
    /// The messages that this member receives are also kept in `copies`, each with its sender.
    pub tapped: Option<usize>,
    pub copies: Vec<(usize, PeerMessage)>,
    pub sent: Sent,
    /// When the last packet of each sender arrives at each receiver, apart from late ones.
    arrivals_ns: BTreeMap<(usize, usize), u64>,
    /// The faults that the story has last told.
    told_faults: Vec<String>,
}

/// The chances that a packet is lost, that later ones overtake it, and that it also arrives a second time.
#[derive(Clone, Copy, Default)]
pub struct Disorder {
    pub loss: f64,
    pub lateness: f64,
    pub repetition: f64,
    /// The longest delay of a late or repeated packet.
    pub delay_ns_max: u64,
}

/// What all members have sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sent {
    pub forwarded_count: u64,
    /// In appends, and in snapshots.
    pub entry_count: u64,
    pub chunk_bytes: u64,
}

/// A process of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sender {
    pub m: usize,
    pub run: u64,
    pub id: MemberId,
}

/// What one process sends to another.
#[derive(Clone)]
pub(super) enum Packet {
    /// Opens a connection to the member with this id.
    Hello {
        to: MemberId,
        introduced: Box<Introduced>,
    },
    /// The response to a hello.
    Greeting {
        is_refused: bool,
        introduced: Box<Introduced>,
    },
    /// The response to the hello of a member that has been removed.
    Dismissal,
    /// Repeats the introduction on an open connection.
    Probe(Box<Introduced>),
    Message(PeerMessage),
}

/// An introduction, with what only the simulator knows about its sender.
#[derive(Clone)]
pub(super) struct Introduced {
    pub introduction: Introduction,
    /// The last frame on its disk, if it serves clients.
    pub frame: Option<Lsn>,
}

/// What reaches a process from the network.
pub(super) enum Arrival {
    /// With its number in the record of the run, if there is one.
    Packet(Sender, Packet, Option<usize>),
    /// Its messages to a member were lost, and perhaps that member has ended.
    Loss { of: MemberId, has_ended: bool },
}

impl Network {
    pub fn new(one_way_ns: u64) -> Network {
        Network { one_way_ns, ..Network::default() }
    }

    pub fn round_trip_ns(&self) -> u64 {
        2 * self.one_way_ns
    }

    pub fn is_silent(&self, one: usize, other: usize) -> bool {
        self.silenced.contains(&one)
            || self.silenced.contains(&other)
            || self.severed.contains(&[one, other])
            || self.severed.contains(&[other, one])
            || self.cut_off.contains(&one) != self.cut_off.contains(&other)
    }

    pub(super) fn is_broken(&self, one: usize, other: usize) -> bool {
        self.broken.contains(&one) || self.broken.contains(&other)
    }

    /// Each in a few words.
    fn faults(&self) -> Vec<String> {
        let mut faults: Vec<String> = self.silenced.iter().map(|m| format!("m{m} reaches nobody")).collect();
        let links = self.severed.iter().filter(|[one, other]| one != other);
        faults.extend(links.map(|[one, other]| format!("m{one} and m{other} do not reach each other")));
        if !self.cut_off.is_empty() {
            let names: Vec<String> = self.cut_off.iter().map(|m| format!("m{m}")).collect();
            faults.push(format!("a partition cuts off {}", names.join(" and ")));
        }
        faults.extend(self.broken.iter().map(|m| format!("the connections of m{m} are broken")));
        faults
            .extend(self.distant.map(|(m, delay_ns)| format!("packets of m{m} take {} more", ms(delay_ns))));

        let Disorder { loss, lateness, repetition, .. } = self.disorder;
        let chances = [(loss, "lost"), (lateness, "late"), (repetition, "repeated")];
        let chances = chances.into_iter().filter(|(chance, _)| *chance > 0.0);
        faults.extend(chances.map(|(chance, fate)| format!("{:.0} % of packets are {fate}", 100.0 * chance)));
        faults
    }
}

impl Sent {
    pub(super) fn count(&mut self, message: &PeerMessage) {
        match message {
            PeerMessage::Forward { commands } => self.forwarded_count += commands.len() as u64,
            PeerMessage::Raft(message) => self.entry_count += message.get_entries().len() as u64,
            PeerMessage::SnapshotChunk(chunk) => self.chunk_bytes += chunk.bytes.len() as u64,
            _ => {}
        }
    }
}

impl Cluster {
    /// Tells how a script has changed the network, before time passes.
    pub(super) fn tell_network(&mut self) {
        let faults = self.network.faults();
        if faults == self.network.told_faults {
            return;
        }

        if faults.is_empty() {
            self.log(|| "the network heals".to_owned());
        } else {
            self.log(|| format!("the network: {}", faults.join("; ")));
        }
        self.network.told_faults = faults;
    }

    /// Ends all faults of the network. Packets that are on their way still arrive.
    pub fn heal(&mut self) {
        self.network.silenced.clear();
        self.network.severed.clear();
        self.network.cut_off.clear();
        self.network.broken.clear();
        self.network.distant = None;
        self.network.disorder = Disorder::default();
        self.network.lost = None;
        self.running().for_each(|m| self.connect_now(m));
    }

    /// Sends a packet from one running process to another.
    pub(super) fn transmit(&mut self, from: usize, to: usize, packet: Packet) {
        let Disorder { loss, lateness, repetition, delay_ns_max } = self.network.disorder;
        let is_cut = self.network.is_silent(from, to);
        if is_cut || self.rng.chance(loss) {
            let recorded = self.record_sent((from, to), &packet, false);
            return self
                .record_delivery(recorded, if is_cut { DeliveryResult::Cut } else { DeliveryResult::Lost });
        }

        let sender = self.sender(from);
        if self.rng.chance(repetition) {
            let delay_ns = self.rng.log_between(MS, delay_ns_max);
            let recorded = self.record_sent((from, to), &packet, true);
            self.let_arrive(to, delay_ns, Arrival::Packet(sender, packet.clone(), recorded));
        }

        let is_late = self.rng.chance(lateness);
        let takes_ns =
            if is_late { self.rng.log_between(MS, delay_ns_max) } else { self.time_in_order_ns(from, to) };
        let recorded = self.record_sent((from, to), &packet, is_late);
        self.let_arrive(to, takes_ns, Arrival::Packet(sender, packet, recorded));
    }

    /// Drops what is on its way to a process that has ended.
    pub(super) fn lose_arrivals(&mut self, m: usize) {
        while let Some(arrival) = self.members[m].connections.arrivals.take_due(u64::MAX) {
            if let Arrival::Packet(.., recorded) = arrival {
                self.record_delivery(recorded, DeliveryResult::NotRunning);
            }
        }
    }

    fn time_in_order_ns(&mut self, from: usize, to: usize) -> u64 {
        let network = &mut self.network;
        let delay_ns = network.distant.filter(|(m, _)| [from, to].contains(m)).map_or(0, |(_, ns)| ns);
        let takes_ns = self.rng.between(network.one_way_ns / 2, network.one_way_ns) + delay_ns;

        let arrival_ns = network.arrivals_ns.entry((from, to)).or_default();
        *arrival_ns = (self.now_ns + takes_ns).max(*arrival_ns);
        *arrival_ns - self.now_ns
    }

    /// It is lost unless the current process of `m` lives until then.
    pub(super) fn let_arrive(&mut self, m: usize, after_ns: u64, arrival: Arrival) {
        self.disturbed_until_ns = self.disturbed_until_ns.max(self.now_ns + after_ns);
        self.members[m].connections.arrivals.add(self.now_ns + after_ns, arrival);
    }

    /// The other members find the port of an ended process closed.
    pub(super) fn announce_end(&mut self, ended: usize) {
        let after_ns = self.network.one_way_ns + self.network.round_trip_ns();
        let of = self.id(ended);
        for m in self.running() {
            let has_its_address = self.members[m].connections.addresses.get(&of) == Some(&ended);
            if has_its_address && !self.network.is_silent(m, ended) {
                self.let_arrive(m, after_ns, Arrival::Loss { of, has_ended: true });
            }
        }
    }
}
