//! `incident`: replays the scenario of an incident, as it was or with other settings.

use std::path::PathBuf;
use std::process::ExitCode;

use holdfast_incident::TroubleCause;
use holdfast_incident::scenario::IncidentKind;
use holdfast_incident::words::{printable, time};
use holdfast_scenarios::table::parse_ns;
use holdfast_sim::plan::MS;
use holdfast_sim::run::Failure;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::scenario::incident::{IncidentTable, Variation};
use holdfast_sim::threads::{map, processor_count};
use holdfast_sim_tools::incident::advice::{Advice, recommend};
use holdfast_sim_tools::incident::{Outcome, replay};
use holdfast_sim_tools::remedy::JUST_BEFORE_RENEWAL;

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
        let variation =
            Variation { election_ns: self.election_timeout, ttl_s: self.ttl, members, unlucky_at: None };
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
        self.report(&scenario, table, variation).unwrap_or_else(|failure| {
            println!("{failure}");
            ExitCode::from(failure.exit_code())
        })
    }

    fn report(
        &self,
        scenario: &Scenario,
        table: &IncidentTable,
        variation: Variation,
    ) -> Result<ExitCode, Box<Failure>> {
        let outcomes = self.outcomes(scenario)?;
        println!("In the cluster: {}\n", printable(&scenario.about));

        let happened = || outcomes.iter().flatten();
        let count = happened().count();
        // What does not happen with an endless fault does not happen with a shorter one either.
        let endless = table.endless_faults(&scenario.plan(1)).into_iter().filter(|_| count > 0);
        let guesses: Vec<&str> = endless.chain(table.guesses.iter().map(String::as_str)).collect();
        let is_varied = variation != Variation::default();
        let same_count = happened().filter(|outcome| outcome.is_same).count();
        let is_same = !is_varied && 2 * same_count > outcomes.len();
        let subject = subject(table.kind, &outcomes);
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
        let given_up_count = happened().filter(|outcome| outcome.has_given_up).count();
        if given_up_count > 0 {
            println!(
                "In {given_up_count} of them, the holder gives up its session while the lease still exists."
            );
        }

        if is_same {
            print_advice(recommend(scenario, table.kind, seeds)?, table, !guesses.is_empty());
        } else if is_varied && table.kind == IncidentKind::LostLock && count < outcomes.len() {
            self.print_bad_luck(scenario, variation, count)?;
        }
        print_list("The replay guesses:", &guesses);
        print_list("The replay assumes:", &self.assumptions(table));
        print_first(&outcomes, |outcome| !is_same || outcome.is_same);
        Ok(if is_same || is_varied { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn outcomes(&self, scenario: &Scenario) -> Result<Vec<Option<Outcome>>, Box<Failure>> {
        let table = scenario.incident.as_ref().expect("`run` has checked it");
        map(processor_count(), 1..=self.seeds, |seed| replay(scenario.plan(seed), table))
            .into_iter()
            .collect()
    }

    /// Warns if the holder keeps its lock only because of the moment of the fault. `count`: the seeds that lose it.
    fn print_bad_luck(
        &self,
        scenario: &Scenario,
        variation: Variation,
        count: usize,
    ) -> Result<(), Box<Failure>> {
        let unlucky = Variation { unlucky_at: Some(JUST_BEFORE_RENEWAL), ..variation };
        let unlucky = scenario.clone().with(unlucky).expect("the moment of a fault makes no file invalid");
        let unlucky_count = self.outcomes(&unlucky)?.iter().flatten().count();
        if unlucky_count > count {
            println!(
                "That is luck: if the fault begins just before a renewal, and the holder connects again as late as \
                 gRPC may, it loses its session in {unlucky_count} of {} seeds.",
                self.seeds
            );
        }
        Ok(())
    }

    fn assumptions<'a>(&self, table: &'a IncidentTable) -> Vec<&'a str> {
        let all = [
            (
                true,
                "Apart from the faults in the file, links and disks are fast, and the members have no load.",
            ),
            (
                matches!(table.kind, IncidentKind::LostLock | IncidentKind::LateExpiry),
                "The holder is etcd's Go client. It renews after a third of its TTL, and gives up after a whole one.",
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

fn subject(kind: IncidentKind, outcomes: &[Option<Outcome>]) -> &'static str {
    let has_outlived_holder = |outcome: &Outcome| outcome.answer.happened_at_ms().is_none();
    match kind {
        IncidentKind::Leader => "the leader is lost",
        IncidentKind::LostLock if outcomes.iter().flatten().any(has_outlived_holder) => "the lock is lost",
        IncidentKind::LostLock => "the lease expires",
        IncidentKind::LateExpiry => "the lease expires late",
        IncidentKind::SplitBrain => "the brain is split",
    }
}

fn print_advice(advice: Option<Advice>, table: &IncidentTable, has_guesses: bool) {
    println!();
    match advice {
        Some(Advice { variation: Variation { ttl_s: Some(ttl_s), .. }, run_count }) => println!(
            "Recommended: --ttl {ttl_s}\n\
             The holder keeps its lock in all {run_count} runs with this TTL, even if the fault begins just before a \
             renewal.\nThe lock of a holder that dies stays taken for as long."
        ),
        Some(Advice { variation, run_count }) => println!(
            "Recommended: --election-timeout {}\n\
             The incident happens in none of {run_count} runs with this timeout.\n\
             A leader that falls silent for good is replaced only after as long.",
            variation.election_ns.unwrap_or_default() / MS
        ),
        None if table.kind == IncidentKind::LostLock && table.cause == TroubleCause::SilentHolder => {
            println!(
                "No setting would have helped, unless the holder was only paused or cut off.\n\
             Its own log shows that. To outlast a pause, it needs a TTL of one and a half times the pause, plus 3 s."
            )
        }
        None => {
            let reason = match table.kind {
                IncidentKind::Leader => "No election timeout of up to 20 s keeps the leader.",
                IncidentKind::LostLock => {
                    "The lock is also lost with a TTL that is far longer than the incident."
                }
                IncidentKind::LateExpiry => {
                    "Each new leader prolongs all leases, and no timeout below the TTL avoids that."
                }
                IncidentKind::SplitBrain => "No timeout keeps an operator from starting a second cluster.",
            };
            println!("No setting would have helped.\n{reason}");
        }
    }
    if has_guesses {
        println!("That holds if the guesses below are right.");
    }
}

fn print_list(heading: &str, sentences: &[&str]) {
    if !sentences.is_empty() {
        println!("\n{heading}");
        sentences.iter().for_each(|sentence| println!("- {}", printable(sentence)));
    }
}

/// Prints the answer of the first seed that has a suitable one.
fn print_first(outcomes: &[Option<Outcome>], is_suitable: impl Fn(&Outcome) -> bool) {
    let mut happened = outcomes.iter().zip(1..).filter_map(|(outcome, seed)| Some((outcome.as_ref()?, seed)));
    let Some((Outcome { answer, .. }, seed)) = happened.find(|(outcome, _)| is_suitable(outcome)) else {
        return;
    };
    println!("\nIn seed {seed}:");
    answer.sentences.iter().for_each(|sentence| println!("  {sentence}"));
    println!();
    answer.evidence.iter().for_each(|(at_ms, text)| println!("  {:>7}  {text}", time(*at_ms)));
}
