//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

use holdfast_core::node::Node;

use crate::config::{MemberUrls, ServerConfig};
use crate::disk::RealDisk;
use crate::disk::syscall_log::SyscallLog;
use crate::http::{Endpoints, HttpResponse, Surface, Versions};
use crate::peers::Peers;

pub mod tape {
    pub use crate::disk::syscall_log::{LoggedFile as TapedFile, SyscallLog as Tape};
}

#[doc(hidden)]
impl Endpoints {
    pub async fn answer(&self, surface: Surface, method: &str, path: &str, query: &str) -> HttpResponse {
        self.respond(surface, method, path, query).await
    }
}

#[doc(hidden)]
impl Peers {
    pub fn follow(&mut self, node: &Node) {
        self.update_members(node);
    }
}

#[doc(hidden)]
impl RealDisk {
    pub fn has_tape(&self) -> bool {
        self.has_syscall_log()
    }

    pub fn with_tape(self, tape: SyscallLog) -> RealDisk {
        self.with_syscall_log(tape)
    }
}

#[doc(hidden)]
impl ServerConfig {
    pub fn check_bootstrap(&self) -> Result<MemberUrls, String> {
        self.cluster.check_bootstrap().map_err(|error| error.to_string())
    }

    pub fn check_join(&self) -> Result<MemberUrls, String> {
        self.cluster.check_join().map_err(|error| error.to_string())
    }

    pub fn election_ticks(&self) -> u32 {
        self.raft.election_ticks()
    }

    pub fn own_cluster(&self) -> String {
        self.cluster.own_cluster()
    }
}

#[doc(hidden)]
impl Versions {
    pub fn answer(&self) -> HttpResponse {
        self.respond()
    }
}
