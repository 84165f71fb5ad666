//! The `holdfast` server: runs the core on real disks, sockets and clocks.
//!
//! The modules form floors, and each imports only from lower ones. ARCHITECTURE.md has the table.

#[cfg(not(madsim))]
mod check_config;
#[cfg(not(madsim))]
pub mod command;
pub mod config;
pub mod disk;
pub mod event;
pub mod host;
pub mod http;
pub mod journal;
#[cfg(not(madsim))]
pub mod lab;
pub mod logs;
pub mod member;
pub mod metrics;
pub mod peers;
#[cfg(not(madsim))]
pub mod proxy;
#[cfg(not(madsim))]
pub mod relay;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod serve;
#[cfg(not(madsim))]
pub mod tls;
mod users;

#[cfg(not(madsim))]
mod earlier_names;
#[cfg(not(madsim))]
#[doc(hidden)]
pub use earlier_names::top::*;
