//! Programs between clients and a cluster: `holdfast gateway` and `holdfast grpc-proxy`.

mod command;
mod grpc;
mod remotes;
mod tcp;

pub use command::ROOT;
pub use remotes::{Remotes, Upstream};
pub use tcp::TcpGateway;
