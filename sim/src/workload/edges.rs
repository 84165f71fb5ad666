//! Values at the edges of what exists. A uniform draw would seldom show a comparison that is wrong by one.

use bytes::Bytes;
use holdfast_core::base::{KeyValue, LeaseId};
use holdfast_core::request::{CompareTarget, CompareUnion, PutRequest, Request};

use super::{Workload, prefix_end};

/// The number of keys from responses that clients remember.
const KNOWN_KEYS_MAX: usize = 4;

impl Workload {
    pub(super) fn remember(&mut self, kv: &KeyValue) {
        self.known_keys.retain(|known| known.key != kv.key);
        self.known_keys.truncate(KNOWN_KEYS_MAX - 1);
        self.known_keys.insert(0, kv.clone());
    }

    /// A key as a recent response had it, in half of the calls.
    pub(super) fn known_key(&mut self) -> Option<KeyValue> {
        let is_drawn = !self.known_keys.is_empty() && self.rng.chance(0.5);
        is_drawn.then(|| self.rng.pick(&self.known_keys).clone())
    }

    /// The number, or one of its two neighbours.
    pub(super) fn near(&mut self, number: i64) -> i64 {
        number.saturating_add(*self.rng.pick(&[-1, 0, 0, 1]))
    }

    /// A key at which the ranges of requests, watches and permissions that begin with `key` end.
    pub(super) fn end_after(&mut self, key: &[u8]) -> Bytes {
        match self.rng.below(3) {
            0 => [key, &[0]].concat().into(),
            1 => [key, &[0xff]].concat().into(),
            _ => prefix_end(key),
        }
    }

    /// An operand that is equal or close to the field of `kv`.
    pub(super) fn operand_near(&mut self, target: CompareTarget, kv: &KeyValue) -> CompareUnion {
        match target {
            CompareTarget::Version => CompareUnion::Version(self.near(kv.version)),
            CompareTarget::Create => CompareUnion::Create(self.near(kv.create_revision)),
            CompareTarget::Mod => CompareUnion::Mod(self.near(kv.mod_revision)),
            CompareTarget::Lease => CompareUnion::Lease(self.near(kv.lease.0)),
            _ => CompareUnion::Value(Bytes::copy_from_slice(&kv.value)),
        }
    }

    /// A request that races with the expiry of a lease.
    pub fn request_at_deadline(&mut self, id: LeaseId) -> Request {
        match self.rng.weighted(&[4, 2, 2, 1]) {
            0 => Request::LeaseKeepAlive { id },
            1 => Request::LeaseTimeToLive { id, keys: true },
            2 => Request::Put(PutRequest {
                key: self.key(),
                value: self.value(),
                lease: id,
                ..PutRequest::default()
            }),
            _ => Request::LeaseRevoke { id },
        }
    }
}
