//! The tests with real processes that `cargo test` runs: the pages of the manual, which show each feature, and the
//! basic promises. `further.rs` has the others. Each is one program, because that builds and runs faster than one for
//! each file: tests of all files run at the same time.

#![cfg(not(madsim))]

// Tests start in the order of their names, so these run beside all others.
#[path = "../../sim/tests/main.rs"]
mod a_simulated_core;
mod cluster;
mod compaction;
mod concurrency;
mod embed;
mod errors;
mod failover;
mod gateway;
mod golden_directories;
mod holdfastctl;
mod jwt;
mod kill9;
mod limits;
mod pages;
mod patroni;
mod reference;
mod remedies;
mod restart;
mod ring2;
mod ring3;
mod secrets;

#[test]
fn a_simulated_server_passes_ring_2() {
    ring2::run();
}
