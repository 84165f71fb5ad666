//! `journal`: shows what the members record in addition to their data. Only Holdfast supports it.

use chrono::{DateTime, Utc};
use holdfast_api::go::duration;
use holdfast_api::proto::holdfast::v1::{
    EventsRequest, RevisionAtRequest, RevisionAtResponse, TimelineRequest,
};
use holdfast_client::{CallError, Client};
use holdfast_incident::{Missing, why, words};
use tonic::Code;

use crate::cli::globals::Timeouts;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Journals, MemberJournal, print_error_line};
use crate::read::survey::Survey;

const SINCE: Flag<String> = Flag::text("since", "-24h", "start time, in RFC 3339 or relative as in -10m");
const TIMELINE: Flag<bool> =
    Flag::bool("timeline", "show elections, faults and expired leases instead of requests");

pub static SPEC: Spec =
    Spec::leaf("journal", "Shows the members' records of administrative and slow requests", |parsed| {
        Box::pin(journal(parsed))
    })
    .extension()
    .long(
        "Shows the members' records of administrative and slow requests.

Each entry has the time, method, duration, result, user and client address. A member records only the requests that
it received, so the records of all members that respond are merged. Only Holdfast servers have a journal.",
    )
    .group(Group::ClusterMaintenance)
    .flags(&[SINCE.spec, TIMELINE.spec]);

async fn journal(parsed: &ParsedArgs) -> CommandResult {
    let since_unix_ms = parse_time(&parsed.get(SINCE), Utc::now()).map_err(Exit::arguments)?;
    let (client, printer) = parsed.connect_bounded().await?;
    if parsed.get(TIMELINE) {
        let request = TimelineRequest {
            expired_since_unix_ms: since_unix_ms,
            expired_until_unix_ms: i64::MAX,
            ..Default::default()
        };
        let mut incident = Survey::new(&client, Timeouts::of(parsed)).await?.incident(&request).await?;
        incident.cut(since_unix_ms, i64::MAX);
        printer.print(&incident)?;
        why::gaps(&incident, 0, true).iter().for_each(|gap| print_error_line(&format!("Warning: {gap}")));
        return Ok(());
    }
    let request = EventsRequest { since_unix_ms };
    let asked = client.events(request).await.map_err(explained)?;
    let asked_member = asked.header.map_or(0, |header| header.member_id);
    let survey = Survey::new(&client, Timeouts::of(parsed)).await?;
    let (replies, missing) = survey.ask("/holdfast.v1.Journal/Events", &request).await?;
    let others = replies.into_iter().filter(|reply| reply.member != asked_member).map(|reply| reply.response);
    let journals = Journals([asked].into_iter().chain(others).map(MemberJournal).collect());
    printer.print(&journals)?;
    journals.0.iter().flat_map(MemberJournal::warnings).for_each(|warning| print_error_line(&warning));
    for Missing { name, why, .. } in missing.iter().filter(|missing| missing.member != asked_member) {
        print_error_line(&words::printable(&format!(
            "Warning: the requests to {name} are missing, because it {why}"
        )));
    }
    Ok(())
}

/// The revision at a given time, for `get --at`.
pub async fn revision_at(client: &Client, text: &str) -> Result<RevisionAtResponse, Exit> {
    client.revision_at(revision_request(text)?).await.map_err(explained)
}

/// Errors: the text is no time.
pub(crate) fn revision_request(text: &str) -> Result<RevisionAtRequest, Exit> {
    let now = Utc::now();
    let unix_ms = parse_time(text, now).map_err(Exit::arguments)?;
    Ok(RevisionAtRequest { unix_ms, client_unix_ms: now.timestamp_millis() })
}

/// Explains the errors of a server that has no journal, or whose journal does not contain the time.
pub fn explained(error: CallError) -> Exit {
    explanation(&error).map(Exit::error).unwrap_or_else(|| error.into())
}

/// `None`: the error is not about the journal.
pub(crate) fn explanation(error: &CallError) -> Option<&str> {
    match error {
        CallError::Status { code: Code::Unimplemented, .. } => Some(
            "this server does not remember when its revisions were: only holdfast does, and not with \
             --local-journal=false",
        ),
        CallError::Status { text, .. } => text.strip_prefix("holdfast: "),
        _ => None,
    }
}

/// Parses a time: RFC 3339, or a duration before `now`. Returns milliseconds since 1970.
pub fn parse_time(text: &str, now: DateTime<Utc>) -> Result<i64, String> {
    if let Some(ago) = text.strip_prefix('-') {
        let ago = duration::parse(ago).map_err(|error| error.to_string())?;
        return Ok(now.timestamp_millis().saturating_sub(i64::try_from(ago.as_millis()).unwrap_or(i64::MAX)));
    }
    match DateTime::parse_from_rfc3339(text) {
        Ok(time) => Ok(time.timestamp_millis()),
        Err(why) => Err(format!(
            "{text:?} is no time ({why}): write 2026-12-24T18:00:00Z, or -10m for ten minutes ago"
        )),
    }
}

/// Formats a time in UTC.
pub fn time_text(unix_ms: i64) -> String {
    holdfast_api::clock::time_text(unix_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_absolute_or_a_while_ago() {
        let now = DateTime::from_timestamp_millis(1_800_000_000_000).expect("a time");
        assert_eq!(parse_time("-10m", now), Ok(1_800_000_000_000 - 600_000));
        assert_eq!(parse_time("2027-01-15T08:00:00Z", now), Ok(1_800_000_000_000));
        assert_eq!(parse_time("2027-01-15T09:00:00.5+01:00", now), Ok(1_800_000_000_500));
        assert_eq!(time_text(1_800_000_000_500), "2027-01-15T08:00:00.500Z");
        for wrong in ["", "yesterday", "10m", "-x", "2027-01-15"] {
            assert!(parse_time(wrong, now).is_err(), "{wrong:?}");
        }
    }
}
