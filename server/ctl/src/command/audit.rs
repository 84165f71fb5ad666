//! `audit`: follows all changes of keys, users, roles and members as lines of JSON. Only Holdfast supports it.

mod file;
mod line;
mod source;

use std::path::Path;
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::TrailEntry;

use self::file::TrailFile;
use self::source::TrailSource;
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::output::{Format, print, print_error_line};
use crate::signals::Signals;

/// The pause after a response without changes.
const POLL_PAUSE: Duration = Duration::from_millis(200);

const AFTER: Flag<String> = Flag::text("after", "", "continue after the line with this position");
const FILE: Flag<String> = Flag::text(
    "file",
    "",
    "append to this file instead of standard output, and continue after its last line",
);
const ONCE: Flag<bool> = Flag::bool("once", "end after the latest change, instead of waiting for more");

pub static SPEC: Spec =
    Spec::leaf("audit", "Follows all changes with their times and authors, as lines of JSON", |parsed| {
        Box::pin(audit(parsed))
    })
    .extension()
    .long(
        "Follows all changes with their times and authors, as lines of JSON.

Each change of a key, a user, a role or a member has one line, without values or passwords. The trail begins with
the oldest change that the cluster has. If a compaction has removed changes, a line with the operation \"gap\" takes
their place. If a member fails, the command continues at the next endpoint.

With --file, each change is written once, however often the command is restarted or the file is rotated. The
position is also kept in FILE.position for that.

Only Holdfast records changes in this way. With authentication, the command needs the role root.",
    )
    .example(
        "  # Print what the cluster still has
  {program} audit --once

  # Keep a trail
  {program} audit --file /var/log/holdfast-audit/trail.jsonl",
    )
    .group(Group::ClusterMaintenance)
    .flags(&[AFTER.spec, FILE.spec, ONCE.spec]);

async fn audit(parsed: &ParsedArgs) -> CommandResult {
    check_arguments(parsed)?;
    let config = globals::config(parsed).await?;
    let mut signals = Signals::new().map_err(Exit::error)?;

    let path = parsed.os_text(FILE);
    let file = if path.is_empty() { None } else { Some(TrailFile::open(Path::new(&path))?) };
    if file.as_ref().is_some_and(|file| file.may_repeat_lines) {
        print_error_line(
            "Warning: the last write was interrupted, so a rotated file may have the next lines too",
        );
    }

    let source = TrailSource::new(config, globals::timeouts(parsed), parsed.get(ONCE));

    // Lines are written without a suspension, so a signal never ends the command in the middle of one.
    tokio::select! {
        result = follow(parsed, source, file) => result,
        () = signals.recv() => Ok(()),
    }
}

fn check_arguments(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.texts().is_empty() {
        return Err(Exit::arguments("audit command accepts no arguments"));
    }
    if parsed.is_on_command_line(FILE) && parsed.os_text(FILE).is_empty() {
        return Err(Exit::arguments("--file needs a path"));
    }
    if !parsed.os_text(FILE).is_empty() && !parsed.get(AFTER).is_empty() {
        return Err(Exit::arguments("--after cannot be combined with --file, which has its own position"));
    }
    if parsed.get(globals::COMMAND_TIMEOUT).is_zero() {
        return Err(Exit::arguments("audit command needs a --command-timeout above 0"));
    }
    if !matches!(parsed.printer()?.format, Format::Simple | Format::Json) {
        return Err(Exit::new(ExitKind::BadFeature, "audit has only the JSON output format"));
    }
    Ok(())
}

async fn follow(parsed: &ParsedArgs, mut source: TrailSource, mut file: Option<TrailFile>) -> CommandResult {
    let mut position = file.as_ref().map_or_else(|| parsed.get(AFTER), |file| file.position().to_owned());
    let mut first_revision = None;
    loop {
        let response = source.next(&position).await.map_err(|error| error.explained(file.as_ref()))?;
        match &mut file {
            Some(file) => file.append(&response.entries)?,
            None => print(line::lines(&response.entries).as_bytes())?,
        }
        response.entries.iter().filter_map(line::gap_warning).for_each(|text| print_error_line(&text));

        // A busy cluster always has further changes, so `--once` also ends at one that is newer than the command.
        let start = *first_revision.get_or_insert(response.header.unwrap_or_default().revision);
        let is_newer = |last: &TrailEntry| last.revision > start;
        if parsed.get(ONCE) && response.entries.last().is_none_or(is_newer) {
            return Ok(());
        }

        match response.entries.last() {
            Some(last) => position.clone_from(&last.position),
            None => tokio::time::sleep(POLL_PAUSE).await,
        }
    }
}
