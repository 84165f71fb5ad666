//! Tells clients apart, and decides which one is disconnected.
//!
//! Many programs share an address or a user, so each connection is a client of its own. But a program that leaks
//! connections has no large one. So a *crowd* of connections with the same address, user and kind of use is one client.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Account, ConnectionId, Decision, Holding, Record, State};
use crate::boundary::UNREAD_NS;

/// So many similar connections are a crowd.
const CROWD_COUNT: usize = 16;

/// A client that renews leases may lose locks, so it is disconnected first only if it holds this many times as much.
const RENEWAL_FACTOR: u64 = 4;

/// The last defence spares a client with up to this many times the memory of a modest one: some watches and leases.
const SPARED_FACTOR: u64 = 4;

/// Within this time, the process has returned the memory of a closed connection.
const FREEING_NS: u64 = 1_000_000_000;

/// A connection, or a crowd.
#[derive(Clone, Debug, Default)]
pub struct CountedClient {
    /// At least one. The one that has been idle longest is the last.
    pub connections: Vec<(ConnectionId, Holding)>,
    pub held_bytes: u64,
    /// The part of that which it is freeing anyway, because it reads its responses.
    pub passing_bytes: u64,
    /// Its calls that are in the node, and those that wait: in the account or in the node.
    pub running_count: u64,
    pub waiting_count: u64,
}

/// What the connections of a crowd have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    program: u64,
    renews_leases: bool,
    stream_magnitude: Option<u32>,
    memory_magnitude: Option<u32>,
}

impl CountedClient {
    /// Whether most of its memory is for calls that it is being served.
    fn is_being_served(&self) -> bool {
        self.passing_bytes > self.held_bytes / 2
    }

    fn weight(&self) -> u64 {
        let renews_leases = self.connections[0].1.renewal_count > 0;
        if renews_leases { self.held_bytes / RENEWAL_FACTOR } else { self.held_bytes }
    }
}

impl<W> Account<W> {
    /// The clients that are not being disconnected, beginning with the one that holds most.
    pub fn clients(&mut self) -> Vec<CountedClient> {
        let mut similar: BTreeMap<Likeness, Vec<(ConnectionId, &Record<W>)>> = BTreeMap::new();
        for (id, record) in self.connections.iter().filter(|(_, record)| record.state != State::Closed) {
            similar.entry(Likeness::of(record)).or_default().push((*id, record));
        }

        let mut clients = Vec::new();
        for mut connections in similar.into_values() {
            connections.sort_by_key(|(id, record)| Reverse((record.active_at, *id)));
            let count_each = if connections.len() >= CROWD_COUNT { connections.len() } else { 1 };
            clients.extend(connections.chunks(count_each).map(|connections| self.client_of(connections)));
        }

        clients.sort_by_key(|client| Reverse(client.held_bytes));
        self.largest_bytes = clients.first().map_or(0, |client| client.held_bytes);
        clients
    }

    fn client_of(&self, connections: &[(ConnectionId, &Record<W>)]) -> CountedClient {
        let mut client = CountedClient::default();
        for (id, record) in connections {
            let holding = record.holding;
            let waiting_in_node = holding.in_node.waiting_count;
            client.connections.push((*id, holding));
            client.held_bytes += holding.bytes();
            client.passing_bytes +=
                if self.is_stuck(record) { holding.backup_bytes } else { holding.passing_bytes() };
            client.running_count += record.queues.running_count().saturating_sub(waiting_in_node);
            client.waiting_count += record.queues.waiting_count() + waiting_in_node;
        }
        client
    }

    /// Whether its client has stopped reading or sending. One that only waits for the member has not.
    fn is_stuck(&self, record: &Record<W>) -> bool {
        let has_unread = record.holding.unsent_bytes + record.holding.in_node.response_bytes > 0;
        let has_calls = record.queues.running_count() + record.queues.waiting_count() > 0;
        self.now.since_ns(record.active_at) >= UNREAD_NS && (has_unread || !has_calls)
    }

    /// The clients that could be disconnected for a response or a revision that waits in the node. A client never gives
    /// way to itself, since its next attempt would end in the same way.
    fn rivals(&mut self) -> Vec<CountedClient> {
        let mut clients = self.clients();
        let waits =
            |client: &CountedClient| client.connections.iter().any(|(_, it)| it.in_node.waiting_count > 0);
        if clients.iter().filter(|client| waits(client)).count() == 1 {
            clients.retain(|client| !waits(client));
        }
        clients
    }

    /// The most that the node can hope for from `make_room`. That includes a client that has just been disconnected:
    /// until its memory is free, the node would otherwise refuse the very response for which it has given way.
    pub fn reclaimable_bytes(&mut self) -> u64 {
        let largest = self.rivals().into_iter().find(|client| !client.is_being_served());
        largest.map_or(0, |client| client.held_bytes).max(self.leaving_bytes())
    }

    /// The node has reported `Eviction::MemoryWanted`. Only clients that hold more than is wanted give way.
    pub fn make_room(&mut self, wanted_bytes: u64) {
        let excess_bytes = (self.staying_bytes() + wanted_bytes).saturating_sub(self.share.bytes_max);
        let rivals = self.rivals();
        self.disconnect(rivals, excess_bytes, wanted_bytes);
    }

    /// Disconnects a client if the overdraft is used up.
    pub fn review(&mut self) {
        let used_bytes = self.used_bytes();
        if used_bytes <= self.review_bytes {
            return;
        }

        // A census is costly, and its effect is not immediate.
        self.review_bytes = used_bytes + self.share.overdraft_bytes / 2;
        let excess_bytes = self.staying_bytes().saturating_sub(self.share.bytes_max);
        let clients = self.clients();
        self.disconnect(clients, excess_bytes, 0);
    }

    /// The last defence: the process is about to reach its limit, whatever this account says. Now reading does not
    /// help. `growing`: a connection that goes on adding to it, although the process is beyond that point.
    pub fn on_process_full(&mut self, growing: Option<ConnectionId>) {
        let mut clients = self.clients();
        for client in &mut clients {
            let streamed_bytes =
                |(id, _): &(ConnectionId, Holding)| self.connections[id].streamed.sum(self.now);
            client.held_bytes += client.connections.iter().map(streamed_bytes).sum::<u64>();
            client.passing_bytes = 0;
        }

        // A small client does not pay for the memory that a large one is about to free, or that nobody can name.
        let spared_bytes = (SPARED_FACTOR * self.scale.modest_bytes).max(self.leaving_bytes() / 4);
        self.disconnect(clients, self.share.overdraft_bytes.max(self.scale.modest_bytes), spared_bytes);

        let is_large = |id: &ConnectionId| {
            let open = self.connections.get(id).filter(|record| record.state != State::Closed);
            open.is_some_and(|it| {
                it.holding.bytes() - it.holding.connection_bytes() > self.scale.modest_bytes
            })
        };
        if let Some(id) = growing.filter(is_large) {
            self.close_all(vec![id]);
        }
    }

    /// A request that has stopped halfway keeps its part of the budget, however much memory is free.
    pub(super) fn close_stalled_uploads(&mut self) {
        if self.total.request_bytes <= self.request_budget_bytes() / 2 {
            return;
        }

        let is_stalled = |record: &Record<W>| {
            let has_request = record.holding.request_bytes > self.scale.modest_bytes;
            has_request && record.state != State::Closed && self.is_stuck(record)
        };
        let stalled = self.connections.iter().filter(|(_, record)| is_stalled(record));
        for id in stalled.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.close_all(vec![id]);
        }
    }

    /// Only the end of a connection frees its tables. So while they take a quarter of the share, idle connections with
    /// large ones are renewed, which their clients do not notice.
    pub(super) fn renew_idle(&mut self) {
        let is_due = self.now.since_ns(self.idle_checked_at) >= FREEING_NS;
        if !is_due || self.total.table_bytes <= self.share.bytes_max / 4 {
            return;
        }

        self.idle_checked_at = self.now;
        for (id, record) in &mut self.connections {
            let is_idle = record.holding.slot_count == 0 && self.now.since_ns(record.active_at) >= UNREAD_NS;
            if is_idle && record.state == State::Open && record.holding.table_bytes > self.scale.modest_bytes
            {
                record.state = State::Renewing;
                self.decisions.push(Decision::Renew(*id));
            }
        }
    }

    /// The use without the connections that are being closed. The node's reports about single clients are older than
    /// that about all of them, and count what they share for each.
    fn staying_bytes(&self) -> u64 {
        let staying = self.connections.values().filter(|record| record.state != State::Closed);
        staying.map(|record| record.holding.bytes()).sum::<u64>().min(self.used_bytes())
    }

    /// Frees `excess_bytes`, beginning with the largest client. Those that hold at most `spared_bytes` stay.
    fn disconnect(&mut self, mut clients: Vec<CountedClient>, mut excess_bytes: u64, spared_bytes: u64) {
        clients.retain(|client| client.held_bytes > spared_bytes);
        clients.sort_by_key(|client| Reverse(client.weight()));

        for mut client in clients {
            // A smaller client must not pay for it either.
            if client.is_being_served() {
                excess_bytes = excess_bytes.saturating_sub(client.passing_bytes);
                continue;
            }

            let mut closed = Vec::new();
            while excess_bytes > 0
                && let Some((id, holding)) = client.connections.pop()
            {
                let streamed_bytes = self.connections[&id].streamed.sum(self.now);
                excess_bytes = excess_bytes.saturating_sub(holding.bytes() + streamed_bytes);
                closed.push(id);
            }
            if closed.is_empty() {
                return;
            }
            self.close_all(closed);
        }
    }

    fn close_all(&mut self, connections: Vec<ConnectionId>) {
        let mut held_bytes = 0;
        for id in &connections {
            self.on_closing(*id);

            let record = &self.connections[id];
            held_bytes += record.holding.bytes();

            let bytes = record.holding.bytes() + record.streamed.sum(self.now);
            if bytes > self.leaving_bytes() {
                self.last_disconnected = Some((self.now, bytes));
            }
        }
        self.decisions.push(Decision::Disconnect { connections, held_bytes });
    }

    /// What the process may still have of the largest connection that was closed.
    fn leaving_bytes(&self) -> u64 {
        let recent = self.last_disconnected.filter(|(at, _)| self.now.since_ns(*at) < FREEING_NS);
        recent.map_or(0, |(_, bytes)| bytes)
    }
}

impl Likeness {
    fn of<W>(record: &Record<W>) -> Likeness {
        Likeness {
            program: record.program,
            renews_leases: record.holding.renewal_count > 0,
            stream_magnitude: record.holding.stream_count.checked_ilog2(),
            memory_magnitude: record.holding.bytes().checked_ilog2(),
        }
    }
}
