//! `top`: names the prefixes and the clients that take most space, writes, leases and watches. etcdctl has no such
//! command. Any etcd supports it, but only Holdfast reports its clients.

pub mod client_use;
pub(crate) mod live;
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
use self::sample::Reader;
pub use self::sample::{Changes, Sample};
use super::refresh;
use crate::cli::globals::{self, Timeouts};
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::cluster::overview::{Overview, is_unstarted};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::read::observer::Observer;

const LIMIT: Flag<u64> = Flag::uint("limit", "10", "maximum number of prefixes, and of clients, to show");
const WATCH: Flag<u64> =
    Flag::uint("watch", "0", "show only connections and quotas, and refresh at this interval, in seconds")
        .if_bare("2");

pub static SPEC: Spec =
    Spec::leaf("top [prefix]", "Shows the key prefixes and clients that use the most resources", |parsed| {
        Box::pin(top(parsed))
    })
    .extension()
    .long(
        "Shows the key prefixes and clients that use the most resources.

The command reports space, writes, leases and watches. It lists all keys, or those with the prefix, and
samples their values and the latest changes. The last lines of the output state how much was read.
Only Holdfast servers report clients, their connections and watches, and the quotas of prefixes.
With --watch, no keys are read. `client` disconnects or blocks a client.",
    )
    .group(Group::ClusterMaintenance)
    .flags(&[LIMIT.spec, WATCH.spec]);

/// What takes most in a cluster.
#[derive(Debug)]
pub struct Top {
    pub total: Usage,
    pub rows: Vec<Row>,
    pub sample: Sample,
    pub changes: Changes,
    pub leases: Leases,
    pub clients: Vec<ClientUse>,
    /// Since when all members have counted requests, in milliseconds since 1970. `None`: no member reports clients.
    pub clients_since_unix_ms: Option<i64>,
    /// The number of watchers. `None`: no member reports it.
    pub watcher_count: Option<u64>,
    /// Members whose clients are missing, with the reason.
    pub missing: Vec<(String, String)>,
}

/// All that the command shows.
pub(crate) struct Report {
    pub top: Top,
    /// The values that the changes in `Top::changes` have replaced, in `Usage::bytes`.
    pub history: Prefixes,
    pub live: Live,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leases {
    pub count: usize,
    /// Leases that no key is attached to. `None`: unknown, because some keys or values were not read.
    pub unused: Option<usize>,
}

async fn top(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.words();
    let prefix = match &words[..] {
        [] => Vec::new(),
        [prefix] => prefix.clone(),
        _ => return Err(Exit::arguments("top command accepts one prefix")),
    };
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let timeouts = Timeouts::of(parsed);
    let client = Client::connect(config).await.map_err(bad_connection)?;
    let mut observer = Observer::new(client.clone(), timeouts);
    let count_max = usize::try_from(parsed.get(LIMIT)).unwrap_or(usize::MAX);
    let interval = Duration::from_secs(parsed.get(WATCH));
    if interval.is_zero() {
        return printer
            .print(&read(&client, &observer.locate().await?, prefix, timeouts.call, count_max).await?);
    }

    let read_live =
        async || Ok(Live::read(&client, &observer.locate().await?, &prefix, timeouts.call, count_max).await);
    refresh::show_repeatedly(parsed, printer, interval, read_live).await
}

/// `timeout`: that of each request. `count_max`: the limit for the prefixes, and for the clients.
pub async fn measure(
    client: &Client,
    overview: &Overview,
    prefix: Vec<u8>,
    timeout: Duration,
    count_max: usize,
) -> Result<Top, Exit> {
    Ok(read(client, overview, prefix, timeout, count_max).await?.top)
}

/// Like `measure`. The advice of the console depends on the kind of the error.
pub(crate) async fn read(
    client: &Client,
    overview: &Overview,
    prefix: Vec<u8>,
    timeout: Duration,
    count_max: usize,
) -> Result<Report, CallError> {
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
    let reader = Reader { client, range, timeout };
    let mut history = Prefixes::default();
    let changes = reader.changes(&mut prefixes, &mut history).await?;
    let sample = reader.keys(&mut prefixes).await?;
    let unused = || leases.iter().filter(|lease| !sample.leases.contains(&lease.id)).count();
    let is_complete = prefix.is_empty() && sample.value_count == prefixes.total().keys;
    let leases = Leases { count: leases.len(), unused: is_complete.then(unused) };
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
    Ok(Report { top, history, live })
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
