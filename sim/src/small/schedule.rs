//! What decides when each task of a cluster runs, and in which order.
//!
//! In a build with `--cfg madsim`, as for the seeds of `cargo test`, that is madsim. The installed `holdfast-sim` is an
//! ordinary build, and has a queue instead. A seed takes another course in each.

#[cfg(not(madsim))]
mod queue;
#[cfg(madsim)]
mod runtime;

#[cfg(not(madsim))]
pub use queue::Schedule;
#[cfg(madsim)]
pub use runtime::Schedule;
