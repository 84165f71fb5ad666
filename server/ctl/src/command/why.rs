//! `why`: explains a lost leader, an ended lease or a missing key from the timelines of all members. Only Holdfast
//! supports it.

mod author;
mod key;
mod lock;

use std::time::Duration;

use chrono::Utc;
use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::{CallError, Client};
use holdfast_incident::why::{self, Answer};
use holdfast_incident::{Incident, words};
pub(crate) use key::explain_key;
use tokio::join;
use tokio::time::Instant;

use super::journal::parse_time;
use crate::cli::globals::Timeouts;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::cluster::split::warning;
use crate::exit::{CommandResult, Exit};
use crate::output::print_error_line;
use crate::read::survey::{IncidentError, Survey, split_sides};

const BEFORE: Flag<String> =
    Flag::text("before", "", "explain the last loss before this time, in RFC 3339 or relative as in -10m");

pub static SPEC: Spec = Spec::holder(
    "why <subcommand>",
    "Explains why the leader was lost, a lease has ended, a key is gone, or the cluster has split",
    &[&LEADER, &LEASE, &KEY, &super::split::WHY],
)
.extension()
.long(
    "Explains why the leader was lost, a lease has ended, a key is gone, or the cluster has split.

The answer comes from the timelines of all members that respond, and says what is unknown without the others.
Only Holdfast servers have a timeline. With authentication, these commands need the role root.
`why key` also names the author of the last change, for which it needs no timeline.",
)
.group(Group::ClusterMaintenance);

static LEADER: Spec =
    Spec::leaf("leader", "Explains the latest loss of the leader", |parsed| Box::pin(leader(parsed)))
        .flags(&[BEFORE.spec]);

static LEASE: Spec =
    Spec::leaf("lease <leaseID>", "Explains why a lease has ended", |parsed| Box::pin(lease(parsed)));

static KEY: Spec =
    Spec::leaf("key <key>", "Explains why a key was deleted, or a lock with this name was lost", |parsed| {
        Box::pin(key(parsed))
    });

async fn leader(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.texts().is_empty() {
        return Err(Exit::arguments("why leader command accepts no arguments"));
    }
    let before_ms = match parsed.get(BEFORE).as_str() {
        "" => i64::MAX,
        text => parse_time(text, Utc::now()).map_err(Exit::arguments)?,
    };
    print_answer(parsed, async |client, timeouts| {
        let survey = Survey::new(client, timeouts).await?;
        Ok(why::leader(&survey.incident_of_cluster(&TimelineRequest::default()).await?, before_ms))
    })
    .await
}

/// Prints an answer about one history. If the endpoints belong to several, a warning says which one that is.
async fn print_answer(
    parsed: &ParsedArgs,
    explain: impl AsyncFn(&Client, Timeouts) -> Result<Answer, IncidentError>,
) -> CommandResult {
    let (client, printer) = parsed.connect_bounded().await?;
    let timeouts = Timeouts::of(parsed);
    let (sides, answer) = join!(split_sides(&client, timeouts), explain(&client, timeouts));
    let Some(mut sides) = sides else { return printer.print(&answer?) };

    sides.sort_by_key(|side| !side.is_given());
    print_error_line(&warning(&sides, "This answer is about the first."));
    if !sides[1].is_given() {
        return printer.print(&answer?);
    }

    // The requests for that answer have gone to any side.
    let client = within(&sides[0].connect(&client).await?, timeouts.call);
    printer.print(&explain(&client, timeouts).await?)
}

/// Parses the id of a lease, which is hexadecimal.
pub fn lease_id(text: &str) -> Result<i64, Exit> {
    parse_int(text, 16)
        .map_err(|why| Exit::arguments(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

async fn lease(parsed: &ParsedArgs) -> CommandResult {
    let [id] = &parsed.texts()[..] else { return Err(Exit::arguments("why lease command needs 1 argument")) };
    let id = lease_id(id)?;
    print_answer(parsed, async |client, timeouts| Ok(explain_lease(client, timeouts, id).await?.0)).await
}

/// An answer, and the timelines if it has needed them.
pub(crate) type Explanation = (Answer, Option<Incident>);

pub(crate) async fn explain_lease(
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
            return Ok((Answer::plain(format!("Lease {name} has not ended; {ttl_s} s remain.")), None));
        }
        (Ok(Some(_)), None) => {
            let sentence =
                format!("Lease {name} has run out, and the leader is about to revoke it. Ask again then.");
            return Ok((Answer::plain(sentence), None));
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
fn within(client: &Client, timeout: Duration) -> Client {
    client.clone().until(Instant::now() + timeout)
}

async fn key(parsed: &ParsedArgs) -> CommandResult {
    let [key] = &parsed.words()[..] else { return Err(Exit::arguments("why key command needs 1 argument")) };
    print_answer(parsed, async |client, timeouts| Ok(explain_key(client, timeouts, key).await?.0)).await
}
