//! The commands, one file for each family.
//!
//! Source: etcd 3.7.4 etcdctl/ctlv3/command/*.go.

mod alarm;
mod argify;
mod audit;
mod auth;
mod blame;
mod check;
mod client;
mod cluster;
mod compaction;
pub mod completion;
pub mod console;
mod defrag;
mod del;
mod diff;
mod downgrade;
mod elect;
mod endpoint;
mod get;
mod history;
pub mod incident;
mod journal;
mod lease;
mod lock;
mod make_mirror;
mod member;
mod member_arg;
mod move_leader;
mod put;
mod refresh;
mod revert;
mod role;
mod snapshot;
pub mod split;
pub mod table;
mod top;
mod txn;
mod user;
mod version;
mod watch;
mod why;
