//! What the checks must allow for because of the steps of a scenario.

use holdfast_core::request::Request;
use holdfast_scenarios::{Action, FlushFault, LinkFault};

use super::{Plan, SECOND};

impl Plan {
    /// Adjusts the bounds that the checks use to the faults of the script.
    pub fn allow_for_script(&mut self) {
        let mut holders = Vec::new();
        for step in &self.script {
            match &step.action {
                Action::Holder(holder) => {
                    holders.push(holder.name.as_str());
                    self.duration.ttl_ns_max = self.duration.ttl_ns_max.max(holder.ttl_s * SECOND);
                }
                action if action.as_holder_fault().is_some_and(|(name, _)| holders.contains(&name)) => {}
                Action::Clock { rate, .. } if *rate >= 2.0 => {
                    self.clock_rate_max = self.clock_rate_max.max(*rate)
                }
                Action::Clock { rate, .. } => self.drift = self.drift.max((1.0 - rate).abs()),
                Action::DisturbFlush { fault: FlushFault::Stall(lasts_ns), .. }
                | Action::SlowDisk { sync_ns: lasts_ns, .. }
                | Action::Impair { fault: LinkFault::Delay(lasts_ns), .. }
                | Action::Pause { lasts_ns, .. } => {
                    self.duration.stalls_ns_max = self.duration.stalls_ns_max.max(*lasts_ns);
                }
                Action::Suspend { lasts_ns, .. } => {
                    self.clocks.suspend_ns.1 = self.clocks.suspend_ns.1.max(*lasts_ns);
                }
                Action::Call { call, .. } => {
                    if let Request::LeaseGrant(grant) = &call.request {
                        let ttl_s = u64::try_from(grant.ttl).unwrap_or(0).min(60);
                        self.duration.ttl_ns_max = self.duration.ttl_ns_max.max(ttl_s * SECOND);
                    }
                }
                _ => {}
            }
        }
    }
}
