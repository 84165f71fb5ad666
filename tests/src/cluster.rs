//! A cluster of real processes on the loopback interface.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use holdfast_net::proto::etcdserverpb as pb;
use tempfile::TempDir;
use tonic::Status;

use crate::client::Client;
use crate::process::{Program, Schemes, Server, built, ctl_command};
use crate::wait::{PAUSE, WITHIN, until};

/// Flags with which a busy machine causes no election. A request may fail during one, which most tests must not accept.
pub const STEADY: &[&str] = &["--heartbeat-interval=100", "--election-timeout=3000"];

/// Timeout for a call before it is sent to another member.
const CALL_WITHIN: Duration = Duration::from_secs(2);

/// Members, whose processes end when this value is dropped. After a panic, their directories and logs are kept.
pub struct ProcessCluster {
    scratch: TempDir,
    program: Program,
    schemes: Schemes,
    flags: Vec<String>,
    /// Running and stopped members, in the order in which they were created.
    pub members: Vec<Server>,
    /// Number of members created so far, so that numbers are not reused.
    created_count: usize,
}

impl ProcessCluster {
    /// Starts a new cluster with the flags in `STEADY`, and waits until all members serve clients.
    pub fn start(program: Program, size: usize, flags: &[&str]) -> ProcessCluster {
        ProcessCluster::start_in(&std::env::temp_dir(), program, size, &[STEADY, flags].concat())
    }

    /// Starts a new cluster with data directories in `parent`, and waits until all members serve clients.
    pub fn start_in(parent: &Path, program: Program, size: usize, flags: &[&str]) -> ProcessCluster {
        let mut cluster = ProcessCluster::prepare(parent, program, Schemes::PLAIN, size, flags);
        cluster.start_all();
        cluster
    }

    /// Creates members without starting them.
    pub fn prepare(
        parent: &Path,
        program: Program,
        schemes: Schemes,
        size: usize,
        flags: &[&str],
    ) -> ProcessCluster {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let scratch = tempfile::tempdir_in(parent).expect("a scratch directory");
        let mut cluster =
            ProcessCluster { scratch, program, schemes, flags, members: Vec::new(), created_count: 0 };
        for _ in 0..size {
            let member = cluster.new_member();
            cluster.members.push(member);
        }
        cluster
    }

    /// Starts all members as a new cluster, and waits until they serve clients.
    pub fn start_all(&mut self) {
        let all = self.initial_cluster();
        for member in &mut self.members {
            member.bootstrap(&["--initial-cluster", &all]);
            member.spawn();
        }
        self.members.iter_mut().for_each(Server::wait_ready);
    }

    /// Creates another member without starting it.
    pub fn new_member(&mut self) -> Server {
        self.created_count += 1;
        let name = format!("m{}", self.created_count);
        let directory = self.scratch.path().join(&name);
        let mut member = Server::new_as(self.program.clone(), self.schemes, &directory, &name);
        member.set_flags(&self.flags.iter().map(String::as_str).collect::<Vec<_>>());
        member
    }

    /// The value of `--initial-cluster` for the current members.
    pub fn initial_cluster(&self) -> String {
        let each = self.members.iter().map(|member| format!("{}={}", member.name(), member.peer_url()));
        each.collect::<Vec<_>>().join(",")
    }

    /// The endpoints of the running members.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().filter(|member| member.is_running()).map(Server::endpoint).collect()
    }

    pub fn scratch(&self) -> &Path {
        self.scratch.path()
    }

    /// Index of the leader, as soon as all running members agree on it.
    pub async fn leader(&self) -> usize {
        let started = Instant::now();
        loop {
            let mut ids = BTreeMap::new();
            let mut leaders = Vec::new();
            for (index, member) in self.members.iter().enumerate().filter(|(_, member)| member.is_running()) {
                if let Ok(status) = status(&member.endpoint()).await {
                    ids.insert(status.header.unwrap_or_default().member_id, index);
                    leaders.push(status.leader);
                }
            }
            let running = self.members.iter().filter(|member| member.is_running()).count();
            let agreed = leaders.len() == running && leaders.iter().all(|leader| *leader == leaders[0]);
            if agreed && let Some(index) = leaders.first().and_then(|leader| ids.get(leader)) {
                return *index;
            }
            assert!(started.elapsed() < WITHIN, "no leader:\n{}", self.logs());
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Runs `holdfastctl` with the endpoints of the running members.
    pub fn ctl(&self, arguments: &[&str]) -> Output {
        let mut command = ctl_command(&built("holdfastctl"), &self.endpoints().join(","));
        command.args(arguments).output().expect("holdfastctl can be started")
    }

    /// Runs `holdfastctl`, which must succeed, and returns its output.
    pub fn ctl_text(&self, arguments: &[&str]) -> String {
        let output = self.ctl(arguments);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        assert!(output.status.success(), "{arguments:?}: {}\n{}", text(&output.stderr), self.logs());
        text(&output.stdout)
    }

    /// Runs `member add`, and returns its output.
    pub async fn add(&self, joining: &Server, is_learner: bool) -> String {
        let url = joining.peer_url();
        let mut arguments = vec!["member", "add", joining.name(), "--peer-urls", &url];
        arguments.extend(is_learner.then_some("--learner"));
        self.change(&arguments).await
    }

    /// Changes the membership. Retries while the cluster reports that it is unhealthy. Returns the command's output.
    pub async fn change(&self, arguments: &[&str]) -> String {
        let mut printed = String::new();
        until("the membership changes", async || {
            let output = self.ctl(arguments);
            printed = String::from_utf8_lossy(&output.stdout).into_owned();
            let refusal = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success() || refusal.contains("unhealthy cluster"), "{refusal}");
            output.status.success()
        })
        .await;
        printed
    }

    /// The last lines of all logs.
    pub fn logs(&self) -> String {
        let each = self.members.iter().filter(|member| member.directory().with_extension("log").exists());
        each.map(|member| format!("--- {}\n{}\n", member.name(), member.log_tail())).collect()
    }
}

impl Drop for ProcessCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.scratch.disable_cleanup(true);
            eprintln!("logs and data directories are kept in {}", self.scratch.path().display());
        }
    }
}

/// The status of a member.
pub async fn status(endpoint: &str) -> Result<pb::StatusResponse, Status> {
    let mut client = Client::new(endpoint);
    let response = tokio::time::timeout(WITHIN, client.maintenance.status(pb::StatusRequest {})).await;
    Ok(response.map_err(|_| Status::deadline_exceeded("status"))??.into_inner())
}

/// A client with several endpoints, which switches to the next one when a call fails.
#[derive(Clone)]
pub struct FailoverClient {
    clients: Vec<Client>,
    at: usize,
    /// The puts that have failed in a row.
    failure_count: u32,
}

impl FailoverClient {
    /// Starts with the endpoint at index `at`.
    pub fn new(endpoints: &[String], at: usize) -> FailoverClient {
        FailoverClient {
            clients: endpoints.iter().map(|endpoint| Client::new(endpoint)).collect(),
            at,
            failure_count: 0,
        }
    }

    /// Sends a put once. After an error, it is unknown whether the put was applied.
    pub async fn put(&mut self, key: String, value: String) -> Result<i64, Status> {
        let index = self.at % self.clients.len();
        let put = tokio::time::timeout(CALL_WITHIN, self.clients[index].put(key, value)).await;
        let put = put.unwrap_or_else(|_| Err(Status::deadline_exceeded("put")));
        if put.is_err() {
            self.at += 1;
            self.failure_count += 1;
        } else {
            self.failure_count = 0;
        }
        // Like the client for Go, it tries the next member at once.
        if self.failure_count > 1 {
            tokio::time::sleep(PAUSE).await;
        }
        put
    }
}
