//! The rings of simulation that test mutants. Each has its own mutants, a tool that runs its seeds, and a file with
//! results.

use std::process::Command;

/// A ring of simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ring {
    /// Ring 1: the core.
    Core,
    /// Ring 2: the whole server.
    Server,
}

impl Ring {
    /// Folder of its mutants, relative to the root of the workspace.
    pub fn patches(self) -> &'static str {
        match self {
            Ring::Core => "sim/mutants",
            Ring::Server => "sim/mutants/ring2",
        }
    }

    /// File with its published results, relative to the root of the workspace.
    pub fn published(self) -> &'static str {
        match self {
            Ring::Core => "sim/mutants/results.tsv",
            Ring::Server => "sim/mutants/ring2/results.tsv",
        }
    }

    /// File with its results on this machine, relative to `target/mutants`.
    pub fn results(self) -> &'static str {
        match self {
            Ring::Core => "results.tsv",
            Ring::Server => "results-ring2.tsv",
        }
    }

    /// Name of the stored tool without a mutant.
    pub fn clean_tool(self) -> &'static str {
        match self {
            Ring::Core => "clean",
            Ring::Server => "clean-ring2",
        }
    }

    /// Folder of its builds.
    pub fn builds(self) -> &'static str {
        match self {
            Ring::Core => "build",
            Ring::Server => "build-ring2",
        }
    }

    /// Path of its tool, relative to the folder of builds.
    pub fn tool(self) -> &'static str {
        match self {
            Ring::Core => "debug/holdfast-sim",
            Ring::Server => "debug/holdfast-madsim",
        }
    }

    /// Whether a separate command checks that runs are deterministic. Ring 2 checks this for a share of its seeds in
    /// every run.
    pub fn has_determinism_command(self) -> bool {
        self == Ring::Core
    }

    /// Whether scenarios can name its mutants.
    pub fn has_scenarios(self) -> bool {
        self == Ring::Core
    }

    /// Adds the arguments that select the tool to a cargo command.
    pub fn select_tool(self, cargo: &mut Command) {
        match self {
            // The profile of tests optimises the core and the simulator, and builds a mutant in a few seconds.
            Ring::Core => cargo.args(["-p", "holdfast-sim-tools"]),
            // The server is large and its seeds take little time, so an optimised build would cost more than it saves.
            Ring::Server => {
                cargo.args(["-p", "holdfast-madsim", "--config", r#"build.rustflags=["--cfg","madsim"]"#])
            }
        };
    }

    /// Whether a file can affect the results of seeds. The code that plants mutants, their results, and documents
    /// cannot.
    pub fn affects_results(self, file: &str) -> bool {
        let is_in = |folders: &[&str]| folders.iter().any(|folder| file.starts_with(folder));
        let is_scenario = is_in(&["scenarios/"]) && !file.ends_with(".tsv") && !file.ends_with(".md");
        let is_of_ring = match self {
            Ring::Core => is_in(&["sim/tools/src/bin/"]),
            Ring::Server => is_in(&["server/member/", "net/", "sim/madsim/src/"]),
        };
        is_in(&["core/", "sim/src/", "Cargo.lock"]) || is_scenario || is_of_ring
    }
}
