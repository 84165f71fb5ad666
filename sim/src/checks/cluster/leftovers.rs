//! When clients have gone and faults have ended, every budget, queue, exemption and table of a member is empty again.
//!
//! Periodic work, such as comparisons of the data, may never leave all of them empty at once. But what has leaked stays
//! for ever, so it is enough that each is empty after some turn.

use std::collections::BTreeMap;

use super::Checks;
use crate::plan::SECOND;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// Time for the work that is left after the recovery phase. The longest wait is that of a request, first for the entry
/// of its token and then for its result. Only a run that fails takes this long.
pub const LEFTOVER_NS_MAX: u64 = 60 * SECOND;

/// How often the holdings are listed. One that ends may become another, such as a read that becomes a response.
const LISTINGS: u32 = 2;

/// What the members have held ever since their holdings were listed.
#[derive(Debug, Default)]
pub struct Leftovers {
    by_member: BTreeMap<usize, Vec<(&'static str, u64)>>,
    listed_count: u32,
    listed_ns: u64,
}

impl Checks {
    /// Whether all holdings have ended. It is called repeatedly at the end of the recovery phase, until it is true.
    pub fn is_nothing_left(&mut self, env: &mut Environment, machines: &Machines) -> bool {
        self.leftovers.by_member.retain(|m, held| !held.is_empty() && machines[*m].process.is_some());
        if let Some((m, held)) = self.leftovers.by_member.first_key_value() {
            if env.clock.now_ns - self.leftovers.listed_ns > LEFTOVER_NS_MAX {
                let held: Vec<String> = held.iter().map(|(name, size)| format!("{name} ({size})")).collect();
                let what = format!(
                    "after {} s without clients and faults, {m} keeps: {}",
                    LEFTOVER_NS_MAX / SECOND,
                    held.join(", "),
                    m = env.plan.names.of(*m)
                );
                env.fail("leftover", "nothing-held-at-rest", what);
            }
            return false;
        }
        if self.leftovers.listed_count == LISTINGS {
            return true;
        }
        let by_member = self.healthy(machines).map(|m| (m, self.holdings(env, machines, m))).collect();
        let listed_count = self.leftovers.listed_count + 1;
        self.leftovers = Leftovers { by_member, listed_count, listed_ns: env.clock.now_ns };
        self.is_nothing_left(env, machines)
    }

    /// After a turn: forgets the listed holdings that have ended.
    pub(super) fn note_holdings(&mut self, env: &Environment, machines: &Machines, m: usize) {
        if let Some(listed) = self.leftovers.by_member.remove(&m) {
            let mut held = self.holdings(env, machines, m);
            held.retain(|(name, _)| listed.iter().any(|(listed, _)| listed == name));
            self.leftovers.by_member.extend((!held.is_empty()).then_some((m, held)));
        }
    }

    fn holdings(&self, env: &Environment, machines: &Machines, m: usize) -> Vec<(&'static str, u64)> {
        let Some(process) = &machines[m].process else { return Vec::new() };
        let mut held = process.node.holdings(process.clock.at(env.clock.now_ns)).0;
        // A node may also lose a request altogether.
        let open_count = self.runs[m].requests.count();
        held.extend((open_count > 0).then_some(("requests without a response", open_count)));
        held
    }
}
