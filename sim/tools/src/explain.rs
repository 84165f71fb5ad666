//! A run as one HTML page: its story, a space-time diagram, the state of each member, and every event, step by step.
//!
//! The page is a single file that loads nothing: it contains its styles, scripts and the run. A run has about 100,000
//! events; the page has those around the failure (`Window`), and its scripts draw only the visible ones.

pub mod events;
mod picture;
mod tables;

pub use events::{Bound, Window};
use holdfast_sim::run::Failure;
use holdfast_sim::world::RunOutput;
pub use picture::picture;
use tables::Tables;

use crate::answer::Answer;
use crate::story::describe_run;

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
    pub events: usize,
    pub of: usize,
}

const FRAME: &str = include_str!("explain/page.html");
const STYLE: &str = include_str!("explain/page.css");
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
        let mut run = Tables::new(self, record).write(&all, range);
        run["opensAt"] = answer.at_ns.unwrap_or(self.output.history.recovery_since.at_ns).into();
        let run = run.to_string();
        let mut failure = match self.failure {
            Some(failure) => failure.to_string(),
            None => format!("all checks passed\n run      {}\n replay   {}", self.about, self.replay),
        };
        let names = record.members.iter().enumerate().map(|(m, id)| format!("m{m} {id:x}"));
        failure.push_str(&format!("\n members  {}", names.collect::<Vec<_>>().join("  ")));
        let html = FRAME
            .replace("{{title}}", &escape(&self.about))
            .replace("{{state}}", if self.failure.is_some() { "failed" } else { "passed" })
            .replace("{{answer}}", &escape(&answer.to_string()))
            .replace("{{failure}}", &escape(&failure))
            .replace("{{story}}", &escape(&describe_run(self.output).join("\n")))
            .replace("{{style}}", STYLE)
            .replace("{{script}}", &SCRIPTS.concat())
            // The run is inserted last, so that no placeholder in it is replaced. Without `<` it cannot close its
            // element.
            .replace("{{run}}", &run.replace('<', "\\u003c"));
        Ok(Page { html, answer, events, of })
    }
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
        .replace("{{", "{&#123;")
}
