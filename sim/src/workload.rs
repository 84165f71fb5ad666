//! The workload: client requests, drawn so that they conflict often.

mod auth;
mod edges;
pub mod greedy;
mod mix;

pub use auth::{AuthWorkload, root};
pub use mix::Mix;

use bytes::Bytes;
use holdfast_core::base::{KeyValue, LeaseId, MemberId};
use holdfast_core::boundary::{StreamOp, WatchCreate};
use holdfast_core::request::{
    Alarm, CompactRequest, Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest,
    LeaseGrantRequest, PutRequest, RangeRequest, Request, RequestOp, Response, SortOrder, SortTarget,
    TxnRequest,
};

use crate::plan::ClientPlan;
use crate::rng::Rng;

/// With so many keys, the index may have several nodes, each with its own prefix.
const PATH_KEYS_MIN: usize = 100;

/// Draws requests. It learns from responses which revisions and leases exist.
#[derive(Clone, Debug)]
pub struct Workload {
    rng: Rng,
    mix: Mix,
    keys: Vec<Bytes>,
    /// Members whose alarms are disarmed.
    members: Vec<MemberId>,
    value_bytes: (u64, u64),
    /// Highest revision in a response, and highest revision that was compacted.
    revision: i64,
    compacted: i64,
    leases: Vec<LeaseId>,
    /// Keys from recent responses, newest first.
    known_keys: Vec<KeyValue>,
    written: u64,
    /// Number of keys put in bulk since all of them were deleted.
    bulk: u64,
}

impl Workload {
    pub fn new(seed: u64, plan: &ClientPlan, members: Vec<MemberId>) -> Workload {
        let mut rng = Rng::named(seed, "workload");
        let has_paths = plan.keys >= PATH_KEYS_MIN && rng.chance(0.6);
        let draw = if has_paths { draw_path } else { draw_key };
        let keys = (0..plan.keys).map(|_| draw(&mut rng)).collect();
        Workload {
            rng,
            mix: plan.mix.clone(),
            keys,
            members,
            value_bytes: (plan.value_bytes_min, plan.value_bytes_max),
            revision: 1,
            compacted: 0,
            leases: Vec::new(),
            known_keys: Vec::new(),
            written: 0,
            bulk: 0,
        }
    }

    /// Learns revisions, keys and leases from a response.
    pub fn learn_from_response(&mut self, revision: i64, response: &Response) {
        self.revision = self.revision.max(revision);
        if let Response::Range(range) = response
            && let Some(kv) = range.kvs.first().filter(|kv| !greedy::owns(&kv.key))
        {
            self.remember(kv);
        }
        if let Response::LeaseGrant { id, .. } = response
            && !self.leases.contains(id)
            && !greedy::LEASES.contains(&id.0)
        {
            self.leases.push(*id);
            if self.leases.len() > 6 {
                self.leases.remove(0);
            }
        }
    }

    /// Learns the compact revision from a request.
    pub fn learn_from_request(&mut self, request: &Request) {
        if let Request::Compact(compact) = request
            && compact.revision <= self.revision
        {
            self.compacted = self.compacted.max(compact.revision);
        }
    }

    /// Draws the next request.
    #[expect(clippy::should_implement_trait, reason = "a loop over an endless source would not end")]
    pub fn next(&mut self) -> Request {
        match self.rng.weighted(&self.mix.weights.clone()) {
            0 => Request::Put(self.put()),
            1 => Request::Range(self.range()),
            2 => Request::DeleteRange(self.delete()),
            3 => Request::DeleteRange(DeleteRangeRequest {
                key: Bytes::from_static(&[0]),
                range_end: Bytes::from_static(&[0]),
                prev_kv: self.rng.chance(0.5),
            }),
            4 => Request::Txn(self.txn(2)),
            5 => Request::Txn(self.read_txn()),
            6 => self.compact(),
            7 => self.grant(),
            8 => Request::LeaseRevoke { id: self.lease() },
            9 => Request::LeaseKeepAlive { id: self.lease() },
            10 => Request::LeaseTimeToLive { id: self.lease(), keys: self.rng.chance(0.5) },
            11 => Request::LeaseLeases,
            12 => Request::HashKv { revision: self.revision_to_read() },
            13 => match self.rng.below(6) {
                0 => Request::Status,
                1 => Request::MemberList { linearizable: self.rng.chance(0.5) },
                2 => Request::AlarmList { alarm: Alarm::None },
                3 => Request::AlarmSet {
                    activate: false,
                    member: *self.rng.pick(&self.members),
                    alarm: Alarm::NoSpace,
                },
                4 => Request::Backup,
                _ => Request::Hash,
            },
            14 => Request::Defragment,
            15 => self.malformed(),
            _ => self.bulk(),
        }
    }

    fn key(&mut self) -> Bytes {
        let key = self.rng.pick(&self.keys).clone();
        if self.rng.chance(0.03) { self.end_after(&key) } else { key }
    }

    /// Draws a range end for `key`: none, its prefix, another key (which may be lower), an edge, or from-key.
    fn range_end(&mut self, key: &Bytes) -> Bytes {
        match self.rng.weighted(&[12, 5, 6, 2, 2]) {
            0 => Bytes::new(),
            1 => prefix_end(key),
            2 => self.key(),
            3 => self.end_after(key),
            _ => Bytes::from_static(&[0]),
        }
    }

    /// Draws a unique value, so that the value identifies its write.
    fn value(&mut self) -> Bytes {
        self.written += 1;
        let mut value = format!("v{}", self.written).into_bytes();
        let (least, most) = self.value_bytes;
        let most = if self.rng.chance(0.02) { 16 * most } else { most };
        let length = least + self.rng.below((most - least).max(1));
        let length = length as usize;
        if length > value.len() {
            value.resize(length, b'.');
        }
        Bytes::from(value)
    }

    fn lease(&mut self) -> LeaseId {
        if self.leases.is_empty() || self.rng.chance(0.1) {
            return LeaseId(*self.rng.pick(&[1, 2, -3, 77]));
        }
        *self.rng.pick(&self.leases)
    }

    /// Draws a transaction that puts many small keys, attached to a lease if there is one. Rarely it deletes or reads
    /// them, compacts, or revokes the newest lease, instead.
    fn bulk(&mut self) -> Request {
        let all = || (Bytes::from_static(b"bulk/"), Bytes::from_static(b"bulk0"));
        let deletes = if self.bulk >= 1200 { 10 } else { 0 };
        match self.rng.weighted(&[30, deletes, 1, 1, 4, 4]) {
            1 => {
                self.bulk = 0;
                let (key, range_end) = all();
                Request::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: self.rng.chance(0.3) })
            }
            2 => {
                let (key, range_end) = all();
                let count_only = self.rng.chance(0.5);
                Request::Range(RangeRequest { key, range_end, count_only, ..RangeRequest::default() })
            }
            3 => Request::LeaseRevoke { id: self.leases.last().copied().unwrap_or(LeaseId(1)) },
            // Nodes of the index are joined only if most of their keys are deleted, and then compacted.
            4 => {
                let first = self.rng.below(self.bulk + 1);
                let [key, range_end] = [first, first + self.rng.below(300)].map(bulk_key);
                Request::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
            }
            5 => Request::Compact(CompactRequest { revision: self.revision, physical: false }),
            _ => {
                let lease = self.leases.last().copied().filter(|_| self.rng.chance(0.7));
                let first = self.bulk;
                self.bulk += 120;
                let puts = (first..self.bulk).map(|n| {
                    RequestOp::Put(PutRequest {
                        key: bulk_key(n),
                        value: Bytes::from_static(b"one of many"),
                        lease: lease.unwrap_or_default(),
                        ..PutRequest::default()
                    })
                });
                Request::Txn(TxnRequest { success: puts.collect(), ..TxnRequest::default() })
            }
        }
    }

    fn grant(&mut self) -> Request {
        let id =
            if self.mix.names_leases { *self.rng.pick(&[0, 0, 1, 2, 3, -3, i64::MAX, i64::MIN]) } else { 0 };
        let ttl = *self.rng.pick(&[1, 2, 2, 3, 5, self.mix.ttl_s_max, 0, -1]);
        Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(id), ttl })
    }

    fn put(&mut self) -> PutRequest {
        let mut put = PutRequest { key: self.key(), prev_kv: self.rng.chance(0.3), ..PutRequest::default() };
        if self.rng.chance(0.05) {
            put.ignore_value = true;
        } else {
            put.value = self.value();
        }
        if self.rng.chance(0.05) {
            put.ignore_lease = true;
        } else if self.rng.chance(0.2) {
            put.lease = self.lease();
        }
        put
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let key = self.key();
        let range_end = self.range_end(&key);
        DeleteRangeRequest { key, range_end, prev_kv: self.rng.chance(0.5) }
    }

    /// Draws a revision to read at: 0 (latest), an old one, or one close to the compacted or the newest one.
    fn revision_to_read(&mut self) -> i64 {
        match self.rng.weighted(&[6, 3, 1, 1]) {
            0 => 0,
            1 => self.rng.between(1, self.revision as u64) as i64,
            2 => self.compacted + self.rng.below(3) as i64 - 1,
            _ => self.revision + self.rng.below(4) as i64 - 1,
        }
        .max(0)
    }

    fn range(&mut self) -> RangeRequest {
        let key = if self.rng.chance(0.1) { Bytes::from_static(&[0]) } else { self.key() };
        let range_end = self.range_end(&key);
        let mut range = RangeRequest {
            key,
            range_end,
            revision: self.revision_to_read(),
            serializable: self.rng.chance(0.2),
            ..RangeRequest::default()
        };
        if self.rng.chance(0.4) {
            self.add_options(&mut range);
        }
        range
    }

    fn add_options(&mut self, range: &mut RangeRequest) {
        range.limit = *self.rng.pick(&[0, 0, 1, 2, 5, -1, i64::MAX]);
        range.keys_only = self.rng.chance(0.2);
        range.count_only = self.rng.chance(0.1);
        if self.rng.chance(0.4) {
            range.sort_order = *self.rng.pick(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend]);
            range.sort_target = *self.rng.pick(&[
                SortTarget::Key,
                SortTarget::Version,
                SortTarget::Create,
                SortTarget::Mod,
                SortTarget::Value,
            ]);
        }
        let bounds = [
            &mut range.min_mod_revision,
            &mut range.max_mod_revision,
            &mut range.min_create_revision,
            &mut range.max_create_revision,
        ];
        for bound in bounds {
            if self.rng.chance(0.1) {
                *bound = match self.known_key() {
                    Some(kv) if self.rng.chance(0.5) => self.near(kv.mod_revision),
                    Some(kv) => self.near(kv.create_revision),
                    None => self.rng.below(self.revision as u64 + 2) as i64,
                };
            }
        }
    }

    fn compact(&mut self) -> Request {
        let revision = match self.rng.weighted(&[4, 3, 1, 1]) {
            0 => self
                .rng
                .between(self.compacted.max(1) as u64, self.revision.max(self.compacted).max(1) as u64)
                as i64,
            1 => self.revision,
            2 => self.compacted,
            _ => self.revision + self.rng.below(3) as i64,
        };
        Request::Compact(CompactRequest { revision, physical: self.rng.chance(0.3) })
    }

    fn compare(&mut self) -> Compare {
        let key = self.key();
        let range_end = if self.rng.chance(0.8) { Bytes::new() } else { self.range_end(&key) };
        let target = *self.rng.pick(&[
            CompareTarget::Version,
            CompareTarget::Create,
            CompareTarget::Mod,
            CompareTarget::Value,
            CompareTarget::Lease,
        ]);
        let result = *self.rng.pick(&[
            CompareResult::Equal,
            CompareResult::Greater,
            CompareResult::Less,
            CompareResult::NotEqual,
        ]);
        if let Some(kv) = self.known_key() {
            let union = self.operand_near(target, &kv);
            return Compare { result, target, key: Bytes::copy_from_slice(&kv.key), range_end, union };
        }
        let number = match target {
            CompareTarget::Version => self.rng.below(3) as i64,
            CompareTarget::Lease => self.lease().0,
            _ => self.rng.below(self.revision as u64 + 1) as i64,
        };
        // An operand that is missing, or that belongs to another target, counts as zero.
        let union = match if self.rng.chance(0.95) { target } else { CompareTarget::Mod } {
            _ if self.rng.chance(0.03) => CompareUnion::Unset,
            CompareTarget::Version => CompareUnion::Version(number),
            CompareTarget::Create => CompareUnion::Create(number),
            CompareTarget::Mod => CompareUnion::Mod(number),
            CompareTarget::Lease => CompareUnion::Lease(number),
            _ => CompareUnion::Value(Bytes::from(format!("v{}", self.rng.below(self.written + 1)))),
        };
        Compare { result, target, key, range_end, union }
    }

    fn compares(&mut self) -> Vec<Compare> {
        (0..self.rng.weighted(&[3, 5, 2])).map(|_| self.compare()).collect()
    }

    /// Draws a transaction, nested up to `depth`.
    fn txn(&mut self, depth: u32) -> TxnRequest {
        TxnRequest { compare: self.compares(), success: self.branch(depth), failure: self.branch(depth) }
    }

    fn branch(&mut self, depth: u32) -> Vec<RequestOp> {
        let nested = if depth > 0 { 1 } else { 0 };
        (0..self.rng.weighted(&[1, 4, 4, 2, 1]))
            .map(|_| match self.rng.weighted(&[6, 3, 2, nested]) {
                0 => RequestOp::Put(self.put()),
                1 => RequestOp::Range(self.range()),
                2 => RequestOp::DeleteRange(self.delete()),
                _ => RequestOp::Txn(Box::new(self.txn(depth - 1))),
            })
            .collect()
    }

    fn read_txn(&mut self) -> TxnRequest {
        let compare = self.compares();
        let success = (0..self.rng.below(3)).map(|_| RequestOp::Range(self.range())).collect();
        let failure = (0..self.rng.below(3)).map(|_| RequestOp::Range(self.range())).collect();
        TxnRequest { compare, success, failure }
    }

    /// Draws a request that is invalid by its form, or only just valid.
    fn malformed(&mut self) -> Request {
        match self.rng.below(11) {
            0 => Request::Put(PutRequest { value: self.value(), ..PutRequest::default() }),
            1 => Request::Put(PutRequest { ignore_value: true, value: self.value(), ..self.put() }),
            2 => Request::Put(PutRequest {
                ignore_lease: true,
                lease: LeaseId(5),
                ignore_value: false,
                ..self.put()
            }),
            3 => Request::Range(RangeRequest { sort_target: SortTarget::Unknown(9), ..self.range() }),
            4 => Request::DeleteRange(DeleteRangeRequest::default()),
            5 => {
                let put = self.put();
                let success = vec![RequestOp::Put(put.clone()), RequestOp::Put(put)];
                Request::Txn(TxnRequest { success, ..TxnRequest::default() })
            }
            6 => {
                let range = RequestOp::Range(RangeRequest { key: self.key(), ..RangeRequest::default() });
                let success = vec![range; self.near(129) as usize];
                Request::Txn(TxnRequest { success, ..TxnRequest::default() })
            }
            7 => Request::Range(RangeRequest { sort_order: SortOrder::Unknown(9), ..self.range() }),
            8 => Request::Txn(TxnRequest { failure: vec![RequestOp::Unset], ..self.txn(1) }),
            9 => {
                // The operations of a txn count against the limit of those inside it.
                let range = RequestOp::Range(RangeRequest { key: self.key(), ..RangeRequest::default() });
                let nested = TxnRequest {
                    failure: vec![range.clone(); self.near(127) as usize],
                    ..TxnRequest::default()
                };
                Request::Txn(TxnRequest {
                    success: vec![range, RequestOp::Txn(Box::new(nested))],
                    ..TxnRequest::default()
                })
            }
            _ => Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(9), ttl: 9_000_000_001 }),
        }
    }

    /// Draws the next operation of a watch stream on which `created` watches were created.
    pub fn stream_op(&mut self, created: u64) -> StreamOp {
        match self.rng.weighted(&[4, 1, 2]) {
            1 if created > 0 => StreamOp::Cancel {
                watch_id: holdfast_core::base::WatchId(self.rng.below(created + 1) as i64),
            },
            2 => StreamOp::Progress,
            _ => StreamOp::Create(self.watch()),
        }
    }

    /// Draws a watch of some range that starts now, in the past or in the future.
    pub fn watch(&mut self) -> WatchCreate {
        let key = match self.rng.below(12) {
            0 => Bytes::new(),
            1..=4 => Bytes::from_static(&[0]),
            _ => self.key(),
        };
        let range_end =
            if key.len() == 1 && key[0] == 0 { Bytes::from_static(&[0]) } else { self.range_end(&key) };
        let start_revision = match self.rng.weighted(&[6, 6, 2, 1]) {
            0 => 0,
            1 => self.rng.between(1, self.revision as u64) as i64,
            2 => self.revision + self.rng.below(5) as i64,
            _ => self.compacted + self.rng.below(3) as i64 - 2,
        };
        WatchCreate {
            key,
            range_end,
            start_revision,
            progress_notify: self.rng.chance(0.5),
            no_put: self.rng.chance(0.1),
            no_delete: self.rng.chance(0.1),
            prev_kv: self.rng.chance(0.5),
            watch_id: holdfast_core::base::WatchId(if self.rng.chance(0.1) {
                self.rng.between(1, 9) as i64
            } else {
                0
            }),
            fragment: self.rng.chance(0.2),
        }
    }

    /// A watch of all keys from `start_revision` on.
    pub fn watch_all(start_revision: i64) -> WatchCreate {
        WatchCreate {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            start_revision,
            prev_kv: true,
            progress_notify: true,
            ..WatchCreate::default()
        }
    }

    /// The keys that requests use.
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Highest revision in a response.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Highest revision whose compaction was requested.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }
}

/// Draws a short key from few different bytes, so that keys are often prefixes or successors of each other.
fn draw_key(rng: &mut Rng) -> Bytes {
    let length = rng.weighted(&[0, 4, 4, 2]);
    let key: Vec<u8> = (0..length).map(|_| *rng.pick(&[b'a', b'b', b'c', b'd', 0x00, 0xff])).collect();
    Bytes::from(key)
}

/// Draws a key like those of Kubernetes, which differ only after a long prefix.
fn draw_path(rng: &mut Rng) -> Bytes {
    let folder = ["/registry/pods/default/", "/registry/pods/other/", "/registry/nodes/", "/"]
        [rng.weighted(&[60, 30, 9, 1])];
    [folder.as_bytes(), &draw_key(rng), &draw_key(rng)].concat().into()
}

fn bulk_key(number: u64) -> Bytes {
    Bytes::from(format!("bulk/{number:07}"))
}

/// The end of the range of all keys with the prefix `key`, as etcd's clients compute it.
pub fn prefix_end(key: &[u8]) -> Bytes {
    let mut end = key.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return Bytes::from(end);
        }
    }
    Bytes::from_static(&[0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Plan, Profile};

    #[test]
    fn prefix_ends_are_equal_to_those_of_etcd_clients() {
        assert_eq!(prefix_end(b"ab"), Bytes::from_static(b"ac"));
        assert_eq!(prefix_end(b"a\xff"), Bytes::from_static(b"b"));
        assert_eq!(prefix_end(b"\xff\xff"), Bytes::from_static(b"\0"));
    }

    #[test]
    fn same_seed_draws_the_same_requests() {
        let requests = || {
            let plan = Plan::draw(5, Profile::Standard);
            let mut workload = Workload::new(3, &plan.clients, vec![MemberId(1)]);
            (0..200).map(|_| format!("{:?}", workload.next())).collect::<Vec<_>>()
        };
        assert_eq!(requests(), requests());
    }
}
