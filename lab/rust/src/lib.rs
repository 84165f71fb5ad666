//! An etcd cluster for each test, with faults on demand and a clock that can be turned.
//!
//! ```no_run
//! let etcd = holdfast_lab::Cluster::start()?;
//! println!("connect to {:?}", etcd.endpoints());
//! etcd.kill("leader")?;
//! # Ok::<(), holdfast_lab::Error>(())
//! ```
//!
//! The crate runs the program `holdfast`, from the variable `HOLDFAST` or the `PATH`. If `HOLDFAST_LAB` is set, it uses
//! that lab instead. All methods block, so the clients of an async test need a runtime with worker threads.

mod actions;

use std::io::{self, BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

/// A running cluster. It ends when it is dropped, and prints its report then, which `cargo test` shows if the test
/// fails.
///
/// A member is named `n1`, `n2` and so on, `leader` or `follower`. Each action returns what has happened.
#[derive(Debug)]
pub struct Cluster {
    url: String,
    endpoints: Vec<String>,
    owner: Owner,
}

#[derive(Debug)]
enum Owner {
    /// It ends when its standard input is closed, also if this process is killed.
    Process(Child),
    Lab,
    /// The cluster is that of `holdfast lab run SCENARIO`, and all tests share it.
    Scenario,
}

/// A member of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// `n1`, `n2` and so on.
    pub name: String,
    /// The URL for clients.
    pub endpoint: String,
}

/// Why a cluster does not start, or cannot do something.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The program cannot be run.
    #[error("cannot run {0}: {1}; install Holdfast, or set HOLDFAST to the path of the program")]
    Program(PathBuf, #[source] io::Error),
    /// The program has ended with this output.
    #[error("the lab did not start:\n{0}")]
    Start(String),
    /// No lab responds at this URL.
    #[error("the lab at {0} has ended; start a new one, and unset HOLDFAST_LAB if it is outdated")]
    Ended(String, #[source] Box<dyn std::error::Error + Send + Sync>),
    /// The action is misspelt or impossible.
    #[error("{0}")]
    Refused(String),
}

/// A test that returns an error prints this form, so it has the remedy too.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl Cluster {
    /// Starts an empty cluster of three members.
    pub fn start() -> Result<Cluster, Error> {
        Cluster::start_with(3, &[])
    }

    /// Starts an empty cluster of 1, 3 or 5 members, with flags of the server.
    pub fn start_with(members: usize, flags: &[&str]) -> Result<Cluster, Error> {
        let url = std::env::var("HOLDFAST_LAB").unwrap_or_default();
        if url.is_empty() || !flags.is_empty() {
            return Cluster::spawn(members, flags);
        }
        let state = call(&url, "/", None)?;
        if state["scenario"] != "" {
            return Ok(Cluster::new(&url, &text(&state["endpoints"]), Owner::Scenario));
        }
        let created = call(&url, "/new", Some(&json!({ "members": members }).to_string()))?;
        Ok(Cluster::new(&text(&created["lab"]), &text(&created["endpoints"]), Owner::Lab))
    }

    fn new(url: &str, endpoints: &str, owner: Owner) -> Cluster {
        Cluster { url: url.to_owned(), endpoints: endpoints.split(',').map(str::to_owned).collect(), owner }
    }

    fn spawn(members: usize, flags: &[&str]) -> Result<Cluster, Error> {
        let program =
            std::env::var_os("HOLDFAST").filter(|path| !path.is_empty()).unwrap_or("holdfast".into());
        let failed = |error| Error::Program(program.clone().into(), error);
        let (reader, writer) = io::pipe().map_err(failed)?;
        let mut process = Command::new(&program)
            .args(["lab", "start", "--until-eof", &format!("--members={members}"), "--"])
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(writer.try_clone().map_err(failed)?)
            .stderr(writer)
            .spawn()
            .map_err(failed)?;
        let mut output: Vec<String> = Vec::new();
        for line in BufReader::new(reader).lines().map_while(Result::ok) {
            if let Some(url) = line.strip_prefix("export HOLDFAST_LAB=") {
                let endpoints = output.iter().find_map(|line| line.strip_prefix("export ETCDCTL_ENDPOINTS="));
                return Ok(Cluster::new(url, endpoints.unwrap_or_default(), Owner::Process(process)));
            }
            output.push(line);
        }
        process.wait().map_err(failed)?;
        Err(Error::Start(output.join("\n")))
    }

    /// The client URLs of all members.
    pub fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    /// Finds a member. For `leader` and `follower`, this waits for the end of an election.
    pub fn member(&self, member: &str) -> Result<Member, Error> {
        let found = call(&self.url, "/member", Some(member))?;
        Ok(Member { name: text(&found["name"]), endpoint: text(&found["endpoint"]) })
    }

    /// The faults, elections and requests so far.
    pub fn report(&self) -> Result<String, Error> {
        Ok(text(&call(&self.url, "/report", None)?["report"]))
    }

    /// Performs any action of `holdfast lab do`, such as `cut n1 n2`.
    pub fn act(&self, words: &str) -> Result<String, Error> {
        Ok(text(&call(&self.url, "/do", Some(words))?["done"]))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // An error means that the cluster has ended already.
        if let Ok(report) = self.report() {
            println!("What has happened in the lab:\n{report}");
        }
        match &mut self.owner {
            Owner::Process(process) => drop(process.kill().and_then(|()| process.wait())),
            Owner::Lab => drop(self.act("end")),
            Owner::Scenario => {}
        }
    }
}

fn call(url: &str, path: &str, body: Option<&str>) -> Result<Value, Error> {
    let request = match body {
        Some(body) => minreq::post(format!("{url}{path}")).with_body(body),
        None => minreq::get(format!("{url}{path}")),
    };
    let response = request.send().map_err(|error| Error::Ended(url.to_owned(), error.into()))?;
    let fields: Value = serde_json::from_slice(response.as_bytes())
        .map_err(|error| Error::Ended(url.to_owned(), error.into()))?;
    match fields["error"].as_str() {
        Some(error) => Err(Error::Refused(error.to_owned())),
        None => Ok(fields),
    }
}

fn text(field: &Value) -> String {
    field.as_str().unwrap_or_default().to_owned()
}
