//! Reads the timelines of the members, or else their metrics.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::proto::holdfast::v1::{TimelineRequest, TimelineResponse};
use holdfast_client::CallError;
use holdfast_client::page::page;
use holdfast_core::Status as Refusal;
use holdfast_incident::{Timeline, TimelineEntry};
use tokio::time::timeout;
use tonic::Code;

use super::connection::WitnessConnections;
use crate::cluster::findings::is_denied;
use crate::cluster::overview::{MemberView, Overview};
use crate::cluster::past::{Counters, MembersPast, SILENCE_MS_MIN, TimelineLack};
use crate::cluster::split::Side;
use crate::cluster::witness::Witness;

/// `within`: the timeout of each request.
pub async fn read(
    overview: &Overview,
    shown: &Side,
    connections: &WitnessConnections,
    within: Duration,
) -> MembersPast {
    let witness = |view: &MemberView| {
        let own = shown.witnesses.iter().filter(|it| it.id() == view.member.id);
        // Another endpoint may be a proxy for several members.
        own.max_by_key(|it| {
            (it.probe.software.is_holdfast(), view.member.client_ur_ls.contains(&it.probe.endpoint))
        })
    };
    let witnesses: Vec<&Witness> = overview.members.iter().filter_map(witness).collect();
    let mut past = MembersPast::default();
    for (witness, timeline) in
        witnesses.iter().zip(join_all(witnesses.iter().map(|it| timeline(it, connections))).await)
    {
        match timeline {
            Ok(Ok(entries)) => drop(past.timelines.insert(witness.id(), entries)),
            Ok(Err(reason)) => drop(past.missing.insert(witness.id(), reason)),
            Err(error) => drop(past.failed.insert(witness.id(), error)),
        }
    }
    if !past.missing.is_empty() {
        let each = witnesses
            .iter()
            .map(async |it| Some((it.id(), counters(it, connections, overview, within).await?)));
        past.counters = join_all(each).await.into_iter().flatten().collect();
    }
    past
}

/// The entries of a member, or why it has none for this user. Errors: the request has failed for another reason.
async fn timeline(
    witness: &Witness,
    connections: &WitnessConnections,
) -> Result<Result<Vec<TimelineEntry>, TimelineLack>, CallError> {
    if !witness.probe.software.is_holdfast() {
        return Ok(Err(TimelineLack::NotKept));
    }
    let response: TimelineResponse =
        match connections.call(witness, "/holdfast.v1.Journal/Timeline", &TimelineRequest::default()).await {
            Ok(response) => response,
            Err(error) if is_denied(&error) => return Ok(Err(TimelineLack::Denied)),
            Err(error) if error.is(Refusal::NotSupportedForLearner) => return Ok(Err(TimelineLack::Learner)),
            Err(CallError::Status { code: Code::Unimplemented | Code::FailedPrecondition, .. }) => {
                return Ok(Err(TimelineLack::NotKept));
            }
            Err(error) => return Err(error),
        };
    if response.header.is_some_and(|header| header.member_id != witness.id()) {
        return Ok(Err(TimelineLack::SeveralMembers));
    }
    let mut entries = Timeline::read(witness.id(), &response.entries, Some(0)).entries;
    let now_ms = response.sent_unix_ms.clamp(0, i64::MAX / 4);
    // A clock that was set back between two runs leaves entries in the future, whose age is unknown.
    entries.retain(|entry| entry.at_ms <= now_ms + SILENCE_MS_MIN);
    entries.iter_mut().for_each(|entry| entry.at_ms = (entry.at_ms - now_ms).min(0));
    Ok(Ok(entries))
}

async fn counters(
    witness: &Witness,
    connections: &WitnessConnections,
    overview: &Overview,
    within: Duration,
) -> Option<Counters> {
    let tls = connections.to(witness).ok()?.client.tls();
    let metrics =
        timeout(within, page(&witness.probe.endpoint, tls.as_deref(), "/metrics")).await.ok()?.ok()?;
    let ahead_ms = witness.probe.clock.map_or(0, |clock| clock.min_ms.midpoint(clock.max_ms));
    Counters::parse(&metrics, overview.at_unix_ms + ahead_ms)
}
