//! The database of Holdfast, an etcd v3 server, as a pure function of its inputs.
//!
//! This crate contains no I/O, clocks, threads or locks, and no randomness except for the seeds it is given. The server
//! runs it on real disks and networks, the simulator on simulated ones.
//!
//! A program opens a [`Node`], passes it each [`Input`], and performs each [`Effect`] that it returns. [`boundary`]
//! describes the whole interface. To keep data, the program plans its writes with [`wal`] and [`checkpoint`], and reads
//! them after a restart with [`recover`].
//!
//! # Example
//!
//! A cluster of one member stores a key. This program has no disk, so it reports each append as durable at once.
//!
//! ```
//! use holdfast_core::request::PutRequest;
//! use holdfast_core::{Boot, Bootstrap, Config, Credentials, Effect, Effects, Input, Instant, Node};
//! use holdfast_core::{Request, Response, Start, WaiterId};
//!
//! let members = vec![("n1".into(), vec!["http://localhost:2380".into()])];
//! let bootstrap = Bootstrap { name: "n1".into(), members, token: "example".into() };
//! let config = Config::new(&bootstrap).expect("n1 is one of the members");
//! let heartbeat_ns = config.heartbeat_ns;
//! let mut now = Instant(0);
//! let mut node = Node::open(config, Boot::Fresh(Start::New(bootstrap)), 7, now)?;
//!
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..PutRequest::default() };
//! let request = Request::Put(put);
//! let mut inputs = vec![Input::Client { waiter: WaiterId(1), credentials: Credentials::None, request }];
//! let mut effects = Effects::default();
//! let mut reply = None;
//! while reply.is_none() {
//!     now = now.plus_ns(heartbeat_ns);
//!     inputs.push(Input::Tick);
//!     node.step(now, &mut inputs, &mut effects);
//!     for effect in effects.list.drain(..) {
//!         match effect {
//!             Effect::Append { through, .. } => inputs.push(Input::Persisted { through }),
//!             Effect::Reply { result, .. } => reply = Some(result),
//!             Effect::Halt { why } => panic!("{why}"),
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

#[doc(inline)]
pub use admit::AdmitConfig;
pub use base::{Instant, WaiterId};
pub use boundary::{Effect, Effects, FurtherInput, FurtherOutput, Input, Limits};
#[doc(inline)]
pub use check::RequestLimits;
#[doc(inline)]
pub use members::Bootstrap;
pub use node::{Boot, Config, Node, Start};
pub use request::{Credentials, Request, Response};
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
pub mod wal;

// Holdfast's own server and tools use these modules. Programs that use them keep working, but new ones do not need
// them.
#[doc(hidden)]
pub mod admit;
#[doc(hidden)]
pub mod apply;
#[doc(hidden)]
pub mod auth;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod check;
#[doc(hidden)]
pub mod codec;
#[doc(hidden)]
pub mod command;
#[doc(hidden)]
pub mod conf;
#[doc(hidden)]
pub mod entry_report;
#[doc(hidden)]
pub mod etcd_peer;
#[doc(hidden)]
pub mod holdings;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod members;
#[doc(hidden)]
pub mod mvcc;
#[doc(hidden)]
pub mod past;
#[doc(hidden)]
pub mod permit;
#[doc(hidden)]
pub mod raft;
#[doc(hidden)]
pub mod range;
#[doc(hidden)]
pub mod read;
#[doc(hidden)]
pub mod seen;
#[doc(hidden)]
pub mod sizes;
#[doc(hidden)]
pub mod snapshot;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod to_etcd;
#[doc(hidden)]
pub mod txn;
#[doc(hidden)]
pub mod url;
#[doc(hidden)]
pub mod watch;
#[doc(hidden)]
pub mod work;

mod byte_queue;
mod earlier_names;
mod footprint;
mod keyset;
#[cfg(test)]
mod kv_fixture;
#[cfg(test)]
mod memory_disk;
