//! What the black-box tests and the benchmarks need to run and call real processes.

#![cfg(not(madsim))]

pub mod auth_script;
pub mod cli_command;
pub mod client;
pub mod cluster;
pub mod dns;
pub mod etcd;
pub mod foreign;
pub mod fuzz;
pub mod http;
pub mod json_response;
pub mod json_script;
pub mod links;
pub mod memory_group;
pub mod pair;
pub mod pki;
pub mod power_loss;
pub mod process;
pub mod proxy_process;
pub mod ring3;
pub mod s3;
pub mod script;
pub mod send;
pub mod send_auth;
pub mod transcript;
pub mod wait;
pub mod watch_stream;
