//! `incident`: reads the timelines of members that are not running.

use std::path::Path;

use chrono::Utc;
use holdfast_api::go::system::error_text;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::Spec;
use holdfast_ctl::command::incident::{self, Selection};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_incident::{Incident, Missing, Timeline};
use holdfast_member::journal::read_timeline;

pub static SPEC: Spec = Spec::holder(
    "incident <subcommand>",
    "Collects the timelines of stopped members, and explains them",
    &[&SAVE, &incident::EXPLAIN, &incident::SCENARIO],
)
.extension();

static SAVE: Spec = Spec::leaf(
    "save <filename> <data-dir>...",
    "Writes the timelines in the data directories of stopped members to a file",
    |parsed| Box::pin(async { save(parsed) }),
)
.long(
    "Writes the timelines in the data directories of stopped members to a file.

The directories are not changed. Their clocks cannot be compared afterwards, so they are taken to agree.",
)
.flags(incident::SAVE_FLAGS);

fn save(parsed: &ParsedArgs) -> CommandResult {
    let [file, directories @ ..] = &parsed.os_arguments()[..] else { return Err(needs_arguments()) };
    if directories.is_empty() {
        return Err(needs_arguments());
    }
    let selection = Selection::of(parsed)?;
    let mut timelines: Vec<Timeline> = Vec::new();
    let mut missing = Vec::new();
    for directory in directories.iter().map(Path::new) {
        match read(directory, &selection) {
            Ok(timeline) if timelines.iter().any(|other| is_same_history(other, &timeline)) => {
                return Err(Exit::arguments(format!(
                    "{} is a second directory of one member",
                    directory.display()
                )));
            }
            Ok(timeline) => timelines.push(timeline),
            Err(why) => missing.push(Missing::new(0, directory.display().to_string(), why.to_string())),
        }
    }
    let incident = Incident::new(Utc::now().timestamp_millis(), timelines, missing);
    selection.save(incident, Path::new(file))
}

/// Whether one timeline only continues the other. A forced copy or a restore has the id of a member, but other entries.
fn is_same_history(one: &Timeline, other: &Timeline) -> bool {
    let pairs = one.entries.iter().zip(&other.entries);
    let mut of_runs = pairs.take_while(|(one, other)| one.event.lease().or(other.event.lease()).is_none());
    one.member == other.member && of_runs.all(|(one, other)| one == other)
}

fn needs_arguments() -> Exit {
    Exit::arguments("incident save needs the name of the file, and the data directory of each member")
}

/// The rest of a sentence about a directory.
#[derive(Debug, thiserror::Error)]
enum NoTimeline {
    #[error("has no journal that can be read: {}", error_text(.0))]
    Io(std::io::Error),
    #[error("has a damaged journal: {0}")]
    Damaged(sled::Error),
    #[error("has no timeline, because an earlier release has written it")]
    Empty,
}

fn read(directory: &Path, selection: &Selection) -> Result<Timeline, NoTimeline> {
    let lines =
        read_timeline(&directory.join("member"), &selection.request()).map_err(|error| match error {
            sled::Error::Io(error) => NoTimeline::Io(error),
            error => NoTimeline::Damaged(error),
        })?;
    let mut timeline = Timeline::read(0, &lines, None);
    timeline.member = timeline.run().ok_or(NoTimeline::Empty)?.member;
    Ok(timeline)
}
