//! The `holdfast` program, and one place from which other programs import its parts: the member (`holdfast-member`),
//! the lab (`holdfast-lab-server`) and the proxies (`holdfast-proxy`).
//!
//! To run a member in your own process, begin with [`embed`].

pub mod command;

pub use holdfast_lab_server::relay;
pub use holdfast_member::serve;
pub use holdfast_member::{
    config, disk, embed, event, host, http, journal, logs, member, metrics, peers, tls,
};

/// `holdfast lab`: a cluster in one process, to test programs that use etcd.
pub mod lab {
    pub use holdfast_lab_server::{Lab, ROOT, start};
}

/// Programs between clients and a cluster: `holdfast gateway` and `holdfast grpc-proxy`.
pub mod proxy {
    pub use holdfast_proxy::*;
}
