//! Refuses the puts that exceed the quota of their prefix, before they are proposed.

use std::sync::Arc;

use super::Node;
use super::memory::Refusal;
use super::promises::{Promise, Promises};
use crate::admit::Admitted;
use crate::auth::UserIdentity;
use crate::base::Instant;
use crate::command::Action;
use crate::mvcc::{self, GroupSizes, Mvcc};
use crate::quotas::{CREATION_PERCENT, GroupUse, QuotaRules};
use crate::request::{PutRequest, RequestOp, TxnRequest};
use crate::{permit, work};

#[derive(Default)]
pub(super) struct PrefixQuotas {
    pub rules: Option<Arc<QuotaRules>>,
    pub promises: Promises,
}

impl Node {
    /// The groups of [`Input::PrefixQuotas`](crate::Input::PrefixQuotas) that are not empty.
    pub fn groups(&self) -> impl Iterator<Item = GroupUse> {
        let sizes = self.machine.state.kv.group_sizes();
        sizes.into_iter().flat_map(|sizes| sizes.uses(self.config.admit.quota_bytes))
    }

    /// The rules for prefixes that are in force.
    pub fn quota_rules(&self) -> Option<&QuotaRules> {
        self.machine.state.kv.group_sizes().map(|sizes| &*sizes.rules)
    }

    /// The store of a snapshot has no groups, so they are counted again.
    pub(super) fn count_groups(&mut self) {
        let Some(rules) = &self.prefix_quotas.rules else { return };
        work::count(&mut self.work.maintaining, self.config.limits.work_max, |work| {
            self.machine.state.kv.count_groups(rules, work);
        });
    }

    /// Sets aside what a request will add to each group. After an error, the caller takes that back.
    pub(super) fn promise_quotas(
        &mut self,
        now: Instant,
        admitted: &Admitted,
        identity: Option<&UserIdentity>,
    ) -> Result<(), Refusal> {
        let state = &self.machine.state;
        let (Some(sizes), Admitted::Propose { action, .. }) = (state.kv.group_sizes(), admitted) else {
            return Ok(());
        };

        let mut check = Check {
            store: &state.kv,
            sizes,
            store_quota_bytes: self.config.admit.quota_bytes,
            promises: &mut self.prefix_quotas.promises,
            counter: self.requests.proposals.next_counter(),
            now,
        };
        let checked = match action {
            Action::Put(put) => check.put(put),
            Action::Txn(txn) => check.txn(txn),
            _ => Ok(()),
        };

        // A write without permission fails when it is applied, and must learn nothing about the prefix.
        let is_permitted = || {
            permit::check_action(&state.auth, &state.leases, state.auth.principal(identity), action).is_ok()
        };
        match checked {
            Err(group) if is_permitted() => Err(Refusal::OfGroup(group)),
            _ => Ok(()),
        }
    }
}

struct Check<'a> {
    store: &'a Mvcc,
    sizes: &'a GroupSizes,
    store_quota_bytes: Option<u64>,
    promises: &'a mut Promises,
    counter: u64,
    now: Instant,
}

impl Check<'_> {
    /// Both branches count. Recursion: one call for each level, whose depth `check_request` has limited.
    fn txn(&mut self, txn: &TxnRequest) -> Result<(), Box<GroupUse>> {
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            RequestOp::Put(put) => self.put(put),
            RequestOp::Txn(nested) => self.txn(nested),
            _ => Ok(()),
        })
    }

    fn put(&mut self, put: &PutRequest) -> Result<(), Box<GroupUse>> {
        let Some(found) = self.sizes.rules.find(&put.key) else { return Ok(()) };
        let rule = &self.sizes.rules.rules[found.rule];
        let Some(quota_bytes) = rule.quota_bytes(self.store_quota_bytes).filter(|_| rule.is_enforced) else {
            return Ok(());
        };

        let existing = || self.store.get(&put.key, self.store.revision());
        let value_len =
            if put.ignore_value { existing().map_or(0, |old| old.value.len()) } else { put.value.len() };
        let bytes = mvcc::put_size(&put.key, value_len);
        let (name, size) = self.sizes.get(found);
        let tag = name.map_or(found.rule as u32, crc32c::crc32c);

        // Most groups have room for the promises of all.
        let creation_bytes_max = quota_bytes / 100 * CREATION_PERCENT;
        if size.bytes + bytes + self.promises.total_bytes() > creation_bytes_max {
            let bytes_max = if existing().is_some() { quota_bytes } else { creation_bytes_max };
            if size.bytes + bytes + self.promises.bytes_of(tag) > bytes_max {
                return Err(Box::new(size.of(rule.group(name, self.store_quota_bytes))));
            }
        }
        self.promises.add(Promise { counter: self.counter, at: self.now, bytes, tag });
        Ok(())
    }
}
