//! Programs between clients and a cluster: `holdfast gateway` and `holdfast grpc-proxy`.

mod command;
mod grpc;
mod remotes;
mod tcp;

pub use command::ROOT;
pub use remotes::{Remote, Remotes};
pub use tcp::Gateway;
