//! Ring 2, which `cargo madsim` runs, and the clients that it shares with ring 3.
//!
//! `ring2` runs the whole server, with its tasks, channels and services, on a simulated machine and network, and on the
//! simulated disk of ring 1. It needs `--cfg madsim`. The members of ring 3 are real processes (package `tests`).

pub mod clients;
#[cfg(madsim)]
pub mod ring2;
