//! Continuous backups, without I/O. `holdfastctl` and the simulator run this code.
//!
//! An *archive* has a *generation* for each history of a cluster. A generation consists of *bases*, which are ordinary
//! snapshots, and of a chain of *links*. A link is a *delta* with the changes that a watch has delivered, or it names a
//! base, or it records a check. Each link contains the hash of the one before it.
//!
//! Links are named by a counter, and a store creates each name only once. So the chain decides between two uploaders,
//! and nothing counts until a link says so: neither a base, nor the permission to remove one.
//!
//! The changes come from a watch and not from the log, because a snapshot lacks the state that a replay of the log
//! needs, the log contains login tokens, and etcd offers no log to its clients.

pub mod catalog;
mod chain;
pub mod check;
pub mod clock;
pub mod cursor;
pub mod fingerprint;
pub mod link;
pub mod names;
pub mod objects;
mod read_ahead;
pub mod replay;
pub mod restore;
mod retention;
pub mod spans;
pub mod tables;
pub mod uploader;
