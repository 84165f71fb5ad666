//! A member stays within the limits of its settings, and refuses the writes that they leave no room for.

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::{Effect, Input};
use holdfast_core::internal::memory::Shares;
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::{PutRequest, Request, RequestOp, TxnRequest};

use super::{After, Before, Verdict, require};
use crate::describe;
use crate::world::clients::leaks::PREFIX;

/// From this limit on, the whole account counts. Source: docs/operate/memory.md.
const REAL_LIMIT_BYTES: u64 = 32 << 20;
/// A budget for the allocations whose size is that of production, which a simulated limit has no room for.
const UNSCALED_BYTES: u64 = 32 << 10;
/// Beyond this share of its quota, a prefix accepts no new key. Source: docs/operate/quotas.md.
const NEW_KEYS_PERCENT: u64 = 80;
/// Less than a revision takes besides its key and value. Source: docs/operate/quotas.md ("about 55 bytes").
const REVISION_BYTES_MIN: u64 = 40;

#[derive(Debug, Default)]
pub struct Limits {
    /// The deletions of this turn that must be refused, each with the reason.
    deletions: Vec<(WaiterId, String)>,
    /// The writes to the limited prefix in this turn.
    prefix_writes: Vec<PrefixWrite>,
}

#[derive(Debug)]
struct PrefixWrite {
    waiter: WaiterId,
    bytes: u64,
    /// The size of the prefix before the turn, and the size that the last put may give it.
    prefix_bytes: u64,
    prefix_bytes_max: u64,
}

impl Limits {
    pub(super) fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        let Some((waiter, request)) = before.prompt_request(input) else { return };

        // Unlike a put, a deletion never waits for the alarm of a quota.
        if matches!(request, Request::DeleteRange(_)) {
            self.deletions.extend(overload(before).map(|why| (waiter, why)));
        }
        self.prefix_writes.extend(PrefixWrite::of(before, waiter, request));
    }

    pub(super) fn check(&mut self, after: &After<'_>) -> Verdict {
        for (waiter, why) in self.deletions.drain(..).filter(|_| !after.has_new_state) {
            require!(
                "refusal",
                "overload-refuses-writes",
                after.refusal(waiter).is_some(),
                "accepts {}, although {why}",
                describe::request(after.request(waiter))
            );
        }

        self.check_prefix(after)?;
        check_log(after)?;
        check_memory(after)
    }

    /// Writes that were admitted earlier only leave less room, so those of one turn must fit by themselves.
    fn check_prefix(&mut self, after: &After<'_>) -> Verdict {
        let node = after.turn.node;
        let has_rules = || node.quota_rules().is_some() || node.state().kv.is_counting();
        require!(
            "refusal",
            "prefix-rules-stay",
            after.plan.prefix_quota_bytes.is_none() || has_rules(),
            "has forgotten its rules for prefixes"
        );

        let is_admitted = |write: &PrefixWrite| {
            !after.has_new_state && !node.is_loading() && after.refusal(write.waiter).is_none()
        };
        let mut admitted_bytes = 0;
        for PrefixWrite { bytes, prefix_bytes, prefix_bytes_max, .. } in
            self.prefix_writes.drain(..).filter(is_admitted)
        {
            admitted_bytes += bytes;
            require!(
                "refusal",
                "prefix-quota",
                prefix_bytes + admitted_bytes <= prefix_bytes_max,
                "admits {admitted_bytes} bytes to a prefix of {prefix_bytes}; its quota allows {prefix_bytes_max}"
            );
        }
        Ok(())
    }
}

impl PrefixWrite {
    /// `None`: the request does not concern the prefix, or is not refused at once if that is full.
    fn of(before: &Before<'_>, waiter: WaiterId, request: &Request) -> Option<PrefixWrite> {
        let plan = before.plan;
        let quota_bytes = plan.prefix_quota_bytes?;
        let state = before.node.state();
        // A write without permission fails later, and one that meets NOSPACE waits for the alarm.
        let has_other_limit =
            plan.quota_bytes.or(plan.memory_limit_bytes).is_some() || state.auth.is_enabled();
        if has_other_limit || before.node.quota_rules().is_none() {
            return None;
        }

        let puts = limited_puts(request);
        let is_update = state.kv.get(&puts.last()?.key, state.kv.revision()).is_some();
        let group = before.node.groups().find(|group| group.prefix == PREFIX);
        Some(PrefixWrite {
            waiter,
            bytes: puts.iter().map(|put| (put.key.len() + put.value.len()) as u64 + REVISION_BYTES_MIN).sum(),
            prefix_bytes: group.map_or(0, |group| group.bytes),
            prefix_bytes_max: if is_update { quota_bytes } else { quota_bytes * NEW_KEYS_PERCENT / 100 },
        })
    }
}

/// The puts of a request that concern the limited prefix.
pub fn limited_puts(request: &Request) -> Vec<&PutRequest> {
    fn of_txn(txn: &TxnRequest) -> Vec<&PutRequest> {
        let of_ops = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
            RequestOp::Put(put) => vec![put],
            RequestOp::Txn(nested) => of_txn(nested),
            _ => Vec::new(),
        });
        of_ops.collect()
    }

    let mut puts = match request {
        Request::Put(put) => vec![put],
        Request::Txn(txn) => of_txn(txn),
        _ => Vec::new(),
    };
    puts.retain(|put| put.key.starts_with(PREFIX));
    puts
}

/// Why a member must refuse a write at once. Source: `Limits::proposals_max`, guarantees.md (Bad disks).
fn overload(before: &Before<'_>) -> Option<String> {
    let unapplied_count = before.gauges.committed - before.gauges.applied;
    let count_max = before.plan.limits.proposals_max as u64;
    if unapplied_count > count_max {
        return Some(format!("{unapplied_count} entries are unapplied, and `proposals_max` is {count_max}"));
    }

    let has_other_voter = || before.node.configuration().is_some_and(|(voters, _)| voters.len() > 1);
    (before.gauges.is_stalled && before.is_first && has_other_voter())
        .then(|| "its disk is stalled".to_owned())
}

fn check_log(after: &After<'_>) -> Verdict {
    let turn = after.turn;
    let limits = &after.plan.limits;
    for effect in turn.effects {
        if let Effect::Send { message: PeerMessage::Raft(message), .. } = effect
            && message.get_entries().len() > 1
        {
            let bytes: u64 = message.get_entries().iter().map(|entry| entry.data.len() as u64).sum();
            require!(
                "work",
                "append-size",
                bytes <= limits.append_bytes_max,
                "sends {bytes} bytes in one append, and `append_bytes_max` is {}",
                limits.append_bytes_max
            );
        }
    }

    // A leader may keep more for a follower that lags, which `load` bounds.
    if !turn.gauges.is_leader && turn.gauges.applied > after.before.applied && !after.has_changed_members() {
        let bytes = turn.node.queues().tail_bytes;
        require!(
            "memory",
            "log-of-follower",
            bytes <= limits.log_tail_bytes_max,
            "keeps {bytes} bytes of log as a follower, and `log_tail_bytes_max` is {}",
            limits.log_tail_bytes_max
        );
    }
    Ok(())
}

/// Checks the member's own state together with the one that it receives.
fn check_memory(after: &After<'_>) -> Verdict {
    let Some(own_limit_bytes) = after.plan.memory_limit_bytes else { return Ok(()) };
    let account = after.turn.node.memory();
    if own_limit_bytes >= REAL_LIMIT_BYTES {
        let bytes_max = Shares::at_start(own_limit_bytes).peak_bytes;
        require!(
            "memory",
            "account-within-limit",
            account.used_bytes() <= bytes_max,
            "uses {} bytes, but its limit of {own_limit_bytes} allows {bytes_max}: {account:?}",
            account.used_bytes()
        );
    }

    // A member that was away receives what the others had room for.
    let limits = after.env.plan.all_members().filter_map(|member| member.memory_limit_bytes);
    let limit_bytes = limits.fold(own_limit_bytes, u64::max);
    let bytes = account.data_bytes() - account.reserve_bytes + account.snapshot_bytes;
    require!(
        "memory",
        "state-within-limit",
        bytes <= limit_bytes + UNSCALED_BYTES,
        "has states of {bytes} bytes, but the largest limit is {limit_bytes} + {UNSCALED_BYTES}: {account:?}"
    );
    Ok(())
}
