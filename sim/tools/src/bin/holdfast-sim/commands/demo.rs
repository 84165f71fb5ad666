//! `demo`: describes a split brain line by line, then finds, replays and shrinks a planted bug.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use holdfast_sim::run::{Failure, program};
use holdfast_sim_tools::demo::{self, DemoRun, DetectedBug, PLANTED, SCENARIO};
use holdfast_sim_tools::shrink::{Effort, Shrink, Size};

use super::failures::plan_text;
use super::{parse_seed, refuse};

/// Number of runs that shrink the failing plan: about 20 s on two cores.
const SHRINK: Effort = Effort::Runs(1500);

#[derive(clap::Args)]
pub struct Demo {
    /// Seed of the scenario, decimal or hexadecimal with 0x.
    #[arg(long, default_value = "11", value_parser = parse_seed)]
    seed: u64,
    /// Directory for the pages and the picture.
    #[arg(long, default_value = "target/sim/demo")]
    output: PathBuf,
}

impl Demo {
    /// Exit code 0: the scenario succeeded and the bug was found; 2: it was not, or a page cannot be written.
    pub fn run(&self) -> ExitCode {
        let printed = demo::split_brain(self.seed).and_then(|run| self.print_run(&run));
        let detected = printed.and_then(|()| {
            println!("\nNow a bug is planted: {}. Seeds are run until one finds it.\n", about_planted());
            let start = Instant::now();
            demo::find_planted_bug().map(|bug| (bug, start.elapsed().as_secs_f64()))
        });
        match detected.and_then(|(bug, wall_s)| self.print_bug(&bug, wall_s)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(why) => refuse(&why),
        }
    }

    fn print_run(&self, run: &DemoRun) -> Result<(), String> {
        println!("{SCENARIO}, seed {:#x}\n{}.\n", self.seed, run.about);
        println!("{}\n", run.page.answer);
        for line in &run.lines {
            println!("{line}");
        }
        let counts = &run.report.counts;
        let checked = &run.report.checked;
        println!(
            "\nAll checks passed: {} requests, {} of their writes are in the log, {} reads have a valid position; \
             {} turns, {} messages.",
            counts.ops, checked.writes, checked.reads, counts.turns, counts.messages,
        );
        println!(" picture  {}", self.write("split_brain.svg", &run.page.picture)?);
        println!(" page     {}", self.write("split_brain.html", &run.page.html)?);
        println!(" file     {} new {SCENARIO}", program());
        Ok(())
    }

    fn print_bug(&self, bug: &DetectedBug, wall_s: f64) -> Result<(), String> {
        let DetectedBug { seeds, failure, repeated, page } = bug;
        println!("{failure}\n");
        if failure.trace_hash != repeated.trace_hash || failure.violation != repeated.violation {
            return Err(format!("the replay fails differently:\n{repeated}"));
        }
        println!(
            "Seed {seeds} found it after {wall_s:.1} s. Its replay fails in the same turn with the same trace."
        );
        println!(" page     {}", self.write("planted_bug.html", &page.html)?);
        self.shrink(failure)
    }

    /// Shrinks the failing plan and writes it as a scenario file.
    fn shrink(&self, failure: &Failure) -> Result<(), String> {
        let recorded = failure.recorded_plan.as_ref().ok_or("the run has no recorded plan")?;
        let start = Instant::now();
        let before = Size::of(recorded);
        let check = failure.violation.check;
        let mut report = |_: &Size, _: u64| {};
        let (plan, _) = Shrink::new((**recorded).clone(), check, 2, SHRINK, &mut report).run()?;
        let after = Size::of(&plan);
        let wall_s = start.elapsed().as_secs_f64();
        println!(
            "Shrunk in {wall_s:.1} s from {} requests and {} faults to {} and {}. The result is a scenario file.",
            before.ops, before.faults, after.ops, after.faults
        );
        let text = plan_text(&plan, failure)?;
        println!(" again    {program} run {}", self.write("planted_bug.toml", &text)?, program = program());
        Ok(())
    }

    fn write(&self, name: &str, text: &str) -> Result<String, String> {
        let path = self.output.join(name);
        write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(path.display().to_string())
    }
}

fn about_planted() -> String {
    format!("{} ({})", PLANTED.about(), PLANTED.name())
}

/// Writes a file, and creates its parent folders. Only its owner may read it, since a run can be a real incident.
pub fn write(path: &Path, text: &str) -> std::io::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())
}
