//! The `holdfast` program, and the member and the lab for other programs.
//!
//! To run a member in your own process, begin with [`embed`].

pub mod command;

pub use holdfast_member::embed;

/// `holdfast lab`: a cluster in one process, to test programs that use etcd.
pub mod lab {
    pub use holdfast_lab_server::{Lab, start};
}
