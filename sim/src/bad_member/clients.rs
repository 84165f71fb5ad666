//! Clients that write new keys and read acknowledged ones, and the checks of their responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::request::{PutRequest, RangeRequest};
use holdfast_core::{Credentials, Input, Request, Response, WaiterId};

use crate::rng::Rng;

use super::{fail, require};

#[derive(Default)]
pub struct Clients {
    /// The keys of acknowledged puts, by their revisions.
    pub acknowledged: BTreeMap<i64, Bytes>,
    /// The number of reads that have succeeded.
    pub read_count: u64,
    /// Whether responses are ignored, because the members may serve any data.
    are_unchecked: bool,
    /// By waiter.
    calls: Vec<Call>,
}

enum Call {
    Put(Bytes),
    /// It must return the put of this revision.
    Read(i64),
    /// A change of the members, or another call whose response does not count.
    Change,
}

impl Clients {
    pub fn put(&mut self, rng: &mut Rng) -> Input {
        let key = Bytes::from(format!("{:x}", rng.next()));
        // Values of zeros look like unwritten sectors.
        let value = vec![*rng.pick(&[0, b'v']); *rng.pick(&[10, 10, 10, 900, 6000])].into();
        self.call(Call::Put(key.clone()), Request::Put(PutRequest { key, value, ..PutRequest::default() }))
    }

    /// A linearizable read of the last acknowledged key.
    pub fn read_last(&mut self) -> Option<Input> {
        let revision = *self.acknowledged.last_key_value()?.0;
        Some(self.read(revision))
    }

    pub fn read(&mut self, revision: i64) -> Input {
        let key = self.acknowledged[&revision].clone();
        self.call(Call::Read(revision), Request::Range(RangeRequest { key, ..RangeRequest::default() }))
    }

    pub fn change(&mut self, request: Request) -> Input {
        self.call(Call::Change, request)
    }

    /// Checks responses again, from now on against these writes.
    pub fn resume(&mut self, kept: impl Iterator<Item = (i64, Bytes)>) {
        self.acknowledged = kept.collect();
        self.are_unchecked = false;
    }

    pub fn stop_checking(&mut self) {
        self.calls.fill_with(|| Call::Change);
        self.are_unchecked = true;
    }

    fn call(&mut self, call: Call, request: Request) -> Input {
        self.calls.push(if self.are_unchecked { Call::Change } else { call });
        Input::client(WaiterId(self.calls.len() as u64 - 1), Credentials::None, request)
    }

    pub fn on_response(&mut self, m: usize, waiter: WaiterId, response: Response) {
        match (&self.calls[waiter.0 as usize], response) {
            (Call::Put(key), Response::Put(put)) => {
                let revision = put.header.revision;
                let earlier = self.acknowledged.insert(revision, key.clone());
                require!(
                    "write",
                    "one-write-per-revision",
                    earlier.is_none(),
                    "m{m} acknowledges a second write at revision {revision}"
                );
            }
            (Call::Read(revision), Response::Range(range)) => {
                let found = range.kvs.first().map(|kv| kv.mod_revision);
                require!(
                    "durability",
                    "write-survives-bad-disks",
                    found == Some(*revision),
                    "m{m} lacks the acknowledged write {revision}: it has {found:?}"
                );
                self.read_count += 1;
            }
            (Call::Change, _) => {}
            (_, response) => fail!("reply", "response-fits-call", "m{m} responds with {response:?}"),
        }
    }
}
