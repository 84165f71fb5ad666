//! What one endpoint reports about its cluster. Endpoints are not merged by the ids of their members, because a copy of
//! a data directory has the ids of its original.

use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client, ConnectError, Endpoint, LoginMethod};
use holdfast_core::status::Status as Refusal;
use prost::Message;
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;

use crate::diagnosis::lacks_leader;
use crate::read::Timeouts;
use crate::read::probe::{Probe, ProbeError, probe};

/// A linearizable read that is faster than this is not repeated, and never reported.
pub const READ_FAST: Duration = Duration::from_millis(300);
/// A single slow or failed read may be due to an election, or to a pause of this machine.
const READ_ATTEMPTS: usize = 3;

/// An endpoint that has returned its status.
#[derive(Clone)]
pub struct Witness {
    pub probe: Probe,
    /// The status and the header in `probe`. They are older than the `read` of every witness.
    pub status: pb::StatusResponse,
    pub header: pb::ResponseHeader,
    /// Whether the user has named this endpoint.
    pub is_given: bool,
    /// Sorted by id. `None`: the endpoint has not listed them; a learner never does.
    pub members: Option<Vec<pb::Member>>,
    /// `None`: it was not tried, because the member is a learner or knows no leader.
    pub read: Option<Result<Read, CallError>>,
    /// `None`: the endpoint has accepted no second connection.
    pub connection: Option<Connection>,
}

/// A linearizable read, which proves that the member reaches a majority of its cluster.
#[derive(Clone)]
pub struct Read {
    /// Without the way between this machine and the member.
    pub took: Duration,
    /// The status after the read. `None`: a proxy has passed the two requests to different members.
    pub status: Option<pb::StatusResponse>,
}

/// A connection to one endpoint, with a client whose credentials it accepts.
#[derive(Clone)]
pub struct Connection {
    pub client: Client,
    channel: Channel,
    timeouts: Timeouts,
}

impl Witness {
    /// Errors: the endpoint has returned no status.
    pub fn new(probe: Probe, is_given: bool) -> Result<Witness, Box<Probe>> {
        let Ok(status) = probe.status.clone() else { return Err(Box::new(probe)) };
        let header = status.header.unwrap_or_default();
        Ok(Witness { probe, status, header, is_given, members: None, read: None, connection: None })
    }

    /// Requests the status and the member list of an endpoint.
    /// Errors: the endpoint has returned no status.
    pub async fn find(
        client: &Client,
        endpoint: &str,
        is_given: bool,
        timeouts: Timeouts,
    ) -> Result<Witness, Box<Probe>> {
        let within = timeouts.dial;
        let (client, probe) = probe_as_user(client, endpoint, is_given, within).await;
        let mut witness = Witness::new(probe, is_given)?;
        if let Ok(Ok(channel)) = timeout(within, client.channel_to(endpoint)).await {
            let connection = Connection { client, channel, timeouts };
            witness.members = connection.members(false).await.ok().and_then(sorted);
            witness.connection = Some(connection);
        }
        Ok(witness)
    }

    /// Reads the member list again, this time through a majority.
    pub async fn confirm(&mut self) {
        if self.status.is_learner || self.status.leader == 0 {
            return;
        }
        let Some(connection) = &self.connection else {
            self.read = Some(Err(CallError::Own("it accepts no further connection".to_owned())));
            return;
        };
        for _ in 0..READ_ATTEMPTS {
            let fastest = self.confirmed().map(|read| read.took);
            match connection.read().await {
                Ok((members, read)) => {
                    let took = fastest.map_or(read.took, |fastest| fastest.min(read.took));
                    self.members = members;
                    self.read = Some(Ok(Read { took, ..read }));
                    if took < READ_FAST {
                        return;
                    }
                }
                Err(_) if fastest.is_some() => return,
                Err(error) => {
                    self.read = Some(Err(error.clone()));
                    if !error.is_unavailable() {
                        return;
                    }
                }
            }
        }
    }

    pub fn confirmed(&self) -> Option<&Read> {
        self.read.as_ref()?.as_ref().ok()
    }

    /// A member serves no keys until a majority has confirmed its start.
    pub fn serves_keys(&self) -> bool {
        self.confirmed().is_some() || !self.probe.software.is_starting()
    }

    /// The status after a linearizable read.
    pub fn confirmed_status(&self) -> Option<&pb::StatusResponse> {
        self.confirmed()?.status.as_ref()
    }

    /// The revision after a linearizable read, or else before it.
    pub fn revision(&self) -> i64 {
        self.confirmed_status().and_then(|status| status.header).unwrap_or(self.header).revision
    }

    pub fn id(&self) -> u64 {
        self.header.member_id
    }

    pub fn lists(&self, id: u64) -> bool {
        self.members.iter().flatten().any(|member| member.id == id)
    }

    /// Makes a request that takes the member some work. Errors: it fails or times out.
    pub async fn call<T>(&self, path: &'static str, request: &impl Message) -> Result<T, CallError>
    where
        T: Message + Default,
    {
        let closed = || CallError::Own("it accepts no further connection".to_owned());
        let connection = self.connection.as_ref().ok_or_else(closed)?;
        connection.call(path, request, connection.timeouts.call).await
    }
}

impl Connection {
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
    pub async fn read(&self) -> Result<(Option<Vec<pb::Member>>, Read), CallError> {
        let started = Instant::now();
        let list = self.members(true).await?;
        let listed = Instant::now();
        let status: pb::StatusResponse =
            self.call("/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}, self.timeouts.dial).await?;
        let took = (listed - started).saturating_sub(listed.elapsed());
        let id = |header: Option<pb::ResponseHeader>| header.map(|header| header.member_id);
        let status = Some(status).filter(|status| id(status.header) == id(list.header));
        Ok((sorted(list), Read { took, status }))
    }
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

/// Whether two endpoints are spellings of one address, such as `host:2379` and `http://host:2379`.
pub fn is_same_address(one: &str, other: &str) -> bool {
    Endpoint::parse(one).address == Endpoint::parse(other).address
}
