//! Scenario files: runs described in TOML.
//!
//! A file contains what matters to its scenario; everything else is drawn from its profile (default: `no-faults`) and
//! the seed. `[[workload]]` and `[[fault]]` are drawn as in any plan; `[[step]]`s happen one after another at the same
//! time. Every check of the simulator applies to every scenario.

mod exact;
mod faults;
pub mod incident;
pub mod runner;
mod settings;
pub mod write;

use std::fmt;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{FLAG, ID, List, OneOf, Plain, TEXT, quoted};
use holdfast_scenarios::table::{FileError, Item, Read, Table};
use holdfast_scenarios::{Joining, Known, MemberNames, NameList, take_version};

use crate::checks;
use crate::marks::Mark;
use crate::plan::{MemberMachine, MembershipPlan, Plan, Profile};
use incident::{IncidentTable, Variation};
use settings::{MEMBERS_MAX, Nodes, NodesFormat};

/// Longer files are refused. They are a mistake, such as the path of a device.
const FILE_MIB_MAX: u64 = 64;

/// A valid scenario file.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub path: PathBuf,
    text: String,
    /// One line that describes what happens and what must hold.
    pub about: String,
    /// The fixed seed, if the file has one.
    pub seed: Option<u64>,
    /// The commit at which a recorded plan was made.
    pub commit: Option<String>,
    /// Marks that its runs must hit, each at least once.
    pub hits: Vec<Mark>,
    /// The check that failed when the plan was recorded.
    pub failed_check: Option<&'static str>,
    /// Planted bugs that it detects.
    pub detects: Vec<DetectedFault>,
    /// Set if it replays an incident.
    pub incident: Option<IncidentTable>,
    variation: Variation,
}

/// A planted bug that a scenario declares to detect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetectedFault {
    /// Name of a patch in `sim/mutants`.
    pub mutant: String,
    pub line: u32,
}

/// Why a file is not a valid scenario.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScenarioError {
    pub path: PathBuf,
    /// From 1; 0 if the file could not be read.
    pub line: u32,
    pub what: String,
}

impl fmt::Display for ScenarioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path.display(), self.what),
            line => write!(f, "{}:{line}: {}", self.path.display(), self.what),
        }
    }
}

impl std::error::Error for ScenarioError {}

/// The fields of a file that are not part of its plan.
#[derive(Default)]
struct Metadata {
    about: String,
    commit: Option<String>,
    seed: Option<u64>,
    hits: Vec<Mark>,
    failed_check: Option<&'static str>,
    /// Names of planted bugs, each with its byte offset in the file.
    detects: Vec<(String, usize)>,
    incident: Option<IncidentTable>,
}

/// The name of a mark: the one in the sources, or the same name in snake case.
const MARK: Plain<Mark> = Plain(
    |item| {
        let text = item.text()?;
        Mark::by_name(&text.replace('_', "")).ok_or_else(|| item.error_at(format!("unknown mark `{text}`")))
    },
    |mark| quoted(&format!("{mark:?}")),
);

const MUTANT: Plain<(String, usize)> = Plain(|item| Ok((item.text()?, item.at)), |(name, _)| quoted(name));

impl Metadata {
    fn fields(&mut self, f: &mut Fields<'_>) -> Read<()> {
        f.set("about", TEXT, &mut self.about)?;
        f.option("commit", TEXT, &mut self.commit)?;
        f.option("seed", ID, &mut self.seed)?;
        f.table("check", |f| {
            let mut all = true;
            let place = f.place_of("all");
            f.unless(true, "all", FLAG, &mut all)?;
            if !all {
                return Err(FileError::new(place, "every check is always on, so `all` must be true"));
            }
            f.field("hits", List(MARK), &mut self.hits)?;
            let names = checks::NAMES.map(|name| (name, name));
            f.option("failed_check", OneOf(&names), &mut self.failed_check)?;
            f.field("detects", List(MUTANT), &mut self.detects)
        })
    }
}

impl Scenario {
    /// Reads a file. Errors: the first problem in it, with its line.
    pub fn read(path: &Path) -> Result<Scenario, ScenarioError> {
        let error = |what: String| ScenarioError { path: path.to_owned(), line: 0, what };
        let mut bytes = Vec::new();
        let length =
            File::open(path).and_then(|file| file.take((FILE_MIB_MAX << 20) + 1).read_to_end(&mut bytes));
        if length.map_err(|cause| error(cause.to_string()))? as u64 > FILE_MIB_MAX << 20 {
            return Err(error(format!("the file is longer than {FILE_MIB_MAX} MiB")));
        }

        let (text, _, has_errors) = UTF_8.decode(&bytes);
        // Zeros show UTF-16 without its mark.
        if has_errors || text.contains('\0') {
            return Err(error(
                "the file is not UTF-8, or UTF-16 with a byte order mark; save it as UTF-8".to_owned(),
            ));
        }
        Scenario::parse(path, text.into_owned())
    }

    /// Parses the text of a scenario file; `path` is used in messages.
    pub fn parse(path: &Path, text: String) -> Result<Scenario, ScenarioError> {
        Scenario::parse_with(path, text, Variation::default())
    }

    /// The same incident with other settings. Errors: they do not fit its steps.
    pub fn with(self, variation: Variation) -> Result<Scenario, ScenarioError> {
        Scenario::parse_with(&self.path, self.text, variation)
    }

    fn parse_with(path: &Path, text: String, variation: Variation) -> Result<Scenario, ScenarioError> {
        match fill(&text, 0, false, variation) {
            Ok((_, Metadata { about, seed, commit, hits, failed_check, detects, incident })) => {
                let with_line = |(mutant, at)| DetectedFault { mutant, line: line_of(&text, at) };
                let detects = detects.into_iter().map(with_line).collect();
                let path = path.to_owned();
                Ok(Scenario {
                    path,
                    text,
                    about,
                    seed,
                    commit,
                    hits,
                    failed_check,
                    detects,
                    incident,
                    variation,
                })
            }
            Err(error) => Err(ScenarioError {
                path: path.to_owned(),
                line: line_of(&text, error.at),
                what: match recorded_commit(&text) {
                    Some(commit) => format!("{} (a plan recorded at {commit})", error.what),
                    None => error.what,
                },
            }),
        }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// The plan for a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        self.fill(seed, false)
    }

    /// The plan for a seed, with fixed values instead of random ones for everything that the file leaves open.
    pub fn fixed_plan(&self, seed: u64) -> Plan {
        self.fill(seed, true)
    }

    fn fill(&self, seed: u64, is_fixed: bool) -> Plan {
        let filled = fill(&self.text, seed, is_fixed, self.variation);
        let (plan, _) = filled.expect("a file that was valid for one seed is valid for all");
        Plan { scenario: Some(self.path.display().to_string()), ..plan }
    }
}

/// The commit in a file, even if the rest of the file is invalid.
fn recorded_commit(text: &str) -> Option<String> {
    Table::parse(text, 0).ok()?.take("commit")?.text().ok()
}

/// The line, from 1, of a byte offset.
fn line_of(text: &str, at: usize) -> u32 {
    1 + text.as_bytes()[..at.min(text.len())].iter().filter(|byte| **byte == b'\n').count() as u32
}

/// Parses a file, and draws from `seed` what it leaves open.
fn fill(text: &str, seed: u64, is_fixed: bool, variation: Variation) -> Read<(Plan, Metadata)> {
    let mut file = Table::parse(text, seed)?;
    let steps = file.take("step").map_or(Ok(Vec::new()), Item::steps)?;
    let version = take_version(&mut file, &steps)?;
    let nothing_known = Known::default();
    let mut reader = Fields::reader(file, &nothing_known);
    let f = &mut reader;
    let mut metadata = Metadata::default();
    let mut profile = Profile::NoFaults;
    if version == 1 {
        f.need("about", TEXT, &mut metadata.about)?;
    }
    metadata.fields(f)?;
    f.set("profile", OneOf(Profile::NAMES), &mut profile)?;
    let (names, mut nodes) = read_members(f)?;
    if let Some(count) = variation.members {
        nodes = Nodes { count, count_min: count, is_fixed: true };
    }
    let is_scripted = !steps.is_empty() || f.has("incident");
    let mut plan = Plan { names, ..Plan::draw_for_scenario(seed, profile, nodes.count) };
    if !profile.changes_members() {
        plan.membership = MembershipPlan::none();
    }
    if is_fixed || f.has("incident") {
        plan.use_fixed_values();
    }
    let is_recorded = f.has("exact");
    plan.version = version;
    if plan.is_like_lab() && !is_recorded {
        plan.use_server_settings();
    }
    if f.has("recording") {
        // A recorded plan has these only if its file names them.
        (plan.settings.auto_compaction, plan.settings.integrity) = Default::default();
        (plan.greed, plan.timing.work_unit_ns) = (None, 0);
        plan.leak = None;
    }
    if is_scripted {
        plan.leave_faults_to_script();
    }
    settings::settings(&mut plan, f)?;
    metadata.incident = IncidentTable::read(f, &mut plan, variation)?;
    settings::workloads(&mut plan, f, is_scripted)?;
    f.each("fault", |f| faults::fault(&mut plan, f))?;
    exact::exact(&mut plan, f)?;
    reader.finish()?;

    let joining = if is_recorded {
        Joining::Described
    } else if nodes.is_fixed {
        Joining::Numbered
    } else {
        Joining::Refused
    };
    let members = nodes.count_min + plan.membership.known_members.len();
    let known = Known {
        members,
        member_names: plan.names.clone(),
        joining,
        waits: plan.is_like_lab(),
        ..Known::default()
    };
    read_script(&mut plan, text, steps, known)?;

    match &metadata.incident {
        Some(incident) => incident.complete(&mut plan)?,
        None if plan.is_like_lab() && !is_recorded => plan.frame_script(),
        None => {}
    }
    if !is_recorded {
        plan.allow_for_script();
    }
    Ok((plan, metadata))
}

/// Without `nodes`, there are as many members as `names` has.
fn read_members(f: &mut Fields<'_>) -> Read<(MemberNames, Nodes)> {
    let place = f.place_of("names");
    let mut names = MemberNames::default();
    f.set("names", NameList, &mut names)?;

    let count = if names.given().is_empty() { 3 } else { names.given().len() };
    let mut nodes = Nodes { count, count_min: count, is_fixed: true };
    f.set("nodes", NodesFormat, &mut nodes)?;
    if nodes.count as u64 > MEMBERS_MAX {
        return Err(FileError::new(place, format!("a cluster starts with at most {MEMBERS_MAX} members")));
    }
    Ok((names, nodes))
}

fn read_script(plan: &mut Plan, text: &str, steps: Vec<Item<'_>>, mut known: Known) -> Read<()> {
    // A recorded plan has thousands of steps, so the text is searched only once.
    let line_ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    plan.script = known.read_steps(steps, &|at| 1 + line_ends.partition_point(|end| *end < at) as u32)?;

    for id in known.added {
        let membership = &mut plan.membership;
        membership.joining.insert(membership.known_members.len(), plan.members[0].clone());
        membership.known_members.push(MemberMachine { id, takes_address_of: None });
    }
    Ok(())
}

#[cfg(test)]
mod tests;
