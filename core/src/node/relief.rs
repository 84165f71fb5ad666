//! Relieves a store that fills up (`--auto-free-space`): compacts its history, and disarms NOSPACE when it has room.
//!
//! A member knows only its own quota and limit. So each disarms its own alarm, and a follower compacts if the leader,
//! which may have more room, has not. Any member can safely propose a compaction at an old revision.

use std::collections::VecDeque;

use super::proposals::Proposals;
use super::turn::Turn;
use super::view::View;
use crate::base::{Instant, Revision};
use crate::boundary::Note;
use crate::command::Action;
use crate::quotas::{GroupUse, WARNING_PERCENT};
use crate::request::Alarm;

/// Decisions in the time for which history is kept.
const SAMPLES: u64 = 30;
/// How full a member is when it compacts as the leader, and as a follower. Below the latter, it disarms its alarm.
const LEADER_PERCENT: u64 = 80;
const FULL_PERCENT: u64 = 90;
/// A compaction has to free this much of the data. Each one cancels the watchers that lag.
const FREED_PERCENT: u64 = 5;

pub(super) struct Relief {
    retention_ns: u64,
    /// Oldest first. Only the first one may be older than the retention.
    samples: VecDeque<Sample>,
}

struct Sample {
    at: Instant,
    revision: Revision,
    superseded_bytes: u64,
}

impl Relief {
    pub fn new(retention_ns: u64) -> Relief {
        Relief { retention_ns, samples: VecDeque::new() }
    }

    /// The new store counts its history from 0.
    pub fn on_state_replaced(&mut self) {
        self.samples.clear();
    }

    /// On each tick: proposes what is due, and reports a compaction.
    pub fn tick(&mut self, turn: &mut Turn<'_>, view: &View<'_>, proposals: &mut Proposals) {
        let is_early = |last: &Sample| turn.now.since_ns(last.at) < self.retention_ns / SAMPLES;
        if self.samples.back().is_some_and(is_early) || view.consensus.is_installing() {
            return;
        }
        let kv = &view.state.kv;
        let sample = Sample { at: turn.now, revision: kv.current(), superseded_bytes: kv.superseded_bytes() };
        self.samples.push_back(sample);
        let is_old = |sample: &&Sample| turn.now.since_ns(sample.at) >= self.retention_ns;
        while self.samples.get(1).filter(is_old).is_some() {
            self.samples.pop_front();
        }
        let has_started = view.consensus.is_booted() && view.machine.replay.is_done();
        // During a move, etcd decides about its compactions and alarms.
        if !has_started || view.consensus.leader().is_none() || view.state.follows_etcd() {
            return;
        }

        let percent = fullness_percent(view);
        disarm(turn, view, percent, proposals);
        let is_pressed = if view.consensus.is_leader() {
            percent >= LEADER_PERCENT || view.state.has_alarm(Alarm::NoSpace)
        } else {
            percent >= FULL_PERCENT
        };
        let Some(oldest) = self.samples.front().filter(is_old) else { return };
        let freed_bytes = kv.history_bytes().saturating_sub(kv.superseded_bytes() - oldest.superseded_bytes);
        let helps_store = is_pressed && 100 * freed_bytes >= FREED_PERCENT * kv.bytes();
        let is_useful = helps_store || view.consensus.is_leader() && has_pressed_group(view);
        if !is_useful || oldest.revision <= kv.compacted() || kv.is_compacting() {
            return;
        }
        let counter = proposals.next_counter();
        proposals.propose_own(turn, Action::Compact { revision: oldest.revision.0 });
        turn.note(Note::FreeingSpace { revision: oldest.revision, freed_bytes, counter });
    }
}

/// Whether history takes space that a group is about to need.
fn has_pressed_group(view: &View<'_>) -> bool {
    let is_pressed = |group: GroupUse| {
        group.is_enforced
            && group.percent() >= WARNING_PERCENT
            && 100 * group.history_bytes >= FREED_PERCENT * group.bytes
    };
    view.state.kv.group_sizes().is_some_and(|sizes| sizes.uses(view.config.admit.quota_bytes).any(is_pressed))
}

/// How much of its quota or of its memory the data has, whichever is more.
fn fullness_percent(view: &View<'_>) -> u64 {
    let percent = |bytes: u64, bytes_max: Option<u64>| bytes_max.map_or(0, |max| 100 * bytes / max.max(1));
    let of_quota = percent(view.state.kv.bytes(), view.config.admit.quota_bytes);
    of_quota.max(percent(view.state.memory().data_bytes(), view.machine.quota.data_bytes_max))
}

/// Disarms this member's alarm if it has room. The leader also disarms those of removed members.
fn disarm(turn: &Turn<'_>, view: &View<'_>, percent: u64, proposals: &mut Proposals) {
    for &(member, alarm) in &view.state.alarms {
        let is_over = if member == view.config.id() {
            percent < FULL_PERCENT
        } else {
            view.consensus.is_leader() && view.state.members.is_removed(member)
        };
        if alarm == Alarm::NoSpace && is_over {
            proposals.propose_own(turn, Action::Alarm { activate: false, member, alarm });
        }
    }
}
