//! The simulator of ring 1, and the models that ring 2 shares with it.
//!
//! Ring 1 runs the real core of each member. Disks, network, clocks and clients are simulated, with faults that one
//! seed determines. A process can crash between any two effects. An invariant checker compares all members, and an
//! oracle without any code of the core checks every response.
//!
//! This package has the code in which runs spend their time, and is optimised even for tests. The command line and its
//! tools are in `sim/tools`, and ring 2 is in `sim/madsim`.

pub mod blackbox;
pub mod checks;
mod counters;
pub mod coverage;
pub mod crash_states;
pub mod describe;
pub mod disk;
pub mod disk_ops;
pub mod exceptions;
pub mod history;
pub mod marks;
pub mod oracle;
pub mod pairs;
pub mod plan;
pub mod record;
pub mod replay;
pub mod run;
pub mod scenario;
pub mod script;
pub mod seeds;
pub mod small;
pub mod threads;
pub mod trace;
pub mod workload;
pub mod workspace;
pub mod world;

#[cfg(not(madsim))]
mod allocator;

pub use holdfast_scenarios::rng;
