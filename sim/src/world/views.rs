//! Looks into the members after each event of a recorded run.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use holdfast_core::base::KeyRange;
use holdfast_core::internal::memory::Shares;
use holdfast_core::internal::mvcc::RecordRef;
use holdfast_core::{Instant, Node};

use super::World;
use super::event::Event;
use crate::plan::{MS, MemberPlan};
use crate::record::views::{
    EntryView, KeyView, LeaseView, MemberViews, MemoryView, Role, SizeView, StatusView, VerdictView,
};

/// So much of each value is kept.
const VALUE_BYTES_MAX: usize = 64;

impl World {
    pub(super) fn record_views(&mut self, event: Event) {
        let Some(mut record) = self.env.record.take() else { return };
        record.views.resize_with(self.machines.len(), MemberViews::default);
        let now_ns = self.env.clock.now_ns;

        for (m, views) in record.views.iter_mut().enumerate() {
            let has_changed = match event {
                Event::Turn { run } => self.env.history.runs[run as usize].member == m,
                Event::ForkTurn => self.is_forked(m),
                Event::Start { .. } | Event::Step { .. } => true,
                _ => self.node(m).is_none(),
            };
            if !has_changed {
                continue;
            }

            views.status.set(now_ns, (), self.status_view(m, views));
            self.record_log(m, views);
            record_verdict(now_ns, self.node(m), views);
            if let Some(node) = self.node(m) {
                record_space(now_ns, node, self.env.plan.member(m), views);
            }
            if let Some(node) = self.node(m).filter(|node| !node.is_applying() && !node.is_loading()) {
                record_keys(now_ns, node, views);
                self.record_leases(m, node, views);
            }
        }
        self.env.record = Some(record);
    }

    fn status_view(&self, m: usize, views: &MemberViews) -> StatusView {
        let of_machine = StatusView {
            role: Role::Down,
            is_forked: self.is_forked(m),
            clock_rate: self.env.plan.member(m).clock_rate,
            wall_clock_ahead_s: self.machines[m].journal.ahead_ms / 1000,
            ..views.status.get(&()).copied().unwrap_or_default()
        };
        let Some(node) = self.node(m) else { return of_machine };

        let gauges = node.gauges();
        let role = match node.election_status().leader.and_then(|id| self.machines.number_of(id)) {
            Some(leader) if leader == m => Role::Leads,
            Some(leader) => Role::Follows(leader),
            None => Role::Leaderless,
        };
        StatusView {
            role,
            term: gauges.term,
            committed: gauges.committed,
            revision: gauges.revision,
            ..of_machine
        }
    }

    fn record_log(&self, m: usize, views: &mut MemberViews) {
        let now_ns = self.env.clock.now_ns;
        if let Some(forked) = self.forks.members.get(&m) {
            let first = forked.log.first().map_or(0, |entry| entry.index.0);
            record_entries(now_ns, views, first..first + forked.log.len() as u64, |index| {
                let entry = &forked.log[(index - first) as usize];
                EntryView { term: entry.term.0, kind: entry.kind, data: entry.data.clone() }
            });
        } else {
            let log = &self.checks.logs[m];
            record_entries(now_ns, views, log.base().0 + 1..log.last() + 1, |index| {
                let entry = log.at(index).expect("the log has no gap");
                EntryView { term: entry.term, kind: entry.kind, data: entry.data.clone() }
            });
        }
    }

    fn record_leases(&self, m: usize, node: &Node, views: &mut MemberViews) {
        let now_ns = self.env.clock.now_ns;
        let true_ns = |deadline: Instant| match &self.machines[m].process {
            Some(process) => process.clock.when(deadline),
            None => {
                let left_ns = deadline.since_ns(self.forks.members[&m].clock);
                now_ns + (left_ns as f64 / self.env.plan.member(m).clock_rate) as u64
            }
        };

        let leases = &node.state().leases;
        for lease in leases.iter(None) {
            let deadline_ms = node.lease_deadline(lease.id).map(|deadline| true_ns(deadline) / MS);
            views.leases.set(now_ns, lease.id, LeaseView { ttl_s: lease.ttl_s, deadline_ms });
        }
        if views.leases.ongoing_count() != leases.len() {
            views.leases.remove(now_ns, .., |id| !leases.exists(*id));
        }
    }
}

fn record_verdict(now_ns: u64, node: Option<&Node>, views: &mut MemberViews) {
    let is_in_doubt = node.is_some_and(Node::is_in_doubt);
    let reason = node.and_then(|node| node.verdict().grounds()).map(|grounds| grounds.reason.to_string());

    if is_in_doubt || reason.is_some() {
        views.verdict.set(now_ns, (), VerdictView { is_in_doubt, reason });
    } else {
        views.verdict.remove(now_ns, .., |()| true);
    }
}

fn record_space(now_ns: u64, node: &Node, plan: &MemberPlan, views: &mut MemberViews) {
    let state = node.state();
    let size = SizeView {
        data_bytes: state.kv.bytes(),
        database_bytes: node.gauges().bytes,
        quota_bytes: plan.quota_bytes,
    };
    views.size.set(now_ns, (), size);

    let account = node.memory();
    let memory = MemoryView {
        data_bytes: account.data_bytes(),
        data_bytes_max: plan
            .memory_limit_bytes
            .map(|limit_bytes| Shares::of(limit_bytes, 0, &account).data_bytes),
        used_bytes: account.used_bytes(),
        limit_bytes: plan.memory_limit_bytes,
    };
    views.memory.set(now_ns, (), memory);

    state.alarms.iter().for_each(|alarm| views.alarms.set(now_ns, *alarm, ()));
    views.alarms.remove(now_ns, .., |alarm| !state.alarms.contains(alarm));
}

fn record_entries(
    now_ns: u64,
    views: &mut MemberViews,
    indexes: Range<u64>,
    entry_at: impl Fn(u64) -> EntryView,
) {
    views.log.remove(now_ns, ..indexes.start, |_| true);
    views.log.remove(now_ns, indexes.end.., |_| true);

    // A log changes only at its end.
    for index in indexes.rev() {
        let entry = entry_at(index);
        if views
            .log
            .get(&index)
            .is_some_and(|known| known.term == entry.term && known.data.len() == entry.data.len())
        {
            return;
        }
        views.log.set(now_ns, index, entry);
    }
}

fn record_keys(now_ns: u64, node: &Node, views: &mut MemberViews) {
    let kv = &node.state().kv;
    let revision = kv.revision();
    let (epoch, known_revision) = std::mem::replace(&mut views.keys_as_of, (node.epoch(), revision));
    let mut set = |record: RecordRef| {
        let view = KeyView {
            value: Bytes::copy_from_slice(&record.value[..record.value.len().min(VALUE_BYTES_MAX)]),
            value_len: record.value.len(),
            mod_revision: record.main,
            lease: record.lease,
        };
        views.keys.set(now_ns, Bytes::copy_from_slice(record.key), view);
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

    if views.keys.ongoing_count() as u64 != kv.live_keys() {
        views.keys.remove(now_ns, .., |key| kv.get(key, revision).is_none());
    }
}
