//! The commands, one file for each family.
//!
//! Source: etcd 3.7.4 etcdctl/ctlv3/command/*.go.

pub mod alarm;
pub mod argify;
pub(crate) mod audit;
pub mod auth;
pub(crate) mod blame;
pub mod check;
pub(crate) mod client;
pub mod cluster;
pub mod compaction;
pub mod completion;
pub mod console;
pub mod defrag;
pub mod del;
pub mod diff;
pub mod downgrade;
pub mod elect;
pub mod endpoint;
pub mod get;
pub mod history;
pub mod incident;
pub mod journal;
pub mod lease;
pub mod lock;
pub mod make_mirror;
pub mod member;
pub mod member_arg;
pub mod move_leader;
pub mod put;
mod refresh;
pub mod revert;
pub mod role;
pub mod snapshot;
pub mod split;
pub mod table;
pub mod top;
pub mod txn;
pub mod user;
pub mod version;
pub mod watch;
pub mod why;
