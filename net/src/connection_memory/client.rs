//! A client of the account with its connections, as operators see it.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_core::internal::clients::{self, ConnectionId};

use super::Connection;
use crate::core_handle::Origin;

#[derive(Debug)]
pub struct ConnectedClient {
    /// At least one.
    pub connections: Vec<Connection>,
    pub account: clients::CountedClient,
}

/// What a connection has done since it was opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    pub requests: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// How long its thread has worked for it, and how long it has waited for that thread.
    pub served_ns: u64,
    pub delayed_ns: u64,
}

impl ConnectedClient {
    /// `None`: its connections have ended meanwhile.
    pub(super) fn find(
        account: clients::CountedClient,
        open: &BTreeMap<ConnectionId, Connection>,
    ) -> Option<ConnectedClient> {
        let connections: Vec<_> =
            account.connections.iter().filter_map(|(id, _)| open.get(id).cloned()).collect();
        (!connections.is_empty()).then_some(ConnectedClient { connections, account })
    }

    pub fn user(&self) -> Arc<str> {
        self.connections[0].user()
    }

    /// With a port, unless it is a crowd.
    pub fn address(&self) -> String {
        address_of(&self.connections)
    }
}

fn address_of(connections: &[Connection]) -> String {
    match connections[0].origin() {
        Origin::Tcp(address) if connections.len() == 1 => address.to_string(),
        Origin::Tcp(address) => address.ip().to_string(),
        Origin::Unix | Origin::Member => "unix".to_owned(),
    }
}

/// The address and the user of the connections of one client, for the log.
pub(super) fn name_of(connections: &[Connection]) -> String {
    match &*connections[0].user() {
        "" => address_of(connections),
        user => format!("{} ({})", address_of(connections), user.escape_debug()),
    }
}
