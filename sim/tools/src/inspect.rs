//! One moment of a run, as text and as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdfast_sim::world::RunOutput;
use serde_json::{Value, json};

use crate::facts::{EntryFact, Fact, Facts, seconds};

/// The text has so many entries at the end of each log, and around the first difference.
const ENTRIES_SHOWN: u64 = 6;
/// Limit for the keys or leases of a member in the text.
const FACTS_SHOWN: usize = 20;
/// The characters of all logs side by side, and the fewest of one.
const LOGS_WIDTH: usize = 111;
const LOG_WIDTH_MIN: usize = 22;

pub struct Inspection<'a> {
    output: &'a RunOutput,
    facts: Facts,
    at_ns: u64,
}

/// By index and member.
type Logs<'a> = BTreeMap<u64, Vec<Option<&'a EntryFact>>>;

impl Inspection<'_> {
    /// `output` is that of a run with a record. Errors: the run has ended before that time.
    pub fn new(output: &RunOutput, at_ns: u64) -> Result<Inspection<'_>, String> {
        let end_ns = output.history.end.at_ns;
        if at_ns > end_ns {
            return Err(format!("the run ends at {:.3} s", seconds(output, end_ns)));
        }
        Ok(Inspection { output, facts: Facts::of(output), at_ns })
    }

    pub fn json(&self) -> Value {
        let list =
            |facts: &[Fact]| -> Vec<Value> { self.holding(facts).map(|fact| fact.json.clone()).collect() };
        let logs = self.logs();

        let members = self.facts.members.iter().enumerate().map(|(m, facts)| {
            let entries = logs.values().filter_map(|row| {
                let entry = row[m]?;
                Some(json!({
                    "index": entry.index, "term": entry.term, "text": entry.text,
                    "committed": entry.committed_ns <= self.at_ns,
                    "diverges": diverges(row), "overwritten_later": entry.is_overwritten,
                }))
            });

            let mut member = list(&facts.status).pop().unwrap_or_else(|| json!({ "role": "down" }));
            member["name"] = self.output.plan.names.of(m).into();
            member["clock"] = list(&facts.clock).pop().into();
            member["cannot_reach"] = list(&facts.unreached).into();
            member["verdict"] = list(&facts.verdict).pop().into();
            member["alarms"] = list(&facts.alarms).into();
            member["size"] = list(&facts.size).pop().into();
            member["memory"] = list(&facts.memory).pop().into();
            member["leases"] = list(&facts.leases).into();
            member["keys"] = list(&facts.keys).into();
            member["log"] = entries.collect();
            member
        });
        json!({
            "at_s": seconds(self.output, self.at_ns), "members": members.collect::<Value>(),
            "faults": list(&self.facts.faults), "holders": list(&self.facts.holders),
        })
    }

    /// Sorted, and each once.
    fn holding<'a>(&self, facts: &'a [Fact]) -> impl ExactSizeIterator<Item = &'a Fact> {
        let holding = facts.iter().filter(|fact| fact.span_ns.contains(&self.at_ns));
        holding.map(|fact| (&fact.text, fact)).collect::<BTreeMap<_, _>>().into_values()
    }

    fn logs(&self) -> Logs<'_> {
        let mut logs = Logs::new();
        for (m, facts) in self.facts.members.iter().enumerate() {
            for entry in facts.log.iter().filter(|entry| entry.span_ns.contains(&self.at_ns)) {
                logs.entry(entry.index).or_insert_with(|| vec![None; self.facts.members.len()])[m] =
                    Some(entry);
            }
        }
        logs
    }

    fn write_section(&self, f: &mut fmt::Formatter<'_>, mut heading: &str, facts: &[Fact]) -> fmt::Result {
        let holding = self.holding(facts);
        let omitted = holding.len().saturating_sub(FACTS_SHOWN);
        for fact in holding.take(FACTS_SHOWN) {
            writeln!(f, "  {:<14}{}", std::mem::take(&mut heading), fact.text)?;
        }
        if omitted > 0 {
            writeln!(f, "  {heading:<14}and {omitted} more, which --json shows")?;
        }
        Ok(())
    }

    fn write_logs(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let logs = self.logs();
        let members = 0..self.facts.members.len();
        let width = (LOGS_WIDTH / members.len()).max(LOG_WIDTH_MIN);
        let line = |cells: Vec<String>| cells.iter().map(|cell| padded(cell, width)).collect::<String>();

        let ends = members.clone().filter_map(|m| logs.values().rev().find_map(|row| Some(row[m]?.index)));
        let difference =
            logs.iter().find(|(_, row)| diverges(row)).map(|(index, _)| index + ENTRIES_SHOWN - 2);
        let shown: BTreeSet<u64> =
            ends.chain(difference).flat_map(|end| end.saturating_sub(ENTRIES_SHOWN - 1)..=end).collect();

        writeln!(
            f,
            "\n  index  {}",
            line(members.map(|m| self.output.plan.names.of(m)).collect()).trim_end()
        )?;
        for (index, row) in logs.iter().filter(|(index, _)| shown.contains(index)) {
            if !shown.contains(&(index - 1)) && *index > 1 {
                writeln!(f, "    ...")?;
            }
            let cells = row.iter().map(|entry| entry.map_or(String::new(), |entry| self.cell(entry)));
            let mark = if diverges(row) { '!' } else { ' ' };
            writeln!(f, "{mark} {index:>5}  {}", line(cells.collect()).trim_end())?;
        }
        let rows = logs.iter().filter(|(index, _)| shown.contains(index)).map(|(_, row)| &row[..]);
        write!(f, "\n{}", self.legend(&rows.collect::<Vec<_>>()))
    }

    /// Explains only the signs that these rows have.
    fn legend(&self, rows: &[&[Option<&EntryFact>]]) -> String {
        let entries = || rows.iter().flat_map(|row| row.iter().flatten());
        let open = || entries().filter(|entry| entry.committed_ns > self.at_ns);
        let signs = [
            (entries().any(|entry| entry.committed_ns <= self.at_ns), "[term] committed"),
            (open().next().is_some(), "(term) not committed"),
            (open().any(|entry| entry.is_overwritten), "x overwritten later"),
            (rows.iter().any(|row| diverges(row)), "! the logs diverge"),
        ];
        signs.iter().filter(|(occurs, _)| *occurs).map(|(_, text)| *text).collect::<Vec<_>>().join("   ")
    }

    fn cell(&self, entry: &EntryFact) -> String {
        let EntryFact { term, text, .. } = entry;
        if entry.committed_ns <= self.at_ns {
            format!("[{term}] {text}")
        } else if entry.is_overwritten {
            format!("({term}) x {text}")
        } else {
            format!("({term}) {text}")
        }
    }
}

impl fmt::Display for Inspection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "At {:.3} s", seconds(self.output, self.at_ns))?;
        self.write_section(f, "faults", &self.facts.faults)?;
        self.write_section(f, "holders", &self.facts.holders)?;

        for (m, facts) in self.facts.members.iter().enumerate() {
            writeln!(f, "{}", self.output.plan.names.of(m))?;
            for (heading, facts) in facts.sections() {
                self.write_section(f, heading, facts)?;
            }
        }
        self.write_logs(f)
    }
}

fn diverges(row: &[Option<&EntryFact>]) -> bool {
    row.iter().flatten().map(|entry| (entry.term, &entry.text)).collect::<BTreeSet<_>>().len() > 1
}

fn padded(cell: &str, width: usize) -> String {
    let room = width - 2;
    if cell.chars().count() <= room { format!("{cell:<width$}") } else { format!("{cell:.*}…  ", room - 1) }
}
