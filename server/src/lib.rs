//! The `holdfast` program, and one place from which other programs import its parts: the member (`holdfast-member`),
//! the lab (`holdfast-lab-server`) and the proxies (`holdfast-proxy`).
//!
//! To run a member in your own process, begin with [`embed`].

pub mod command;
mod earlier_names;

#[doc(hidden)]
pub use earlier_names::top::*;
pub use holdfast_lab_server::relay;
#[doc(hidden)]
pub use holdfast_member::serve;
pub use holdfast_member::{disk, embed, event, host, http, journal, logs, member, metrics, peers, tls};

/// The server's settings: etcd's flags from the command line, the environment or a config file.
pub mod config {
    pub use holdfast_member::config::*;

    #[doc(hidden)]
    pub use crate::earlier_names::config::*;
}

/// `holdfast lab`: a cluster in one process, to test programs that use etcd.
pub mod lab {
    pub use holdfast_lab_server::{Lab, ROOT, start};
}

/// Programs between clients and a cluster: `holdfast gateway` and `holdfast grpc-proxy`.
pub mod proxy {
    pub use holdfast_proxy::*;
}
