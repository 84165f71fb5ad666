//! Looks into a node, and enters what it has into a record.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use holdfast_core::base::{KeyRange, MemberId};
use holdfast_core::internal::memory::Shares;
use holdfast_core::internal::mvcc::RecordRef;
use holdfast_core::storage::wal::{Entry, RawFrame};
use holdfast_core::{Instant, Node};

use super::MemberState;
use super::views::{
    EntryView, KeyView, LeaseView, MemberViews, MemoryView, Role, SizeView, StatusView, VerdictView,
};
use crate::plan::MS;

/// So much of each value is kept.
const VALUE_BYTES_MAX: usize = 64;

impl MemberState {
    /// `durable`: the last entry on its disk. `true_ns` converts a time of its clock.
    pub fn of(
        member: usize,
        node: &Node,
        durable: u64,
        number_of: impl Fn(MemberId) -> Option<usize>,
        true_ns: impl Fn(Instant) -> u64,
    ) -> MemberState {
        let gauges = node.gauges();
        let election_status = node.election_status();
        MemberState {
            member,
            role: election_status.role,
            term: gauges.term,
            vote: election_status.vote.and_then(&number_of),
            leader: election_status.leader.and_then(&number_of),
            last: gauges.last_index,
            durable,
            committed: gauges.committed,
            applied: gauges.applied,
            revision: gauges.revision,
            compact_revision: gauges.compact_revision,
            leases: election_status.leases,
            lease_deadline_ns: election_status.lease_deadline.map(true_ns),
        }
    }
}

impl StatusView {
    /// The status of the same machine while this node runs on it.
    pub fn with_node(self, node: &Node, number_of: impl Fn(MemberId) -> Option<usize>) -> StatusView {
        let role = match node.election_status().leader {
            Some(leader) if leader == node.id() => Role::Leads,
            leader => leader.and_then(number_of).map_or(Role::Leaderless, Role::Follows),
        };
        let gauges = node.gauges();
        StatusView { role, term: gauges.term, committed: gauges.committed, revision: gauges.revision, ..self }
    }
}

impl MemberViews {
    pub fn observe_verdict(&mut self, now_ns: u64, node: Option<&Node>) {
        let is_in_doubt = node.is_some_and(Node::is_in_doubt);
        let reason = node.and_then(|node| node.verdict().grounds()).map(|grounds| grounds.reason.to_string());

        if is_in_doubt || reason.is_some() {
            self.verdict.set(now_ns, (), VerdictView { is_in_doubt, reason });
        } else {
            self.verdict.remove(now_ns, .., |()| true);
        }
    }

    pub fn observe_space(
        &mut self,
        now_ns: u64,
        node: &Node,
        quota_bytes: Option<u64>,
        limit_bytes: Option<u64>,
    ) {
        let state = node.state();
        let size =
            SizeView { data_bytes: state.kv.bytes(), database_bytes: node.gauges().bytes, quota_bytes };
        self.size.set(now_ns, (), size);

        let account = node.memory();
        let memory = MemoryView {
            data_bytes: account.data_bytes(),
            data_bytes_max: limit_bytes.map(|limit_bytes| Shares::of(limit_bytes, 0, &account).data_bytes),
            used_bytes: account.used_bytes(),
            limit_bytes,
        };
        self.memory.set(now_ns, (), memory);

        state.alarms.iter().for_each(|alarm| self.alarms.set(now_ns, *alarm, ()));
        self.alarms.remove(now_ns, .., |alarm| !state.alarms.contains(alarm));
    }

    pub fn observe_entries(&mut self, now_ns: u64, indexes: Range<u64>, entry_at: impl Fn(u64) -> EntryView) {
        self.log.remove(now_ns, ..indexes.start, |_| true);
        self.log.remove(now_ns, indexes.end.., |_| true);

        // A log changes only at its end.
        for index in indexes.rev() {
            let entry = entry_at(index);
            if self
                .log
                .get(&index)
                .is_some_and(|known| known.term == entry.term && known.data.len() == entry.data.len())
            {
                return;
            }
            self.log.set(now_ns, index, entry);
        }
    }

    pub fn observe_keys(&mut self, now_ns: u64, node: &Node) {
        let kv = &node.state().kv;
        let revision = kv.revision();
        let (epoch, known_revision) = std::mem::replace(&mut self.keys_as_of, (node.epoch(), revision));
        let mut set = |record: RecordRef| {
            let view = KeyView {
                value: Bytes::copy_from_slice(&record.value[..record.value.len().min(VALUE_BYTES_MAX)]),
                value_len: record.value.len(),
                mod_revision: record.main,
                lease: record.lease,
            };
            self.keys.set(now_ns, Bytes::copy_from_slice(record.key), view);
        };

        if epoch == node.epoch() && known_revision == revision {
            return;
        } else if epoch == node.epoch() && known_revision >= kv.compact_revision() {
            kv.history(known_revision + 1, 0).filter_map(|change| kv.get(change.key, revision)).for_each(set);
        } else {
            kv.scan(&KeyRange::all(), revision, None, &mut { u32::MAX }, &mut |record| {
                set(record);
                ControlFlow::Continue(())
            });
        }

        if self.keys.ongoing_count() as u64 != kv.live_keys() {
            self.keys.remove(now_ns, .., |key| kv.get(key, revision).is_none());
        }
    }

    pub fn observe_log(&mut self, now_ns: u64, log: &[Entry]) {
        let first = log.first().map_or(0, |entry| entry.index.0);
        self.observe_entries(now_ns, first..first + log.len() as u64, |index| {
            let entry = &log[(index - first) as usize];
            EntryView { term: entry.term.0, kind: entry.kind, data: entry.data.clone() }
        });
    }

    /// `true_ns` converts a time of the node's clock.
    pub fn observe_leases(&mut self, now_ns: u64, node: &Node, true_ns: impl Fn(Instant) -> u64) {
        let leases = &node.state().leases;
        for lease in leases.iter(None) {
            let deadline_ms = node.lease_deadline(lease.id).map(|deadline| true_ns(deadline) / MS);
            self.leases.set(now_ns, lease.id, LeaseView { ttl_s: lease.ttl_s, deadline_ms });
        }
        if self.leases.ongoing_count() != leases.len() {
            self.leases.remove(now_ns, .., |id| !leases.exists(*id));
        }
    }
}

/// Changes a log without gaps as the frames of an append do.
pub fn append_frames(log: &mut Vec<Entry>, mut frames: Bytes) {
    while let Some(raw) = RawFrame::read(&frames) {
        frames = frames.slice(raw.encoded_len()..);
        let frame = raw.decode().expect("the node has just encoded it");
        if frame.snapshot.is_some() {
            log.clear();
        }
        if let Some(first) = frame.entries.first() {
            log.truncate(log.partition_point(|entry| entry.index < first.index));
        }
        log.extend(frame.entries);
    }
}
