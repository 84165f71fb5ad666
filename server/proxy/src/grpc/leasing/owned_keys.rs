//! The keys that this proxy has leased, with their values for as long as no client writes them. Uses neither a clock
//! nor sockets.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;

/// After another client wanted to write a key or owned it, the key is not leased for this long.
/// Source: etcd 3.7.4 client/v3/leasing/cache.go (revokeBackoff).
const REACQUIRE_DELAY: Duration = Duration::from_secs(2);
/// Limit for the number of keys. Further keys are always read from the cluster.
const KEYS_MAX: usize = 10_000;

/// A key, and the revision at which its leasing key was created.
pub type LeasingKey = (Bytes, i64);

#[derive(Debug, Default)]
pub struct OwnedKeys {
    /// The lease of this proxy's leasing keys; 0 while there is none, and no key can be leased.
    lease: i64,
    until: Option<Instant>,
    keys: HashMap<Bytes, Key>,
}

#[derive(Debug)]
enum Key {
    /// The transaction that leases the key is in flight. `revoked`: creation revision of the newest leasing key that
    /// another client wants to be deleted.
    Acquiring {
        revoked: i64,
    },
    Owned(Owned),
    /// The key must not be leased before this time.
    Released(Instant),
}

#[derive(Debug)]
struct Owned {
    create_revision: i64,
    response: Option<pb::RangeResponse>,
    writers: usize,
    /// Number of writes. A value that was read before a write is not stored after it.
    writes: u64,
}

/// How to read a key.
#[derive(Debug, PartialEq)]
pub enum ReadSource {
    Cached(pb::RangeResponse),
    /// Read the key from the cluster, and pass the response to `cache_response`. The key is leased, but its value is
    /// not stored.
    Cluster(Ticket),
    /// Try to lease the key under this lease, and report the result to `on_acquired` or `on_acquire_failed`.
    Acquire(i64),
    /// Read the key from the cluster without leasing it.
    Uncached,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ticket {
    create_revision: i64,
    writes: u64,
}

impl OwnedKeys {
    /// Records a new lease, which lasts at least until this time.
    pub fn open(&mut self, lease: i64, until: Instant) {
        self.keys.clear();
        (self.lease, self.until) = (lease, Some(until));
    }

    /// Records that the lease was renewed.
    pub fn on_renewed(&mut self, lease: i64, until: Instant) {
        if lease == self.lease {
            self.until = Some(until);
        }
    }

    /// Removes all keys, and returns the lease.
    pub fn close(&mut self) -> i64 {
        std::mem::take(self).lease
    }

    pub fn lease(&self) -> i64 {
        self.lease
    }

    pub fn read(&mut self, key: &Bytes, now: Instant) -> ReadSource {
        if self.until.is_none_or(|until| until <= now) {
            return ReadSource::Uncached;
        }
        match self.keys.get(key) {
            Some(Key::Owned(Owned { response: Some(response), .. })) => {
                return ReadSource::Cached(response.clone());
            }
            Some(Key::Owned(Owned { create_revision, writes, writers: 0, .. })) => {
                return ReadSource::Cluster(Ticket { create_revision: *create_revision, writes: *writes });
            }
            Some(Key::Released(until)) if *until <= now => {}
            Some(_) => return ReadSource::Uncached,
            None if self.keys.len() < KEYS_MAX => {}
            None => {
                self.keys.retain(|_, key| !matches!(key, Key::Released(until) if *until <= now));
                return ReadSource::Uncached;
            }
        }
        self.keys.insert(key.clone(), Key::Acquiring { revoked: 0 });
        ReadSource::Acquire(self.lease)
    }

    /// Stores the cluster's response for a leased key, unless the key was written in the meantime.
    pub fn cache_response(&mut self, key: &Bytes, ticket: Ticket, found: &pb::RangeResponse) {
        // A key with a lease can expire, which changes it without a write.
        let may_expire = found.kvs.iter().any(|kv| kv.lease.0 != 0);
        if let Some(Key::Owned(owned)) = self.keys.get_mut(key)
            && (owned.create_revision, owned.writes, may_expire)
                == (ticket.create_revision, ticket.writes, false)
        {
            owned.response = Some(found.clone());
        }
    }

    /// Records a new leasing key. `found`: the response of the transaction that created it.
    pub fn on_acquired(
        &mut self,
        lease: i64,
        (key, create_revision): LeasingKey,
        found: pb::RangeResponse,
        now: Instant,
    ) {
        if lease != self.lease {
            return;
        }
        if let Some(state @ Key::Acquiring { .. }) = self.keys.get_mut(&key) {
            *state = match state {
                Key::Acquiring { revoked } if *revoked < create_revision => {
                    Key::Owned(Owned { create_revision, response: Some(found), writers: 0, writes: 0 })
                }
                _ => Key::Released(now + REACQUIRE_DELAY),
            };
        }
    }

    pub fn on_acquire_failed(&mut self, lease: i64, key: &Bytes, now: Instant) {
        if let (true, Some(state @ Key::Acquiring { .. })) = (lease == self.lease, self.keys.get_mut(key)) {
            *state = Key::Released(now + REACQUIRE_DELAY);
        }
    }

    /// Must be called before a leasing key is deleted. The key is then not served from memory any more.
    pub fn release(&mut self, (key, create_revision): &LeasingKey, now: Instant) {
        match self.keys.get_mut(key) {
            Some(Key::Acquiring { revoked }) => *revoked = (*revoked).max(*create_revision),
            Some(Key::Owned(owned)) if owned.create_revision == *create_revision => {
                self.keys.insert(key.clone(), Key::Released(now + REACQUIRE_DELAY));
            }
            Some(_) | None => {}
        }
    }

    /// Must be called before a write. Drops the values of all keys in the range, and returns those that are leased.
    pub fn begin_write(&mut self, key: &Bytes, range_end: &Bytes) -> Vec<LeasingKey> {
        if range_end.is_empty() {
            let owned = self.keys.get_mut(key).and_then(|state| state.write(key));
            return owned.into_iter().collect();
        }
        let is_in_range = |name: &Bytes| name >= key && (range_end == "\0" || name < range_end);
        let keys = self.keys.iter_mut().filter(|(name, _)| is_in_range(name));
        keys.filter_map(|(name, state)| state.write(name)).collect()
    }

    pub fn end_write(&mut self, leased_keys: &[LeasingKey]) {
        for (key, create_revision) in leased_keys {
            if let Some(Key::Owned(owned)) = self.keys.get_mut(key)
                && owned.create_revision == *create_revision
            {
                owned.writers -= 1;
            }
        }
    }
}

impl Key {
    fn write(&mut self, name: &Bytes) -> Option<LeasingKey> {
        let Key::Owned(owned) = self else { return None };
        owned.response = None;
        owned.writers += 1;
        owned.writes += 1;
        Some((name.clone(), owned.create_revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: i64 = 7;

    fn found(revision: i64) -> pb::RangeResponse {
        let header = Some(pb::ResponseHeader { revision, ..Default::default() });
        pb::RangeResponse { header, ..Default::default() }
    }

    /// A proxy that has leased `k` at revision 5.
    fn owner() -> (OwnedKeys, Bytes, Instant) {
        let mut owned_keys = OwnedKeys::default();
        let key = Bytes::from("k");
        let now = Instant::now();
        assert_eq!(owned_keys.read(&key, now), ReadSource::Uncached, "there is no lease yet");
        owned_keys.open(LEASE, now + Duration::from_secs(60));
        assert_eq!(owned_keys.read(&key, now), ReadSource::Acquire(LEASE));
        assert_eq!(owned_keys.read(&key, now), ReadSource::Uncached, "the first attempt is still in flight");
        owned_keys.on_acquired(LEASE, (key.clone(), 5), found(5), now);
        (owned_keys, key, now)
    }

    #[test]
    fn leased_key_is_cached_until_a_write_or_the_end_of_the_lease() {
        let (mut owned_keys, key, now) = owner();
        assert_eq!(owned_keys.read(&key, now), ReadSource::Cached(found(5)));
        assert_eq!(owned_keys.read(&key, now + Duration::from_secs(60)), ReadSource::Uncached);
        let leased_keys = owned_keys.begin_write(&Bytes::from("a"), &Bytes::from("\0"));
        assert_eq!(leased_keys, [(key.clone(), 5)]);
        assert_eq!(owned_keys.read(&key, now), ReadSource::Uncached, "the write is in flight");
        owned_keys.end_write(&leased_keys);
        let ReadSource::Cluster(ticket) = owned_keys.read(&key, now) else {
            panic!("the key is still leased")
        };
        let write = owned_keys.begin_write(&key, &Bytes::new());
        owned_keys.end_write(&write);
        owned_keys.cache_response(&key, ticket, &found(6));
        let ReadSource::Cluster(ticket) = owned_keys.read(&key, now) else {
            panic!("a value that was read before a write is not stored")
        };
        owned_keys.cache_response(&key, ticket, &found(7));
        assert_eq!(owned_keys.read(&key, now), ReadSource::Cached(found(7)));
    }

    #[test]
    fn revoked_key_is_not_acquired_again_for_a_while() {
        let (mut owned_keys, key, now) = owner();
        owned_keys.release(&(key.clone(), 4), now);
        assert_eq!(
            owned_keys.read(&key, now),
            ReadSource::Cached(found(5)),
            "only the leasing key of revision 4 was revoked"
        );
        owned_keys.release(&(key.clone(), 5), now);
        assert_eq!(owned_keys.read(&key, now), ReadSource::Uncached);
        let later = now + REACQUIRE_DELAY;
        assert_eq!(owned_keys.read(&key, later), ReadSource::Acquire(LEASE));
        // Another client revokes the leasing key before the response that created it arrives.
        owned_keys.release(&(key.clone(), 9), later);
        owned_keys.on_acquired(LEASE, (key.clone(), 9), found(9), later);
        assert_eq!(owned_keys.read(&key, later), ReadSource::Uncached);
    }

    #[test]
    fn response_for_an_earlier_lease_is_ignored() {
        let (mut owned_keys, key, now) = owner();
        assert_eq!(owned_keys.close(), LEASE);
        owned_keys.open(LEASE + 1, now + Duration::from_secs(60));
        assert_eq!(owned_keys.read(&key, now), ReadSource::Acquire(LEASE + 1));
        owned_keys.on_acquired(LEASE, (key.clone(), 6), found(6), now);
        assert_eq!(owned_keys.read(&key, now), ReadSource::Uncached);
    }
}
