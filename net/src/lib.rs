//! The network side of a member: its ports, its services, and its connections to other members.
//!
//! `listen` receives a request, and generated code decodes it into `proto` types. `convert` turns these into a core
//! request, which `core_handle` sends to the node. The response passes the same modules in reverse order.
//! `service` implements each RPC in this way, for the real transport and for the simulated one.
//!
//! This crate also exports the modules of `holdfast-api` and `holdfast-etcd-files`, so a program needs neither.

#[cfg(not(madsim))]
pub mod background;
pub mod backup;
mod batcher;
#[cfg_attr(madsim, expect(dead_code, reason = "the simulated transport has no connections"))]
pub mod connection_memory;
pub mod core_handle;
#[cfg(not(madsim))]
pub mod from_etcd;
#[cfg(not(madsim))]
pub mod gateway;
pub mod headers;
pub mod host_facts;
pub mod journal;
#[cfg_attr(madsim, path = "listen/simulated.rs")]
pub mod listen;
pub mod peer;
#[cfg_attr(madsim, path = "readers/simulated.rs")]
pub mod readers;
mod request_memory;
pub mod service;
#[cfg_attr(madsim, expect(dead_code, reason = "the simulated transport traces no calls"))]
pub mod spans;
pub mod tokens;

pub use holdfast_api::{clock, convert, core_response, equality, go, proto, request_message, tls, wire};
#[cfg(not(madsim))]
pub use holdfast_api::{dial, encoded, http_client, private_file};
#[cfg(not(madsim))]
pub use holdfast_etcd_files::bolt;
