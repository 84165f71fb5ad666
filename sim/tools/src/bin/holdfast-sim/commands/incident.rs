//! `incident`: replays the scenario of an incident, as it was or with other settings.

use std::path::PathBuf;
use std::process::ExitCode;

use holdfast_incident::scenario::is_repeated;
use holdfast_incident::why::Answer;
use holdfast_incident::words::{printable, time};
use holdfast_scenarios::table::parse_ns;
use holdfast_sim::plan::MS;
use holdfast_sim::run::Failure;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::{IncidentTable, Variation};
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim_tools::incident::replay;

use super::refuse;

#[derive(clap::Args)]
pub struct IncidentArgs {
    /// File that `holdfastctl incident scenario` has written.
    scenario: PathBuf,
    /// What if the election timeout had been this one, in milliseconds or with a unit (5s)?
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    election_timeout: Option<u64>,
    /// What if the lease had had this TTL?
    #[arg(long, value_name = "SECONDS")]
    ttl: Option<u64>,
    /// What if the cluster had had this many members?
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=9))]
    members: Option<u8>,
    /// Number of runs. Their seeds determine which member asks for votes first.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    seeds: u64,
}

fn parse_timeout(text: &str) -> Result<u64, &'static str> {
    let plain_ns = text.parse::<u64>().ok().and_then(|ms| ms.checked_mul(MS));
    plain_ns.or_else(|| parse_ns(text)).ok_or("a time such as 5000 or 5s")
}

impl IncidentArgs {
    /// Exit code 0: the incident has happened again, or a setting was changed; 1: it has not happened again; 2: the
    /// file or a setting is invalid; 10 to 13: a check of the simulator has failed.
    pub fn run(&self) -> ExitCode {
        let members = self.members.map(usize::from);
        let variation = Variation { election_ns: self.election_timeout, ttl_s: self.ttl, members };
        let scenario = match Scenario::read(&self.scenario).and_then(|scenario| scenario.with(variation)) {
            Ok(scenario) => scenario,
            Err(error) => return refuse(&error.to_string()),
        };
        let Some(table) = &scenario.incident else {
            let path = self.scenario.display();
            return refuse(&format!(
                "{path} has no table [incident]; `holdfast-sim story` tells other scenarios"
            ));
        };
        let outcomes = map(processor_count(), 1..=self.seeds, |seed| replay(scenario.plan(seed), table));
        let outcomes: Vec<Option<Answer>> = match outcomes.into_iter().collect::<Result<_, Box<Failure>>>() {
            Ok(outcomes) => outcomes,
            Err(failure) => {
                println!("{failure}");
                return ExitCode::from(failure.exit_code());
            }
        };
        println!("In the cluster: {}\n", printable(&scenario.about));
        let count = outcomes.iter().flatten().count();
        // What does not happen with an endless fault does not happen with a shorter one either.
        let endless = table.endless_faults(&scenario.plan(1)).into_iter().filter(|_| count > 0);
        let guesses: Vec<&str> = endless.chain(table.guesses.iter().map(String::as_str)).collect();
        let is_varied = variation != Variation::default();
        let is_repeated = |answer: &Answer| is_repeated(table.cause, answer);
        let same_count = outcomes.iter().flatten().filter(|answer| is_repeated(answer)).count();
        let is_same = !is_varied && 2 * same_count > outcomes.len();
        let subject = subject(table);
        let seeds = self.seeds;
        if is_same {
            println!(
                "The same thing happens: {subject} for the same reason in {same_count} of {seeds} seeds."
            );
        } else if !is_varied {
            println!(
                "The replay differs: {subject} in {count} of {seeds} seeds, and for the same reason in {same_count}.\n\
                 The scenario lacks something that has mattered, such as the load, or the real outcome was unlikely."
            );
        } else if guesses.is_empty() {
            println!("With {}, {subject} in {count} of {seeds} seeds.", self.changes());
        } else {
            println!(
                "With {}, the outcome is unknown, because the timelines do not show enough.\n\
                 If the guesses below are right, {subject} in {count} of {seeds} seeds.",
                self.changes()
            );
        }
        print_list("The replay guesses:", &guesses);
        print_list("The replay assumes:", &self.assumptions(table));
        print_first(&outcomes, |answer| !is_same || is_repeated(answer));
        if is_same || is_varied { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn assumptions<'a>(&self, table: &'a IncidentTable) -> Vec<&'a str> {
        let all = [
            (
                true,
                "Apart from the faults in the file, links and disks are fast, and the members have no load.",
            ),
            (
                table.holder.is_some(),
                "The holder renews at fixed times through one member, and does not retry in between.",
            ),
            (
                self.ttl.is_some(),
                "The holder renews after the same part of its TTL, and the fault begins as soon after a renewal as it \
                 did. Just before a renewal, the same fault needs a longer TTL.",
            ),
            (
                self.election_timeout.is_some(),
                "The heartbeat interval and the length of each fault stay the same.",
            ),
            (self.members.is_some(), "The faults hit the same members, and no others."),
        ];
        let general = all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text);
        general.chain(table.assumptions.iter().map(String::as_str)).collect()
    }

    fn changes(&self) -> String {
        let changes = [
            self.election_timeout.map(|ns| format!("an election timeout of {} ms", ns / MS)),
            self.ttl.map(|ttl_s| format!("a TTL of {ttl_s} s")),
            self.members.map(|count| format!("{count} member{}", if count == 1 { "" } else { "s" })),
        ];
        changes.into_iter().flatten().collect::<Vec<_>>().join(" and ")
    }
}

fn subject(table: &IncidentTable) -> &'static str {
    if table.holder.is_some() { "the lease expires" } else { "the leader is lost" }
}

fn print_list(heading: &str, sentences: &[&str]) {
    if !sentences.is_empty() {
        println!("\n{heading}");
        sentences.iter().for_each(|sentence| println!("- {}", printable(sentence)));
    }
}

/// Prints the answer of the first seed that has a suitable one.
fn print_first(outcomes: &[Option<Answer>], is_suitable: impl Fn(&Answer) -> bool) {
    let mut answers = outcomes.iter().zip(1..).filter_map(|(outcome, seed)| Some((outcome.as_ref()?, seed)));
    let Some((answer, seed)) = answers.find(|(answer, _)| is_suitable(answer)) else { return };
    println!("\nIn seed {seed}:");
    answer.sentences.iter().for_each(|sentence| println!("  {sentence}"));
    println!();
    answer.evidence.iter().for_each(|(at_ms, text)| println!("  {:>7}  {text}", time(*at_ms)));
}
