//! Rings of simulation around the core.
//!
//! Ring 1, most modules: runs the real core of each member. Disks, network, clocks and clients are simulated, with
//! faults that one seed determines. A process can crash between any two effects. An invariant checker compares all
//! members, and an oracle without any code of the core checks every response.
//!
//! Ring 2, `ring2` (with `--cfg madsim`): runs the whole server, with its tasks, channels and services, on a simulated
//! machine and network, and on the simulated disk of ring 1.
//!
//! `clients` has the clients of ring 2 and of ring 3, whose members are real processes (package `tests`).

pub mod blackbox;
pub mod check;
#[cfg(any(madsim, feature = "clients"))]
pub mod clients;
mod counters;
pub mod describe;
pub mod disk;
pub mod disk_ops;
pub mod history;
pub mod marks;
pub mod oracle;
pub mod plan;
#[cfg(madsim)]
pub mod ring2;
pub mod scenario;
pub mod script;
pub mod threads;
pub mod workload;
pub mod workspace;

// Ring 2 has a build of its own, which leaves out ring 1 and its tools.
#[cfg(not(madsim))]
pub mod clause;
#[cfg(not(madsim))]
pub mod corrupt;
#[cfg(not(madsim))]
pub mod crash_states;
#[cfg(not(madsim))]
pub mod demo;
#[cfg(not(madsim))]
pub mod every_effect;
#[cfg(not(madsim))]
pub mod examples;
#[cfg(not(madsim))]
pub mod explain;
#[cfg(not(madsim))]
pub mod hostile;
#[cfg(not(madsim))]
pub mod mutants;
#[cfg(not(madsim))]
pub mod power_loss;
#[cfg(not(madsim))]
pub mod record;
#[cfg(not(madsim))]
pub mod replay;
#[cfg(not(madsim))]
pub mod run;
#[cfg(not(madsim))]
pub mod shrink;
#[cfg(not(madsim))]
pub mod trace;
#[cfg(not(madsim))]
pub mod world;

pub use holdfast_scenarios::rng;

/// For all programs and tests that run seeds. Ring 2 cannot use it, because madsim replaces the clock that it reads.
#[cfg(not(madsim))]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
