//! The sentences of an answer about members that were forced or restored beside their cluster.

use std::collections::BTreeSet;

use holdfast_scenarios::MemberGroup;
use holdfast_sim::describe;
use holdfast_sim::world::forks::ForkRecord;

use super::Draft;
use crate::faults::duration;

const NEW_CLUSTER: &str =
    "Bad disks: a forced or restored member is a new cluster, with only the writes that it has.";
const ODD_MEMBER: &str = "Bad disks: members with different histories never form one cluster.";

impl Draft<'_> {
    pub(super) fn add_forks(&mut self) {
        let ForkRecord { starts, stops, splits, .. } = &self.output.forks;
        if let Some(split) = splits.iter().max_by_key(|split| split.span_ns.end - split.span_ns.start) {
            let leaders = describe::group(
                &self.output.plan.names,
                &MemberGroup::of(split.leaders.iter().copied().collect::<BTreeSet<_>>()),
            );
            let lasts = if split.span_ns.end >= self.output.history.end.at_ns {
                "to the end".to_owned()
            } else {
                format!("for {}", duration(split.span_ns.end - split.span_ns.start))
            };
            self.add_event(
                split.span_ns.start,
                &format!("the brain is split: {leaders} lead separate clusters, {lasts}"),
            );
        }

        for (start, (at_ns, revision)) in starts.iter().filter_map(|start| Some((start, start.served?))) {
            let loss = if revision < start.old_revision {
                format!(", without the acknowledged writes up to revision {}", start.old_revision)
            } else {
                String::new()
            };
            self.add_event(
                at_ns,
                &format!(
                    "{} serves in a new cluster from revision {revision}{loss}",
                    self.output.plan.names.of(start.member)
                ),
            );
            self.allowed_by = Some(NEW_CLUSTER);
        }
        if !starts.is_empty() {
            self.add_overlap();
        }

        if let Some(stop) = stops.first() {
            self.add_event(stop.at_ns, &stop.text);
            self.allowed_by = self.allowed_by.or(Some(ODD_MEMBER));
        }
    }
}
