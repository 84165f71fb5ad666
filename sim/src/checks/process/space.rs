//! A member stays within its memory limit, and frees space by itself with `--auto-free-space`.

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, FurtherOutput, Input, StreamOp};
use holdfast_core::memory::{MemoryAccount, peak_bytes_max};
use holdfast_core::request::Alarm;
use holdfast_core::watch::WATCHER_WITHOUT_MEMORY;

use super::{After, Before, Monitor, Verdict, require};
use crate::checks::cluster::Turn;

/// The chunks of the history have the size of production, which a simulated limit has no room for.
const CHUNKS_BYTES: u64 = 32 << 10;
/// The least limit of a real server. From here on, the whole account counts.
const REAL_LIMIT_BYTES: u64 = 32 << 20;
/// More than any watcher of the workload takes.
const WATCHER_BYTES_MAX: u64 = 2 << 10;

#[derive(Debug, Default)]
pub struct Space {
    /// The account after the last turn.
    account: MemoryAccount,
    has_full_prefix: bool,
    /// The ticks for which the member has led without any proposal or new entry.
    idle_ticks: u64,
    /// Since when its alarm has had no reason, and it has had a leader but no proposal.
    needless_alarm_since: Option<Instant>,
    /// The watchers that are requested in this turn. One that also ends in it appears in no account.
    create_count: u64,
}

/// A member disarms its alarm when it is less full. It measures that at the start of a turn, so this has a margin.
const ROOMY_PERCENT: u64 = 85;
/// How often a member decides about its space within the retention.
const DECISIONS_PER_RETENTION: u64 = 30;

impl Space {
    /// Checks that a member with room proposes the end of its alarm at its next decision, also as a follower.
    fn check_alarm(&mut self, after: &After<'_>, percent: u64, retention_ns: u64) -> Verdict {
        let Turn { node, gauges, has_tick, .. } = *after.turn;
        let has_needless_alarm =
            percent < ROOMY_PERCENT && node.state().alarms.contains(&(node.id(), Alarm::NoSpace));
        let could_propose = || {
            gauges.has_leader
                && after.is_booted
                && !node.is_replaying()
                && !node.state().follows_etcd()
                && !after.may_have_dropped()
                && node.configuration().is_some()
        };
        if !has_needless_alarm || gauges.proposals > 0 || !could_propose() {
            self.needless_alarm_since = None;
            return Ok(());
        }

        let waited_ns = after.turn.now.since_ns(*self.needless_alarm_since.get_or_insert(after.turn.now));
        let is_due = has_tick && waited_ns > retention_ns / DECISIONS_PER_RETENTION;
        require!("no_progress", !is_due, "does not disarm its alarm although it is {percent} % full");
        Ok(())
    }

    fn check_relief(&mut self, after: &After<'_>, account: &MemoryAccount, retention_ns: u64) -> Verdict {
        let turn = after.turn;
        let state = turn.node.state();
        let fullness = |account: &MemoryAccount, data_bytes: u64| {
            let of_quota = after.plan.quota_bytes.map_or(0, |quota| 100 * data_bytes / quota);
            let of_limit = |limit| 100 * account.data_bytes() / account.data_bytes_max(limit).max(1);
            of_quota.max(after.plan.memory_limit_bytes.map_or(0, of_limit))
        };
        let percent = fullness(account, state.kv.bytes());
        self.check_alarm(after, percent, retention_ns)?;

        if turn.outputs.iter().any(|output| matches!(output, FurtherOutput::FreeingSpace { .. })) {
            let is_pressed = fullness(&self.account, after.before.bytes_in_use) >= 80
                || self.has_full_prefix
                || state.has_alarm(Alarm::NoSpace);
            let has_changed = turn.gauges.applied != after.before.applied;
            require!(
                "auto_compaction",
                is_pressed || has_changed,
                "frees space although it is {percent} % full"
            );
        }
        let is_busy = turn.gauges.proposals > 0
            || after.before.applied < turn.gauges.last_index
            || after.before.is_compacting;
        if is_busy
            || !after.has_led()
            || after.may_have_dropped()
            || state.follows_etcd()
            || account.watcher_bytes != self.account.watcher_bytes
        {
            self.idle_ticks = 0;
        }
        self.idle_ticks += u64::from(turn.has_tick);
        if self.idle_ticks.saturating_sub(3) * after.env.plan.settings.heartbeat_ns > 2 * retention_ns {
            let has_alarm = state.alarms.contains(&(turn.node.id(), Alarm::NoSpace));
            require!(
                "no_progress",
                !has_alarm || percent >= 90,
                "keeps its alarm although it is {percent} % full"
            );
            let has_history = state.kv.compact_revision() < state.kv.revision()
                && state.kv.history_bytes() > state.kv.bytes() / 10;
            require!(
                "auto_compaction",
                percent < 80 || !has_history,
                "keeps old history although it is {percent} % full"
            );
        }
        Ok(())
    }
}

impl Monitor for Space {
    fn on_input(&mut self, _: &Before<'_>, input: &Input) {
        self.create_count += u64::from(matches!(input, Input::Stream { op: StreamOp::Create(_), .. }));
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        if matches!(effect, Effect::Deliver { response, .. } if response.cancel_reason == WATCHER_WITHOUT_MEMORY)
        {
            let bytes = self.account.watcher_bytes.max(after.turn.node.memory().watcher_bytes)
                + self.create_count.saturating_sub(1) * WATCHER_BYTES_MAX;
            let has_reason =
                after.plan.memory_limit_bytes.is_some_and(|limit_bytes| bytes > limit_bytes / 64);
            require!("refusal", has_reason, "refuses a watcher although the others take only {bytes} bytes");
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        if after.plan.memory_limit_bytes.is_none() && after.plan.free_space_ns.is_none() {
            return Ok(());
        }
        let account = after.turn.node.memory();
        check_limit(after, &account)?;
        if let Some(retention_ns) = after.plan.free_space_ns {
            self.check_relief(after, &account, retention_ns)?;
        }
        self.account = account;
        self.has_full_prefix =
            after.turn.node.groups().any(|group| group.is_enforced && group.percent() >= 70);
        if self.create_count > 0 && !after.holds("delayed inputs") {
            self.create_count = 0;
        }
        Ok(())
    }
}

/// Checks the member's own state together with the one that it receives.
fn check_limit(after: &After<'_>, account: &MemoryAccount) -> Verdict {
    if let Some(limit_bytes) = after.plan.memory_limit_bytes.filter(|bytes| *bytes >= REAL_LIMIT_BYTES) {
        require!(
            "memory",
            account.used_bytes() <= peak_bytes_max(limit_bytes),
            "is at its limit of {limit_bytes} bytes: {account:?}"
        );
    }

    // A member that was away receives what the others had room for.
    let limits = after.env.plan.all_members().filter_map(|member| member.memory_limit_bytes);
    let Some(limit_bytes) = limits.max() else { return Ok(()) };
    let bytes = account.data_bytes() - account.reserve_bytes + account.snapshot_bytes;
    require!(
        "memory",
        bytes <= limit_bytes + CHUNKS_BYTES,
        "exceeds its limit of {limit_bytes} bytes: {account:?}"
    );
    Ok(())
}
