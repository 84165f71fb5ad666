//! `shrink`: turns a failing plan into a small one that fails the same check.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use holdfast_sim::plan::Plan;
use holdfast_sim::run::{Failure, program, run_plan};
use holdfast_sim::scenario::Scenario;
use holdfast_sim_tools::shrink::{Effort, Shrink, Size, shrink_lines};

use super::failures::{folder, plan_text};
use super::{Seed, refuse};

#[derive(clap::Args)]
pub struct ShrinkArgs {
    #[command(flatten)]
    seed: Seed,
    /// Number of threads.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Stop after this many seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Path of the reduced scenario file; default: `target/sim/SEED/shrunk.toml`.
    #[arg(short, long)]
    out: Option<PathBuf>,
}

/// A smaller scenario.
struct Shrunk {
    text: String,
    before: Size,
    after: Size,
    tried: u64,
}

impl ShrinkArgs {
    /// Exit code 0: a plan was written; 2: the run does not fail.
    pub fn run(&self) -> ExitCode {
        self.shrink().map_or_else(|why| refuse(&why), |()| ExitCode::SUCCESS)
    }

    fn shrink(&self) -> Result<(), String> {
        let plan = self.seed.plan()?;
        let (result, _) = run_plan(plan.clone(), false);
        let failure = result.err().ok_or("the run passes all checks, so there is nothing to shrink")?;

        let start = Instant::now();
        let Shrunk { text, before, after, tried } = match self.shrink_file(&plan) {
            Some(shrunk) => shrunk,
            None => self.shrink_recorded_plan(&failure)?,
        };

        let path = self.out.clone().unwrap_or_else(|| folder(plan.seed).join("shrunk.toml"));
        let created = path.parent().map_or(Ok(()), std::fs::create_dir_all);
        created
            .and_then(|()| std::fs::write(&path, text))
            .map_err(|error| format!("{}: {error}", path.display()))?;

        println!("{0} fails {1}: {2} run {0}", path.display(), failure.violation.check, program());
        println!(
            "ops={} of={} faults={} of={} members={} of={} tried={tried} wall_s={:.1}",
            after.ops,
            before.ops,
            after.faults,
            before.faults,
            after.members,
            before.members,
            start.elapsed().as_secs_f64()
        );
        Ok(())
    }

    fn shrink_file(&self, plan: &Plan) -> Option<Shrunk> {
        let (shorter, tried) = shrink_lines(&Scenario::read(self.seed.scenario.as_ref()?).ok()?, plan)?;
        let after = Size::of(&shorter.plan(plan.seed));
        Some(Shrunk { text: shorter.text().to_owned(), before: Size::of(plan), after, tried })
    }

    fn shrink_recorded_plan(&self, failure: &Failure) -> Result<Shrunk, String> {
        let recorded = failure.recorded_plan.clone().ok_or("the run has no recorded plan")?;
        let before = Size::of(&recorded);

        let on_terminal = std::io::stderr().is_terminal();
        let mut report = |size: &Size, tried: u64| {
            if on_terminal {
                let Size { ops, faults, .. } = size;
                eprint!("\r{ops} operations, {faults} faults, {tried} tried   ");
                std::io::stderr().flush().unwrap_or(());
            }
        };
        let effort = Effort::lasting(Duration::from_secs(self.seconds));
        let (plan, tried) =
            Shrink::new(*recorded, failure.violation.check, self.jobs, effort, &mut report).run()?;
        if on_terminal {
            eprintln!();
        }
        Ok(Shrunk { text: plan_text(&plan, failure)?, before, after: Size::of(&plan), tried })
    }
}
