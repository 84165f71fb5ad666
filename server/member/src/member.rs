//! A running member: the core loop, the workers around it, and their clocks.

pub mod boot;
pub(crate) mod clients;
pub mod clock;
pub mod core_loop;
pub mod damage;
mod denials;
#[cfg(not(madsim))]
mod etcd_comparison;
mod exit_reason;
mod inbox;
mod memory;
mod observed_node;
mod observers;
mod options;
pub mod passwords;
mod quotas;
mod recording;
mod recovery;
mod reports;
pub mod run;
pub mod streams;
mod timeline;
mod traced_waits;
mod usage;
mod verdict_log;
