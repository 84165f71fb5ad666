//! The database of Holdfast, an etcd v3 server, as a pure function of its inputs.
//!
//! This crate contains no I/O, clocks, threads or locks, and no randomness except for the seeds it is given. The server
//! runs it on real disks and networks, the simulator on simulated ones.
//!
//! A program opens a [`Node`], passes it each [`Input`], and performs each [`Effect`] that it returns. [`boundary`]
//! describes the whole interface, and [`Options`] its optional parts. To keep data, the program plans its writes, and
//! reads them after a restart, with [`storage`].
//!
//! To run a whole member in your process, with its disk and its ports, use `holdfast_server::embed` instead.
//!
//! # Example
//!
//! A cluster of one member stores a key. This program has no disk, so it reports each write as durable at once.
//!
//! ```
//! use holdfast_core::request::PutRequest;
//! use holdfast_core::{Boot, Bootstrap, Config, Credentials, Effect, Effects, Input, Instant, Node};
//! use holdfast_core::{Options, Request, Response, Start, WaiterId};
//!
//! let members = vec![("n1".into(), vec!["http://localhost:2380".into()])];
//! let bootstrap = Bootstrap { name: "n1".into(), members, token: "example".into() };
//! let config = Config::new(&bootstrap).expect("n1 is one of the members");
//! let heartbeat_ns = config.heartbeat_ns;
//! let mut now = Instant(0);
//! let boot = Boot::Fresh(Start::New(bootstrap));
//! let mut node = Node::open_with(config, &Options::default(), boot, 7, now)?;
//!
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..PutRequest::default() };
//! let request = Request::Put(put);
//! let mut inputs = vec![Input::client(WaiterId(1), Credentials::None, request)];
//! let mut effects = Effects::default();
//! let mut reply = None;
//! while reply.is_none() {
//!     now = now.plus_ns(heartbeat_ns);
//!     inputs.push(Input::Tick);
//!     node.step(now, &mut inputs, &mut effects);
//!     for effect in effects.list.drain(..) {
//!         match effect {
//!             Effect::Append { through, .. } => inputs.push(Input::Persisted { through }),
//!             Effect::StoreLedger(_) => inputs.push(Input::LedgerStored),
//!             Effect::Reply { result, .. } => reply = Some(result),
//!             Effect::Halt(why) => panic!("{why}"),
//!             _ => {}
//!         }
//!     }
//! }
//!
//! let Some(Ok(Response::Put(response))) = reply else { panic!("the put has failed: {reply:?}") };
//! assert_eq!(response.header.revision, 2);
//! # Ok::<(), holdfast_core::BootError>(())
//! ```

#![forbid(unsafe_code)]
#![warn(missing_docs, clippy::print_stderr, clippy::print_stdout, clippy::unwrap_used)]

#[doc(inline)]
pub use admit::AdmitConfig;
pub use base::{Instant, WaiterId};
pub use boundary::{Effect, Effects, Input, Limits};
#[doc(inline)]
pub use check::RequestLimits;
#[doc(inline)]
pub use members::Bootstrap;
pub use node::{AutoCompaction, Boot, BootError, Config, Gauges, IntegrityChecks, Node, Start};
pub use options::Options;
pub use request::{Credentials, Request, Response};
#[doc(inline)]
pub use stamp::ClientAddress;
pub use status::{Code, Status};

use self::internal::*;
use self::storage::*;

pub mod base;
pub mod boundary;
pub mod introduction;
pub mod peer;
pub mod request;
pub mod verdict;

/// The files of a member: what to write, and how to read it after a restart.
#[path = ""]
pub mod storage {
    pub mod checkpoint;
    pub mod disk;
    pub mod ledger;
    pub mod recover;
    pub mod wal;
}

/// What Holdfast's own server, tools and simulator use besides. It may change in any release.
#[doc(hidden)]
#[path = ""]
pub mod internal {
    pub mod admit;
    pub mod apply;
    pub mod auth;
    pub mod backup;
    pub mod changes;
    pub mod check;
    pub mod clients;
    pub mod cluster_version;
    pub mod codec;
    pub mod command;
    pub mod conf;
    pub mod driver;
    pub mod entry_report;
    pub mod etcd_peer;
    pub mod holdings;
    pub mod lease;
    pub mod lineage;
    pub mod members;
    pub mod memory;
    pub mod mvcc;
    pub mod past;
    pub mod permit;
    pub mod quotas;
    pub mod raft;
    pub mod range;
    pub mod read;
    pub mod seen;
    pub mod sizes;
    pub mod snapshot;
    pub mod stamp;
    pub mod state;
    pub mod to_etcd;
    pub mod txn;
    pub mod url;
    pub mod watch;
    pub mod work;

    pub use crate::node::{ElectionStatus, LogProgress, Queues, REVISION_INTERVAL_NS, transfer_id};
    pub use crate::options::TestOptions;
    pub use crate::trust::{HostReport, MajorityRuns, Remains};
}

mod byte_queue;
mod encoded;
mod footprint;
mod keyset;
#[cfg(test)]
mod kv_fixture;
#[cfg(test)]
mod memory_disk;
mod node;
mod options;
mod status;
mod trust;
