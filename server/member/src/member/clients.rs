//! What the clients of this member send and watch, by address, for `holdfastctl top`.
//!
//! Cost: one look-up in a hash map for each request.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::hash::Hash;
use std::net::IpAddr;

use holdfast_api::proto::holdfast::v1::{Client, ClientsResponse, WatchedRange};
use holdfast_core::Node;
use holdfast_core::base::Instant;
use holdfast_core::internal::txn::is_read_only;
use holdfast_core::request::{Credentials, PutRequest, Request, RequestOp};
use holdfast_net::core_handle::Origin;

use crate::member::streams::Streams;

/// Duration of a window. A report covers the current window and the one before.
const WINDOW_NS: u64 = 3_600_000_000_000;
/// Number of addresses in a window. With more, the next window begins early.
const CLIENTS_MAX: usize = 1024;
/// Number of users that are named for an address in a window.
const USERS_MAX: usize = 4;
/// A longer token is not valid, and is not kept.
const TOKEN_BYTES_MAX: usize = 256;
/// Number of watchers that a report counts, so that it does not delay the core loop for long.
const WATCHERS_MAX: usize = 100_000;
/// Number of watched ranges in a report, and the size of their keys. No budget counts its memory.
const RANGES_MAX: usize = 1000;
const RANGE_BYTES_MAX: usize = 512 << 10;

/// The address of a client without its port, which differs for each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Address {
    Tcp(IpAddr),
    Unix,
}

/// The requests from one address.
#[derive(Clone, Debug, Default)]
struct Activity {
    writes: i64,
    written_bytes: i64,
    reads: i64,
    lease_grants: i64,
    /// Those of the latest request.
    credentials: Credentials,
    /// The first few.
    users: BTreeSet<String>,
}

#[derive(Debug)]
struct Window {
    since: Instant,
    by_address: HashMap<Address, Activity>,
}

impl Default for Window {
    fn default() -> Window {
        Window { since: Instant(0), by_address: HashMap::new() }
    }
}

#[derive(Debug, Default)]
pub struct ClientActivity {
    current: Window,
    previous: Window,
}

impl Address {
    /// `None`: the member itself.
    fn of(origin: Origin) -> Option<Address> {
        match origin {
            Origin::Member => None,
            Origin::Tcp(address) => Some(Address::Tcp(address.ip().to_canonical())),
            Origin::Unix => Some(Address::Unix),
        }
    }

    fn text(self) -> String {
        match self {
            Address::Tcp(ip) => ip.to_string(),
            Address::Unix => "unix socket".to_owned(),
        }
    }
}

impl Activity {
    fn count(&mut self, request: &Request) {
        match request {
            Request::Put(put) => {
                self.writes += 1;
                self.written_bytes += bytes_of(put);
            }
            Request::Txn(txn) if !is_read_only(txn) => {
                let puts = txn.success.iter().filter_map(|op| match op {
                    RequestOp::Put(put) => Some(bytes_of(put)),
                    _ => None,
                });
                self.writes += 1;
                self.written_bytes += puts.sum::<i64>();
            }
            Request::DeleteRange(_) => self.writes += 1,
            Request::Range(_) | Request::Txn(_) => self.reads += 1,
            Request::LeaseGrant(_) => self.lease_grants += 1,
            _ => {}
        }
    }

    fn add(&mut self, later: &Activity) {
        self.writes += later.writes;
        self.written_bytes += later.written_bytes;
        self.reads += later.reads;
        self.lease_grants += later.lease_grants;
        self.credentials = later.credentials.clone();
        self.users.extend(later.users.iter().cloned());
    }
}

fn bytes_of(put: &PutRequest) -> i64 {
    i64::try_from(put.key.len() + put.value.len()).unwrap_or(i64::MAX)
}

impl ClientActivity {
    /// Counts a request that has arrived, whether or not it will succeed.
    pub fn count(&mut self, now: Instant, origin: Origin, credentials: &Credentials, request: &Request) {
        let Some(address) = Address::of(origin) else { return };
        let is_full = self.current.by_address.len() == CLIENTS_MAX;
        if now.since_ns(self.current.since) >= WINDOW_NS
            || is_full && !self.current.by_address.contains_key(&address)
        {
            let next = Window { since: now, by_address: HashMap::new() };
            self.previous = std::mem::replace(&mut self.current, next);
        }
        let activity = self.current.by_address.entry(address).or_default();
        activity.count(request);
        let is_too_long = matches!(credentials, Credentials::Token(token) if token.0.len() > TOKEN_BYTES_MAX);
        if !is_too_long && activity.credentials != *credentials {
            activity.credentials = credentials.clone();
        }
    }

    /// Follows `count`, so that the requests of several users are not reported under the name of the last one.
    pub(super) fn note_user(&mut self, origin: Origin, user: &str) {
        let address = Address::of(origin).filter(|_| (1..=TOKEN_BYTES_MAX).contains(&user.len()));
        if let Some(Activity { users, .. }) =
            address.and_then(|address| self.current.by_address.get_mut(&address))
            && users.len() < USERS_MAX
            && !users.contains(user)
        {
            users.insert(user.to_owned());
        }
    }

    /// The header is missing. `unix_ms`: the wall clock at `now`.
    pub fn report(&self, now: Instant, unix_ms: i64, node: &Node, streams: &Streams) -> ClientsResponse {
        let mut watchers: HashMap<Address, i64> = HashMap::new();
        let mut ranges: HashMap<_, i64> = HashMap::new();
        for (stream, key, range_end) in node.watched_ranges().take(WATCHERS_MAX) {
            // The member's own watches, for instance those of a waiting lock, have no address.
            if let Some(address) = streams.origin(stream).and_then(Address::of) {
                *watchers.entry(address).or_default() += 1;
                *ranges.entry((key, range_end)).or_default() += 1;
            }
        }
        let mut by_address = self.previous.by_address.clone();
        for (address, activity) in &self.current.by_address {
            by_address.entry(*address).or_default().add(activity);
        }
        for address in watchers.keys() {
            by_address.entry(*address).or_default();
        }
        let client = |(address, activity): (Address, Activity)| Client {
            address: address.text(),
            user: if activity.users.is_empty() {
                node.user_of(&activity.credentials).to_owned()
            } else {
                Vec::from_iter(activity.users).join(", ")
            },
            writes: activity.writes,
            written_bytes: activity.written_bytes,
            reads: activity.reads,
            lease_grants: activity.lease_grants,
            watchers: watchers.get(&address).copied().unwrap_or(0),
        };
        let age_ms = now.since_ns(self.previous.since) / 1_000_000;
        let range = |((key, range_end), watchers): ((&bytes::Bytes, &bytes::Bytes), i64)| WatchedRange {
            key: key.clone(),
            range_end: range_end.clone(),
            watchers,
        };

        let mut left_bytes = RANGE_BYTES_MAX;
        let fits = |range: &WatchedRange| {
            let rest = left_bytes.checked_sub(range.key.len() + range.range_end.len());
            left_bytes = rest.unwrap_or(left_bytes);
            rest.is_some()
        };
        ClientsResponse {
            header: None,
            since_unix_ms: unix_ms.saturating_sub_unsigned(age_ms),
            clients: by_address.into_iter().map(client).collect(),
            watched: largest(ranges, RANGES_MAX).into_iter().map(range).filter(fits).collect(),
        }
    }
}

/// The entries with the highest counts.
fn largest<K: Eq + Hash>(counts: HashMap<K, i64>, count_max: usize) -> Vec<(K, i64)> {
    let mut counts: Vec<(K, i64)> = counts.into_iter().collect();
    counts.sort_unstable_by_key(|(_, count)| Reverse(*count));
    counts.truncate(count_max);
    counts
}

#[cfg(test)]
mod tests {
    use holdfast_core::request::RangeRequest;

    use super::*;

    fn from(last: u16) -> Origin {
        let [high, low] = last.to_be_bytes();
        Origin::Tcp(([10, 0, high, low], 4000 + last).into())
    }

    fn put() -> Request {
        Request::Put(PutRequest { key: "key".into(), value: "value".into(), ..PutRequest::default() })
    }

    #[test]
    fn requests_are_counted_by_address_for_two_windows() {
        let mut clients = ClientActivity::default();
        let user = Credentials::Certificate("app".to_owned());
        clients.count(Instant(0), Origin::Member, &Credentials::None, &put());
        clients.count(Instant(0), from(1), &Credentials::None, &put());
        clients.count(Instant(1), from(1), &user, &Request::Range(RangeRequest::default()));
        clients.count(Instant(WINDOW_NS), from(1), &user, &put());
        let [one, before] = [&clients.current, &clients.previous].map(|window| {
            assert_eq!(window.by_address.len(), 1);
            let activity = window.by_address.values().next().expect("one address");
            (activity.writes, activity.written_bytes, activity.reads, activity.credentials.clone())
        });
        assert_eq!((one, before), ((1, 8, 0, user.clone()), (1, 8, 1, user)));
        clients.count(Instant(2 * WINDOW_NS), from(2), &Credentials::None, &put());
        assert_eq!(clients.previous.since, Instant(WINDOW_NS));
    }

    #[test]
    fn many_addresses_shorten_the_window() {
        let mut clients = ClientActivity::default();
        for last in 0..=1024 {
            clients.count(Instant(u64::from(last)), from(last), &Credentials::None, &put());
        }
        assert_eq!((clients.current.by_address.len(), clients.current.since), (1, Instant(1024)));
        assert_eq!((clients.previous.by_address.len(), clients.previous.since), (CLIENTS_MAX, Instant(0)));
    }
}
