//! Tests with real processes. They are one program, because it builds and runs faster than one for each file: tests of
//! all files run at the same time.

#![cfg(not(madsim))]

// Tests start in the order of their names, so these run beside all others.
#[path = "../../sim/tests/main.rs"]
mod a_simulated_core;
mod access;
mod archives;
mod bad_member;
mod changes;
mod clients;
mod cluster;
mod compaction;
mod concurrency;
mod console;
mod data_dir;
mod differential;
mod differential_auth;
mod differential_gateway;
mod differential_http;
mod differential_locks;
mod differential_watch;
mod discovery;
mod embed;
mod errors;
mod failover;
mod flags;
mod from_etcd;
mod fuzz;
mod gateway;
mod gateway_websocket;
mod golden_directories;
mod greedy_clients;
mod grpc_proxy;
mod holdfastctl;
mod incidents;
mod journal;
mod jwt;
mod kill9;
mod kubernetes;
mod lab;
mod limits;
mod member_replace;
mod members_file;
mod memory_limit;
mod metrics;
mod operations;
mod operators;
mod overview;
mod packages;
mod pages;
mod patroni;
mod ports;
mod power_loss;
mod proxies;
mod quirks;
mod recipes;
mod reference;
mod remedies;
mod restart;
mod ring2;
mod ring3;
mod secrets;
mod snapshot;
mod split;
mod srv;
mod start_scripts;
mod tcp_gateway;
mod tls;
mod traces;
mod waiting;
mod whole_volumes;

#[test]
fn a_simulated_server_passes_ring_2() {
    ring2::run();
}
