//! Finds out why a lease has ended or a key is gone.

mod author;
mod key;
mod lock;

use std::time::Duration;

use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::{CallError, Client};
use holdfast_incident::why::{self, WhyAnswer};
use holdfast_incident::{Incident, words};
use tokio::time::Instant;

pub use self::key::explain_key;
use super::survey::{IncidentError, Survey};
use crate::exit::Exit;
use crate::read::Timeouts;

/// Parses the id of a lease, which is hexadecimal.
pub fn lease_id(text: &str) -> Result<i64, Exit> {
    parse_int(text, 16)
        .map_err(|why| Exit::arguments(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

/// An answer, and the timelines if it has needed them.
pub type Explanation = (WhyAnswer, Option<Incident>);

pub async fn explain_lease(
    client: &Client,
    timeouts: Timeouts,
    id: i64,
) -> Result<Explanation, IncidentError> {
    let survey = Survey::new(client, timeouts).await?;
    let incident = survey
        .incident_of_cluster(&TimelineRequest { leases: vec![id], ..TimelineRequest::default() })
        .await?;
    let mut answer = why::lease(&incident, id);
    let name = words::lease(id);
    match (time_to_live(client, timeouts, id).await, answer.happened_at_ms()) {
        (Ok(Some(ttl_s @ 0..)), None) => {
            return Ok((WhyAnswer::plain(format!("Lease {name} has not ended; {ttl_s} s remain.")), None));
        }
        (Ok(Some(_)), None) => {
            let sentence =
                format!("Lease {name} has run out, and the leader is about to revoke it. Ask again then.");
            return Ok((WhyAnswer::plain(sentence), None));
        }
        (Ok(Some(_)), Some(_)) => {
            answer.sentences.push("A lease with this ID has been granted again, and exists.".to_owned())
        }
        (Err(_), None) => {
            answer.sentences = vec![format!(
                "It is unknown what became of lease {name}. The timelines do not have its end, and no leader has \
                 answered whether it still exists."
            )];
        }
        (Ok(None), _) | (Err(_), Some(_)) => {}
    }
    Ok((answer, Some(incident)))
}

/// The remaining seconds of a lease; `None` if it does not exist. Errors: no leader has answered.
async fn time_to_live(client: &Client, timeouts: Timeouts, id: i64) -> Result<Option<i64>, CallError> {
    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    let response = with_leader(client, timeouts).await?.lease_time_to_live(request).await?;
    Ok((response.granted_ttl > 0).then_some(response.ttl))
}

/// A client for one request that needs a leader. Errors: the member knows none, so the request would only wait.
async fn with_leader(client: &Client, timeouts: Timeouts) -> Result<Client, CallError> {
    let client = within(client, timeouts.dial);
    match client.status(pb::StatusRequest {}).await {
        Ok(status) if status.leader == 0 => Err(CallError::Own("no leader".to_owned())),
        _ => Ok(client),
    }
}

/// A client with a timeout of its own, so that a member that does not respond cannot use up the time of later requests.
pub fn within(client: &Client, timeout: Duration) -> Client {
    client.clone().until(Instant::now() + timeout)
}
