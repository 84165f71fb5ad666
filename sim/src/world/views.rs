//! Looks into the members after each event of a recorded run.

use holdfast_core::{Instant, Node};

use super::World;
use super::event::Event;
use crate::record::views::{EntryView, MemberViews, Role, StatusView};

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
            views.observe_verdict(now_ns, self.node(m));
            if let Some(node) = self.node(m) {
                let plan = self.env.plan.member(m);
                views.observe_space(now_ns, node, plan.quota_bytes, plan.memory_limit_bytes);
            }
            if let Some(node) = self.node(m).filter(|node| !node.is_applying() && !node.is_loading()) {
                views.observe_keys(now_ns, node);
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
        self.node(m).map_or(of_machine, |node| of_machine.with_node(node, |id| self.machines.number_of(id)))
    }

    fn record_log(&self, m: usize, views: &mut MemberViews) {
        let now_ns = self.env.clock.now_ns;
        if let Some(forked) = self.forks.members.get(&m) {
            views.observe_log(now_ns, &forked.log);
        } else {
            let log = &self.checks.logs[m];
            views.observe_entries(now_ns, log.base().0 + 1..log.last() + 1, |index| {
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

        views.observe_leases(now_ns, node, true_ns);
    }
}
