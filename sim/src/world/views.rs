//! Looks into the members after each event of a recorded run.

use holdfast_core::{Instant, Node};

use super::World;
use super::event::{Event, ProcessEvent};
use super::machines::process::Process;
use crate::record::views::{EntryView, MemberViews, Role, StatusView};
use crate::record::{MemberState, Record};

impl World {
    pub(super) fn record_views(&mut self, event: Event) {
        let Some(mut record) = self.env.record.take() else { return };
        record.views.resize_with(self.machines.len(), MemberViews::default);
        let now_ns = self.env.clock.now_ns;

        for (m, views) in record.views.iter_mut().enumerate() {
            let has_changed = match event {
                Event::Process { run, event: ProcessEvent::Turn } => {
                    self.env.history.runs[run as usize].member == m
                }
                Event::ForkTurn => self.is_forked(m),
                Event::Start { .. } | Event::Step { .. } => true,
                _ => self.node(m).is_none(),
            };
            if !has_changed {
                continue;
            }

            views.status.set(now_ns, (), self.status_view(m, views));
            match record.logs.get(&m) {
                Some(log) => views.observe_log(now_ns, log),
                None => self.record_log(m, views),
            }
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

        // Until they end, the checks record these states.
        if let (Event::Process { run, event: ProcessEvent::Turn }, true) = (event, self.checks.have_ended) {
            self.record_member_state(&mut record, self.env.history.runs[run as usize].member);
        }
        self.env.record = Some(record);
    }

    fn record_member_state(&self, record: &mut Record, m: usize) {
        let Some(Process { node, clock, .. }) = &self.machines[m].process else { return };
        let durable = node.log_progress().persisted.0;
        let state = MemberState::of(m, node, durable, |id| self.machines.number_of(id), |at| clock.when(at));
        record.add_member_state(self.env.current_moment(), state);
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
