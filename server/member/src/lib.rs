//! A member of a cluster: runs the core on real disks, sockets and clocks.
//!
//! The modules form floors, and each imports only from lower ones. `ci/src/floors.rs` lists them.

#[cfg(not(madsim))]
pub mod check_config;
pub mod config;
pub mod disk;
#[cfg(not(madsim))]
pub mod embed;
pub mod event;
pub mod host;
pub mod http;
pub mod journal;
pub mod logs;
pub mod member;
pub mod metrics;
pub mod peers;
#[cfg(not(madsim))]
pub mod serve;
#[cfg(not(madsim))]
pub mod tls;
mod users;
