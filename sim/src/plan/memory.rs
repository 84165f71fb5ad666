//! Memory limits and quotas for prefixes, and the client that fills them.

use super::{MS, Plan, SECOND};
use crate::rng::Rng;

/// A client that writes ever more keys. When the store or their prefix is full, an operator deletes them, compacts, and
/// disarms the alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeakPlan {
    pub key_bytes: u64,
    pub value_bytes: u64,
    /// The keys in one txn.
    pub batch_count: u64,
    /// After so many keys, it writes the same ones again.
    pub keys_max: u64,
    /// The time between two requests, and the time until the operator reacts.
    pub every_ns: u64,
    pub reaction_ns: u64,
}

impl Plan {
    /// Gives each member another limit. The other clients write little, so that they fill no member in one round.
    pub(super) fn limit_memory(&mut self, rng: &mut Rng) {
        let limit_bytes = rng.between(256 << 10, 320 << 10);
        for member in self.all_members_mut() {
            member.memory_limit_bytes = Some(rng.between(limit_bytes * 7 / 8, limit_bytes));
            member.reads_checkpoints = true;
            member.limits.proposals_bytes_max = member.limits.proposals_bytes_max.min(limit_bytes / 8);
            member.limits.append_bytes_max = member.limits.append_bytes_max.min(limit_bytes / 8);
            let chunk_bytes = &mut member.limits.checkpoint_piece_bytes_max;
            *chunk_bytes = (*chunk_bytes).clamp(16 << 10, 32 << 10);
        }
        self.clients.value_bytes_max = self.clients.value_bytes_max.min(300);
        self.clients.value_bytes_min = self.clients.value_bytes_min.min(300);
        let (key_bytes, value_bytes, batch_count) = *rng.pick(&[(1500, 0, 6), (20, 4000, 4)]);
        let every_ns = rng.between(30 * MS, 200 * MS);
        let reaction_ns = rng.between(200 * MS, 3 * SECOND);
        self.leak =
            Some(LeakPlan { key_bytes, value_bytes, batch_count, keys_max: u64::MAX, every_ns, reaction_ns });
        self.free_space_by_chance(rng);
    }

    pub(super) fn limit_prefix(&mut self, rng: &mut Rng) {
        let leak = *self.leak.get_or_insert_with(|| LeakPlan {
            key_bytes: 20,
            value_bytes: *rng.pick(&[0, 40, 520]),
            batch_count: 2,
            keys_max: *rng.pick(&[2, u64::MAX]),
            every_ns: rng.between(100 * MS, 400 * MS),
            reaction_ns: rng.between(200 * MS, 3 * SECOND),
        });

        let batch_bytes = leak.batch_count * (leak.key_bytes + leak.value_bytes + 100);
        let quota_bytes = batch_bytes * rng.between(4, 16);
        for member in self.all_members_mut() {
            member.prefix_quota_bytes = Some(rng.between(quota_bytes * 3 / 4, quota_bytes));
        }
    }

    pub(super) fn free_space_by_chance(&mut self, rng: &mut Rng) {
        let retention_ns = rng.chance(0.4).then(|| rng.log_between(300 * MS, 3 * SECOND));
        self.all_members_mut().for_each(|member| member.free_space_ns = retention_ns);
    }
}
