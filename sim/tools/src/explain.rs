//! A run as one HTML page: the answer, the lanes, the story, the members at any moment, and below them every message.
//!
//! The page is a single file that loads nothing: it contains its styles, scripts and the run. Of a very long run, it
//! has only the messages around the failure (`Window`).

pub mod events;
mod links;
mod moments;
mod picture;
mod tables;

pub use events::{Bound, Window};
use holdfast_incident::page::{escape, lanes};
use holdfast_sim::run::Failure;
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::HolderRecord;
use tables::Tables;

use crate::answer::Answer;

/// The run that a page explains.
pub struct Subject<'a> {
    /// The run in one line: profile, seed, members.
    pub about: String,
    /// `None`: all checks passed.
    pub failure: Option<&'a Failure>,
    /// Result of a run with a record.
    pub output: &'a RunOutput,
    /// The command that replays the run.
    pub replay: String,
}

/// A page, the number of events on it, and the number in the run.
pub struct Page {
    pub html: String,
    pub answer: Answer,
    /// The lanes as an SVG file.
    pub picture: String,
    pub events: usize,
    pub of: usize,
}

const FRAME: &str = include_str!("explain/page.html");
const STYLES: [&str; 5] = [
    lanes::STYLE,
    lanes::SCREEN_STYLE,
    include_str!("explain/links.css"),
    include_str!("explain/page.css"),
    include_str!("explain/moment.css"),
];
/// Each has its own scope. The others listen to the moment that the last one announces.
const MODULES: [&str; 2] = [include_str!("explain/links.js"), include_str!("explain/moment.js")];
/// In the order in which they depend on each other.
const SCRIPTS: [&str; 5] = [
    include_str!("explain/run.js"),
    include_str!("explain/diagram.js"),
    include_str!("explain/draw.js"),
    include_str!("explain/panels.js"),
    include_str!("explain/page.js"),
];

impl Subject<'_> {
    /// The page of the events in a window. Errors: the run was not recorded.
    pub fn page(&self, window: Window) -> Result<Page, String> {
        let record = self.output.record.as_ref().ok_or("this run was not recorded")?;
        let failed_at = self.failure.map(|failure| failure.violation.at);
        let all = events::merge(self.output, failed_at);
        let range = window.of(&all);
        if range.is_empty() {
            return Err(format!(
                "there are no events in that part of the run, which has {} in all",
                all.len()
            ));
        }
        let events = range.len();
        let of = all.len();
        let answer = Answer::of(self.output, self.failure);
        let drawn_ns = match window {
            Window { from: None, to: None } => picture::default_span_ns(self.output, &answer),
            _ => all[range.start].at.at_ns..all[range.end - 1].at.at_ns,
        };
        let moment_ns = answer.moment_ns(self.output).min(drawn_ns.end).max(drawn_ns.start);
        let picture = picture::picture(self.output, &answer, drawn_ns);
        let moments = moments::write(self.output, &picture, moment_ns);
        let run = Tables::new(self, record).write(&all, range);

        let mut failure = match self.failure {
            Some(failure) => failure.to_string(),
            None => format!("all checks passed\n run      {}\n replay   {}", self.about, self.replay),
        };
        let names = record
            .members
            .iter()
            .enumerate()
            .map(|(m, id)| format!("{} {id:x}", self.output.plan.names.of(m)));
        failure.push_str(&format!("\n members  {}", names.collect::<Vec<_>>().join("  ")));
        if !self.output.forks.starts.is_empty() {
            failure.push_str(
                "\nThese are the messages of the old cluster, for which a forced or restored member is down.",
            );
        }

        let html = fill(|name| match name {
            "title" => escape(&self.about),
            "state" => if self.failure.is_some() { "failed" } else { "passed" }.to_owned(),
            "answer" => answer_html(&answer),
            "lanes" => picture.element(),
            "failure" => escape(&failure),
            "style" => STYLES.concat(),
            "script" => SCRIPTS.concat(),
            "modules" => {
                MODULES.map(|module| format!("<script type=\"module\">\n{module}</script>")).join("\n")
            }
            "links" => embedded(&links::write(self.output)),
            "run" => embedded(&run),
            "moments" => embedded(&moments),
            other => unreachable!("the frame has no place `{other}`"),
        });
        Ok(Page { html, answer, picture: picture.file(), events, of })
    }
}

/// The records of each holder, in the order of their starts. One that restarts has several.
fn holders_by_name(output: &RunOutput) -> Vec<Vec<&HolderRecord>> {
    let mut holders: Vec<Vec<&HolderRecord>> = Vec::new();
    for record in &output.holders {
        match holders.iter_mut().find(|records| records[0].holder.name == record.holder.name) {
            Some(records) => records.push(record),
            None => holders.push(vec![record]),
        }
    }
    holders
}

/// The first sentence and the cause are bold.
fn answer_html(answer: &Answer) -> String {
    let lines = answer.lines.iter().enumerate().map(|(number, line)| {
        let is_bold = number == 0 || line.starts_with("The cause") || line.starts_with("- ");
        let html = with_code(&escape(line));
        if is_bold { format!("<strong>{html}</strong>") } else { html }
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// Shows what stands between backticks as code.
fn with_code(html: &str) -> String {
    let parts = html.split('`').zip([false, true].into_iter().cycle());
    parts
        .map(|(part, is_code)| if is_code { format!("<code>{part}</code>") } else { part.to_owned() })
        .collect()
}

/// Replaces each `{{name}}` of the frame. What is inserted is not searched again.
fn fill(text_of: impl Fn(&str) -> String) -> String {
    let parts = FRAME.split("{{").map(|part| match part.split_once("}}") {
        Some((name, rest)) => text_of(name) + rest,
        None => part.to_owned(),
    });
    parts.collect()
}

/// Without `<`, the JSON cannot close its element.
fn embedded(json: &serde_json::Value) -> String {
    json.to_string().replace('<', "\\u003c")
}
