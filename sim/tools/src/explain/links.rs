//! The data for the picture of who reaches whom. `links.js` has the types.

use std::ops::Range;

use holdfast_incident::words::printable;
use holdfast_scenarios::{Action, HolderFault, MemberGroup, MemberRef};
use holdfast_sim::record::views::{MemberViews, Role};
use holdfast_sim::world::RunOutput;
use serde_json::{Value, json};

use crate::facts::{HolderStage, holder_stages};
use crate::faults::periods::{FaultPeriod, periods};

/// More holders would crowd the picture.
const HOLDERS_MAX: usize = 6;

/// The members and the holders. The number of a party is that of the member, and the holders follow.
struct Parties<'a> {
    output: &'a RunOutput,
    faults: Vec<FaultPeriod>,
    member_count: usize,
    holders: Vec<&'a str>,
}

/// A sender and a receiver.
type Link = (usize, usize);

pub fn write(output: &RunOutput) -> Value {
    let views = output.record.as_ref().map_or(&[][..], |record| &record.views);
    let mut holders = Vec::new();
    for record in &output.holders {
        if holders.len() < HOLDERS_MAX && !holders.contains(&record.holder.name.as_str()) {
            holders.push(record.holder.name.as_str());
        }
    }
    let parties = Parties { output, faults: periods(output), member_count: views.len(), holders };

    let members = views.iter().enumerate().map(|(m, views)| parties.member(m, views));
    let holders = parties.holders.iter().map(|name| parties.holder(name));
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
            "name": format!("m{m}"),
            "states": states.collect::<Value>(),
            "pauses": self.pauses(&MemberRef::Number(m)),
        })
    }

    /// A holder that restarts has several records.
    fn holder(&self, name: &str) -> Value {
        let records = || self.output.holders.iter().filter(|record| record.holder.name == name);
        let states =
            records().flat_map(|record| holder_stages(self.output, record)).map(|(span_ns, stage)| {
                let (label, tone) = match stage {
                    HolderStage::Waits => ("waits", "follows"),
                    HolderStage::Holds => ("holds", "leads"),
                    HolderStage::OnlyBelieves => ("has lost it", "trouble"),
                };
                json!({ "span": self.span(&span_ns), "label": label, "tone": tone })
            });
        json!({
            "name": printable(name),
            "states": states.collect::<Value>(),
            "pauses": self.pauses(&MemberRef::Named(name.to_owned())),
            "endpoints": records().next().map(|record| self.numbers(&record.holder.to)),
        })
    }

    fn pauses(&self, party: &MemberRef) -> Vec<[u64; 2]> {
        let pauses = self.faults.iter().filter(|fault| {
            matches!(fault.action, Action::Pause { .. } | Action::Suspend { .. }) && fault.strikes(party)
        });
        pauses.map(|fault| self.span(&fault.span_ns)).collect()
    }

    /// `None`: it is no fault of links.
    fn trouble(&self, fault: &FaultPeriod) -> Option<Value> {
        let links = self.cut_links(fault);
        (!links.is_empty()).then(|| json!({ "span": self.span(&fault.span_ns), "links": links }))
    }

    fn cut_links(&self, fault: &FaultPeriod) -> Vec<Link> {
        let holders = self.member_count..self.member_count + self.holders.len();
        match (&fault.action, fault.action.as_holder_fault()) {
            (_, Some((name, HolderFault::Isolate))) => {
                both_ways(self.holder_number(name).as_slice(), &self.numbers(&MemberGroup::All))
            }
            (Action::CutClients(members), _) => both_ways(&Vec::from_iter(holders), &self.numbers(members)),
            _ => fault.blocked_links(self.member_count),
        }
    }

    fn holder_number(&self, name: &str) -> Option<usize> {
        Some(self.member_count + self.holders.iter().position(|holder| *holder == name)?)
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

fn both_ways(ones: &[usize], others: &[usize]) -> Vec<Link> {
    holdfast_scenarios::links(ones, others, true)
}
