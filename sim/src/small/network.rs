//! The connections between the members of a small world. They keep the order of messages, and lose none by themselves.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::Input;
use holdfast_core::base::MemberId;
use holdfast_core::peer::PeerMessage;

use super::cluster::{Cluster, Due};
use crate::plan::SECOND;

#[derive(Default)]
pub struct Network {
    pub one_way_ns: u64,
    /// The members whose messages vanish in both directions, without an error.
    pub silenced: BTreeSet<usize>,
    /// Two members between which they vanish.
    pub severed: Option<[usize; 2]>,
    /// The members whose connections are broken. Senders learn that their messages are lost.
    pub broken: BTreeSet<usize>,
    /// A member whose messages take this much longer in both directions.
    pub distant: Option<(usize, u64)>,
    /// The next message of this kind vanishes.
    pub lost: Option<fn(&PeerMessage) -> bool>,
    /// The messages that this member receives are also kept in `copies`, each with its sender.
    pub tapped: Option<usize>,
    pub copies: Vec<(usize, PeerMessage)>,
    pub sent: Sent,
    /// The pairs of processes that have accepted each other, the lower number first.
    met: BTreeSet<(usize, usize)>,
    /// When the last message of each sender arrives at each receiver.
    arrivals_ns: BTreeMap<(usize, usize), u64>,
}

/// What all members have sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sent {
    pub forwarded_count: u64,
    /// In appends, and in snapshots.
    pub entry_count: u64,
    pub chunk_bytes: u64,
}

impl Network {
    pub fn new(one_way_ns: u64) -> Network {
        Network { one_way_ns, ..Network::default() }
    }

    pub fn round_trip_ns(&self) -> u64 {
        2 * self.one_way_ns
    }

    pub(super) fn forget(&mut self, m: usize) {
        self.met.retain(|(one, other)| *one != m && *other != m);
    }

    fn is_silent(&self, one: usize, other: usize) -> bool {
        let is_severed = self.severed.is_some_and(|pair| pair.contains(&one) && pair.contains(&other));
        is_severed || self.silenced.contains(&one) || self.silenced.contains(&other)
    }

    fn is_broken(&self, one: usize, other: usize) -> bool {
        self.broken.contains(&one) || self.broken.contains(&other)
    }
}

impl Sent {
    fn count(&mut self, message: &PeerMessage) {
        match message {
            PeerMessage::Forward { commands } => self.forwarded_count += commands.len() as u64,
            PeerMessage::Raft(message) => self.entry_count += message.get_entries().len() as u64,
            PeerMessage::SnapshotChunk(chunk) => self.chunk_bytes += chunk.bytes.len() as u64,
            _ => {}
        }
    }
}

impl Cluster {
    /// Ends all faults of the network.
    pub fn heal(&mut self) {
        self.log(|| "the network heals".to_owned());
        self.network.silenced.clear();
        self.network.severed = None;
        self.network.broken.clear();
        self.network.distant = None;
        self.network.lost = None;
        self.schedule(self.network.round_trip_ns(), Due::Introductions { repeats: false });
    }

    pub(super) fn send_message(&mut self, from: usize, id: MemberId, message: PeerMessage) {
        let to = (0..self.members.len()).find(|m| self.id(*m) == id);
        self.network.sent.count(&message);

        if self.network.lost.take_if(|is_lost| is_lost(&message)).is_some() {
            return self.log(|| format!("a message of m{from} is lost"));
        }
        if to.is_some_and(|to| self.network.is_silent(from, to)) {
            return;
        }
        let is_open = |to: &usize| {
            self.network.met.contains(&(from.min(*to), from.max(*to))) && !self.network.is_broken(from, *to)
        };
        let Some(to) = to.filter(is_open) else {
            return self.schedule(self.network.one_way_ns, Due::Loss { m: from, of: id, has_ended: false });
        };

        let network = &mut self.network;
        let delay_ns = network.distant.filter(|(m, _)| [from, to].contains(m)).map_or(0, |(_, ns)| ns);
        let takes_ns = self.rng.between(network.one_way_ns / 2, network.one_way_ns) + delay_ns;
        let arrival_ns = network.arrivals_ns.entry((from, to)).or_default();
        *arrival_ns = (self.now_ns + takes_ns).max(*arrival_ns);

        let after_ns = *arrival_ns - self.now_ns;
        self.schedule(after_ns, Due::Message { from, to, message });
    }

    pub(super) fn deliver(&mut self, from: usize, to: usize, message: PeerMessage) {
        if self.network.tapped == Some(to) {
            self.network.copies.push((from, message.clone()));
        }

        let from = self.id(from);
        let receiver = &mut self.members[to];
        if let Some(driver) = receiver.driver.as_mut().filter(|_| !receiver.disconnected.contains(&from)) {
            driver.inputs.push(Input::Peer { from, message });
        }
    }

    /// The other members find the port of an ended process closed.
    pub(super) fn announce_end(&mut self, ended: usize) {
        for m in self.running().filter(|m| !self.network.is_silent(*m, ended)).collect::<Vec<_>>() {
            let after_ns = self.network.one_way_ns + self.network.round_trip_ns();
            self.schedule(after_ns, Due::Loss { m, of: self.id(ended), has_ended: true });
        }
    }

    pub fn report_loss(&mut self, m: usize, of: MemberId, has_ended: bool) {
        let Some(driver) = &mut self.members[m].driver else { return };
        driver.inputs.push(Input::Unreachable { member: of });
        if has_ended {
            driver.inputs.push(Input::PeerEnded(of));
        }
    }

    /// Connects the processes that have not met. `repeats`: the others exchange their positions, as once a second.
    pub(super) fn introduce_all(&mut self, repeats: bool) {
        if repeats {
            self.schedule(SECOND, Due::Introductions { repeats });
        }
        for other in 0..self.members.len() {
            for one in 0..other {
                if repeats || !self.network.met.contains(&(one, other)) {
                    self.introduce(one, other);
                }
            }
        }
    }

    fn introduce(&mut self, one: usize, other: usize) {
        let [first, second] = self.members.get_disjoint_mut([one, other]).expect("they are two");
        let is_paused = first.paused_until_ns.max(second.paused_until_ns) > self.now_ns;
        let is_cut = self.network.is_silent(one, other) || self.network.is_broken(one, other);
        let (Some(first_driver), Some(second_driver)) = (&mut first.driver, &mut second.driver) else {
            return;
        };

        let has_disconnected = first.disconnected.contains(&second_driver.node.id())
            || second.disconnected.contains(&first_driver.node.id());
        if is_paused || is_cut || has_disconnected {
            return;
        }
        if first_driver.meet(second_driver) {
            self.network.met.insert((one, other));
        }
    }
}
