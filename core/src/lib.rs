//! The database as a pure function of its inputs.
//!
//! This crate contains no I/O, clocks, threads or locks, and no randomness except for the seeds it is given. The server
//! runs it on real disks and networks, the simulator on simulated ones. `boundary` describes the interface;
//! ARCHITECTURE.md gives an overview.

pub mod admit;
pub mod apply;
pub mod auth;
pub mod backup;
pub mod base;
pub mod boundary;
mod byte_queue;
pub mod check;
pub mod checkpoint;
pub mod cluster_version;
pub mod codec;
pub mod command;
pub mod conf;
pub mod disk;
mod keyset;
#[cfg(test)]
mod kv_fixture;
#[cfg(test)]
mod kv_model_tests;
pub mod lease;
pub mod members;
#[cfg(test)]
mod memory_disk;
pub mod mvcc;
pub mod node;
pub mod past;
pub mod peer;
pub mod permit;
pub mod raft;
pub mod range;
pub mod read;
pub mod recover;
pub mod request;
pub mod seen;
pub mod sizes;
pub mod snapshot;
pub mod state;
pub mod status;
pub mod txn;
pub mod url;
pub mod wal;
pub mod watch;
pub mod work;
