//! The tests with real processes that `cargo test` leaves to `cargo test-all`: the details of each feature, and the
//! comparisons with etcd.

#![cfg(not(madsim))]

mod access;
mod archives;
mod bad_member;
mod changes;
mod clients;
mod console;
mod data_dir;
mod differential;
mod differential_auth;
mod differential_gateway;
mod differential_http;
mod differential_locks;
mod differential_watch;
mod discovery;
mod flags;
mod from_etcd;
mod fuzz;
mod gateway_websocket;
mod greedy_clients;
mod grpc_proxy;
mod incidents;
mod journal;
mod kubernetes;
mod lab;
mod member_replace;
mod members_file;
mod memory_limit;
mod metrics;
mod operations;
mod operators;
mod overview;
mod packages;
mod ports;
mod power_loss;
mod proxies;
mod quirks;
mod recipes;
mod snapshot;
mod split;
mod srv;
mod start_scripts;
mod tcp_gateway;
mod tls;
mod traces;
mod waiting;
mod whole_volumes;
