//! `holdfast lab`: a cluster in one process, to test programs that use etcd.
//!
//! The members are complete: each has its own core loop, disk writers, peer port and client port, with the code of a
//! production server. Only what they run on differs: the disk (`disk`) and the clock (`clock`) are arguments of
//! `member::run::start`, and members connect to each other through proxies (`links`). So a lab can make each of them
//! fail, and turn the clock for all members at once.

mod actions;
mod client_port;
mod clock;
mod cluster;
mod command;
mod control;
mod control_client;
mod disk;
mod error;
mod history;
mod holders;
mod journal;
mod jumps;
mod links;
mod member;
pub mod relay;
mod requests;
mod saved;
mod scenario_file;
mod scenario_run;
mod settings;
mod steps;
mod test_run;
mod words;

use std::sync::Arc;

pub use cluster::Lab;
pub use command::ROOT;
use settings::LabSettings;

/// Starts a cluster in this process, for tests in Rust.
///
/// `Lab::run` injects faults, and `run("end")` stops the cluster. Errors: one line.
pub async fn start(member_count: usize) -> Result<Arc<Lab>, String> {
    let started = control::start(LabSettings { member_count, ..LabSettings::default() }).await;
    started.map(|(lab, _)| lab).map_err(|error| error.to_string())
}

/// The warning in the first line of a lab, in its log and in `/version`.
const NOTICE: &str = "this is a lab for tests; it does not keep data safely";
