//! The database of Holdfast, an etcd v3 server, as a pure function of its inputs.
//!
//! This crate contains no I/O, clocks, threads or locks, and no randomness except for the seeds it is given. The server
//! runs it on real disks and networks, the simulator on simulated ones.
//!
//! A program opens a [`Node`], passes it each [`Input`], and performs each [`Effect`] that it returns. [`boundary`]
//! describes the whole interface, and [`Options`] its optional parts. To keep data, the program plans its writes with
//! [`wal`] and [`checkpoint`], and reads them after a restart with [`recover`].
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
//! # Ok::<(), holdfast_core::node::BootError>(())
//! ```

#![forbid(unsafe_code)]
#![warn(missing_docs, clippy::print_stderr, clippy::print_stdout, clippy::unwrap_used)]
#![cfg_attr(
    internals,
    allow(missing_docs, reason = "only the items for other programs need a description each")
)]

#[doc(inline)]
pub use admit::AdmitConfig;
pub use base::{Instant, WaiterId};
pub use boundary::{Effect, Effects, Input, Limits};
#[doc(inline)]
pub use check::RequestLimits;
#[doc(inline)]
pub use members::Bootstrap;
pub use node::{Boot, Config, Node, Start};
pub use options::{Options, TestOptions};
pub use request::{Credentials, Request, Response};
#[doc(inline)]
pub use stamp::ClientAddress;
pub use status::Status;

pub mod base;
pub mod boundary;
pub mod checkpoint;
pub mod cluster_version;
pub mod disk;
pub mod introduction;
pub mod ledger;
pub mod memory;
pub mod node;
pub mod peer;
pub mod quotas;
pub mod recover;
pub mod request;
pub mod status;
pub mod verdict;
pub mod wal;

// Holdfast's own server and tools use these modules. Programs that use them keep working, but new ones do not need
// them. `cargo doc-internals` documents them.
#[cfg_attr(not(internals), doc(hidden))]
pub mod admit;
#[cfg_attr(not(internals), doc(hidden))]
pub mod apply;
#[cfg_attr(not(internals), doc(hidden))]
pub mod auth;
#[cfg_attr(not(internals), doc(hidden))]
pub mod backup;
#[cfg_attr(not(internals), doc(hidden))]
pub mod changes;
#[cfg_attr(not(internals), doc(hidden))]
pub mod check;
#[cfg_attr(not(internals), doc(hidden))]
pub mod clients;
#[cfg_attr(not(internals), doc(hidden))]
pub mod codec;
#[cfg_attr(not(internals), doc(hidden))]
pub mod command;
#[cfg_attr(not(internals), doc(hidden))]
pub mod conf;
#[cfg_attr(not(internals), doc(hidden))]
pub mod driver;
#[cfg_attr(not(internals), doc(hidden))]
pub mod entry_report;
#[cfg_attr(not(internals), doc(hidden))]
pub mod etcd_peer;
#[cfg_attr(not(internals), doc(hidden))]
pub mod holdings;
#[cfg_attr(not(internals), doc(hidden))]
pub mod lease;
#[cfg_attr(not(internals), doc(hidden))]
pub mod members;
#[cfg_attr(not(internals), doc(hidden))]
pub mod mvcc;
#[cfg_attr(not(internals), doc(hidden))]
pub mod past;
#[cfg_attr(not(internals), doc(hidden))]
pub mod permit;
#[cfg_attr(not(internals), doc(hidden))]
pub mod raft;
#[cfg_attr(not(internals), doc(hidden))]
pub mod range;
#[cfg_attr(not(internals), doc(hidden))]
pub mod read;
#[cfg_attr(not(internals), doc(hidden))]
pub mod seen;
#[cfg_attr(not(internals), doc(hidden))]
pub mod sizes;
#[cfg_attr(not(internals), doc(hidden))]
pub mod snapshot;
#[cfg_attr(not(internals), doc(hidden))]
pub mod stamp;
#[cfg_attr(not(internals), doc(hidden))]
pub mod state;
#[cfg_attr(not(internals), doc(hidden))]
pub mod to_etcd;
#[cfg_attr(not(internals), doc(hidden))]
pub mod txn;
#[cfg_attr(not(internals), doc(hidden))]
pub mod url;
#[cfg_attr(not(internals), doc(hidden))]
pub mod watch;
#[cfg_attr(not(internals), doc(hidden))]
pub mod work;

mod byte_queue;
mod encoded;
mod footprint;
mod keyset;
#[cfg(test)]
mod kv_fixture;
#[cfg(test)]
mod memory_disk;
mod options;
mod trust;
