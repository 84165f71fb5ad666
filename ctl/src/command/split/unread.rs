//! The endpoints that the user has named, and that cannot be read. Each may belong to a side of its own.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_client::{CallError, Client, ConnectError};
use holdfast_incident::words::printable;
use tokio::time::timeout;

use crate::cli::globals::Timeouts;
use crate::command::cluster::Observer;
use crate::command::cluster::split::{Side, has_password};
use crate::exit::{Code, Exit};
use crate::go::json::Object;
use crate::probe::{Probe, ProbeError};

const LOGIN_ADVICE: &str = "a login with a password needs a leader; for a side without one, use a certificate of \
                            root, or its data directories with holdfastutl";

pub struct Unread {
    endpoint: String,
    reason: String,
}

impl Unread {
    /// `None`: the endpoint was only found in a list of members.
    async fn explain(probe: Probe, client: &Client, within: Duration) -> Option<Unread> {
        let Probe { endpoint, status, clock, .. } = probe;
        let error = status.err().filter(|_| client.config().endpoints.contains(&endpoint))?;
        let mut reason = error.to_string();

        // The error of a server that runs is about the token of another side, and hides why its own login has failed.
        let is_running = clock.is_some() || matches!(error, ProbeError::Call(_));
        if is_running && has_password(client) {
            match timeout(within, Client::connect(client.config().at(&endpoint))).await {
                Ok(Ok(_)) => {}
                Ok(Err(ConnectError::Login(CallError::TimedOut))) | Err(_) => {
                    reason = format!("the login has timed out ({LOGIN_ADVICE})");
                }
                Ok(Err(refusal)) => reason = refusal.to_string(),
            }
        }
        Some(Unread { endpoint, reason })
    }

    /// The endpoint with the reason.
    pub fn describe(&self) -> String {
        printable(&format!("{}: {}", self.endpoint, self.reason))
    }

    pub fn json(&self) -> Object {
        Object::new().text("endpoint", &self.endpoint).text("reason", &self.reason)
    }
}

/// The histories of the endpoints, and the named endpoints whose history is unknown.
/// Errors: no endpoint lists the members.
pub async fn histories(client: &Client, timeouts: Timeouts) -> Result<(Vec<Side>, Vec<Unread>), Exit> {
    let (sides, silent) = Observer::new(client.clone(), timeouts).histories().await?;
    let each = silent.into_iter().map(|probe| Unread::explain(probe, client, timeouts.dial));
    Ok((sides, join_all(each).await.into_iter().flatten().collect()))
}

/// The end of an error that these endpoints may have caused. It is empty if there are none.
pub fn as_cause(unread: &[Unread]) -> String {
    unread.iter().flat_map(|it| ["; cannot read ".to_owned(), it.describe()]).collect()
}

/// Adds advice to the error of a new client whose login has timed out.
pub fn with_login_advice(exit: Exit) -> Exit {
    if exit == Exit::new(Code::BadConnection, CallError::TimedOut) {
        return Exit::new(Code::BadConnection, format!("{} ({LOGIN_ADVICE})", CallError::TimedOut));
    }
    exit
}
