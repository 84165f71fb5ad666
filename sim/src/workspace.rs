//! Finds the workspace, the scenarios in it, and the cargo that builds it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fmt, fs, io};

use crate::scenario::Scenario;

/// The folders of `scenarios` whose files must pass with any seed.
const FOLDERS: [&str; 5] = ["fast", "history", "lab", "bugs", "guide"];

/// Variables that begin like this are settings of the user, which also apply to a cargo that our programs start.
const CARGO_SETTINGS: [&str; 5] =
    ["CARGO_HOME", "CARGO_INCREMENTAL", "CARGO_NET_", "CARGO_PROFILE_", "CARGO_TARGET_DIR"];

/// A folder or scenario that cannot be read.
#[derive(Debug)]
pub struct Unreadable {
    pub path: PathBuf,
    pub what: String,
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.what)
    }
}

/// The root of the workspace. Cargo sets the folder of the running package, so that a moved checkout works.
pub fn workspace() -> PathBuf {
    let package = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    let root = package.ancestors().find(|folder| folder.join("Cargo.lock").is_file());
    root.map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// A command of cargo that runs in `workspace`, for a program that cargo has started.
pub fn cargo(workspace: &Path) -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(workspace);
    // RUSTFLAGS would override the flags of ring 2. The variables of the outer cargo about its package would cause
    // rebuilds.
    for (name, _) in std::env::vars_os() {
        let name = name.to_string_lossy();
        let is_setting = CARGO_SETTINGS.iter().any(|start| name.starts_with(start));
        if name == "RUSTFLAGS" || name.starts_with("CARGO") && !is_setting {
            cargo.env_remove(&*name);
        }
    }
    cargo
}

/// All scenarios that must pass with any seed, with paths relative to the workspace.
pub fn scenarios(workspace: &Path) -> Result<Vec<Scenario>, Unreadable> {
    let mut scenarios = Vec::new();
    for folder in FOLDERS {
        let folder = Path::new("scenarios").join(folder);
        let absolute = workspace.join(&folder);
        let names: io::Result<Vec<_>> =
            fs::read_dir(&absolute).and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect());
        let mut names =
            names.map_err(|error| Unreadable { path: absolute.clone(), what: error.to_string() })?;
        names.sort();
        for name in names.iter().filter(|name| name.to_string_lossy().ends_with(".toml")) {
            let mut scenario = Scenario::read(&absolute.join(name)).map_err(|error| Unreadable {
                what: format!("line {}: {}", error.line, error.what),
                path: error.path,
            })?;
            scenario.path = folder.join(name);
            scenarios.push(scenario);
        }
    }
    Ok(scenarios)
}
