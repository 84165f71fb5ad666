//! Which leases have a living holder. A client renews by its own clock, which the lab cannot turn, so the lab judges by
//! the client's streams and connections.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use holdfast_core::base::LeaseId;
use holdfast_net::core_handle::Origin;
use holdfast_net::service::{LeaseUse, RenewalStream};
use tokio::time::Instant;

/// A client that has not renewed a new lease within this time is not expected to.
const FIRST_RENEWAL_WITHIN: Duration = Duration::from_secs(5);

/// How late a renewal may be.
const SLACK: Duration = Duration::from_secs(1);

/// The holders of all leases of a lab.
#[derive(Debug, Default)]
pub struct LeaseHolders(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    holders: BTreeMap<LeaseId, LeaseHolder>,
    /// The number of holders that were left when silent ones were last removed.
    left_count: usize,
}

/// The last grant or renewal of a lease.
#[derive(Debug)]
struct LeaseHolder {
    at: Instant,
    ttl: Duration,
    member: usize,
    /// `None`: the lease has never been renewed.
    stream: Option<RenewalStream>,
    /// It is gone if a fault has closed the connection.
    port: Weak<Connections>,
    has_disconnected: Arc<AtomicBool>,
    /// The longest time between two renewals, if the client ends its stream after each.
    interval: Option<Duration>,
}

/// What the lab knows about the holder of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// It renews the lease through this member.
    Living {
        member: usize,
    },
    /// It is dead unless it renews the lease until then.
    Unknown {
        until: Instant,
    },
    Dead,
}

impl LeaseHolders {
    pub fn record(&self, LeaseUse { lease, ttl_s, origin, stream, .. }: LeaseUse, port: &Arc<Connections>) {
        let mut table = self.table();
        let before = table.holders.get(&lease).filter(|_| stream.is_some());
        let holder = LeaseHolder {
            at: Instant::now(),
            ttl: Duration::from_secs(ttl_s.unsigned_abs()),
            member: port.member,
            interval: before.and_then(LeaseHolder::interval_until_now),
            stream,
            port: Arc::downgrade(port),
            has_disconnected: port.flag_of(origin),
        };
        table.holders.insert(lease, holder);
        if table.holders.len() > 2 * table.left_count {
            table.holders.retain(|_, holder| holder.at.elapsed() < holder.ttl);
            table.left_count = table.holders.len();
        }
    }

    /// `asked_at`: a grant or renewal after this time proves that the holder lives.
    pub fn life(&self, lease: LeaseId, asked_at: Instant) -> Life {
        self.table().holders.get(&lease).map_or(Life::Dead, |holder| holder.life(asked_at))
    }

    /// Sends the state of a lease to its holder. Returns false if the holder has no open stream.
    pub fn notify(&self, lease: LeaseId) -> bool {
        let table = self.table();
        let stream = table.holders.get(&lease).and_then(|holder| holder.stream.as_ref());
        stream.is_some_and(|stream| stream.send(lease).is_ok())
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

impl LeaseHolder {
    fn interval_until_now(&self) -> Option<Duration> {
        let has_ended_stream = self.stream.as_ref()?.is_closed() && self.port.strong_count() > 0;
        self.interval.max(has_ended_stream.then(|| self.at.elapsed()))
    }

    fn life(&self, asked_at: Instant) -> Life {
        let patience = match (&self.stream, self.interval) {
            _ if self.at.elapsed() >= self.ttl => return Life::Dead,
            _ if self.at >= asked_at => return Life::Living { member: self.member },
            (Some(stream), _) if !stream.is_closed() => {
                return Life::Living { member: self.member };
            }
            (_, Some(interval)) => 2 * interval + SLACK,
            _ if self.has_disconnected.load(Ordering::SeqCst) => return Life::Dead,
            (Some(_), None) => self.ttl / 2 + SLACK,
            (None, None) => FIRST_RENEWAL_WITHIN.min(self.ttl / 2 + SLACK),
        };
        let until = self.at + patience.min(self.ttl);
        if Instant::now() < until { Life::Unknown { until } } else { Life::Dead }
    }
}

/// The gRPC connections of a client port, until a fault closes them. A gRPC client keeps its connection while it lives,
/// unlike a client of the JSON gateway.
#[derive(Debug)]
pub struct Connections {
    member: usize,
    /// Each flag is set when the client disconnects.
    flags: Mutex<BTreeMap<SocketAddr, Arc<AtomicBool>>>,
}

impl Connections {
    pub fn new(member: usize) -> Connections {
        Connections { member, flags: Mutex::default() }
    }

    pub fn add(&self, address: SocketAddr) {
        self.flags().entry(address).or_default();
    }

    pub fn remove(&self, address: SocketAddr) {
        if let Some(flag) = self.flags().remove(&address) {
            flag.store(true, Ordering::SeqCst);
        }
    }

    fn flag_of(&self, origin: Origin) -> Arc<AtomicBool> {
        let Origin::Tcp(address) = origin else { return Arc::default() };
        self.flags().get(&address).cloned().unwrap_or_default()
    }

    fn flags(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, Arc<AtomicBool>>> {
        self.flags.lock().expect("no thread panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_that_is_granted_during_the_wait_has_a_living_holder() {
        let at = Instant::now();
        let holder = LeaseHolder {
            at,
            ttl: Duration::from_secs(60),
            member: 1,
            stream: None,
            port: Weak::new(),
            has_disconnected: Arc::default(),
            interval: None,
        };
        assert_eq!(holder.life(at), Life::Living { member: 1 });
        assert_eq!(holder.life(at + SLACK), Life::Unknown { until: at + FIRST_RENEWAL_WITHIN });
    }
}
