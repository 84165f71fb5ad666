//! The machine of the process: its operating system, threads, limits, signals and service manager.

#[cfg(not(madsim))]
pub mod huge_pages;
#[cfg(not(madsim))]
pub mod memory;
#[cfg(not(madsim))]
pub mod open_files;
mod progress;
pub(crate) mod resident;
#[cfg(not(madsim))]
pub mod supervisor;
#[cfg_attr(madsim, allow(dead_code, reason = "a simulated member has no process of its own"))]
pub(crate) mod system;
pub mod worker;

pub use progress::Progress;
