//! A member refuses a write exactly if the quota of its prefix has no room for it. The store checks its own counts.

use std::collections::BTreeMap;

use holdfast_core::Node;
use holdfast_core::base::{Instant, WaiterId};
use holdfast_core::boundary::{Effect, FurtherOutput, Input};
use holdfast_core::request::{PutRequest, Request, RequestOp, TxnRequest};

use super::{After, Before, Monitor, Verdict, require};
use crate::checks::cluster::timeouts::{is_timeout, request_ns};
use crate::world::clients::leaks::PREFIX;

/// What a put takes besides its key and value.
const RECORD_BYTES: u64 = 48;

#[derive(Debug, Default)]
pub struct PrefixQuotas {
    /// The bytes of each write to the prefix that may still be applied.
    open: BTreeMap<WaiterId, u64>,
    /// When the member has lost track of some of these, by a timeout or because the client has left.
    given_up: BTreeMap<WaiterId, Instant>,
    /// The writes of this turn that are checked at once, each with the room that its last put may use.
    prompt: Vec<(WaiterId, u64)>,
    /// The size of the prefix after the last turn.
    group_bytes: u64,
}

/// The puts of a request that concern the prefix.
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

fn group_bytes(node: &Node) -> u64 {
    node.groups().find(|group| group.prefix == PREFIX).map_or(0, |group| group.bytes)
}

impl PrefixQuotas {
    fn end_writes(&mut self, after: &After<'_>) {
        let now = after.turn.now;
        for effect in after.turn.effects {
            match effect {
                Effect::Reply { waiter, result: Err(status) } if is_timeout(*status) => {
                    self.given_up.insert(*waiter, now);
                }
                Effect::Reply { waiter, .. } => drop(self.open.remove(waiter)),
                _ => {}
            }
        }

        if after.turn.has_tick {
            let lasts_ns = request_ns(after.env, after.turn.member);
            for (waiter, _) in self.given_up.extract_if(.., |_, at| now.since_ns(*at) > lasts_ns) {
                self.open.remove(&waiter);
            }
        }
    }
}

impl Monitor for PrefixQuotas {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        if let Input::Abandon { waiter } = input
            && self.open.contains_key(waiter)
        {
            self.given_up.insert(*waiter, before.now);
        }

        let (Some(quota_bytes), Input::Client { waiter, request, .. }) =
            (before.plan.prefix_quota_bytes, input)
        else {
            return;
        };
        let puts = limited_puts(request);
        let Some(last) = puts.last() else { return };
        let state = before.node.state();
        let existing = |put: &PutRequest| state.kv.get(&put.key, state.kv.revision());
        let bytes = |put: &&PutRequest| {
            let kept = existing(put).filter(|_| put.ignore_value).map_or(0, |old| old.value.len());
            (put.key.len() + put.value.len() + kept) as u64 + RECORD_BYTES
        };
        self.open.insert(*waiter, puts.iter().map(bytes).sum());

        // A write without permission fails later, and one that meets NOSPACE waits for the alarm.
        let has_other_limit =
            before.plan.quota_bytes.or(before.plan.memory_limit_bytes).is_some() || state.auth.is_enabled();
        if before.prompt_request(input).is_some() && before.node.quota_rules().is_some() && !has_other_limit {
            let bytes_max = if existing(last).is_some() { quota_bytes } else { quota_bytes * 8 / 10 };
            self.prompt.push((*waiter, bytes_max.saturating_sub(self.group_bytes)));
        }
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        let Some(quota_bytes) = after.plan.prefix_quota_bytes else { return Ok(()) };
        let turn = after.turn;
        require!(
            "refusal",
            turn.node.quota_rules().is_some() || turn.node.state().kv.is_counting(),
            "has forgotten its rules for prefixes"
        );

        let mut admitted_bytes = 0;
        for (waiter, room_bytes) in
            self.prompt.drain(..).filter(|_| !after.has_new_state && !turn.node.is_loading())
        {
            let is_refusal = |effect: &Effect| match effect {
                Effect::Reply { waiter: to, result } => *to == waiter && result.is_err(),
                _ => false,
            };
            if !turn.effects.iter().any(is_refusal) {
                admitted_bytes += self.open[&waiter];
                require!(
                    "refusal",
                    admitted_bytes <= room_bytes,
                    "admits {admitted_bytes} bytes to a prefix with room for {room_bytes}"
                );
            }
        }

        for output in turn.outputs {
            let FurtherOutput::QuotaExceeded(waiter, group) = output else { continue };
            let bytes = group.bytes + self.open.values().sum::<u64>();
            let has_reason = self.open.remove(waiter).is_some() && bytes > quota_bytes / 100 * 80;
            require!(
                "refusal",
                has_reason,
                "refuses a write for {group:?}, with at most {bytes} bytes in all"
            );
        }

        self.end_writes(after);
        self.group_bytes = group_bytes(turn.node);
        Ok(())
    }
}
