//! The report about what clients and prefixes take at this moment.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use holdfast_api::proto::holdfast::v1::{ClientUsage, GroupUsage};
use holdfast_core::Node;
use holdfast_core::quotas::GroupUse;
use holdfast_net::connection_memory::{Client, Connection, Traffic};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::core_handle::usage::TrafficSample;
use holdfast_net::readers::Holder;

use super::lease_owners::LeaseOwners;

const ROWS_MAX: usize = 256;

/// The clients, beginning with the largest, after each connection has learned what it holds in the node.
pub(super) fn take_census(node: &Node, core_handle: &CoreHandle) -> Vec<Client> {
    let streams = node.stream_memory().map(|(id, watchers, bytes)| (Holder::Stream(id), watchers, bytes));
    let responses = node.held_responses().map(|(waiter, bytes)| (Holder::Response(waiter), 0, bytes));
    let mut holdings: HashMap<u64, (u64, u64)> = HashMap::new();
    for (holder, watchers, bytes) in streams.chain(responses) {
        let Some(connection) = core_handle.readers().connection(holder) else { continue };
        let (all_watchers, all_bytes) = holdings.entry(connection.number()).or_default();
        *all_watchers += watchers;
        *all_bytes += bytes;
    }

    for connection in core_handle.connection_memory().connections() {
        let (watchers, bytes) = holdings.remove(&connection.number()).unwrap_or_default();
        connection.set_holdings(watchers, bytes);
    }
    core_handle.connection_memory().clients()
}

pub(super) fn of_clients(
    clients: &[Client],
    earlier: &TrafficSample,
    leases: &LeaseOwners,
) -> Vec<ClientUsage> {
    // All connections of a Unix socket have one origin.
    let mut counted = HashSet::new();
    let row = |client: &Client| {
        let sum = |of: &mut dyn FnMut(&Connection) -> u64| client.connections.iter().map(of).sum::<u64>();
        let rate = |of: fn(&Traffic) -> u64| {
            let growth =
                sum(&mut |it| of(&it.traffic()) - earlier.by_connection.get(&it.number()).map_or(0, of));
            (growth as f64 / earlier.age.as_secs_f64()).round() as u64
        };
        ClientUsage {
            address: client.address(),
            user: client.user().to_string(),
            connections: client.connections.len() as u64,
            requests_per_second: rate(|traffic| traffic.requests),
            received_bytes_per_second: rate(|traffic| traffic.received_bytes),
            sent_bytes_per_second: rate(|traffic| traffic.sent_bytes),
            streams: sum(&mut Connection::stream_count),
            watchers: sum(&mut Connection::watcher_count),
            leases: sum(&mut |it| {
                if counted.insert(it.origin()) { leases.count_of_connection(it.origin()) } else { 0 }
            }),
            memory_bytes: client.held_bytes,
        }
    };
    let mut rows: Vec<ClientUsage> = clients.iter().map(row).collect();

    rows.extend(leases.left_behind.iter().map(|(program, left)| ClientUsage {
        address: program.address.map_or_else(|| "unix".to_owned(), |ip| ip.to_string()),
        user: program.user.clone(),
        leases: left.count,
        ..ClientUsage::default()
    }));

    rows.sort_by_key(|row| Reverse(row.weight()));
    rows.truncate(ROWS_MAX);
    rows
}

pub(super) fn of_groups(node: &Node) -> Vec<GroupUsage> {
    let mut groups: Vec<GroupUse> = node.groups().collect();
    groups.sort_by_key(|group| Reverse((group.percent(), group.bytes)));

    let row = |group: GroupUse| GroupUsage {
        prefix: group.prefix.into(),
        bytes: group.bytes,
        history_bytes: group.history_bytes,
        quota_bytes: group.quota_bytes.unwrap_or(0),
        is_enforced: group.is_enforced,
    };
    groups.into_iter().take(ROWS_MAX).map(row).collect()
}
