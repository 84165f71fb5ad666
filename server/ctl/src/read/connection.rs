//! The connections on which endpoints are checked.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client, ConnectError, LoginMethod};
use holdfast_core::Status as Refusal;
use prost::Message;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;

use super::Timeouts;
use super::diagnosis::lacks_leader;
use super::probe::probe;
use crate::cluster::probe::{Probe, ProbeError};
use crate::cluster::witness::{QuorumRead, READ_FAST, Witness};

/// A single slow or failed read may be due to an election, or to a pause of this machine.
const READ_ATTEMPTS: usize = 3;

/// A connection to each witness that has accepted one, by its endpoint.
#[derive(Clone, Default)]
pub struct WitnessConnections(BTreeMap<String, EndpointConnection>);

/// A connection to one endpoint, with a client whose credentials it accepts.
#[derive(Clone)]
pub struct EndpointConnection {
    pub client: Client,
    channel: Channel,
    timeouts: Timeouts,
}

impl WitnessConnections {
    /// Requests the status and the member list of each endpoint, as its client. `given`: those that the user has named.
    /// Errors: an endpoint has returned no status.
    pub async fn find(
        &mut self,
        endpoints: impl Iterator<Item = (&String, &Client)>,
        given: &[String],
        timeouts: Timeouts,
    ) -> Vec<Result<Witness, Box<Probe>>> {
        let each =
            endpoints.map(|(endpoint, client)| find(client, endpoint, given.contains(endpoint), timeouts));
        let mut keep = |(witness, connection): (Witness, Option<EndpointConnection>)| {
            self.0.extend(connection.map(|it| (witness.probe.endpoint.clone(), it)));
            witness
        };
        join_all(each).await.into_iter().map(|found| found.map(&mut keep)).collect()
    }

    pub fn to(&self, witness: &Witness) -> Result<&EndpointConnection, CallError> {
        let closed = || CallError::Own("it accepts no further connection".to_owned());
        self.0.get(&witness.probe.endpoint).ok_or_else(closed)
    }

    /// Makes a request that takes the member some work. Errors: it fails or times out.
    pub async fn call<T: Message + Default>(
        &self,
        witness: &Witness,
        path: &'static str,
        request: &impl Message,
    ) -> Result<T, CallError> {
        let connection = self.to(witness)?;
        connection.call(path, request, connection.timeouts.call).await
    }

    /// Reads the member list again, this time through a majority.
    pub async fn confirm(&self, witness: &mut Witness) {
        if witness.status.is_learner || witness.status.leader == 0 {
            return;
        }
        let connection = match self.to(witness) {
            Ok(connection) => connection,
            Err(error) => {
                witness.read = Some(Err(error));
                return;
            }
        };

        for _ in 0..READ_ATTEMPTS {
            let fastest = witness.confirmed().map(|read| read.took);
            match connection.read().await {
                Ok((members, read)) => {
                    let took = fastest.map_or(read.took, |fastest| fastest.min(read.took));
                    witness.members = members;
                    witness.read = Some(Ok(QuorumRead { took, ..read }));
                    if took < READ_FAST {
                        return;
                    }
                }
                Err(_) if fastest.is_some() => return,
                Err(error) => {
                    witness.read = Some(Err(error.clone()));
                    if !error.is_unavailable() {
                        return;
                    }
                }
            }
        }
    }
}

impl EndpointConnection {
    async fn call<T>(
        &self,
        path: &'static str,
        request: &impl Message,
        within: Duration,
    ) -> Result<T, CallError>
    where
        T: Message + Default,
    {
        let response = timeout(within, self.client.unary_on(self.channel.clone(), path, request)).await;
        response.map_err(|_| CallError::Own(format!("no response within {}", duration::format(within))))?
    }

    async fn members(&self, linearizable: bool) -> Result<pb::MemberListResponse, CallError> {
        self.call(
            "/etcdserverpb.Cluster/MemberList",
            &pb::MemberListRequest { linearizable },
            self.timeouts.dial,
        )
        .await
    }

    /// Makes a linearizable read, after which the member has applied all that was committed before.
    pub async fn read(&self) -> Result<(Option<Vec<pb::Member>>, QuorumRead), CallError> {
        let started = Instant::now();
        let list = self.members(true).await?;
        let listed = Instant::now();
        let status: pb::StatusResponse =
            self.call("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}, self.timeouts.dial).await?;
        let took = (listed - started).saturating_sub(listed.elapsed());
        let id = |header: Option<pb::ResponseHeader>| header.map(|header| header.member_id);
        let status = Some(status).filter(|status| id(status.header) == id(list.header));
        Ok((sorted(list), QuorumRead { took, status }))
    }
}

async fn find(
    client: &Client,
    endpoint: &str,
    is_given: bool,
    timeouts: Timeouts,
) -> Result<(Witness, Option<EndpointConnection>), Box<Probe>> {
    let (client, probe) = probe_as_user(client, endpoint, is_given, timeouts.dial).await;
    let mut witness = Witness::new(probe, is_given)?;
    let Ok(Ok(channel)) = timeout(timeouts.dial, client.channel_to(endpoint)).await else {
        return Ok((witness, None));
    };

    let connection = EndpointConnection { client, channel, timeouts };
    witness.members = connection.members(false).await.ok().and_then(sorted);
    Ok((witness, Some(connection)))
}

/// `None`: the list has no header, so a gRPC proxy has listed the proxies instead of the members.
fn sorted(mut list: pb::MemberListResponse) -> Option<Vec<pb::Member>> {
    list.members.sort_by_key(|member| member.id);
    list.header.map(|_| list.members)
}

/// Checks an endpoint, and returns the client that it accepts. A token is valid in one cluster only.
async fn probe_as_user(client: &Client, endpoint: &str, is_given: bool, within: Duration) -> (Client, Probe) {
    let found = probe(client, endpoint.to_owned(), within).await;
    let is_about_token = is_about_token(&found);
    let runs_but_fails = found.status.is_err() && found.clock.is_some();
    if !has_password(client) || !(is_about_token || runs_but_fails) {
        return (client.clone(), found);
    }

    // The password goes only to endpoints that the user has named.
    let login = if is_given { Some(log_in(client, endpoint, within).await) } else { None };
    let error = match login {
        Some(Ok(own)) => {
            let found = probe(&own, endpoint.to_owned(), within).await;
            return (own, found);
        }
        // Only an error about the token hides the real reason.
        _ if !is_about_token => return (client.clone(), found),
        Some(Err(ConnectError::Login(error))) if error.is(Refusal::AuthFailed) => ProbeError::OtherPassword,
        _ if lacks_leader(endpoint, client.tls(), within).await => ProbeError::NoLeaderForLogin,
        Some(Err(error)) => ProbeError::Login(error),
        None => return (client.clone(), found),
    };
    (client.clone(), Probe { status: Err(error), ..found })
}

fn is_about_token(probe: &Probe) -> bool {
    let refusals = [Refusal::InvalidAuthToken, Refusal::UserEmpty, Refusal::AuthOldRevision];
    match &probe.status {
        Err(ProbeError::Call(error)) => refusals.iter().any(|refusal| error.is(*refusal)),
        // A server that receives a token from a later entry than it has does not refuse it, but waits. It still shows
        // its clock.
        Err(ProbeError::TimedOut(_)) => probe.clock.is_some(),
        _ => false,
    }
}

async fn log_in(client: &Client, endpoint: &str, within: Duration) -> Result<Client, ConnectError> {
    let login = timeout(within, Client::connect(client.config().at(endpoint))).await;
    login.unwrap_or(Err(ConnectError::Login(CallError::TimedOut)))
}

pub fn has_password(client: &Client) -> bool {
    matches!(client.config().identity, LoginMethod::Password { .. })
}
