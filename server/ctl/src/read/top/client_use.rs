//! What clients send to the members and watch there, as far as the members report it.

use std::collections::BTreeMap;

use holdfast_api::proto::holdfast::v1::{ClientsRequest, ClientsResponse, clients_client::ClientsClient};
use holdfast_client::Client;
use holdfast_client::keys::prefix_end;
use holdfast_client::page::page;
use tonic::Code;

use super::prefixes::{Prefixes, Usage};

/// Name of the metric with the number of watchers of a member.
const WATCHERS: &str = "etcd_debugging_mvcc_watcher_total ";

/// What one member reports about its clients.
#[derive(Clone, Debug)]
pub enum MemberClients {
    Known(ClientsResponse),
    /// etcd only has the number of watchers, in its metrics. `None`: the port does not serve them.
    WatcherCount(Option<u64>),
    /// Contains the reason.
    Refused(String),
}

/// The requests and watchers of one address, on all members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientUse {
    pub address: String,
    /// Empty if no request had a user.
    pub user: String,
    /// The names of the members that it is connected to.
    pub members: Vec<String>,
    pub writes: i64,
    pub written_bytes: i64,
    pub reads: i64,
    pub lease_grants: i64,
    pub watchers: i64,
}

/// Queries one member. `client`: the user of the request.
pub async fn request(client: &Client, endpoint: &str) -> MemberClients {
    let channel = match client.channel_to(endpoint).await {
        Ok(channel) => channel,
        Err(error) => return MemberClients::Refused(error.to_string()),
    };
    let mut service = ClientsClient::new(channel).max_decoding_message_size(client.receive_bytes_max());
    match service.list(client.request(ClientsRequest {})).await {
        Ok(response) => MemberClients::Known(response.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => {
            let metrics = page(endpoint, client.tls().as_deref(), "/metrics").await.ok();
            MemberClients::WatcherCount(metrics.as_deref().and_then(watcher_count))
        }
        Err(status) => MemberClients::Refused(status.message().to_owned()),
    }
}

fn watcher_count(metrics: &str) -> Option<u64> {
    metrics.lines().find_map(|line| line.strip_prefix(WATCHERS))?.trim().parse().ok()
}

/// Adds up the clients of all members by address, and sorts them: those that take most come first. `members`: the names
/// of the members with their reports.
pub fn sum(members: &[(String, MemberClients)]) -> Vec<ClientUse> {
    let mut by_address: BTreeMap<&str, ClientUse> = BTreeMap::new();
    for (name, clients) in members {
        let MemberClients::Known(ClientsResponse { clients, .. }) = clients else { continue };
        for client in clients {
            let sum = by_address.entry(&client.address).or_default();
            sum.address.clone_from(&client.address);
            if !client.user.is_empty() {
                sum.user.clone_from(&client.user);
            }
            sum.members.push(name.clone());
            sum.writes += client.writes;
            sum.written_bytes += client.written_bytes;
            sum.reads += client.reads;
            sum.lease_grants += client.lease_grants;
            sum.watchers += client.watchers;
        }
    }
    let mut all: Vec<ClientUse> = by_address.into_values().collect();
    let totals = all
        .iter()
        .map(ClientUse::measures)
        .fold([0; 5], |sum, own| std::array::from_fn(|at| sum[at] + own[at]));
    let weight = |client: &ClientUse| {
        let shares = client.measures().into_iter().zip(totals).filter(|(_, total)| *total > 0);
        shares.map(|(own, total)| own as f64 / total as f64).sum::<f64>()
    };
    all.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
    all
}

impl ClientUse {
    fn measures(&self) -> [i64; 5] {
        [self.writes, self.written_bytes, self.reads, self.lease_grants, self.watchers]
    }
}

/// Adds the watchers of a member's clients to the prefixes that they watch. `prefix`: only keys that begin with it
/// count.
pub fn add_watchers(prefixes: &mut Prefixes, clients: &ClientsResponse, prefix: &[u8]) {
    for range in &clients.watched {
        let watched = watched_prefix(&range.key, &range.range_end);
        if watched.starts_with(prefix) {
            let watchers = u64::try_from(range.watchers).unwrap_or(0);
            prefixes.add(watched, Usage { watchers, ..Usage::default() });
        }
    }
}

/// What all keys of a watched range have in common: the key or prefix that is watched. For other ranges, the directory
/// that contains them.
fn watched_prefix<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    if range_end.is_empty() || range_end == prefix_end(key) {
        return key;
    }
    let common = key.iter().zip(range_end).take_while(|(a, b)| a == b).count();
    let end = key[..common].iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    &key[..end]
}

#[cfg(test)]
mod tests {
    use holdfast_api::proto::holdfast::v1::Client as Reported;

    use super::*;

    fn reported(address: &str, user: &str, writes: i64, watchers: i64) -> Reported {
        Reported {
            address: address.to_owned(),
            user: user.to_owned(),
            writes,
            watchers,
            ..Reported::default()
        }
    }

    #[test]
    fn clients_are_added_up_over_members() {
        let response =
            |clients| MemberClients::Known(ClientsResponse { clients, ..ClientsResponse::default() });
        let members = [
            ("m1".to_owned(), response(vec![reported("a", "", 1, 0), reported("b", "app", 5, 0)])),
            ("m2".to_owned(), MemberClients::WatcherCount(Some(3))),
            ("m3".to_owned(), response(vec![reported("b", "", 4, 2)])),
        ];
        let client = |address: &str, user: &str, members: &[&str], writes, watchers| ClientUse {
            address: address.to_owned(),
            user: user.to_owned(),
            members: members.iter().map(|name| (*name).to_owned()).collect(),
            writes,
            watchers,
            ..ClientUse::default()
        };
        assert_eq!(sum(&members), [client("b", "app", &["m1", "m3"], 9, 2), client("a", "", &["m1"], 1, 0)]);
    }

    #[test]
    fn ranges_belong_to_the_prefix_that_contains_them() {
        for (key, range_end, prefix) in [
            ("/a/k", "", "/a/k"),
            ("/a/", "/a0", "/a/"),
            ("/a/1", "/a/5", "/a/"),
            ("/a/x", "/b/x", "/"),
            ("/a/x", "\0", ""),
            ("\0", "\0", ""),
        ] {
            let found = watched_prefix(key.as_bytes(), range_end.as_bytes());
            assert_eq!(found, prefix.as_bytes(), "{key} {range_end}");
        }
    }

    #[test]
    fn watchers_are_counted_in_metrics() {
        let text = "# TYPE etcd_debugging_mvcc_watcher_total gauge\netcd_debugging_mvcc_watcher_total 17\n";
        assert_eq!(watcher_count(text), Some(17));
        assert_eq!(watcher_count(""), None);
    }
}
