//! `new`: writes out a scenario of the guide.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use holdfast_scenarios::did_you_mean;
use holdfast_sim::run::program;
use holdfast_sim_tools::guide::{self, SCENARIOS};

use super::refuse;

#[derive(clap::Args)]
pub struct New {
    /// The scenario; without a name, all are listed.
    name: Option<String>,
    /// Path of the file; default: NAME.toml.
    #[arg(short, long, value_name = "FILE", requires = "name")]
    output: Option<PathBuf>,
}

impl New {
    /// Exit code 0: the file has the scenario; 2: it has not, and is unchanged.
    pub fn run(&self) -> ExitCode {
        let Some(name) = &self.name else {
            println!("{}", list());
            return ExitCode::SUCCESS;
        };
        self.write(name).map_or_else(|why| refuse(&why), |()| ExitCode::SUCCESS)
    }

    fn write(&self, name: &str) -> Result<(), String> {
        let scenario = guide::find(&name.trim_end_matches(".toml").replace('_', "-")).ok_or_else(|| {
            let hint = did_you_mean(name, SCENARIOS.map(|ready| ready.name));
            format!("there is no scenario `{name}`{hint}\n{}", list())
        })?;
        let path = self.output.as_ref().unwrap_or(&scenario.path);

        match File::create_new(path).and_then(|mut file| file.write_all(scenario.text().as_bytes())) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                return Err(format!(
                    "{} exists; remove it, or choose another file with --output",
                    path.display()
                ));
            }
            written => written.map_err(|error| format!("{}: {error}", path.display()))?,
        }
        println!("{0} is written. Run `{1} story {0}`.", path.display(), program());
        Ok(())
    }
}

fn list() -> String {
    SCENARIOS.map(|ready| format!("{:<25}{}", ready.name, ready.question())).join("\n")
}
