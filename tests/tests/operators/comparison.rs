//! A cluster of etcd and one of Holdfast, which receive the same requests.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use holdfast_tests::cluster::{ProcessCluster, STEADY, status};
use holdfast_tests::http;
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::{WITHIN, until};
use serde_json::Value;

use super::allowed::Allowed;
use super::observed::{Counts, Names, changes, differing, lines, samples};

/// Members by their role at the start.
pub const LEADER: usize = 0;
pub const FOLLOWER: usize = 1;
pub const THIRD: usize = 2;
const NAMES: [&str; 3] = ["<leader>", "<follower>", "<third>"];

/// All passwords contain this text.
pub const PASSWORD: &str = "sesame";

const FLAGS: [&str; 2] = ["--unsafe-no-fsync", "--bcrypt-cost=4"];

/// One of the two clusters.
pub struct Side {
    pub cluster: ProcessCluster,
    /// By role, followed by those of added members.
    pub ids: Vec<u64>,
    names: Names,
    /// The samples of each member when its cluster, or its latest run, had started.
    first_samples: Vec<Counts>,
    /// The token of the next requests.
    pub token: Option<String>,
    secrets: Vec<String>,
}

/// etcd is the first side.
pub struct Comparison {
    pub sides: Vec<Side>,
    /// The members that are compared.
    pub members: Vec<usize>,
    allowed: Allowed,
}

impl Side {
    async fn start(program: Program) -> Side {
        // With the strict check, it would depend on timing how often a membership change is refused.
        let flags = [STEADY, &FLAGS, &["--strict-reconfig-check=false"]].concat();
        let memory = Path::new("/dev/shm");
        let parent = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
        let mut cluster = ProcessCluster::prepare(&parent, program, Schemes::PLAIN, 3, &flags);
        let started = tokio::task::spawn_blocking(move || {
            cluster.start_all();
            cluster
        });
        let mut cluster = started.await.expect("the cluster starts");
        let leader = cluster.leader().await;
        cluster.members.swap(LEADER, leader);
        let (ids, names, first_samples, secrets) = Default::default();
        let mut side = Side { cluster, ids, names, first_samples, token: None, secrets };
        for (member, name) in NAMES.into_iter().enumerate() {
            let status = status(&side.member(member).endpoint()).await.expect("the member runs");
            side.add_id(status.header.expect("a header").member_id, name);
        }
        for member in [LEADER, FOLLOWER, THIRD] {
            let mut samples = side.settled_samples(member).await;
            // A proposal of the start may still be pending, so this gauge is compared by its value.
            samples.insert("etcd_server_proposals_pending".to_owned(), 0.0);
            side.first_samples.push(samples);
        }
        side
    }

    pub fn member(&self, member: usize) -> &Server {
        &self.cluster.members[member]
    }

    pub fn add_id(&mut self, id: u64, name: &'static str) {
        self.ids.push(id);
        self.names.0.push((format!("{id:x}"), name));
    }

    /// The samples of a member that has started, after it has applied what the other members wrote at their start.
    async fn settled_samples(&self, member: usize) -> Counts {
        self.catch_up(member).await;
        samples(self.member(member)).await
    }

    /// Waits until a member has applied all committed entries. A read does that even if it is then denied.
    pub async fn catch_up(&self, member: usize) {
        self.call(member, "kv/range", r#"{"key":"AA=="}"#).await;
    }

    /// Stops a member with SIGTERM, and starts it with the strict check of membership changes.
    pub async fn restart(&mut self, member: usize) {
        let server = &mut self.cluster.members[member];
        server.terminate();
        server.set_flags(&[STEADY, &FLAGS].concat());
        server.spawn();
        server.wait_ready();
        self.first_samples[member] = self.settled_samples(member).await;
    }

    /// Sends a request to the JSON gateway of a member. `$0` in the body stands for the first of `ids`, and so on.
    pub async fn call(&self, member: usize, path: &str, body: &str) -> Value {
        let with_id =
            |body: String, (at, id): (usize, &u64)| body.replace(&format!("${at}"), &id.to_string());
        let body = self.ids.iter().enumerate().fold(body.to_owned(), with_id);
        let headers: Vec<_> = self.token.iter().map(|token| ("authorization", token.as_str())).collect();
        let port = self.member(member).client_port;
        let text = http::send(port, "POST", &format!("/v3/{path}"), &headers, &body).await.text().await;
        // Of a stream, only the last message counts.
        let last = text.lines().last().unwrap_or_default();
        serde_json::from_str(last).unwrap_or_else(|error| panic!("{path}: {error}: {text}"))
    }

    pub async fn until_sample(&self, member: usize, sample: &str, value: f64) {
        let has_value = async || samples(self.member(member)).await.get(sample) == Some(&value);
        until(&format!("{sample} is {value}"), has_value).await;
    }
}

impl Comparison {
    pub async fn start(programs: [Program; 2]) -> Comparison {
        let sides = join_all(programs.map(Side::start)).await;
        let comparison =
            Comparison { sides, members: vec![LEADER, FOLLOWER, THIRD], allowed: Allowed::read() };
        comparison.expect_equal("the start").await;
        comparison
    }

    /// Sends a request that must succeed to both clusters, and compares them.
    pub async fn accept(&self, member: usize, path: &str, body: &str) {
        self.refuse(member, path, body, "").await;
    }

    /// Sends a request to both clusters, whose error must contain `error`, and compares them.
    pub async fn refuse(&self, member: usize, path: &str, body: &str, error: &str) {
        for side in &self.sides {
            let response = side.call(member, path, body).await;
            let message = response["message"].as_str().unwrap_or_default();
            assert!(
                message.contains(error) && message.is_empty() == error.is_empty(),
                "{path} {body}: {response}"
            );
        }
        self.expect_equal(&format!("{path} {body}")).await;
    }

    /// Logs in as a user, whose token the next requests have.
    pub async fn log_in(&mut self, member: usize, user: &str) {
        for side in &mut self.sides {
            side.token = None;
            let body = format!(r#"{{"name":"{user}","password":"{PASSWORD}"}}"#);
            let response = side.call(member, "auth/authenticate", &body).await;
            // etcd may refuse the token on a member that has not applied the login yet.
            for member in [LEADER, FOLLOWER, THIRD] {
                side.catch_up(member).await;
            }
            side.token = Some(response["token"].as_str().expect("a token").to_owned());
            side.secrets.extend(side.token.clone());
        }
        self.expect_equal(&format!("the login of {user}")).await;
    }

    pub fn set_token(&mut self, token: Option<&str>) {
        for side in &mut self.sides {
            side.token = token.map(str::to_owned);
            side.secrets.extend(side.token.clone());
        }
    }

    /// Waits until the lines and the samples since the start are equal. Members apply an entry at different times, and
    /// what is still missing on both sides is compared after the next step.
    pub async fn expect_equal(&self, step: &str) {
        let started = Instant::now();
        loop {
            let differences = self.differences().await;
            if differences.is_empty() {
                return;
            }
            assert!(
                started.elapsed() < WITHIN,
                "After {step}, docs/reference/metrics.md does not list these differences:\n{}",
                differences.join("\n")
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn differences(&self) -> Vec<String> {
        let mut differences = Vec::new();
        for &member in &self.members {
            let mut observed = Vec::new();
            for (side, ignored_lines) in self.sides.iter().zip(&self.allowed.lines) {
                let server = side.member(member);
                let mut counts = lines(server, &side.names, ignored_lines);
                if server.is_running() {
                    let now = samples(server).await;
                    counts.extend(changes(
                        &side.first_samples[member],
                        &now,
                        &side.names,
                        &self.allowed.samples,
                    ));
                }
                observed.push(counts);
            }
            let name = NAMES[member];
            let describe = |(item, etcd, ours)| format!("{name} {item}: etcd {etcd}, Holdfast {ours}");
            differences.extend(differing(&observed[0], &observed[1]).map(describe));
        }
        differences
    }

    pub fn assert_no_secret_is_logged(&self) {
        let ours = &self.sides[1];
        // The last two are the beginning of a hash of bcrypt, as text and in Base64.
        let secrets = ours.secrets.iter().map(String::as_str).chain([PASSWORD, "$04$", "JDJhJDA0"]);
        for secret in secrets {
            assert!(ours.cluster.members.iter().all(|member| !member.log().contains(secret)), "{secret}");
        }
    }
}
