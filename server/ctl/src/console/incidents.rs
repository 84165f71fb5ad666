//! The timelines of the members, and the answers of `why`.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chrono::Utc;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::CallError;
use holdfast_incident::{Event, Incident, page, why, words};
use serde_json::{Value, json};
use tonic::Code;

use super::failure::ConsoleFailure;
use super::{Answer, Console};
use crate::read::survey::{IncidentError, Survey};
use crate::read::why::{explain_key, explain_lease, lease_id};
use crate::time::parse_time;

/// Number of entries of the timelines, and of expired leases, that are listed.
const ENTRIES_MAX: usize = 200;
const EXPIRIES_MAX: usize = 20;
/// Number of expired leases after which a member stops, as `SELECTED_MAX` in server/member/src/journal/timeline.rs.
const SELECTED_LEASES_MAX: usize = 10_000;

/// The timelines with the leases that have expired since a time, and that time.
async fn read(console: &Console, since: &str) -> Result<(Incident, i64), ConsoleFailure> {
    let since_ms = parse_time(since, Utc::now()).map_err(|error| ConsoleFailure::new(error.to_string()))?;
    let request = TimelineRequest {
        expired_since_unix_ms: since_ms,
        expired_until_unix_ms: i64::MAX,
        ..Default::default()
    };
    let incident =
        Survey::new(&console.client(), console.timeouts).await?.incident_of_cluster(&request).await;
    Ok((advised(console, incident).await?, since_ms))
}

/// Distinguishes a server that keeps no timeline from members that do not respond.
async fn advised<T>(console: &Console, result: Result<T, IncidentError>) -> Result<T, ConsoleFailure> {
    let error = match result {
        Ok(found) => return Ok(found),
        Err(IncidentError::Call(error)) => return Err(ConsoleFailure::of_history(error)),
        Err(error @ IncidentError::NoTimeline(_)) => error.to_string(),
    };
    Err(match console.client().timeline(&TimelineRequest::default()).await {
        Err(CallError::Status { code: Code::Unimplemented, .. }) => ConsoleFailure::limit(
            error,
            "Only Holdfast keeps a timeline of elections, faults and expired leases.",
        ),
        Err(CallError::Status { code: Code::FailedPrecondition, .. }) => {
            ConsoleFailure::limit(error, "A member without a journal keeps no timeline.")
        }
        _ => ConsoleFailure::new(error),
    })
}

/// What the timelines lack since a time.
fn gaps(incident: &Incident, since_ms: i64) -> Vec<String> {
    let names = incident.names();
    let cut = incident.timelines.iter().filter(|timeline| {
        let leases: BTreeSet<i64> = timeline.entries.iter().filter_map(|entry| entry.event.lease()).collect();
        leases.len() >= SELECTED_LEASES_MAX
    });
    let cut = cut.map(|timeline| {
        format!(
            "{} has returned only its latest expired leases, and may know more.",
            names.of(timeline.member)
        )
    });
    why::gaps(incident, since_ms, true).into_iter().chain(cut).collect()
}

/// The latest entries of all members before a time, and why the leader was last lost before it.
pub async fn timeline(console: &Console, since: &str, before_ms: Option<i64>) -> Answer {
    let (incident, since_ms) = read(console, since).await?;
    let before_ms = before_ms.unwrap_or(i64::MAX);
    let names = incident.names();
    let all = incident.merged(since_ms, before_ms);
    // The next page begins in an earlier millisecond, so this one has all entries of its first.
    let first_ms = all.get(all.len().saturating_sub(ENTRIES_MAX)).map_or(0, |(_, entry)| entry.at_ms);
    let entries = all.iter().rev().take_while(|(_, entry)| entry.at_ms >= first_ms).map(|(member, entry)| {
        let text = words::event(&names, *member, &entry.event);
        json!({ "at": entry.at_ms, "text": text, "lease": entry.event.lease().map(words::lease) })
    });
    Ok(json!({
        "leader": explanation(&why::leader(&incident, before_ms), Some(&incident)),
        "count": all.len(),
        "gaps": gaps(&incident, since_ms),
        "entries": Value::from_iter(entries),
    }))
}

/// The latest leases that have expired within an hour.
pub async fn expiries(console: &Console) -> Answer {
    let (incident, since_ms) = read(console, "-1h").await?;
    // An id can be granted again, but each end has a log entry of its own.
    let mut listed = BTreeSet::new();
    let entries = incident.merged(since_ms, i64::MAX).into_iter().rev();
    let expiries = entries.filter_map(|(_, entry)| match &entry.event {
        Event::LeaseEnded(end) if end.has_expired && listed.insert(end.index) => {
            Some(json!({ "at": entry.at_ms, "lease": words::lease(end.lease), "keys": words::keys(end) }))
        }
        _ => None,
    });
    let mut expiries: Vec<Value> = expiries.collect();
    let count = expiries.len();
    expiries.truncate(EXPIRIES_MAX);
    Ok(json!({ "expiries": expiries, "count": count, "gaps": gaps(&incident, since_ms) }))
}

pub async fn why_lease(console: &Console, id: &str) -> Answer {
    let explained = explain_lease(&console.client(), console.timeouts, lease_id(id.trim())?).await;
    let (answer, incident) = advised(console, explained).await?;
    Ok(explanation(&answer, incident.as_ref()))
}

pub async fn why_key(console: &Console, key: &[u8]) -> Answer {
    let explained = explain_key(&console.client(), console.timeouts, key).await;
    let (answer, incident) = advised(console, explained).await?;
    Ok(explanation(&answer, incident.as_ref()))
}

fn explanation(answer: &why::WhyAnswer, incident: Option<&Incident>) -> Value {
    let image = incident.and_then(|incident| page::image(incident, answer));
    json!({
        "at": answer.happened_at_ms(),
        "text": answer.sentences.join(" "),
        "remedy": answer.remedy,
        "gaps": answer.gaps,
        "evidence": answer.evidence,
        "image": image.map(|image| BASE64_STANDARD.encode(image)),
    })
}
