//! The console: a page on this machine that shows a cluster, and reads it as any client does.
//!
//! `server` admits the requests of the browser. Each is a `Question`, which the module of its view answers in JSON. The
//! page is in `server/ctl/console`, where `answers.d.ts` describes the answers. Only the latest state of the members is
//! kept between questions.

mod cluster;
mod edits;
mod failure;
mod files;
mod incidents;
mod keys;
mod kubernetes;
mod lab;
mod leases;
mod past;
mod question;
mod restore;
mod server;
mod stamps;
mod text;
mod users;

use std::cell::Cell;
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;
use holdfast_client::{CallError, Client, Config};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::exit::{Exit, bad_connection};
use crate::read::Timeouts;

/// Number of requests that one question has in flight.
const REQUESTS_AT_ONCE: usize = 8;

/// The members of a lab are on this machine, and its faults should show at once.
const LAB_TIMEOUTS: Timeouts = Timeouts { dial: Duration::from_millis(500), call: Duration::from_secs(2) };

type Answer = Result<serde_json::Value, failure::ConsoleFailure>;

/// A console for one cluster and one user.
pub struct Console {
    client: Client,
    timeouts: Timeouts,
    may_write: bool,
    /// The URL of the control port, if the cluster is a lab.
    lab: Option<String>,
    members: Mutex<cluster::LatestCheck>,
    /// While the cluster has no leader, keys are read from a single member.
    is_leaderless: Cell<bool>,
}

impl Console {
    pub(crate) fn new(client: Client, timeouts: Timeouts, may_write: bool) -> Console {
        let members = Mutex::new(cluster::LatestCheck::new(client.clone(), timeouts));
        Console { client, timeouts, may_write, lab: None, members, is_leaderless: Cell::new(false) }
    }

    /// A console with buttons for the faults of a lab.
    pub async fn of_lab(
        endpoints: Vec<String>,
        control_url: String,
        may_write: bool,
    ) -> Result<Console, Exit> {
        let client = Client::connect(Config::new(endpoints)).await.map_err(bad_connection)?;
        Ok(Console { lab: Some(control_url), ..Console::new(client, LAB_TIMEOUTS, may_write) })
    }

    /// Serves the page on a task of the current `LocalSet`. Returns its secret URL. Port 0 selects a free one.
    pub async fn serve(self, port: u16) -> Result<String, Exit> {
        let started = server::start(self, port).await;
        started.map_err(|error| Exit::error(format!("cannot listen on 127.0.0.1:{port}: {error}")))
    }

    /// The client with a new deadline.
    fn client(&self) -> Client {
        self.client.clone().until(Instant::now() + self.timeouts.call)
    }

    fn key_request(&self, key: &[u8]) -> pb::RangeRequest {
        pb::RangeRequest {
            key: key.to_vec().into(),
            serializable: self.is_leaderless.get(),
            ..Default::default()
        }
    }

    /// A request for the keys with a prefix, from `start` on.
    fn prefix_request(&self, prefix: &[u8], start: &[u8]) -> pb::RangeRequest {
        let (first, range_end) = prefix_range(prefix.to_vec());
        pb::RangeRequest { range_end: range_end.into(), ..self.key_request(start.max(&first)) }
    }

    /// The current revision. Errors: the user may not read the first key with this prefix.
    async fn revision(&self, prefix: &[u8]) -> Result<i64, CallError> {
        let (first, _) = prefix_range(prefix.to_vec());
        let response =
            self.client().range(pb::RangeRequest { count_only: true, ..self.key_request(&first) }).await?;
        Ok(response.header.unwrap_or_default().revision)
    }
}
