//! The answers of `why`, and the timelines from which they come.

use holdfast_api::clock::time_text;
use holdfast_incident::why::WhyAnswer;
use holdfast_incident::{Incident, words};

use super::table::Table;
use super::{Lines, Printable, Style, Unsupported};
use crate::go::json::{Object, string};
use crate::screen::{list_item, paragraph};

impl Printable for WhyAnswer {
    fn simple(&self, out: &mut Lines) {
        self.sentences.iter().for_each(|sentence| out.line(paragraph(sentence)));
        if let Some(remedy) = &self.remedy {
            out.line(format!("\n{}", paragraph(&format!("What to do: {remedy}"))));
        }
        if !self.gaps.is_empty() {
            out.line("\nNot known:");
            self.gaps.iter().for_each(|gap| out.raw(list_item(gap)));
        }
        if !self.evidence.is_empty() {
            out.line("\nEvidence:");
            self.evidence
                .iter()
                .for_each(|(at_ms, text)| out.line(format!("  {}  {text}", words::time(*at_ms))));
        }
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let evidence = self
            .evidence
            .iter()
            .map(|(at_ms, text)| Object::new().text("time", &time_text(*at_ms)).text("text", text));
        let object = Object::new()
            .text("time", &self.happened_at_ms().map_or(String::new(), time_text))
            .list("causes", self.causes.iter().map(|cause| string(cause.name())))
            .text("answer", &self.sentences.join(" "))
            .text("remedy", self.remedy.as_deref().unwrap_or_default())
            .list("not_known", self.gaps.iter().map(|gap| string(gap)))
            .list("evidence", evidence)
            .list("changes", &self.changes);
        Ok(object.to_string())
    }
}

/// The entries of all members, oldest first.
impl Printable for Incident {
    fn simple(&self, out: &mut Lines) {
        rows(self).for_each(|[time, text]| out.line(format!("{time}, {text}")));
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let entries = self.merged(self.since_ms, self.until_ms);
        let entry = |(member, entry): &(u64, &holdfast_incident::TimelineEntry)| {
            Object::new().raw("member_id", member).raw("entry", entry.to_line())
        };
        Ok(Object::new().list("entries", entries.iter().map(entry)).to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Ok(Table { header: &["time", "entry"], rows: rows(self).map(Vec::from).collect() })
    }
}

fn rows(incident: &Incident) -> impl Iterator<Item = [String; 2]> {
    let names = incident.names();
    let entries = incident.merged(incident.since_ms, incident.until_ms).into_iter();
    entries.map(move |(member, entry)| [time_text(entry.at_ms), words::event(&names, member, &entry.event)])
}
