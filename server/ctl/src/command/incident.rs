//! `incident`: saves the timelines of all members to a file, and turns such a file into a page or a scenario. Only
//! Holdfast supports it.

use std::env;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use chrono::Utc;
use holdfast_api::go::system::error_text;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_incident::why::{self, WhyAnswer};
use holdfast_incident::{Incident, file, page, scenario};

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, FlagSpec, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{print_error_line, print_line};
use crate::read::survey::{IncidentError, Survey};
use crate::read::why::lease_id;
use crate::screen::paragraph;
use crate::time::parse_time;

/// Longer files are refused. Seven members with full timelines take a fifth of this.
const FILE_MIB_MAX: u64 = 256;

/// How far the clock of a member may differ without expiries being left out.
const CLOCK_MARGIN_MS: i64 = 3_600_000;

const SIMULATOR: &str = "holdfast-sim";

const SINCE: Flag<String> = Flag::text("since", "-24h", "start time, in RFC 3339 or relative as in -10m");
const UNTIL: Flag<String> = Flag::text("until", "", "end time, in the same form (default: now)");
const REDACT: Flag<bool> = Flag::bool("redact", "replace keys, users, addresses and the names of members");
const LEASE: Flag<String> =
    Flag::text("lease", "", "ID of the lease to explain (default: the latest renewed one that has expired)");
const LEADER: Flag<bool> =
    Flag::bool("leader", "replay the latest loss of the leader, even if a lease has expired");
const SEEDS: Flag<String> = Flag::text("seeds", "20", "number of simulated runs");
const OUTPUT: Flag<String> =
    Flag::text("output", "", "file to write (default: next to the incident)").short('o');

pub const SAVE_FLAGS: &[FlagSpec] = &[SINCE.spec, UNTIL.spec, REDACT.spec];

pub static SPEC: Spec = Spec::holder(
    "incident <subcommand>",
    "Saves the timelines of all members, and explains or replays them",
    &[&SAVE, &EXPLAIN, &SCENARIO, &REPLAY],
)
.extension()
.group(Group::ClusterMaintenance);

static SAVE: Spec = Spec::leaf(
    "save <filename>",
    "Writes the timelines, settings and versions of all members to a file",
    |parsed| Box::pin(save(parsed)),
)
.long(
    "Writes the timelines, settings and versions of all members to a file.

The file contains no values, passwords or tokens. With authentication, the command needs the role root.
For members that are not running, use `holdfastutl incident save`.",
)
.flags(SAVE_FLAGS);

pub static EXPLAIN: Spec =
    Spec::leaf("explain <filename>", "Writes an HTML page that explains a saved incident", |parsed| {
        Box::pin(async { explain(parsed) })
    })
    .flags(&[LEASE.spec, OUTPUT.spec]);

pub static SCENARIO: Spec = Spec::leaf(
    "scenario <filename>",
    "Writes a scenario with which holdfast-sim replays a saved incident",
    |parsed| Box::pin(async { write_scenario(parsed) }),
)
.flags(&[LEASE.spec, LEADER.spec, OUTPUT.spec]);

static REPLAY: Spec = Spec::leaf(
    "replay <filename>",
    "Saves an incident, replays it with holdfast-sim, and writes the replay as an HTML page",
    |parsed| Box::pin(replay(parsed)),
)
.long(
    "Saves an incident, replays it with holdfast-sim, and writes the replay as an HTML page.

The scenario and the page get the name of the file, with the extensions .toml and .html.
holdfast-sim must be next to this program or in the PATH. The exit code is 1 if the replay differs.",
)
.flags(&[SINCE.spec, UNTIL.spec, REDACT.spec, LEASE.spec, LEADER.spec, SEEDS.spec]);

/// The part of the timelines that `save` keeps.
pub struct Selection {
    since_ms: i64,
    until_ms: i64,
    redacts: bool,
}

impl Selection {
    pub fn of(parsed: &ParsedArgs) -> Result<Selection, Exit> {
        let now = Utc::now();
        let since_ms = parse_time(&parsed.get(SINCE), now).map_err(Exit::arguments)?;
        let until_ms = match parsed.get(UNTIL).as_str() {
            "" => i64::MAX,
            text => parse_time(text, now).map_err(Exit::arguments)?,
        };
        if until_ms < since_ms {
            return Err(Exit::arguments("--until is before --since"));
        }
        Ok(Selection { since_ms, until_ms, redacts: parsed.get(REDACT) })
    }

    pub fn request(&self) -> TimelineRequest {
        TimelineRequest {
            expired_since_unix_ms: self.since_ms.saturating_sub(CLOCK_MARGIN_MS),
            expired_until_unix_ms: self.until_ms.saturating_add(CLOCK_MARGIN_MS),
            ..TimelineRequest::default()
        }
    }

    /// Writes the file, and names the members that it lacks.
    pub fn save(&self, mut incident: Incident, path: &Path) -> CommandResult {
        if incident.timelines.is_empty() {
            return Err(IncidentError::NoTimeline(incident.missing).into());
        }
        incident.cut(self.since_ms, self.until_ms);
        why::gaps(&incident, 0, true).iter().for_each(|gap| print_error_line(&format!("Warning: {gap}")));
        if self.redacts {
            incident.redact();
        }
        write(path, &file::write(&incident))?;
        let members = incident.timelines.len();
        print_line(&format!(
            "Saved {} entries of {members} member{} to {}",
            incident.entries().count(),
            if members == 1 { "" } else { "s" },
            path.display()
        ))
    }
}

fn path_of(parsed: &ParsedArgs) -> Result<&Path, Exit> {
    match parsed.os_arguments()[..] {
        [path] => Ok(Path::new(path)),
        _ => Err(Exit::arguments(format!("incident {} command needs 1 argument", parsed.path.spec().name()))),
    }
}

async fn save(parsed: &ParsedArgs) -> CommandResult {
    let path = path_of(parsed)?;
    let selection = Selection::of(parsed)?;
    let (client, _) = parsed.connect_bounded().await?;
    selection.save(
        Survey::new(&client, globals::timeouts(parsed))
            .await?
            .incident(&selection.request(), print_error_line)
            .await?,
        path,
    )
}

fn write(path: &Path, text: &str) -> CommandResult {
    holdfast_api::private_file::write(path, text)
        .map_err(|error| Exit::error(format!("write {}: {}", path.display(), error_text(&error))))
}

/// A saved incident with its answers, the most likely one first.
struct Saved {
    incident: Incident,
    answers: Vec<WhyAnswer>,
    warnings: Vec<String>,
}

fn read(parsed: &ParsedArgs) -> Result<Saved, Exit> {
    let path = path_of(parsed)?;
    let lease =
        Some(parsed.get(LEASE)).filter(|text| !text.is_empty()).map(|text| lease_id(&text)).transpose()?;
    let mut bytes = Vec::new();
    let length =
        File::open(path).and_then(|file| file.take((FILE_MIB_MAX << 20) + 1).read_to_end(&mut bytes));
    let length =
        length.map_err(|error| Exit::error(format!("open {}: {}", path.display(), error_text(&error))))?;
    if length as u64 > FILE_MIB_MAX << 20 {
        return Err(Exit::error(format!("{}: the file is longer than {FILE_MIB_MAX} MiB", path.display())));
    }
    let (incident, damage) =
        file::read(&bytes).map_err(|why| Exit::error(format!("{}: {why}", path.display())))?;
    let warnings = damage.warnings();
    warnings.iter().for_each(|warning| print_error_line(&format!("Warning: {warning}")));
    Ok(Saved { answers: why::all(&incident, lease), incident, warnings })
}

/// The file to write. Errors: it is the incident itself.
fn output(parsed: &ParsedArgs, extension: &str) -> Result<PathBuf, Exit> {
    let input = path_of(parsed)?;
    let given = parsed.os_text(OUTPUT);
    let path = if given.is_empty() { input.with_extension(extension) } else { given.into() };
    if fs::canonicalize(&path).is_ok_and(|path| fs::canonicalize(input).is_ok_and(|input| input == path)) {
        return Err(Exit::arguments(format!(
            "{} is the incident itself; name another file with --output",
            path.display()
        )));
    }
    Ok(path)
}

fn explain(parsed: &ParsedArgs) -> CommandResult {
    let Saved { incident, answers, warnings } = read(parsed)?;
    let path = output(parsed, "html")?;
    write(&path, &page::write(&incident, &answers, &warnings))?;
    answers[0].sentences.iter().try_for_each(|sentence| print_line(&paragraph(sentence)))?;
    print_line(&format!("\nWrote {}", path.display()))
}

fn write_scenario(parsed: &ParsedArgs) -> CommandResult {
    let text = scenario_of(parsed)?;
    let path = output(parsed, "toml")?;
    write(&path, &text)?;
    print_line(&format!("Wrote {0}; replay it with `holdfast-sim incident {0}`", path.display()))
}

fn scenario_of(parsed: &ParsedArgs) -> Result<String, Exit> {
    let Saved { incident, mut answers, .. } = read(parsed)?;
    let answer =
        if parsed.get(LEADER) { why::leader(&incident, incident.until_ms) } else { answers.swap_remove(0) };
    scenario::write(&incident, &answer).map_err(Exit::error)
}

async fn replay(parsed: &ParsedArgs) -> CommandResult {
    let path = path_of(parsed)?;
    let [scenario, page] = ["toml", "html"].map(|extension| path.with_extension(extension));
    if scenario == path || page == path {
        return Err(Exit::arguments("the name of the incident must not end in .toml or .html"));
    }
    let seeds = parsed.get(SEEDS);
    if !seeds.parse::<u32>().is_ok_and(|count| count > 0) {
        return Err(Exit::arguments(format!("--seeds must be a number from 1, and is {seeds:?}")));
    }

    // The evidence is worth keeping even if nothing can replay it.
    save(parsed).await?;
    write(&scenario, &scenario_of(parsed)?)?;
    print_line(&format!("Wrote {}\n", scenario.display()))?;

    let replayed = simulate(simulator().args(["incident", "--seeds", &seeds, "--"]).arg(&scenario))?;
    let mut explain = simulator();
    explain.args(["explain", "--output"]).arg(Path::new(".").join(&page)).arg(Path::new(".").join(&scenario));
    if !simulate(explain.stdout(Stdio::null()))? {
        return Err(Exit::error(format!("{SIMULATOR} could not write {}", page.display())));
    }
    print_line(&format!("\nWrote {}", page.display()))?;
    if replayed { Ok(()) } else { Err(Exit::error("the replay does not repeat the incident")) }
}

/// The simulator next to this program, which is of the same release, or else the one in the PATH.
fn simulator() -> Command {
    let name = format!("{SIMULATOR}{}", env::consts::EXE_SUFFIX);
    let beside = env::current_exe().ok().map(|own| own.with_file_name(&name)).filter(|path| path.is_file());
    Command::new(beside.unwrap_or_else(|| name.into()))
}

/// Returns whether the simulator has succeeded.
fn simulate(command: &mut Command) -> Result<bool, Exit> {
    let status = command.status().map_err(|error| {
        Exit::error(format!(
            "run {SIMULATOR}: {}; install it next to this program or in the PATH, or replay the scenario elsewhere \
             with `{SIMULATOR} incident`",
            error_text(&error)
        ))
    })?;
    Ok(status.success())
}
