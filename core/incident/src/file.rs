//! The file of an incident.
//!
//! Shape: lines of JSON. The first one is the header, and the last one marks the end. Each member has a line `timeline`
//! that is followed by its entries, or a line `missing`.

use encoding_rs::UTF_8;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::event::{TIME_MS_MAX, TimelineEntry};
use crate::incident::{Incident, Missing, Timeline};

const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    HoldfastIncident {
        format: u32,
        since_ms: i64,
        until_ms: i64,
        is_redacted: bool,
    },
    Timeline(Timeline),
    Missing(Missing),
    /// The entries name their member, so that a damaged line cannot attribute them to another one.
    Entry(u64, TimelineEntry),
    End,
}

/// Why a file cannot be read at all.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum IncidentFileError {
    #[error("it is not the file of an incident; `holdfastctl incident save` writes one")]
    NoHeader,
    #[error("it has the format {0} of a later release; read it with that release")]
    LaterFormat(u32),
}

/// What is wrong with a file that could be read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncidentDamage {
    /// The numbers of the lines that were skipped, from 1.
    pub skipped_lines: Vec<usize>,
    pub is_cut: bool,
}

impl IncidentDamage {
    /// A sentence for each kind of damage.
    pub fn warnings(&self) -> Vec<String> {
        let skipped = self.skipped_lines.first().map(|first| match self.skipped_lines.len() {
            1 => format!("Line {first} of the file cannot be read, and is skipped."),
            count => format!(
                "{count} lines of the file cannot be read, and are skipped. The first is line {first}."
            ),
        });
        let cut = self.is_cut.then(|| "The file is incomplete, and is read as far as it goes.".to_owned());
        skipped.into_iter().chain(cut).collect()
    }
}

pub fn write(incident: &Incident) -> String {
    let Incident { since_ms, until_ms, is_redacted, .. } = *incident;
    let mut lines = vec![Line::HoldfastIncident { format: FORMAT, since_ms, until_ms, is_redacted }];
    lines.extend(incident.missing.iter().cloned().map(Line::Missing));
    for Timeline { member, clock_ahead_ms, entries } in &incident.timelines {
        lines.push(Line::Timeline(Timeline {
            member: *member,
            clock_ahead_ms: *clock_ahead_ms,
            entries: Vec::new(),
        }));
        lines.extend(entries.iter().map(|entry| Line::Entry(*member, entry.clone())));
    }
    lines.push(Line::End);
    lines
        .iter()
        .map(|line| serde_json::to_string(line).expect("all maps have texts as keys") + "\n")
        .collect()
}

/// Reads a file as far as it is whole. The member at which it is cut counts as missing, since its timeline would
/// suggest that nothing has happened to it afterwards.
pub fn read(bytes: &[u8]) -> Result<(Incident, IncidentDamage), IncidentFileError> {
    let (text, _, has_errors) = UTF_8.decode(bytes);
    let is_damaged = |line: &str| has_errors && line.contains(char::REPLACEMENT_CHARACTER);
    let mut lines =
        text.lines().map(|line| if is_damaged(line) { None } else { serde_json::from_str(line).ok() });

    let Some(Some(Line::HoldfastIncident { format, since_ms, until_ms, is_redacted })) = lines.next() else {
        return Err(IncidentFileError::NoHeader);
    };
    if format > FORMAT {
        return Err(IncidentFileError::LaterFormat(format));
    }
    let mut damage = IncidentDamage { skipped_lines: Vec::new(), is_cut: true };
    let mut timelines: Vec<Timeline> = Vec::new();
    let mut missing = Vec::new();
    for (line, number) in lines.zip(2..) {
        match (line, timelines.last_mut()) {
            (Some(Line::Timeline(timeline)), _) => timelines.push(timeline),
            (Some(Line::Missing(member)), _) => missing.push(member),
            (Some(Line::Entry(member, entry)), Some(last))
                if last.member == member && entry.is_plausible() =>
            {
                last.entries.push(entry);
            }
            (Some(Line::End), _) => damage.is_cut = false,
            _ => damage.skipped_lines.push(number),
        }
    }
    if let Some(last) = timelines.last().filter(|_| damage.is_cut) {
        let name = last.run().map_or(String::new(), |run| run.name.clone());
        missing.push(Missing::new(last.member, name, "is in the file only in part".to_owned()));
    }
    let incident = Incident::new(until_ms.clamp(0, TIME_MS_MAX), timelines, missing);
    Ok((Incident { since_ms: since_ms.clamp(0, TIME_MS_MAX), is_redacted, ..incident }, damage))
}
