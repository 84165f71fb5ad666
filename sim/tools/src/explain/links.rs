//! The data for the picture of who reaches whom. `links.js` has the types.

use std::ops::Range;

use holdfast_incident::words::printable;
use holdfast_scenarios::{Action, LinkFault, MemberGroup, MemberRef, links};
use holdfast_sim::record::views::{MemberViews, Role};
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::HolderRecord;
use serde_json::{Value, json};

use super::holders_by_name;
use crate::facts::{HolderStage, holder_stages};
use crate::faults::duration;
use crate::faults::periods::{FaultPeriod, periods};

/// More holders would crowd the picture.
const HOLDERS_MAX: usize = 6;

/// The members and the holders. The number of a party is that of the member, and the holders follow.
struct Parties<'a> {
    output: &'a RunOutput,
    faults: Vec<FaultPeriod>,
    member_count: usize,
    holders: Vec<Vec<&'a HolderRecord>>,
}

pub fn write(output: &RunOutput) -> Value {
    let views = output.record.as_ref().map_or(&[][..], |record| &record.views);
    let mut holders = holders_by_name(output);
    holders.truncate(HOLDERS_MAX);
    let parties = Parties { output, faults: periods(output), member_count: views.len(), holders };

    let members = views.iter().enumerate().map(|(m, views)| parties.member(m, views));
    let holders = parties.holders.iter().map(|records| parties.holder(records));
    let troubles = parties.faults.iter().filter_map(|fault| parties.trouble(fault));
    json!({ "parties": members.chain(holders).collect::<Value>(), "troubles": troubles.collect::<Value>() })
}

impl Parties<'_> {
    fn span(&self, span_ns: &Range<u64>) -> [u64; 2] {
        [span_ns.start, span_ns.end.min(self.output.history.end.at_ns + 1)]
    }

    fn member(&self, m: usize, views: &MemberViews) -> Value {
        let alike = views.status.all.chunk_by(|one, next| {
            one.value.role == next.value.role && one.value.is_forked == next.value.is_forked
        });
        let states = alike.map(|periods| {
            let status = &periods[0].value;
            let (label, tone, leader) = match status.role {
                Role::Leads => ("leads", "leads", Some(m)),
                Role::Follows(leader) => ("follows", "follows", Some(leader)),
                Role::Leaderless => ("no leader", "leaderless", None),
                Role::Down => ("down", "unknown", None),
            };
            let span = self.span(&(periods[0].span_ns.start..periods[periods.len() - 1].span_ns.end));
            json!({ "span": span, "label": label, "tone": tone, "leader": leader, "isForked": status.is_forked })
        });
        json!({
            "name": self.output.plan.names.of(m),
            "states": states.collect::<Value>(),
            "pauses": self.pauses(&MemberRef::Number(m)),
        })
    }

    fn holder(&self, records: &[&HolderRecord]) -> Value {
        let holder = &records[0].holder;
        let states =
            records.iter().flat_map(|record| holder_stages(self.output, record)).map(|(span_ns, stage)| {
                let (label, tone) = match stage {
                    HolderStage::Waits => ("waits", "follows"),
                    HolderStage::Holds => ("holds", "leads"),
                    HolderStage::OnlyBelieves => ("has lost it", "trouble"),
                };
                json!({ "span": self.span(&span_ns), "label": label, "tone": tone })
            });
        json!({
            "name": printable(&holder.name),
            "states": states.collect::<Value>(),
            "pauses": self.pauses(&MemberRef::Named(holder.name.clone())),
            "endpoints": self.numbers(&holder.to),
        })
    }

    fn pauses(&self, party: &MemberRef) -> Vec<[u64; 2]> {
        let pauses = self.faults.iter().filter(|fault| {
            matches!(fault.action, Action::Pause { .. } | Action::Suspend { .. }) && fault.strikes(party)
        });
        pauses.map(|fault| self.span(&fault.span_ns)).collect()
    }

    /// `None`: it is no fault of links.
    fn trouble(&self, period: &FaultPeriod) -> Option<Value> {
        let between = |from, to, both| links(&self.numbers(from), &self.numbers(to), both);
        let (links, fault) = match &period.action {
            Action::Cut { from, to, both } => (between(from, to, *both), LinkFault::CUT),
            Action::Impair { from, to, both, fault } => (between(from, to, *both), *fault),
            Action::CutClients(members) => {
                let holders = Vec::from_iter(self.member_count..self.member_count + self.holders.len());
                (links(&holders, &self.numbers(members), true), LinkFault::CUT)
            }
            _ => (period.blocked_links(self.member_count), LinkFault::CUT),
        };

        let impairment = (fault != LinkFault::CUT).then(|| match fault {
            LinkFault::Loss(share) => format!("a loss of {} %", (share * 100.0) as f32),
            LinkFault::Delay(adds_ns) => format!("a delay of {}", duration(adds_ns)),
        });
        (!links.is_empty())
            .then(|| json!({ "span": self.span(&period.span_ns), "links": links, "impairment": impairment }))
    }

    fn holder_number(&self, name: &str) -> Option<usize> {
        Some(self.member_count + self.holders.iter().position(|records| records[0].holder.name == name)?)
    }

    fn numbers(&self, group: &MemberGroup) -> Vec<usize> {
        let MemberGroup::Of(parties) = group else { return (0..self.member_count).collect() };
        let number = |party: &MemberRef| match party {
            MemberRef::Number(m) => Some(*m),
            MemberRef::Named(name) => self.holder_number(name),
            _ => None,
        };
        parties.iter().filter_map(number).collect()
    }
}
