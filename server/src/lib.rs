//! The `holdfast` server: runs the core on real disks, sockets and clocks.

pub mod config;
pub mod disk;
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
pub mod serve;
mod text_file;
#[cfg(not(madsim))]
pub mod tls;
