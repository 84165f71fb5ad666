//! `journal`: shows what the members record in addition to their data. Only Holdfast supports it.

use chrono::Utc;
use holdfast_api::proto::holdfast::v1::{EventsRequest, RevisionAtResponse, TimelineRequest};
use holdfast_client::{CallError, Client};
use holdfast_incident::{Missing, why, words};

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Journals, MemberJournal, print_error_line};
use crate::read::moment::{explanation, revision_request};
use crate::read::survey::Survey;
use crate::time::parse_time;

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
        let mut incident = Survey::new(&client, globals::timeouts(parsed))
            .await?
            .incident(&request, print_error_line)
            .await?;
        incident.cut(since_unix_ms, i64::MAX);
        printer.print(&incident)?;
        why::gaps(&incident, 0, true).iter().for_each(|gap| print_error_line(&format!("Warning: {gap}")));
        return Ok(());
    }
    let request = EventsRequest { since_unix_ms };
    let asked = client.events(request).await.map_err(explained)?;
    let asked_member = asked.header.map_or(0, |header| header.member_id);
    let survey = Survey::new(&client, globals::timeouts(parsed)).await?;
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

/// Explains the errors of a server that has no journal, or whose journal does not contain the time.
pub fn explained(error: CallError) -> Exit {
    explanation(&error).map(Exit::error).unwrap_or_else(|| error.into())
}
