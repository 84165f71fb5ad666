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
    /// Exit code 0: the incident has happened again, or a setting was changed; 1: it has not happened again; 2: the file or
    /// a setting is invalid; 10 to 13: a check of the simulator has failed.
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
        if variation == Variation::default() {
            return self.print_comparison(table, &outcomes);
        }
        let count = outcomes.iter().flatten().count();
        println!("With {}, {} in {count} of {} seeds.", self.changes(), subject(table), self.seeds);
        print_first(&outcomes, |_| true);
        ExitCode::SUCCESS
    }

    fn print_comparison(&self, table: &IncidentTable, outcomes: &[Option<Answer>]) -> ExitCode {
        let is_same = |answer: &Answer| is_repeated(table.cause, answer);
        let count = outcomes.iter().flatten().count();
        let same_count = outcomes.iter().flatten().filter(|answer| is_same(answer)).count();
        let (subject, seeds) = (subject(table), self.seeds);
        if 2 * same_count > outcomes.len() {
            println!(
                "The same thing happens: {subject} for the same reason in {same_count} of {seeds} seeds."
            );
            print_first(outcomes, is_same);
            return ExitCode::SUCCESS;
        }
        println!(
            "The replay differs: {subject} in {count} of {seeds} seeds, and for the same reason in {same_count}.\n\
             The scenario lacks something that has mattered, such as the load, or the real outcome was unlikely."
        );
        print_first(outcomes, |_| true);
        ExitCode::FAILURE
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

/// Prints the answer of the first seed that has a suitable one.
fn print_first(outcomes: &[Option<Answer>], is_suitable: impl Fn(&Answer) -> bool) {
    let mut answers = outcomes.iter().zip(1..).filter_map(|(outcome, seed)| Some((outcome.as_ref()?, seed)));
    let Some((answer, seed)) = answers.find(|(answer, _)| is_suitable(answer)) else { return };
    println!("\nIn seed {seed}:");
    answer.sentences.iter().for_each(|sentence| println!("  {sentence}"));
    println!();
    answer.evidence.iter().for_each(|(at_ms, text)| println!("  {:>7}  {text}", time(*at_ms)));
}
