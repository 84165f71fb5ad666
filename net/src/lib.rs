//! The network side of a member: converts between bytes on sockets and core types.
//!
//! `listen` receives a request, and generated code decodes it into `proto` types. `convert` turns these into a core
//! request, which `core_handle` sends to the node. The response passes the same modules in reverse order.
//! `service` implements each RPC in this way, for the real transport and for the simulated one.

#[cfg(not(madsim))]
pub mod background;
pub mod backup;
mod batcher;
#[cfg(not(madsim))]
pub mod bolt;
pub mod clock;
pub mod convert;
pub mod core_handle;
pub mod core_response;
#[cfg(not(madsim))]
pub mod dial;
#[cfg(not(madsim))]
pub mod encoded;
pub mod equality;
#[cfg(not(madsim))]
pub mod from_etcd;
#[cfg(not(madsim))]
pub mod gateway;
pub mod go;
pub mod headers;
#[cfg(not(madsim))]
pub mod http_client;
pub mod journal;
pub mod listen;
pub mod peer;
#[cfg(not(madsim))]
#[doc(hidden)]
pub mod private_file;
pub mod proto;
pub mod request_memory;
pub mod request_message;
pub mod service;
pub mod tls;
pub mod tokens;
pub mod wire;

#[cfg(not(madsim))]
mod earlier_names;
#[cfg(not(madsim))]
#[doc(hidden)]
pub use earlier_names::*;
