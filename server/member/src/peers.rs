//! The core loop's connections to the other members.

#[cfg(not(madsim))]
pub(crate) mod discovery;
pub(crate) mod forced;
pub mod join;
pub mod listener;
pub(crate) mod members_file;
#[cfg(not(madsim))]
pub(crate) mod names;
#[cfg(not(madsim))]
pub(crate) mod srv;
pub mod unreachable_reporter;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_core::base::MemberId;
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Member;
use holdfast_core::{Input, Node};
use holdfast_net::peer::{ConnectionKind, Dial, Outboxes, PostResult, Roster, Shared, dial};
use tokio::sync::{mpsc, oneshot, watch};

use crate::metrics::Metrics;

/// Limit of the connections to members that have connected to this one but are not in its state yet.
const UNCONFIRMED_MEMBERS_MAX: usize = 8;

/// The connections to one other member.
struct Link {
    urls: watch::Sender<Vec<String>>,
    outboxes: Outboxes,
    /// Whether this member's state contains the other one. If not, the other member has connected to this one, or was
    /// in the member list when this one joined.
    is_in_state: bool,
}

/// Sends messages to the other members. When this value is dropped, all connections end.
pub struct Peers {
    shared: Shared,
    roster: watch::Sender<Roster>,
    dials: mpsc::UnboundedSender<Dial>,
    links: BTreeMap<MemberId, Link>,
    /// The outboxes of removed members, for as long as a connection has them.
    closing: BTreeMap<MemberId, Outboxes>,
    /// The one that the node knows.
    round_trip_ns: u64,
    metrics: Metrics,
}

impl Peers {
    /// `known`: members to connect to before the state contains any. The receiver of `dials` opens the connections.
    pub fn new(
        shared: Shared,
        roster: watch::Sender<Roster>,
        dials: mpsc::UnboundedSender<Dial>,
        known: &[Member],
        metrics: Metrics,
    ) -> Peers {
        let (links, closing) = Default::default();
        let mut peers = Peers { shared, roster, dials, links, closing, round_trip_ns: 0, metrics };
        let local = peers.shared.identity.member_id;
        for member in known.iter().filter(|member| member.id != local) {
            peers.link(member.id, member.peer_urls.clone(), false);
        }
        peers
    }

    /// Performs `Effect::Send`. Returns false if the message was dropped and the core must be notified.
    pub fn send(&mut self, to: MemberId, message: PeerMessage) -> bool {
        let Some(link) = self.links.get(&to) else { return false };
        let is_chunk = message.is_bulk();
        let kind = if is_chunk { ConnectionKind::Snapshots } else { ConnectionKind::Messages };
        let result = link.outboxes.of(kind).post(message);
        if result == PostResult::Full {
            self.metrics.peers.sent_failures.with_label_values(&[&format!("{to:x}")]).inc();
        }
        // Each chunk of a snapshot is acknowledged, so the core notices by itself that one is lost.
        result == PostResult::Queued || is_chunk
    }

    /// The evidence that the process of a member has ended, if there is any.
    pub fn evidence_of_end(&self, member: MemberId) -> Option<Input> {
        let outbox = &self.links.get(&member)?.outboxes.messages;
        let silence = outbox.take_silence().then_some(Input::PeerDisconnected(member));
        outbox.has_peer_ended().then_some(Input::PeerEnded(member)).or(silence)
    }

    /// The longest round trip to a member in whole milliseconds, if it has changed.
    pub fn take_round_trip(&mut self) -> Option<Input> {
        let longest = self.links.values().map(|link| link.outboxes.messages.round_trip()).max()?;
        let round_trip_ns = longest.as_millis() as u64 * 1_000_000;
        let has_changed = std::mem::replace(&mut self.round_trip_ns, round_trip_ns) != round_trip_ns;
        has_changed.then_some(Input::RoundTrip { longest_ns: round_trip_ns })
    }

    /// Performs `Effect::Connect`.
    pub fn connect(&mut self, member: MemberId, peer_urls: Vec<String>) {
        self.link(member, peer_urls, true);
    }

    /// Performs `Effect::Disconnect`.
    pub fn disconnect(&mut self, member: MemberId) {
        if let Some(link) = self.links.remove(&member) {
            link.close();
            self.closing.insert(member, link.outboxes);
        }
    }

    /// Handles a connection from another member. The member is running, so a connection to it is attempted at once,
    /// even if it is not in the state yet: it may be the leader that sends the missing entries.
    pub fn on_hello(&mut self, from: MemberId, peer_urls: Vec<String>) {
        if let Some(link) = self.links.get(&from) {
            link.outboxes.messages.on_hello();
            return;
        }
        let unconfirmed = self.links.values().filter(|link| !link.is_in_state).count();
        if unconfirmed < UNCONFIRMED_MEMBERS_MAX {
            self.link(from, peer_urls, false);
        }
    }

    /// Passes the outboxes for `member` to a connection that this member opened.
    pub fn attach(&self, member: MemberId, connection: oneshot::Sender<Outboxes>) {
        if let Some(link) = self.links.get(&member) {
            // The connection may have ended already.
            connection.send(link.outboxes.clone()).ok();
        }
    }

    /// Handles the report of the member `from` that it cannot connect to this one. This member then also opens the
    /// connection on which `from` can send snapshots.
    pub fn on_unreachable_from(&self, from: MemberId) {
        if let Some(link) = self.links.get(&from) {
            link.outboxes.snapshots.request_connection();
        }
    }

    /// Connects to a member, or updates the URLs of one that it connects to already.
    fn link(&mut self, member: MemberId, peer_urls: Vec<String>, is_in_state: bool) {
        if let Some(link) = self.links.get_mut(&member) {
            link.is_in_state |= is_in_state;
            link.urls.send_if_modified(|urls| {
                let is_new = *urls != peer_urls;
                *urls = peer_urls;
                is_new
            });
            return;
        }
        let (urls, watched) = watch::channel(peer_urls);
        let outboxes = self.shared.new_outboxes();
        for kind in [ConnectionKind::Messages, ConnectionKind::Snapshots] {
            let outbox = Arc::clone(outboxes.of(kind));
            let shared = self.shared.clone();
            let urls = watched.clone();
            // The receiver is gone only if the process is shutting down.
            self.dials.send(Dial { shared, member, urls, outbox, kind }).ok();
        }
        self.links.insert(member, Link { urls, outboxes, is_in_state });
        self.closing.remove(&member);

        let local = format!("{:x}", self.shared.identity.member_id);
        self.metrics.known_peers.with_label_values(&[local, format!("{member:x}")]).set(1);
    }

    /// Removes the metrics of removed members whose last connection has ended.
    fn forget_closed(&mut self) {
        let has_ended = |_: &MemberId, outboxes: &mut Outboxes| {
            [&outboxes.messages, &outboxes.snapshots].into_iter().all(|it| Arc::strong_count(it) == 1)
        };
        for (member, _) in self.closing.extract_if(.., has_ended) {
            let [local, remote] = [self.shared.identity.member_id, member].map(|id| format!("{id:x}"));
            self.metrics.peers.forget(&local, &remote);
            self.metrics.known_peers.remove_label_values(&[local, remote]).expect("its link has set it");
        }
    }

    /// Tells the connections what the state says about the other members.
    pub fn update_members(&mut self, node: &Node) {
        self.update_roster(node);
        self.forget_closed();
        #[cfg(not(madsim))]
        if let Some(etcd) = &self.shared.etcd {
            etcd.observe(node);
        }
    }

    /// Publishes the list of members if it has changed. Closes the connections to removed members whose last
    /// messages have been sent.
    fn update_roster(&mut self, node: &Node) {
        let members = &node.state().members;
        if members.iter().next().is_none() {
            // This member is still joining, and uses the list that it received at its start.
            return;
        }
        let is_current = {
            let roster = self.roster.borrow();
            members.iter().eq(&roster.members) && members.removed().eq(roster.removed.iter().copied())
        };
        if is_current {
            return;
        }
        let removed: BTreeSet<MemberId> = members.removed().collect();
        let is_gone = |id: &MemberId| removed.contains(id) && !node.leaving_members().contains(id);
        let gone: Vec<MemberId> = self.links.keys().copied().filter(is_gone).collect();
        for member in gone {
            self.disconnect(member);
        }
        self.roster.send_replace(Roster { members: members.iter().cloned().collect(), removed });
    }
}

impl Link {
    fn close(&self) {
        self.outboxes.messages.close();
        self.outboxes.snapshots.close();
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.links.values().for_each(Link::close);
    }
}

/// Opens the requested connections until the sender is dropped.
pub async fn dial_all(mut dials: mpsc::UnboundedReceiver<Dial>) {
    while let Some(next) = dials.recv().await {
        tokio::spawn(dial(next));
    }
}
