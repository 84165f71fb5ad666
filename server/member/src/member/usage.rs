//! The report about what clients and prefixes take at this moment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use holdfast_api::proto::holdfast::v1::{ClientTurns, ClientUsage, GroupUsage};
use holdfast_core::Node;
use holdfast_core::internal::clients::{ConnectionId, InNode, LeaseOwners, MemoryHolder};
use holdfast_core::internal::quotas::GroupUse;
use holdfast_net::connection_memory::{ConnectedClient, Connection, Traffic};
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::core_handle::usage::TrafficSample;

const ROWS_MAX: usize = 256;

/// A client whose connections wait for their thread for less of the time is not reported as waiting.
const DELAYED_PERCENT_MIN: u32 = 25;

/// Tells the account what each connection holds in the node. Returns the most that a disconnection would free.
pub(super) fn take_census(node: &Node, core_handle: &CoreHandle) -> u64 {
    let connections = core_handle.connection_memory().connections();
    let by_client: HashMap<u16, ConnectionId> =
        connections.iter().map(|connection| (connection.origin().client(), connection.id())).collect();

    let mut in_node: BTreeMap<ConnectionId, InNode> = BTreeMap::new();
    for (holder, held) in node.client_memory() {
        let id = match holder {
            // A read that waits has no reader yet.
            MemoryHolder::Response(waiter) if held.waiting_count > 0 => {
                by_client.get(&waiter.client()).copied()
            }
            _ => core_handle.readers().connection(holder).map(|connection| connection.id()),
        };
        if let Some(id) = id {
            *in_node.entry(id).or_default() += held;
        }
    }
    core_handle.connection_memory().set_in_node(&in_node)
}

/// The sum of what the connections of a client have done since a sample.
fn growth(client: &ConnectedClient, earlier: &TrafficSample, of: fn(&Traffic) -> u64) -> u64 {
    let of_one = |it: &Connection| of(&it.traffic()) - earlier.by_connection.get(&it.number()).map_or(0, of);
    client.connections.iter().map(of_one).sum()
}

pub(super) fn of_turns(clients: &[ConnectedClient], earlier: &TrafficSample) -> Vec<ClientTurns> {
    let served_ns = |client: &ConnectedClient| growth(client, earlier, |traffic| traffic.served_ns);
    let all_served_ns: u64 = clients.iter().map(served_ns).sum();
    let percent = |part: u64, whole: u64| (100 * part / whole.max(1)).min(100) as u32;
    let row = |client: &ConnectedClient| {
        let connections = client.connections.len() as u64;
        let delayed_ns = growth(client, earlier, |traffic| traffic.delayed_ns) / connections;
        ClientTurns {
            address: client.address(),
            user: client.user().to_string(),
            connections,
            running: client.account.running_count,
            waiting: client.account.waiting_count,
            work_percent: percent(served_ns(client), all_served_ns),
            delayed_percent: percent(delayed_ns, earlier.age.as_nanos() as u64),
        }
    };

    let mut rows: Vec<ClientTurns> = clients.iter().map(row).collect();
    let waits = |row: &ClientTurns| row.waiting > 0 || row.delayed_percent >= DELAYED_PERCENT_MIN;
    if !rows.iter().any(waits) {
        return Vec::new();
    }

    rows.retain(|row| waits(row) || row.work_percent > 0);
    rows.sort_by_key(|row| Reverse((row.work_percent, row.waiting)));
    rows.truncate(ROWS_MAX);
    rows
}

pub(super) fn of_clients(
    clients: &[ConnectedClient],
    earlier: &TrafficSample,
    leases: &LeaseOwners,
) -> Vec<ClientUsage> {
    // All connections of a Unix socket have one address.
    let mut counted = BTreeSet::new();
    let row = |client: &ConnectedClient| {
        let holdings = || client.account.connections.iter().map(|(_, holding)| holding);
        let rate = |of| (growth(client, earlier, of) as f64 / earlier.age.as_secs_f64()).round() as u64;
        let addresses = client.connections.iter().filter_map(|it| it.origin().address());
        ClientUsage {
            address: client.address(),
            user: client.user().to_string(),
            connections: client.connections.len() as u64,
            requests_per_second: rate(|traffic| traffic.requests),
            received_bytes_per_second: rate(|traffic| traffic.received_bytes),
            sent_bytes_per_second: rate(|traffic| traffic.sent_bytes),
            streams: holdings().map(|holding| holding.stream_count).sum(),
            watchers: holdings().map(|holding| holding.in_node.watcher_count).sum(),
            leases: addresses.filter(|it| counted.insert(*it)).map(|it| leases.count_of_connection(it)).sum(),
            memory_bytes: client.account.held_bytes,
        }
    };
    let mut rows: Vec<ClientUsage> = clients.iter().map(row).collect();

    rows.extend(leases.left_behind().map(|(ip, user, count)| ClientUsage {
        address: ip.map_or_else(|| "unix".to_owned(), |ip| ip.to_string()),
        user: user.to_owned(),
        leases: count,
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
