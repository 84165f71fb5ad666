//! The data with which the page shows any moment. `moment.js` has the types.

use holdfast_incident::page::lanes::Picture;
use holdfast_sim::plan::MS;
use holdfast_sim::world::RunOutput;
use serde_json::{Value, json};

use super::tables::Texts;
use crate::facts::{EntryFact, Fact, Facts, MemberFacts};
use crate::story;

pub fn write(output: &RunOutput, picture: &Picture, opens_at_ns: u64) -> Value {
    let facts = Facts::of(output);
    let mut writer = Writer { texts: Texts::default(), never_ns: output.history.end.at_ns + 1 };
    let members: Value = facts
        .members
        .iter()
        .enumerate()
        .map(|(m, member)| writer.member(&output.plan.names.of(m), member))
        .collect();
    let story: Value =
        story::folded_lines(output).iter().map(|line| json!([line.at_ns, line.text, line.is_fold])).collect();
    let [from_ns, until_ns] = [picture.span_ms.start, picture.span_ms.end]
        .map(|ms| output.plan.duration.lead_in_ns + ms.unsigned_abs() * MS);

    json!({
        "zero": output.plan.duration.lead_in_ns,
        "end": output.history.end.at_ns,
        "opensAt": opens_at_ns,
        "lanes": { "from": from_ns, "lasts": until_ns - from_ns },
        "story": story,
        "headings": MemberFacts::default().sections().map(|(heading, _)| heading),
        "members": members,
        "faults": writer.facts(&facts.faults),
        "holders": writer.facts(&facts.holders),
        "texts": writer.texts.texts,
    })
}

struct Writer {
    texts: Texts,
    never_ns: u64,
}

impl Writer {
    fn member(&mut self, name: &str, member: &MemberFacts) -> Value {
        let log: Value = member.log.iter().map(|entry| self.entry(entry)).collect();
        let sections = member.sections().map(|(_, facts)| self.facts(facts));
        json!({ "name": name, "sections": sections, "log": log })
    }

    fn facts(&mut self, facts: &[Fact]) -> Value {
        let row = |Fact { span_ns, text, .. }: &Fact| {
            json!([span_ns.start, span_ns.end.min(self.never_ns), self.texts.number(text.clone())])
        };
        facts.iter().map(row).collect()
    }

    fn entry(&mut self, entry: &EntryFact) -> Value {
        let EntryFact { span_ns, index, term, text, committed_ns, is_overwritten } = entry;
        let [until_ns, committed_ns] = [span_ns.end, *committed_ns].map(|at_ns| at_ns.min(self.never_ns));
        json!([
            span_ns.start,
            until_ns,
            self.texts.number(text.clone()),
            index,
            term,
            committed_ns,
            is_overwritten
        ])
    }
}
