//! The prefixes and the clients that take most space, writes, leases and watches.

pub mod client_use;
pub mod live;
pub mod prefixes;
mod sample;

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;
use holdfast_client::{CallError, Client};
use tokio::time::Instant;

use self::client_use::{ClientUse, MemberClients};
use self::live::Live;
use self::prefixes::{Prefixes, Row, Usage};
use self::sample::RangeSampler;
pub use self::sample::{Changes, KeySample};
use crate::cluster::overview::{Overview, is_unstarted};

/// What takes most in a cluster.
#[derive(Debug)]
pub struct Top {
    pub total: Usage,
    pub rows: Vec<Row>,
    pub sample: KeySample,
    pub changes: Changes,
    pub leases: LeaseFigures,
    pub clients: Vec<ClientUse>,
    /// Since when all members have counted requests, in milliseconds since 1970. `None`: no member reports clients.
    pub clients_since_unix_ms: Option<i64>,
    /// The number of watchers. `None`: no member reports it.
    pub watcher_count: Option<u64>,
    /// Members whose clients are missing, with the reason.
    pub missing: Vec<(String, String)>,
}

/// All that the command shows.
pub struct TopReport {
    pub top: Top,
    /// The values that the changes in `Top::changes` have replaced, in `Usage::bytes`.
    pub history: Prefixes,
    pub live: Live,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseFigures {
    pub count: usize,
    /// Leases that no key is attached to. `None`: unknown, because some keys or values were not read.
    pub unused: Option<usize>,
}

/// `timeout`: that of each request. `count_max`: the limit for the prefixes, and for the clients.
pub async fn read(
    client: &Client,
    overview: &Overview,
    prefix: Vec<u8>,
    timeout: Duration,
    count_max: usize,
) -> Result<TopReport, CallError> {
    let live = Live::read(client, overview, &prefix, timeout, count_max).await;
    let members = member_clients(client, overview).await;
    let mut prefixes = Prefixes::default();
    for (_, clients) in &members {
        if let MemberClients::Known(clients) = clients {
            client_use::add_watchers(&mut prefixes, clients, &prefix);
        }
    }
    // Leases are listed before the keys, so that a lease is not missed whose first key is just being written.
    let bounded = client.clone().until(Instant::now() + timeout);
    let leases = bounded.lease_leases(pb::LeaseLeasesRequest {}).await?.leases;
    let (key, range_end) = prefix_range(prefix.clone());
    let range = pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() };
    let reader = RangeSampler { client, range, timeout };
    let mut history = Prefixes::default();
    let changes = reader.changes(&mut prefixes, &mut history).await?;
    let sample = reader.keys(&mut prefixes).await?;
    let unused = || leases.iter().filter(|lease| !sample.leases.contains(&lease.id)).count();
    let is_complete = prefix.is_empty() && sample.value_count == prefixes.total().keys;
    let leases = LeaseFigures { count: leases.len(), unused: is_complete.then(unused) };
    let mut top = Top {
        total: prefixes.total(),
        rows: prefixes.heaviest(count_max),
        sample,
        changes,
        leases,
        clients: client_use::sum(&members),
        clients_since_unix_ms: since(&members),
        watcher_count: watcher_count(&members),
        missing: missing(overview, members),
    };
    top.clients.truncate(count_max);
    Ok(TopReport { top, history, live })
}

/// The reports of all members that respond, with their names.
async fn member_clients(client: &Client, overview: &Overview) -> Vec<(String, MemberClients)> {
    let requests = overview.readings().map(async |(view, reading)| {
        (overview.name_of(view.member.id), client_use::request(client, &reading.endpoint).await)
    });
    join_all(requests).await
}

fn since(members: &[(String, MemberClients)]) -> Option<i64> {
    let known = members.iter().filter_map(|(_, clients)| match clients {
        MemberClients::Known(clients) => Some(clients.since_unix_ms),
        _ => None,
    });
    known.max()
}

fn watcher_count(members: &[(String, MemberClients)]) -> Option<u64> {
    let counts = members.iter().filter_map(|(_, clients)| match clients {
        MemberClients::Known(clients) => {
            let watchers = clients.clients.iter().map(|client| client.watchers);
            u64::try_from(watchers.sum::<i64>()).ok()
        }
        MemberClients::WatcherCount(count) => *count,
        MemberClients::Refused(_) => None,
    });
    counts.reduce(|sum, count| sum + count)
}

fn missing(overview: &Overview, members: Vec<(String, MemberClients)>) -> Vec<(String, String)> {
    let silent = overview.members.iter().filter(|view| view.reading.is_err() && !is_unstarted(&view.member));
    let silent = silent.map(|view| (overview.name_of(view.member.id), "no response".to_owned()));
    let refused = members.into_iter().filter_map(|(name, clients)| match clients {
        MemberClients::Known(_) => None,
        MemberClients::WatcherCount(_) => Some((name, "only holdfast reports them".to_owned())),
        MemberClients::Refused(why) => Some((name, why)),
    });
    silent.chain(refused).collect()
}
