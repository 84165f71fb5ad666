//! `why`: explains a lost leader, an ended lease or a missing key from the timelines of all members. Only Holdfast
//! supports it.

use chrono::Utc;
use holdfast_core::boundary::EventKind;
use holdfast_incident::event::shortened;
use holdfast_incident::why::{self, Answer};
use holdfast_incident::{Event, Incident, words};
use holdfast_net::go::number::parse_int;
use holdfast_net::go::quote::quoted;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::holdfast::v1::TimelineRequest;

use super::history;
use super::journal::parse_time;
use crate::cli::globals::Timeouts;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::client::Client;
use crate::exit::{CommandResult, Exit};
use crate::survey::Survey;

const BEFORE: Flag<String> =
    Flag::text("before", "", "explain the last loss before this time, in RFC 3339 or relative as in -10m");

pub static SPEC: Spec = Spec::holder(
    "why <subcommand>",
    "Explains why the leader was lost, a lease has ended, or a key is gone",
    &[&LEADER, &LEASE, &KEY],
)
.extension()
.long(
    "Explains why the leader was lost, a lease has ended, or a key is gone.

The answer comes from the timelines of all members that respond, and says what is unknown without the others.
Only Holdfast servers have a timeline. With authentication, these commands need the role root.",
)
.group(Group::ClusterMaintenance);

static LEADER: Spec =
    Spec::leaf("leader", "Explains the latest loss of the leader", |parsed| Box::pin(leader(parsed)))
        .flags(&[BEFORE.spec]);

static LEASE: Spec =
    Spec::leaf("lease <leaseID>", "Explains why a lease has ended", |parsed| Box::pin(lease(parsed)));

static KEY: Spec = Spec::leaf("key <key>", "Explains why a key is gone", |parsed| Box::pin(key(parsed)));

async fn leader(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.texts().is_empty() {
        return Err(Exit::arguments("why leader command accepts no arguments"));
    }
    let before_ms = match parsed.get(BEFORE).as_str() {
        "" => i64::MAX,
        text => parse_time(text, Utc::now()).map_err(Exit::arguments)?,
    };
    let (client, printer) = parsed.connect_bounded().await?;
    let incident =
        Survey::new(&client, Timeouts::of(parsed)).await?.incident(&TimelineRequest::default()).await?;
    printer.print(&why::leader(&incident, before_ms))
}

/// Parses the id of a lease, which is hexadecimal.
pub fn lease_id(text: &str) -> Result<i64, Exit> {
    parse_int(text, 16)
        .map_err(|why| Exit::arguments(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

async fn lease(parsed: &ParsedArgs) -> CommandResult {
    let [id] = &parsed.texts()[..] else { return Err(Exit::arguments("why lease command needs 1 argument")) };
    let id = lease_id(id)?;
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&explain_lease(&client, Timeouts::of(parsed), id).await?.0)
}

/// An answer, and the timelines if it has needed them.
pub(crate) type Explanation = (Answer, Option<Incident>);

pub(crate) async fn explain_lease(client: &Client, timeouts: Timeouts, id: i64) -> Result<Explanation, Exit> {
    let survey = Survey::new(client, timeouts).await?;
    let incident =
        survey.incident(&TimelineRequest { leases: vec![id], ..TimelineRequest::default() }).await?;
    let answer = why::lease(&incident, id);
    if answer.happened_at_ms().is_none()
        && let Some(ttl_s) = time_to_live(client, id).await
    {
        let name = words::lease(id);
        let sentence = match ttl_s {
            0.. => format!("Lease {name} has not ended; {ttl_s} s remain."),
            _ => format!("Lease {name} has run out, and the leader is about to revoke it. Ask again then."),
        };
        return Ok((Answer::plain(sentence), None));
    }
    Ok((answer, Some(incident)))
}

/// The remaining seconds of a lease; `None` if it does not exist, or the cluster has no leader to ask.
async fn time_to_live(client: &Client, id: i64) -> Option<i64> {
    let response = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await;
    response.ok().filter(|response| response.granted_ttl > 0).map(|response| response.ttl)
}

async fn key(parsed: &ParsedArgs) -> CommandResult {
    let [key] = &parsed.words()[..] else { return Err(Exit::arguments("why key command needs 1 argument")) };
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&explain_key(&client, Timeouts::of(parsed), key).await?.0)
}

pub(crate) async fn explain_key(
    client: &Client,
    timeouts: Timeouts,
    key: &[u8],
) -> Result<Explanation, Exit> {
    // A serializable read needs no leader.
    let range =
        pb::RangeRequest { key: key.to_vec().into(), serializable: true, ..pb::RangeRequest::default() };
    let history = client.bounded(history::read_latest(client, range, 2)).await??;
    let name = quoted(key);
    let (last, earlier) = match history.events.split_last() {
        Some((last, earlier)) => (Some(last), earlier),
        None => (None, &[][..]),
    };
    if let Some(put) = last.filter(|last| last.kind == EventKind::Put) {
        let sentence =
            format!("The key {name} exists. It was last written at revision {}.", put.kv.mod_revision);
        return Ok((Answer::plain(sentence), None));
    }
    let revision = last.map(|delete| delete.kv.mod_revision);
    let lease = earlier.last().map(|put| put.kv.lease.0);
    let request = TimelineRequest {
        leases: lease.into_iter().collect(),
        key: key.to_vec().into(),
        ..Default::default()
    };
    let incident = Survey::new(client, timeouts).await?.incident(&request).await?;
    let answer = match (ended_lease(&incident, key, revision), revision) {
        (Some(id), _) => {
            let mut answer = why::lease(&incident, id);
            answer.sentences.insert(
                0,
                match revision {
                    Some(_) => format!("The key {name} was deleted because its lease has ended."),
                    None => format!(
                        "The history of the key {name} is compacted. It was once deleted with a lease."
                    ),
                },
            );
            answer
        }
        (None, Some(revision)) => deleted_without_lease(client, &incident, &name, revision, lease).await,
        (None, None) if history.compact_revision == 0 => {
            Answer::plain(format!("The key {name} has never existed."))
        }
        (None, None) => Answer::plain(format!(
            "It is unknown whether the key {name} has existed: it has not since revision {}, and what came before is \
             compacted.",
            history.compact_revision
        )),
    };
    Ok((answer, Some(incident)))
}

/// The lease whose end has deleted a key at `revision`. If that is unknown, the latest lease that had the key at its end.
fn ended_lease(incident: &Incident, key: &[u8], revision: Option<i64>) -> Option<i64> {
    let key = shortened(key);
    let ends = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::LeaseEnded(end) => Some(end),
        _ => None,
    });
    let matching =
        ends.filter(|end| revision.map_or_else(|| end.keys.contains(&key), |it| it == end.revision));
    matching.max_by_key(|end| end.revision).map(|end| end.lease)
}

/// The answer for a deletion that no timeline attributes to a lease. `lease`: that of the key before it, if it is known.
async fn deleted_without_lease(
    client: &Client,
    incident: &Incident,
    name: &str,
    revision: i64,
    lease: Option<i64>,
) -> Answer {
    let times =
        client.timeline(&TimelineRequest { revisions: vec![revision], ..TimelineRequest::default() }).await;
    let at_ms =
        times.ok().and_then(|times| times.revision_unix_ms.first().copied()).filter(|at_ms| *at_ms > 0);
    let at = at_ms.map_or(String::new(), |at_ms| format!(", by {}", words::date_and_time(at_ms)));
    let deleted = format!("The key {name} was deleted at revision {revision}{at}.");
    let has_outlived = match lease {
        Some(0) => true,
        Some(id) => ended_later(incident, id, revision) || time_to_live(client, id).await.is_some(),
        None => false,
    };
    if has_outlived {
        return Answer::plain(format!("{deleted} A client has requested that; no lease has caused it."));
    }
    let mut answer = Answer::plain(format!(
        "{deleted} It is unknown whether a client or the end of a lease has caused that."
    ));
    answer.gaps = why::gaps(incident, at_ms.unwrap_or(0), true);
    answer
}

/// Whether the timelines show that a lease has not ended at `revision`.
fn ended_later(incident: &Incident, id: i64, revision: i64) -> bool {
    let is_other_end = |event: &Event| matches!(event, Event::LeaseEnded(end) if end.lease == id && end.revision != revision);
    incident.entries().any(|(_, entry)| is_other_end(&entry.event))
}
