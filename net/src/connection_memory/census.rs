//! Tells clients apart, and finds the one that holds most.
//!
//! Many programs share an address or a user, so each connection is a client of its own. But a program that leaks
//! connections has no large one. So a *crowd* of connections with the same address, user and kind of use is one client.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{Account, Connection, ConnectionMemory};
use crate::core_handle::Origin;

/// So many similar connections are a crowd.
const CROWD_MIN: usize = 16;
/// A client that renews leases may lose locks, so it is disconnected first only if it holds this many times as much.
const RENEWAL_FACTOR: u64 = 4;

#[derive(Debug)]
pub struct Client {
    /// At least one. The one that has been idle longest is the last.
    pub connections: Vec<Connection>,
    pub held_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
}

/// What the connections of a crowd have in common.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Likeness {
    address: Option<IpAddr>,
    user: Arc<str>,
    renews_leases: bool,
    stream_magnitude: Option<u32>,
    memory_magnitude: Option<u32>,
}

impl ConnectionMemory {
    /// The clients, beginning with the one that holds most.
    #[doc(hidden)]
    pub fn clients(&self) -> Vec<Client> {
        self.0.clients()
    }

    /// Disconnects clients that hold more than this, until so much is free.
    #[doc(hidden)]
    pub fn make_room(&self, bytes: u64) {
        self.0.make_room(bytes);
    }
}

impl Account {
    pub(super) fn clients(&self) -> Vec<Client> {
        let mut similar: BTreeMap<Likeness, Vec<Connection>> = BTreeMap::new();
        for connection in self.connections() {
            similar.entry(Likeness::of(&connection)).or_default().push(connection);
        }

        let mut clients = Vec::new();
        for connections in similar.into_values() {
            if connections.len() >= CROWD_MIN {
                clients.push(Client::of(connections));
            } else {
                clients.extend(connections.into_iter().map(|connection| Client::of(vec![connection])));
            }
        }

        clients.sort_by_key(|client| Reverse(client.held_bytes));
        self.largest_client_bytes.store(clients.first().map_or(0, |client| client.held_bytes), Relaxed);
        clients
    }

    pub(super) fn make_room(&self, wanted_bytes: u64) {
        let clients = self.clients();
        // The sum leaves out what is about to be freed, but counts twice what clients share.
        let used_bytes = clients.iter().map(|client| client.held_bytes).sum::<u64>().min(self.used_bytes());
        let excess_bytes = (used_bytes + wanted_bytes).saturating_sub(self.bytes_max.load(Relaxed));
        self.disconnect(clients, excess_bytes, wanted_bytes);
    }

    /// Frees `excess_bytes`, and spares the clients that hold at most `spared_bytes`.
    pub(super) fn disconnect(&self, mut clients: Vec<Client>, mut excess_bytes: u64, spared_bytes: u64) {
        clients.retain(|client| client.held_bytes > spared_bytes);
        clients.sort_by_cached_key(|client| Reverse(client.weight()));
        for mut client in clients {
            if excess_bytes == 0 {
                return;
            }
            tracing::warn!(
                %client,
                "held-bytes" = client.held_bytes,
                "disconnecting the client that holds most, because others need its memory"
            );
            while excess_bytes > 0
                && let Some(connection) = client.connections.pop()
            {
                excess_bytes = excess_bytes.saturating_sub(connection.held_bytes());
                self.leaving_bytes.fetch_max(connection.held_bytes(), Relaxed);
                self.closed_count.fetch_add(connection.close().into(), Relaxed);
            }
        }
    }
}

impl Client {
    fn of(mut connections: Vec<Connection>) -> Client {
        connections
            .sort_by_cached_key(|connection| Reverse((connection.active_round(), connection.number())));
        Client { held_bytes: connections.iter().map(Connection::held_bytes).sum(), connections }
    }

    fn weight(&self) -> u64 {
        if self.connections[0].renews_leases() { self.held_bytes / RENEWAL_FACTOR } else { self.held_bytes }
    }

    pub fn user(&self) -> Arc<str> {
        self.connections[0].user()
    }

    /// With a port, unless it is a crowd.
    pub fn address(&self) -> String {
        match self.connections[0].origin() {
            Origin::Tcp(address) if self.connections.len() == 1 => address.to_string(),
            Origin::Tcp(address) => address.ip().to_string(),
            Origin::Unix | Origin::Member => "unix".to_owned(),
        }
    }
}

impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.user() {
            "" => f.write_str(&self.address()),
            user => write!(f, "{} ({})", self.address(), user.escape_debug()),
        }
    }
}

impl Likeness {
    fn of(connection: &Connection) -> Likeness {
        Likeness {
            address: if let Origin::Tcp(address) = connection.origin() { Some(address.ip()) } else { None },
            user: connection.user(),
            renews_leases: connection.renews_leases(),
            stream_magnitude: connection.stream_count().checked_ilog2(),
            memory_magnitude: connection.held_bytes().checked_ilog2(),
        }
    }
}
