//! `explain`: runs one seed again and writes it as an HTML page.

use std::path::PathBuf;
use std::process::ExitCode;

use holdfast_sim::run::program;
use holdfast_sim_tools::explain::{Bound, Subject, Window};

use super::demo::write;
use super::{AnySeed, refuse};

#[derive(clap::Args)]
pub struct Explain {
    #[command(flatten)]
    seed: AnySeed,
    /// Path of the page, or of only its lanes if it ends in .svg; default: a file in target/sim.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// First turn (48100) or time (12.7s, 300ms) of the lanes and messages; default: some time before the failure.
    #[arg(long, value_name = "TURN|TIME", value_parser = Bound::parse)]
    from: Option<Bound>,
    /// Last turn or time of the lanes and messages; default: shortly after the failure.
    #[arg(long, value_name = "TURN|TIME", value_parser = Bound::parse)]
    to: Option<Bound>,
}

impl Explain {
    /// Exit code 0: the page is written, even if the run failed; 2: it is not.
    pub fn run(&self) -> ExitCode {
        let job = match self.seed.job() {
            Ok(job) => job,
            Err(error) => return refuse(&error),
        };
        let real_path = |path: &Option<PathBuf>| path.as_ref()?.canonicalize().ok();
        if real_path(&self.output).is_some_and(|output| Some(output) == real_path(&self.seed.seed.scenario)) {
            return refuse("the page would overwrite its scenario; choose another --output");
        }

        let seed = job.seed();
        let arguments = job.arguments();
        let (result, output) = job.run_recorded();
        let failure = result.as_ref().err();
        let subject = Subject {
            about: arguments.trim_start_matches('-').replace(" --", "  "),
            failure,
            output: &output,
            replay: format!("{program} replay {arguments}", program = program()),
        };
        let path = self.output.clone();
        let name = output.small_world.map_or("explain", |world| world.name());
        let path = path.unwrap_or_else(|| PathBuf::from(format!("target/sim/{seed:016x}/{name}.html")));
        let is_picture = path.extension().is_some_and(|kind| kind.eq_ignore_ascii_case("svg"));
        let written = subject.page(Window { from: self.from, to: self.to }).and_then(|page| {
            write(&path, if is_picture { &page.picture } else { &page.html })
                .map_err(|error| format!("{}: {error}", path.display()))?;
            Ok(page)
        });
        match (written, failure) {
            (Err(error), _) => return refuse(&error),
            (Ok(page), failure) => {
                println!("{}\n", page.answer);
                match failure {
                    Some(failure) => println!("{failure}"),
                    None => println!("all checks passed"),
                }
                let kib = if is_picture { page.picture.len() } else { page.html.len() }.div_ceil(1024);
                println!(" page     {} ({} of {} events, {kib} KiB)", path.display(), page.events, page.of);
            }
        }
        ExitCode::SUCCESS
    }
}
