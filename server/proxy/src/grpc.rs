//! `holdfast grpc-proxy`: serves many clients with few watches, keep-alives and ranges of the cluster.
//!
//! `router` routes each call. Work is shared between clients in `coalesce` (watches, without sockets; `watch` runs it),
//! `lease` (keep-alives), `cache` (serializable ranges) and, if enabled, `leasing` (keys that are rarely written). All
//! other calls are passed on unchanged. Nothing is shared between callers with different tokens.

mod cache;
mod caller;
mod cluster;
mod coalesce;
mod command;
mod flags;
mod kv;
mod lease;
mod leasing;
mod metrics;
mod namespace;
mod order;
mod plain_http;
mod router;
mod security;
mod watch;

pub use command::GRPC_PROXY;
