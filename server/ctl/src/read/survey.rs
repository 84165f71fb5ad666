//! Sends a request to each member of a cluster at once, for what each of them records for itself.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::Utc;
use futures_util::future::join_all;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{TimelineRequest, TimelineResponse};
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;
use holdfast_incident::{Incident, Missing, Timeline};
use prost::Message;
use tokio::join;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Channel;

use super::Timeouts;
use super::observer::ClusterReader;
use super::side::{ConnectedSide, warning};
use crate::cluster::probe::ProbeError;
use crate::exit::Exit;

const TIMELINE: &str = "/holdfast.v1.Journal/Timeline";

/// The members of a cluster, and how to reach them.
pub struct Survey<'a> {
    client: &'a Client,
    /// Those that the user has given, and those that the members advertise.
    endpoints: BTreeSet<String>,
    members: Vec<pb::Member>,
    timeouts: Timeouts,
}

/// The response of a member.
pub struct SurveyReply<T> {
    pub member: u64,
    pub response: T,
    /// When the request was sent and when the response arrived, in milliseconds since 1970.
    pub sent_unix_ms: i64,
    pub received_unix_ms: i64,
}

/// A member that has responded, and the connection to it.
struct Contact {
    header: pb::ResponseHeader,
    channel: Channel,
}

/// Why there are no timelines to explain an incident with.
#[derive(Debug, thiserror::Error)]
pub enum IncidentError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no member has returned a timeline: {}", gaps(.0))]
    NoTimeline(Vec<Missing>),
}

impl From<IncidentError> for Exit {
    fn from(error: IncidentError) -> Exit {
        Exit::error(error)
    }
}

impl Survey<'_> {
    /// Reads the member list, which needs no leader. Errors: no endpoint responds.
    pub async fn new(client: &Client, timeouts: Timeouts) -> Result<Survey<'_>, CallError> {
        let members = client.member_list(pb::MemberListRequest { linearizable: false }).await?.members;
        let advertised = members.iter().flat_map(|member| client.config().usable_urls(&member.client_ur_ls));
        let endpoints = client.config().endpoints.iter().chain(advertised).cloned().collect();
        Ok(Survey { client, endpoints, members, timeouts })
    }

    /// Returns the responses of the members, and those members that have none.
    /// Errors: the user may not make the request.
    pub async fn ask<T>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<(Vec<SurveyReply<T>>, Vec<Missing>), CallError>
    where
        T: Message + Default,
    {
        let contacts = join_all(self.endpoints.iter().map(|endpoint| self.contact(endpoint))).await;
        let mut contacts: Vec<(&String, Result<Contact, ProbeError>)> =
            self.endpoints.iter().zip(contacts).collect();
        // Responses contain keys and users, so a member is asked over its best connection.
        contacts.sort_by_key(|(endpoint, _)| Reverse(self.client.config().protection(endpoint)));
        let ask_member = async |member: &pb::Member| {
            let mut reached = contacts.iter().filter_map(|(_, contact)| contact.as_ref().ok());
            let Some(contact) = reached.find(|contact| contact.header.member_id == member.id) else {
                let failed = contacts.iter().filter(|(endpoint, _)| member.client_ur_ls.contains(endpoint));
                let why = failed.filter_map(|(_, contact)| contact.as_ref().err()).next();
                return Ok(Err(
                    why.map_or("does not respond".to_owned(), |why| format!("does not respond: {why}"))
                ));
            };
            let sent_unix_ms = Utc::now().timestamp_millis();
            let response = self.call(contact.channel.clone(), path, request, self.timeouts.call).await;
            let received_unix_ms = Utc::now().timestamp_millis();
            match response {
                Ok(response) => {
                    Ok(Ok(SurveyReply { member: member.id, response, sent_unix_ms, received_unix_ms }))
                }
                Err(error) if is_denied(&error) => Err(error),
                Err(error) => Ok(Err(why_missing(&error))),
            }
        };
        let mut replies = Vec::new();
        let mut missing = Vec::new();
        for (member, result) in self.members.iter().zip(join_all(self.members.iter().map(ask_member)).await) {
            match result? {
                Ok(reply) => replies.push(reply),
                Err(why) => missing.push(Missing::new(member.id, member.name.clone(), why)),
            }
        }
        for (endpoint, contact) in &contacts {
            if contact
                .as_ref()
                .is_ok_and(|it| self.members.iter().all(|member| member.id != it.header.member_id))
            {
                let why = "responds, but is not a member of the cluster that was read".to_owned();
                missing.push(Missing::new(0, (*endpoint).clone(), why));
            }
        }
        Ok((replies, missing))
    }

    /// Reads the timelines of one cluster, with the entries about the leases that `request` selects.
    /// Errors: the user is not root, or no member has a timeline.
    pub async fn incident_of_cluster(&self, request: &TimelineRequest) -> Result<Incident, IncidentError> {
        let (replies, missing) = self.ask(TIMELINE, request).await?;
        incident(replies.iter().map(timeline).collect(), missing)
    }

    /// Like `incident_of_cluster`, but in a split brain it reads all sides, and passes on a warning. Two timelines may
    /// then have one member id.
    pub async fn incident(
        &self,
        request: &TimelineRequest,
        warn: fn(&str),
    ) -> Result<Incident, IncidentError> {
        let (sides, of_cluster) =
            join!(split_sides(self.client, self.timeouts), self.incident_of_cluster(request));
        let Some(sides) = sides else { return of_cluster };
        warn(&warning(&sides, "The timelines of all of them are read."));

        let mut timelines = Vec::new();
        let mut missing = Vec::new();
        for read in join_all(sides.iter().map(|side| timelines_of(self.client, side, request))).await {
            let (of_side, missing_of_side) = read?;
            timelines.extend(of_side);
            missing.extend(missing_of_side);
        }

        // A member that has left its cluster is still in the list of that cluster.
        missing.retain(|it| timelines.iter().all(|timeline| timeline.member != it.member));
        incident(timelines, missing)
    }

    /// Finds out which member is at an endpoint. Errors: why it does not respond.
    async fn contact(&self, endpoint: &str) -> Result<Contact, ProbeError> {
        let connected = timeout(self.timeouts.dial, self.client.channel_to(endpoint)).await;
        let channel = connected.map_err(|_| ProbeError::TimedOut(self.timeouts.dial))??;
        let path = "/etcdserverpb.Maintenance/Status";
        let status: pb::StatusResponse =
            self.call(channel.clone(), path, &pb::StatusRequest {}, self.timeouts.dial).await?;
        Ok(Contact { header: status.header.unwrap_or_default(), channel })
    }

    async fn call<T>(
        &self,
        channel: Channel,
        path: &'static str,
        request: &impl Message,
        within: Duration,
    ) -> Result<T, CallError>
    where
        T: Message + Default,
    {
        timeout(within, self.client.unary_on(channel, path, request))
            .await
            .map_err(|_| no_response(within))?
    }
}

/// The sides of a split brain. `None`: the endpoints have one history, as far as they respond.
pub async fn split_sides(client: &Client, timeouts: Timeouts) -> Option<Vec<ConnectedSide>> {
    let (sides, _) = ClusterReader::new(client.unbounded(), timeouts).histories().await.ok()?;
    Some(sides).filter(|sides| sides.len() > 1)
}

/// The timelines of one side, and its members that have none. Errors: the user is not root.
pub async fn timelines_of(
    client: &Client,
    side: &ConnectedSide,
    request: &TimelineRequest,
) -> Result<(Vec<Timeline>, Vec<Missing>), CallError> {
    let mut names: BTreeMap<u64, &str> = side.witnesses.iter().map(|it| (it.id(), "")).collect();
    names.extend(side.members().iter().map(|member| (member.id, member.name.as_str())));

    let read = async |member: u64| {
        let witnesses = side.witnesses.iter().filter(|it| it.id() == member);
        let witness = witnesses.max_by_key(|it| client.config().protection(&it.probe.endpoint))?;
        let sent_unix_ms = Utc::now().timestamp_millis();
        let response = side.connections.call(witness, TIMELINE, request).await;
        let received_unix_ms = Utc::now().timestamp_millis();
        Some(response.map(|response| SurveyReply { member, response, sent_unix_ms, received_unix_ms }))
    };

    let mut timelines = Vec::new();
    let mut missing = Vec::new();
    for ((member, name), reply) in names.iter().zip(join_all(names.keys().copied().map(read)).await) {
        let lacking = |why| Missing::new(*member, (*name).to_owned(), why);
        match reply {
            Some(Ok(reply)) => timelines.push(timeline(&reply)),
            Some(Err(error)) if is_denied(&error) => return Err(error),
            Some(Err(error)) => missing.push(lacking(why_missing(&error))),
            None => missing.push(lacking("does not respond".to_owned())),
        }
    }
    Ok((timelines, missing))
}

fn timeline(
    SurveyReply { member, response, sent_unix_ms, received_unix_ms }: &SurveyReply<TimelineResponse>,
) -> Timeline {
    // As in NTP, the request and the response are taken to have been equally long on their way.
    let there_ms = response.received_unix_ms.saturating_sub(*sent_unix_ms);
    let back_ms = response.sent_unix_ms.saturating_sub(*received_unix_ms);
    // A large response is longer on its way. A difference that the two times allow for is no evidence.
    let ahead_ms = if (back_ms..=there_ms).contains(&0) { 0 } else { there_ms.midpoint(back_ms) };
    Timeline::read(*member, &response.entries, Some(ahead_ms))
}

fn incident(timelines: Vec<Timeline>, missing: Vec<Missing>) -> Result<Incident, IncidentError> {
    let incident = Incident::new(Utc::now().timestamp_millis(), timelines, missing);
    if incident.timelines.is_empty() {
        return Err(IncidentError::NoTimeline(incident.missing));
    }
    Ok(incident)
}

fn no_response(within: Duration) -> CallError {
    CallError::Own(ProbeError::TimedOut(within).to_string())
}

fn gaps(missing: &[Missing]) -> String {
    let gaps = missing.iter().map(|missing| format!("{} {}", missing.name, missing.why));
    holdfast_incident::words::printable(&gaps.collect::<Vec<_>>().join("; "))
}

fn is_denied(error: &CallError) -> bool {
    [Refusal::PermissionDenied, Refusal::UserEmpty].into_iter().any(|refusal| error.is(refusal))
}

fn why_missing(error: &CallError) -> String {
    match error {
        CallError::Status { code: Code::Unimplemented, .. } => "is an etcd or a gRPC proxy".to_owned(),
        CallError::Status { code: Code::FailedPrecondition, .. } => "has no journal".to_owned(),
        error => format!("does not respond: {error}"),
    }
}
