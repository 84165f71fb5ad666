//! Clients of members that run the whole server, and the checks of what they observed.
//!
//! They use the generated stubs on tokio and tonic. The same code therefore runs in the simulator of the whole server
//! (ring 2), where madsim replaces both, and against real processes (ring 3).
//!
//! A run ends with `settle`: every member acknowledges a write, and all have the same history. That history is then
//! read revision by revision, and every response must fit it. The black-box checker checks the same calls and watches
//! without it.

pub mod client;
pub mod history;
mod settle;
pub mod trace;
pub mod watcher;

pub use settle::{read_all, settle};

use history::History;
use holdfast_sim::blackbox::{self, Judgement};

/// Checks what clients observed without reading the history from the members. Returns whether an order of the calls was
/// found; false if the search was undecided. Errors: no order explains the responses.
pub fn check_history(history: &History) -> Result<bool, String> {
    match blackbox::check(&history.blackbox()) {
        Judgement::Ok => Ok(true),
        Judgement::Undecided { .. } => Ok(false),
        Judgement::Violation(conflict) => {
            let calls = conflict.calls.iter().map(|call| format!("\n  {:?}", history.seen[*call]));
            Err(format!("{conflict}{}", calls.collect::<String>()))
        }
    }
}
