//! The timelines of the members, and the answers of `why`.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use chrono::Utc;
use holdfast_incident::{Event, Incident, page, why, words};
use holdfast_net::proto::holdfast::v1::TimelineRequest;
use serde_json::{Value, json};

use super::{Answer, Console};
use crate::command::journal::parse_time;
use crate::command::why::{explain_key, explain_lease, lease_id};
use crate::exit::Exit;
use crate::survey::Survey;

/// Number of entries of the timelines, and of expired leases, that are listed.
const ENTRIES_MAX: usize = 200;
const EXPIRIES_MAX: usize = 20;

/// The timelines with the leases that have expired since a time, and that time.
async fn read(console: &Console, since: &str) -> Result<(Incident, i64), Exit> {
    let since_ms = parse_time(since, Utc::now()).map_err(Exit::error)?;
    let request = TimelineRequest {
        expired_since_unix_ms: since_ms,
        expired_until_unix_ms: i64::MAX,
        ..Default::default()
    };
    Ok((Survey::new(&console.client(), console.timeouts).await?.incident(&request).await?, since_ms))
}

/// The latest entries of all members before a time, and why the leader was last lost before it.
pub async fn timeline(console: &Console, since: &str, before_ms: Option<i64>) -> Answer {
    let (incident, since_ms) = read(console, since).await?;
    let before_ms = before_ms.unwrap_or(i64::MAX);
    let names = incident.names();
    let all = incident.merged(since_ms, before_ms);
    let entries = all.iter().rev().take(ENTRIES_MAX).map(|(member, entry)| {
        let text = words::event(&names, *member, &entry.event);
        json!({ "at": entry.at_ms, "text": text, "lease": entry.event.lease().map(words::lease) })
    });
    Ok(json!({
        "leader": explanation(&why::leader(&incident, before_ms), Some(&incident)),
        "count": all.len(),
        "entries": Value::from_iter(entries),
    }))
}

/// The latest leases that have expired within an hour.
pub async fn expiries(console: &Console) -> Answer {
    let (incident, since_ms) = read(console, "-1h").await?;
    let mut listed = BTreeSet::new();
    let entries = incident.merged(since_ms, i64::MAX).into_iter().rev();
    let expiries = entries.filter_map(|(_, entry)| match &entry.event {
        Event::LeaseEnded(end) if end.has_expired && listed.insert(end.lease) => {
            Some(json!({ "at": entry.at_ms, "lease": words::lease(end.lease), "keys": words::keys(end) }))
        }
        _ => None,
    });
    Ok(expiries.take(EXPIRIES_MAX).collect())
}

pub async fn why_lease(console: &Console, id: &str) -> Answer {
    let (answer, incident) = explain_lease(&console.client(), console.timeouts, lease_id(id.trim())?).await?;
    Ok(explanation(&answer, incident.as_ref()))
}

pub async fn why_key(console: &Console, key: &[u8]) -> Answer {
    let (answer, incident) = explain_key(&console.client(), console.timeouts, key).await?;
    Ok(explanation(&answer, incident.as_ref()))
}

fn explanation(answer: &why::Answer, incident: Option<&Incident>) -> Value {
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
