//! The simulator of ring 1, and the models that ring 2 shares with it.
//!
//! Ring 1 runs the real core of each member. Disks, network, clocks and clients are simulated, with faults that one
//! seed determines. A process can crash between any two effects. An invariant checker compares all members, and an
//! oracle without any code of the core checks every response.
//!
//! This package has the code in which runs spend their time, and is optimised even for tests. The command line and its
//! tools are in `sim/tools`, and ring 2 is in `sim/madsim`.

#[cfg(not(madsim))]
pub mod bad_member;
pub mod blackbox;
pub mod checks;
mod counters;
pub mod describe;
pub mod disk;
pub mod disk_ops;
pub mod exceptions;
pub mod history;
pub mod marks;
pub mod oracle;
pub mod plan;
pub mod scenario;
pub mod script;
pub mod seeds;
pub mod threads;
pub mod workload;
pub mod workspace;

// Ring 2 has a build of its own, which leaves out ring 1.
#[cfg(not(madsim))]
mod allocator;
#[cfg(not(madsim))]
pub mod coverage;
#[cfg(not(madsim))]
pub mod crash_states;
#[cfg(not(madsim))]
pub mod pairs;
#[cfg(not(madsim))]
pub mod record;
#[cfg(not(madsim))]
pub mod replay;
#[cfg(not(madsim))]
pub mod run;
#[cfg(not(madsim))]
pub mod small;
#[cfg(not(madsim))]
pub mod trace;
#[cfg(not(madsim))]
pub mod world;

pub use holdfast_scenarios::rng;
