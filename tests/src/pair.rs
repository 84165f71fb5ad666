//! Starts an etcd and a Holdfast next to each other, to compare their responses to the same random requests.
//!
//! `HOLDFAST_DIFFERENTIAL_SEEDS=7,8` selects other seeds, `HOLDFAST_DIFFERENTIAL_REQUESTS=100000` more requests.

use std::path::Path;

use tempfile::TempDir;

use crate::client::Client;
use crate::etcd::real_etcd;
use crate::process::{Program, Server};
use crate::script::numbers;

/// The parameters of a comparison.
pub struct Plan {
    pub etcd: Program,
    pub seeds: Vec<u64>,
    /// Number of requests for each seed.
    pub requests: u64,
}

/// The parameters from the environment, or else the given ones; `None` if there is no etcd to compare with.
pub fn plan(seeds: &[u64], requests: u64) -> Option<Plan> {
    Some(Plan {
        etcd: holdfast_report::or_skip(real_etcd())?,
        seeds: numbers("HOLDFAST_DIFFERENTIAL_SEEDS").unwrap_or_else(|| seeds.to_vec()),
        requests: numbers("HOLDFAST_DIFFERENTIAL_REQUESTS").map_or(requests, |numbers| numbers[0]),
    })
}

/// Both servers; etcd is the first.
pub struct Pair {
    pub servers: [Server; 2],
    _scratch: TempDir,
}

impl Pair {
    pub fn start(etcd: &Program, flags: &[&str]) -> Pair {
        // Uses a file system in memory if there is one, because the disk is not what is tested.
        let memory = Path::new("/dev/shm");
        let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let scratch = tempfile::tempdir_in(parent).expect("a scratch directory");
        let servers = [etcd.clone(), Program::holdfast()].map(|program| {
            let directory = scratch.path().join(program.name());
            std::fs::create_dir(&directory).expect("scratch is writable");
            Server::start(program, &directory, &[&["--unsafe-no-fsync"], flags].concat())
        });
        Pair { servers, _scratch: scratch }
    }

    pub fn clients(&self) -> [Client; 2] {
        self.servers.each_ref().map(|server| Client::new(&server.endpoint()))
    }
}

/// The text of a response without the number after each `field`.
pub fn without(field: &str, response: &str) -> String {
    let mut parts = response.split(field);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.trim_start_matches(|c: char| c.is_ascii_digit() || c == '-'))
}

/// Whether responses differ only in the leases of ranges with `keys_only`, which etcd 3.7 omits, unlike etcd 3.6 and
/// Holdfast.
pub fn differ_in_leases_of_keys(request: &str, etcd: &str, ours: &str) -> bool {
    let field = "lease: LeaseId(";
    request.contains("keys_only: true") && without(field, etcd) == without(field, ours)
}
