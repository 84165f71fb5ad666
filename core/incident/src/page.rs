//! An incident as one HTML page: the answers in words, a picture for each, and the details on demand.
//!
//! The page has no script and loads nothing. Every text from a timeline passes through `escape`.

pub mod lanes;
mod picture;

use crate::event::Id;
use crate::incident::{Incident, Timeline};
use crate::why::{What, WhyAnswer};
use crate::words::{self, date_and_time, duration, printable, time};

/// Limit for the rows in the table of all entries.
const ROWS_MAX: usize = 2000;

const STYLE: &str =
    concat!(include_str!("page/lanes.css"), include_str!("page/screen.css"), include_str!("page/page.css"));

/// `warnings`: sentences about the file from which the incident was read.
pub fn write(incident: &Incident, answers: &[WhyAnswer], warnings: &[String]) -> String {
    let first_ms = incident.entries().map(|(_, entry)| entry.at_ms).min().unwrap_or(0).max(incident.since_ms);
    let span = format!("From {} to {}.", date_and_time(first_ms), date_and_time(incident.until_ms));
    let redacted = if incident.is_redacted { " Names, keys, users and addresses are replaced." } else { "" };
    let warnings: String =
        warnings.iter().map(|text| format!("<p class=\"gap\">{}</p>\n", escape(text))).collect();
    let sections: String = answers.iter().map(|answer| section(incident, answer)).collect();
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <title>Holdfast incident</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n\
         <h1>Incident</h1>\n<p class=\"span\">{span}{redacted}</p>\n{warnings}{sections}\
         <section>\n<h2>Details</h2>\n{}{}</section>\n</main>\n</body>\n</html>\n",
        members(incident),
        entries(incident)
    )
}

/// The picture of an answer as an SVG file. `None`: nothing has happened.
pub fn image(incident: &Incident, answer: &WhyAnswer) -> Option<String> {
    Some(picture::of(incident, answer.subject.as_ref()?).file())
}

/// Makes a text safe for HTML and SVG.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

fn section(incident: &Incident, answer: &WhyAnswer) -> String {
    let Some(subject) = &answer.subject else {
        return format!(
            "<section>\n<p>{}</p>\n{}</section>\n",
            escape(&answer.sentences.join(" ")),
            gaps(answer)
        );
    };
    let question = match subject.what {
        What::Split { .. } => "Why are there two clusters?".to_owned(),
        What::Leader { .. } => "Why did we lose the leader?".to_owned(),
        What::Lease { id, .. } => format!("Why did lease {} end?", words::lease(id)),
    };
    let remedy = answer.remedy.as_ref().map(|text| format!("<p><b>What to do.</b> {}</p>\n", escape(text)));
    let figure = format!("<figure>\n{}\n</figure>\n", picture::of(incident, subject).element());
    let rows = answer.evidence.iter().map(|(at_ms, text)| vec![time(*at_ms), text.clone()]);
    format!(
        "<section>\n<h2>{question}</h2>\n<p class=\"answer\">{}</p>\n{}{}{}{}</section>\n",
        escape(&answer.sentences.join(" ")),
        remedy.unwrap_or_default(),
        gaps(answer),
        figure,
        details("Evidence", &["Time", "Entry"], rows)
    )
}

fn gaps(answer: &WhyAnswer) -> String {
    answer.gaps.iter().map(|text| format!("<p class=\"gap\">{}</p>\n", escape(text))).collect()
}

/// A table that opens on demand.
fn details(summary: &str, header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let header: String = header.iter().map(|text| format!("<th scope=\"col\">{text}</th>")).collect();
    let cells =
        |row: Vec<String>| row.iter().map(|text| format!("<td>{}</td>", escape(text))).collect::<String>();
    let rows: String = rows.map(|row| format!("<tr>{}</tr>\n", cells(row))).collect();
    format!(
        "<details>\n<summary>{summary}</summary>\n<table>\n<tr>{header}</tr>\n{rows}</table>\n</details>\n"
    )
}

fn members(incident: &Incident) -> String {
    let names = incident.names();
    let row = |timeline: &Timeline| {
        let run = timeline.run().cloned().unwrap_or_default();
        let timing = [("heartbeat-interval", run.heartbeat_ms), ("election-timeout", run.election_ms)];
        let timing = timing.iter().map(|(name, ms)| format!("{name}={ms}"));
        let settings = timing.chain(run.settings.iter().map(|(name, value)| format!("{name}={value}")));
        let clock = match timeline.clock_ahead_ms {
            Some(ms @ 0..) => format!("{} ahead", duration(ms)),
            Some(ms) => format!("{} behind", duration(ms.saturating_neg())),
            None => "not compared".to_owned(),
        };
        let member: Id = timeline.member;
        let settings = printable(&settings.collect::<Vec<_>>().join(", "));
        vec![names.of(member), format!("{member:x}"), printable(&run.version), clock, settings]
    };
    details(
        "Members and settings",
        &["Name", "ID", "Version", "Clock", "Settings"],
        incident.timelines.iter().map(row),
    )
}

fn entries(incident: &Incident) -> String {
    let names = incident.names();
    let mut all = incident.merged(incident.since_ms, incident.until_ms);
    let count = all.len();
    if count > ROWS_MAX {
        all.retain(|(_, entry)| entry.event.lease().is_none());
        all.drain(..all.len().saturating_sub(ROWS_MAX));
    }
    let summary = if all.len() == count {
        format!("All {count} entries")
    } else {
        format!("The latest {} of {count} entries, without those about leases", all.len())
    };
    let rows = all
        .iter()
        .map(|(member, entry)| vec![time(entry.at_ms), words::event(&names, *member, &entry.event)]);
    details(&summary, &["Time", "Entry"], rows)
}
