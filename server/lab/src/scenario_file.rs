//! Reads a scenario file for a lab. Faults and checks that a lab cannot perform are refused with their line, before
//! the cluster starts. Settings of the simulator, such as its latencies, only get a note, so that one file serves both.

use std::ffi::OsStr;
use std::path::Path;

use holdfast_api::text_file::{self, TextFileError};
use holdfast_core::request::Request;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::Format;
use holdfast_scenarios::table::{FileError, Item, Read, Table};
use holdfast_scenarios::{
    Action, Condition, Down, Expect, Known, MemberNames, NameList, READY_SCENARIOS, ScenarioStep,
    StepRequest, StepUser, When, take_version,
};

use super::scenario_run::required_count;
use super::settings::{ELECTION_TICKS, HEARTBEAT_MS, MEMBER_COUNTS, MEMBERS_DEFAULT};

/// The longest election timeout that a member accepts.
const ELECTION_MS_MAX: u64 = 50_000;

/// From version 2 on, a file has the server's heartbeats, and its clock shows this time at the first step, as it
/// roughly does in the simulator.
const SERVER_HEARTBEAT_MS: u64 = 100;
const FIRST_STEP_NS: u64 = 2_000_000_000;

/// A scenario that a lab can run.
#[derive(Debug)]
pub struct Scenario {
    /// The path of the file, or the name of a built-in scenario.
    pub name: String,
    pub member_count: usize,
    /// The settings of the file, as flags of the members.
    pub flags: Vec<String>,
    pub steps: Vec<ScenarioStep>,
    /// The number of steps that must be performed. Later ones are repetitions.
    pub required_count: usize,
    /// A line for each key that is meant for the simulator and does not change the cluster.
    pub notes: Vec<String>,
}

/// Why a lab cannot use a scenario file.
#[derive(Debug, thiserror::Error)]
pub enum ScenarioError {
    #[error(transparent)]
    Read(#[from] TextFileError),
    #[error("{name}:{line}: {what}")]
    Invalid { name: String, line: u32, what: String },
}

/// What a lab cannot perform in a step.
#[derive(Debug, thiserror::Error)]
pub enum UnsupportedStep {
    #[error("only the simulator can wait for `snapshot_at` or `messages`; use `caught_up`")]
    Condition,
    #[error("write how long the member is down: `down` is a time or \"until_started\"")]
    RandomDowntime,
    /// The action as a file contains it.
    #[error("a lab cannot do this, but the simulator can: {0}; remove the step")]
    Action(String),
    /// An action that no file can contain.
    #[error("{0}")]
    Unwritable(String),
    #[error("a lab sends requests only as root; remove `by`")]
    User,
    #[error("the response to this request has no `{0}`; remove it from `expect`")]
    Field(&'static str),
}

impl Scenario {
    /// Reads the scenario that `word` names: a file that ends in `.toml`, or a built-in one. `None`: it names neither.
    /// `members`: the value of `--members`, if it is given.
    pub fn find(word: &OsStr, members: Option<usize>) -> Result<Option<Scenario>, ScenarioError> {
        let path = Path::new(word);
        if path.extension().is_some_and(|kind| kind == "toml") {
            let text = text_file::read(path)?;
            return Source { name: &word.to_string_lossy(), text: &text, is_built_in: false }
                .read(members)
                .map(Some);
        }
        let ready = READY_SCENARIOS.iter().find(|scenario| scenario.name == word);
        ready
            .map(|ready| Source { name: ready.name, text: ready.text, is_built_in: true }.read(members))
            .transpose()
    }
}

/// The text of a scenario.
struct Source<'a> {
    name: &'a str,
    text: &'a str,
    /// Users cannot edit a built-in scenario, so `--members` replaces its `nodes`.
    is_built_in: bool,
}

impl Source<'_> {
    fn read(&self, members: Option<usize>) -> Result<Scenario, ScenarioError> {
        self.parse(members).map_err(|error| ScenarioError::Invalid {
            name: self.name.to_owned(),
            line: self.line_of(error.at),
            what: error.what,
        })
    }

    fn line_of(&self, at: usize) -> u32 {
        1 + self.text.bytes().take(at).filter(|byte| *byte == b'\n').count() as u32
    }

    fn message(&self, at: usize, text: &str) -> String {
        format!("{}:{}: {text}", self.name, self.line_of(at))
    }

    fn parse(&self, members: Option<usize>) -> Read<Scenario> {
        let seed = Table::parse(self.text, 0)?.take("seed").map_or(Ok(0), |seed| seed.bits())?;
        let mut file = Table::parse(self.text, seed)?;
        for description in ["about", "commit", "seed"] {
            file.take(description);
        }
        let items = file.take("step").map_or(Ok(Vec::new()), Item::steps)?;
        let is_like_server = take_version(&mut file, &items)? >= 2 && !self.is_built_in;
        let has_random_faults = |profile: &Item| profile.choice(&[("no-faults", ())]).is_err();
        if let Some(random) = file.take("fault").or_else(|| file.take("profile").filter(has_random_faults)) {
            let key = random.key();
            return Err(
                random.error_at(format!("random faults need the simulator; replace `{key}` by steps"))
            );
        }
        let names = file.take("names");
        let names_place = names.as_ref().map(|names| names.at);
        let names =
            names.map_or(Ok(MemberNames::default()), |names| NameList.read(names, &Known::default()))?;
        let nodes = file.take("nodes").filter(|_| !self.is_built_in || members.is_none());
        let member_count = match nodes {
            Some(nodes) => member_count(nodes, members)?,
            None => count_without_nodes(members, &names, names_place)?,
        };
        let mut flags = Vec::new();
        let mut ignored = Vec::new();
        if let Some(timing) = file.take("timing") {
            let mut timing = timing.table()?;
            flags =
                timing_flags(&mut timing, if is_like_server { SERVER_HEARTBEAT_MS } else { HEARTBEAT_MS })?;
            ignored.extend(timing.into_rest());
        } else if is_like_server {
            flags = election_flags(SERVER_HEARTBEAT_MS, ELECTION_TICKS);
        }
        if let Some(limits) = file.take("limits") {
            let mut limits = limits.table()?;
            if let Some(quota) = limits.take("quota_bytes") {
                flags.push(format!("--quota-backend-bytes={}", quota.count_in(1, 1 << 40)?));
            }
            ignored.extend(limits.into_rest());
        }
        ignored.extend(file.into_rest());
        let note = |item: &Item| self.message(item.at, &format!("a lab ignores `{}`", item.key()));
        let mut notes: Vec<String> = ignored.iter().map(note).collect();
        notes.extend(
            names_place.map(|at| self.message(at, "only the steps use `names`; a lab has n1, n2 and so on")),
        );
        let waits = items.iter().filter(|step| step.has("waits"));
        notes.extend(waits.map(|step| self.message(step.at, "a lab ignores `waits`, and always waits")));
        let mut steps = read_steps(items, Known { member_names: names, ..known(member_count, &[]) })?;
        let required_count = required_count(&steps);
        for step in &mut steps {
            step.line = self.line_of(step.line as usize);
            if is_like_server && let When::At(at_ns) = &mut step.when {
                *at_ns = at_ns.saturating_sub(FIRST_STEP_NS);
            }
        }
        Ok(Scenario { name: self.name.to_owned(), member_count, flags, steps, required_count, notes })
    }
}

/// Reads the steps. The `line` of each is its byte offset, which also distinguishes the steps of one line.
fn read_steps(items: Vec<Item<'_>>, mut known: Known) -> Read<Vec<ScenarioStep>> {
    let steps = known.read_steps(items, &|at| at as u32)?;
    if steps.is_empty() {
        return Err(FileError::new(0, "the scenario has no steps; add `step = [...]`"));
    }
    for step in &steps {
        check_step(step).map_err(|why| FileError::new(step.line as usize, why.to_string()))?;
    }
    Ok(steps)
}

/// The number of members for a file that has no `nodes`. `names_place`: where it has `names`.
fn count_without_nodes(
    members: Option<usize>,
    names: &MemberNames,
    names_place: Option<usize>,
) -> Read<usize> {
    let count = names.given().len();
    let Some(at) = names_place.filter(|_| count > 0) else { return Ok(members.unwrap_or(MEMBERS_DEFAULT)) };

    match members {
        Some(other) if other != count => {
            Err(FileError::new(at, format!("`names` conflicts with --members {other}; remove one of them")))
        }
        _ if MEMBER_COUNTS.contains(&count) => Ok(count),
        _ => Err(FileError::new(at, "a lab has 1, 3 or 5 members; change `names`")),
    }
}

/// The number of members that `nodes` and `--members` agree on. `nodes` may be a range.
fn member_count(mut nodes: Item<'_>, members: Option<usize>) -> Read<usize> {
    if nodes.is_table() {
        let mut table = nodes.table()?;
        nodes = table.need("voters")?;
        table.finish()?;
    }
    let (low, high) = nodes.counts()?;
    let is_allowed = |count: &usize| (low..=high).contains(&(*count as u64));
    match members {
        Some(count) => Some(count).filter(is_allowed).ok_or_else(|| {
            nodes.error_at(format!("`nodes` conflicts with --members {count}; remove one of them"))
        }),
        None => [MEMBERS_DEFAULT]
            .into_iter()
            .chain(MEMBER_COUNTS)
            .find(is_allowed)
            .ok_or_else(|| nodes.error_at("a lab has 1, 3 or 5 members; change `nodes`")),
    }
}

/// The flags that correspond to the table `timing`.
fn timing_flags(timing: &mut Table<'_>, mut heartbeat_ms: u64) -> Read<Vec<String>> {
    if let Some(heartbeat) = timing.take("heartbeat") {
        heartbeat_ms = (heartbeat.time_ns()? / 1_000_000).max(1);
    }
    let ticks = timing.take("election_ticks").map_or(Ok(ELECTION_TICKS), |ticks| ticks.count_in(5, 1000))?;
    if heartbeat_ms * ticks > ELECTION_MS_MAX {
        let what = "the election timeout exceeds 50s; reduce `heartbeat` or `election_ticks`";
        return Err(FileError::new(timing.at, what));
    }
    let mut flags = election_flags(heartbeat_ms, ticks);
    for (key, flag) in [
        ("watch_progress", "watch-progress-notify-interval"),
        ("auto_compaction_retention", "auto-compaction-retention"),
        ("corrupt_check_time", "corrupt-check-time"),
    ] {
        if let Some(time) = timing.take(key) {
            flags.push(format!("--{flag}={}ns", time.time_ns()?));
        }
    }
    Ok(flags)
}

fn election_flags(heartbeat_ms: u64, ticks: u64) -> Vec<String> {
    vec![
        format!("--heartbeat-interval={heartbeat_ms}"),
        format!("--election-timeout={}", heartbeat_ms * ticks),
    ]
}

/// The names to which a step can refer. `words`: others that may be names; the lab refuses them later if they are not.
pub fn known(member_count: usize, words: &[&str]) -> Known {
    let names: Vec<String> = (1..=member_count).map(|number| format!("n{number}")).collect();
    let mut known = Known::named(names.iter().map(String::as_str));
    known.names.extend(words.iter().map(|word| (*word).to_owned()));
    known
}

/// Refuses a step that a lab cannot perform, and says what to change.
pub fn check_step(step: &ScenarioStep) -> Result<(), UnsupportedStep> {
    if let When::Once { condition: Condition::SnapshotAt(_) | Condition::Messages { .. }, .. } = &step.when {
        return Err(UnsupportedStep::Condition);
    }
    match &step.action {
        Action::Crash { down: Down::Random, .. } => Err(UnsupportedStep::RandomDowntime),
        Action::Call { call, .. } => check_request(call),
        Action::Wait
        | Action::Member(_)
        | Action::Cut { .. }
        | Action::CutLinks(_)
        | Action::CutClients(_)
        | Action::CloseConnections(_)
        | Action::LoseReplies(_)
        | Action::Heal(_)
        | Action::Crash { .. }
        | Action::Start(_)
        | Action::Pause { .. }
        | Action::SlowDisk { .. }
        | Action::FillDisk(_)
        | Action::Advance(_)
        | Action::CompactAll(_) => Ok(()),
        other => {
            let mut text = Fields::writer();
            text.kind(&mut other.clone()).map_err(|error| UnsupportedStep::Unwritable(error.what))?;
            Err(UnsupportedStep::Action(text.inline()))
        }
    }
}

fn check_request(call: &StepRequest) -> Result<(), UnsupportedStep> {
    if call.by != StepUser::Root {
        return Err(UnsupportedStep::User);
    }
    let Expect::Ok(expected) = &call.expect else { return Ok(()) };
    // The responses to these requests are compared only in some fields. Any other response fails such an expectation.
    let compared: &[&str] = match call.request {
        Request::Range(_) => &["value", "count"],
        Request::Txn(_) => &["succeeded"],
        Request::LeaseGrant(_) | Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => &["ttl"],
        _ => &["count"],
    };
    let fields = [
        ("value", expected.value.is_some()),
        ("count", expected.count.is_some()),
        ("succeeded", expected.succeeded.is_some()),
        ("ttl", expected.ttl.is_some()),
    ];
    match fields.iter().find(|(field, is_set)| *is_set && !compared.contains(field)) {
        Some((field, _)) => Err(UnsupportedStep::Field(field)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_scenarios::MemberGroup;

    use super::*;

    fn read(text: &str) -> Result<Scenario, String> {
        Source { name: "test.toml", text, is_built_in: false }.read(None).map_err(|error| error.to_string())
    }

    #[test]
    fn steps_use_the_given_names() {
        let scenario =
            read("names = ['m1', 'm2', 'm3', 'm4', 'm5']\nstep = ['start m1']").expect("it is valid");
        assert_eq!(scenario.member_count, 5);
        assert_eq!(scenario.steps[0].action, Action::Start(MemberGroup::one(0)));
    }

    #[test]
    fn faults_of_single_links_and_holders_are_refused() {
        for step in ["loss n1 n2 0.5", "delay n1 n2 1s", "clock n1 5", "holder ann"] {
            let error = read(&format!("step = ['{step}']")).expect_err("only the simulator has it");
            assert!(error.starts_with("test.toml:1: a lab cannot do this"), "{error}");
        }
    }
}
