//! `crash-at-every-effect`: runs short scenarios with a crash at every possible point of every member.

use std::process::ExitCode;
use std::time::Instant;

use holdfast_sim::run::{program, run_plan};
use holdfast_sim_tools::every_effect::{EffectScenario, Loss, Variant, run_all};

use super::{parse_name, parse_seed};

#[derive(clap::Args)]
pub struct CrashAtEveryEffect {
    /// Name of the built-in scenario; default: all.
    #[arg(long, value_parser = parse_scenario)]
    scenario: Option<EffectScenario>,
    /// Seed of the run, decimal or hexadecimal with 0x.
    #[arg(long, default_value = "1", value_parser = parse_seed)]
    seed: u64,
    /// Run only every nth variant. A variant is a member, a crash point and a kind of data loss.
    #[arg(long, default_value_t = 1)]
    step: usize,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Run the one variant in which this member crashes, and print its trace.
    #[arg(long, requires_all = ["scenario", "point", "loss"])]
    member: Option<usize>,
    /// Crash point of that variant, counted from 0.
    #[arg(long, requires = "member")]
    point: Option<u64>,
    /// Unflushed data that the disk loses in that variant.
    #[arg(long, requires = "member", value_parser = parse_loss)]
    loss: Option<Loss>,
}

impl CrashAtEveryEffect {
    pub fn run(&self) -> ExitCode {
        if let (Some(scenario), Some(member), Some(point), Some(loss)) =
            (self.scenario, self.member, self.point, self.loss)
        {
            return replay(&Variant { scenario, seed: self.seed, member, point, loss });
        }
        let start = Instant::now();
        let scenarios = self.scenario.map_or_else(|| EffectScenario::ALL.to_vec(), |scenario| vec![scenario]);
        let results = run_all(&scenarios, self.seed, self.step, self.jobs);
        for (variant, failure) in results.failures.iter().take(5) {
            let violation = &failure.violation;
            println!("FAIL {} [{}] {}", violation.check, violation.rule, violation.what);
            println!(" replay   {program} crash-at-every-effect {variant}", program = program());
        }
        println!("{}", results.summary(start.elapsed().as_secs_f64()));
        results.failures.first().map_or(ExitCode::SUCCESS, |(_, failure)| ExitCode::from(failure.exit_code()))
    }
}

fn replay(variant: &Variant) -> ExitCode {
    if variant.member >= variant.scenario.plan(variant.seed).members.len() {
        return super::refuse("there is no such member");
    }
    let (result, lines) = run_plan(variant.plan(), true);
    lines.iter().for_each(|line| println!("{line}"));
    match result {
        Ok(report) => {
            println!("{report:?}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!(
                "FAIL {} [{}] {}",
                failure.violation.check, failure.violation.rule, failure.violation.what
            );
            ExitCode::from(failure.exit_code())
        }
    }
}

fn parse_scenario(text: &str) -> Result<EffectScenario, String> {
    parse_name(text, EffectScenario::NAMES)
}

fn parse_loss(text: &str) -> Result<Loss, String> {
    parse_name(text, Loss::NAMES)
}
