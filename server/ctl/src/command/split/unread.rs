//! The endpoints that the user has named, and that cannot be read. Each may belong to a side of its own.

use holdfast_client::{CallError, Client};
use holdfast_incident::words::printable;

use crate::cluster::probe::{Probe, ProbeError};
use crate::exit::{Exit, ExitKind};
use crate::go::json::Object;
use crate::read::Timeouts;
use crate::read::observer::ClusterReader;
use crate::read::side::ConnectedSide;

const LOGIN_ADVICE: &str =
    "for a side without a leader, use a certificate of root, or its data directories with holdfastutl";

pub struct UnreadEndpoint {
    endpoint: String,
    reason: String,
}

impl UnreadEndpoint {
    /// `None`: the endpoint was only found in a list of members.
    fn of(probe: Probe, given: &[String]) -> Option<UnreadEndpoint> {
        let Probe { endpoint, status, .. } = probe;
        let reason = match status.err().filter(|_| given.contains(&endpoint))? {
            error @ ProbeError::NoLeaderForLogin => format!("{error} ({LOGIN_ADVICE})"),
            error => error.to_string(),
        };
        Some(UnreadEndpoint { endpoint, reason })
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
pub async fn histories(
    client: &Client,
    timeouts: Timeouts,
) -> Result<(Vec<ConnectedSide>, Vec<UnreadEndpoint>), Exit> {
    let (sides, silent) = ClusterReader::new(client.clone(), timeouts).histories().await?;
    let given = &client.config().endpoints;
    Ok((sides, silent.into_iter().filter_map(|probe| UnreadEndpoint::of(probe, given)).collect()))
}

/// The end of an error that these endpoints may have caused. It is empty if there are none.
pub fn as_cause(unread: &[UnreadEndpoint]) -> String {
    unread.iter().flat_map(|it| ["; cannot read ".to_owned(), it.describe()]).collect()
}

/// Adds advice to the error of a new client whose login has timed out.
pub fn with_login_advice(exit: Exit) -> Exit {
    if exit == Exit::new(ExitKind::BadConnection, CallError::TimedOut) {
        let text =
            format!("{} (a login with a password needs a leader; {LOGIN_ADVICE})", CallError::TimedOut);
        return Exit::new(ExitKind::BadConnection, text);
    }
    exit
}
