//! Finds the members of a cluster and checks them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::Utc;
use futures_util::future::join_all;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client};
use tokio::join;
use tokio::time::Instant;

use super::connection::{WitnessConnections, has_password};
use super::side::ConnectedSide;
use super::{Timeouts, hashes, past};
use crate::cluster::findings::{self, Examination, Findings};
use crate::cluster::hashes::OFTEN_BYTES_MAX;
use crate::cluster::overview::Overview;
use crate::cluster::probe::Probe;
use crate::cluster::split::{self, Look, Side};
use crate::cluster::witness::Witness;
use crate::exit::Exit;

/// Endpoints also disagree if the members or the leader change between their responses, but not this many times in a
/// row.
const LOOKS_MAX: usize = 3;
/// The members in a list may list further ones. This limits the steps from an endpoint of the user.
const HOPS_MAX: usize = 3;
/// Hashes are too much work for each refresh, so their result is used for this long.
const COMPARISON_VALID: Duration = Duration::from_secs(600);
/// The pause after a request for a hash has failed. The member may be overloaded.
const COMPARISON_RETRY: Duration = Duration::from_secs(15);

/// Finds the members of a cluster and checks them.
pub struct ClusterReader {
    /// After each check, it and its clones use only the endpoints that can serve them best.
    client: Client,
    timeouts: Timeouts,
    /// The endpoints that the user has given, and those that the members advertised last.
    endpoints: BTreeSet<String>,
    /// That of the last check.
    cluster_id: Option<u64>,
    /// Larger data is not compared.
    pub hashed_bytes_max: i64,
    comparison: Option<Comparison>,
}

/// The last comparison of the members' data.
struct Comparison {
    valid_until: Instant,
    /// It does not hold for other members, nor after a member has stopped or begun to respond.
    members: BTreeSet<u64>,
    findings: Findings,
}

/// Why no endpoint has listed the members.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ObserveError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no endpoint responds within --dial-timeout")]
    NoResponse,
}

impl From<ObserveError> for Exit {
    fn from(error: ObserveError) -> Exit {
        Exit::error(error)
    }
}

impl ClusterReader {
    pub fn new(client: Client, timeouts: Timeouts) -> ClusterReader {
        let endpoints = client.config().endpoints.iter().cloned().collect();
        let hashed_bytes_max = OFTEN_BYTES_MAX;
        ClusterReader { client, timeouts, endpoints, cluster_id: None, hashed_bytes_max, comparison: None }
    }

    /// Like `examine`, but only with the problems that the reports of the members show.
    pub async fn locate(&mut self) -> Result<Overview, ObserveError> {
        let (look, _) = self.look().await?;
        Ok(findings::overview(Utc::now().timestamp_millis(), &look))
    }

    /// Errors: no endpoint responds, or the user may not see the state.
    pub async fn examine(&mut self) -> Result<Examination, ObserveError> {
        let (look, connections) = self.look().await?;
        let overview = findings::overview(Utc::now().timestamp_millis(), &look);
        let (past, of_data) = join!(
            past::read(&overview, &look.shown, &connections, self.timeouts.dial),
            self.compare(&overview, &look.shown, &connections)
        );
        Ok(Examination::new(overview, &look, &past, of_data, &self.client.config().endpoints))
    }

    async fn compare(
        &mut self,
        overview: &Overview,
        shown: &Side,
        connections: &WitnessConnections,
    ) -> Findings {
        let members = shown.witnesses.iter().filter(|it| it.confirmed().is_some()).map(Witness::id).collect();
        let is_valid = |last: &&Comparison| last.members == members && Instant::now() < last.valid_until;
        if let Some(last) = self.comparison.as_ref().filter(is_valid) {
            return last.findings.clone();
        }
        let findings = hashes::compare(overview, shown, connections, self.hashed_bytes_max).await;
        let is_complete = findings.problems.iter().all(|problem| problem.kind != "unanswered");
        let valid_until = Instant::now() + if is_complete { COMPARISON_VALID } else { COMPARISON_RETRY };
        self.comparison = Some(Comparison { valid_until, members, findings: findings.clone() });
        findings
    }

    /// The histories that the endpoints and the members in their lists belong to, which are never empty, and the
    /// endpoints that have returned no status.
    pub async fn histories(&self) -> Result<(Vec<ConnectedSide>, Vec<Probe>), ObserveError> {
        let (Look { shown, others, silent }, connections) = self.settled_look().await?;
        let connected = |side| ConnectedSide { side, connections: connections.clone() };
        Ok((split::histories(shown, others).into_iter().map(connected).collect(), silent))
    }

    /// The histories that the user's endpoints belong to, and the response of each, in their order. No other member is
    /// queried, and no endpoint has to list the members, so all may be learners.
    pub async fn given_histories(&self) -> (Vec<Side>, Vec<Probe>) {
        let mut looks_left = LOOKS_MAX;
        loop {
            looks_left -= 1;
            let given = &self.client.config().endpoints;
            let mut connections = WitnessConnections::default();
            let found =
                connections.find(given.iter().map(|it| (it, &self.client)), given, self.timeouts).await;
            let probe_of = |found: &Result<Witness, Box<Probe>>| match found {
                Ok(witness) => witness.probe.clone(),
                Err(probe) => Probe::clone(probe),
            };
            let probes = found.iter().map(probe_of).collect();

            // A single endpoint has one history, so it need not wait for a majority.
            let mut witnesses: Vec<Witness> = found.into_iter().flatten().collect();
            if witnesses.len() > 1 {
                join_all(witnesses.iter_mut().map(|it| connections.confirm(it))).await;
            }
            let mut sides = split::sides(witnesses, None).into_iter();
            let histories = sides.next().map_or(Vec::new(), |shown| split::histories(shown, sides.collect()));
            if histories.len() <= 1 || looks_left == 0 {
                return (histories, probes);
            }
        }
    }

    /// Like `settled_look`, and remembers the cluster for the next check.
    async fn look(&mut self) -> Result<(Look, WitnessConnections), ObserveError> {
        let (look, connections) = self.settled_look().await?;
        let advertised = self.advertised(look.shown.members());
        self.endpoints = self.client.config().endpoints.iter().cloned().chain(advertised).collect();
        self.cluster_id = Some(look.shown.first().header.cluster_id);
        self.select_endpoints(&look.shown);
        Ok((look, connections))
    }

    /// Errors: no endpoint lists the members.
    async fn settled_look(&self) -> Result<(Look, WitnessConnections), ObserveError> {
        if self.cluster_id.is_some() && has_password(&self.client) {
            // A call renews the token if it has expired since the last check. The probes report any failure.
            self.client
                .clone()
                .until(Instant::now() + self.timeouts.dial)
                .status(pb::StatusRequest {})
                .await
                .ok();
        }
        let mut looks_left = LOOKS_MAX;
        loop {
            looks_left -= 1;
            let mut connections = WitnessConnections::default();
            let (mut witnesses, silent) = self.find(&mut connections).await;
            if witnesses.iter().all(|it| it.members.is_none()) {
                // The client waits for a server that is starting, and has the error for one that refuses the user.
                let client = self.client.clone().until(Instant::now() + self.timeouts.call);
                let list = client.member_list(pb::MemberListRequest { linearizable: false }).await?;
                let is_proxy = list.header.is_none() && !witnesses.is_empty();
                match (is_proxy, looks_left) {
                    (true, _) => {}
                    (false, 0) => return Err(ObserveError::NoResponse),
                    (false, _) => continue,
                }
            }
            join_all(witnesses.iter_mut().map(|it| connections.confirm(it))).await;
            let probed = witnesses.iter().map(|it| &it.probe).chain(&silent);
            let probed: BTreeSet<String> = probed.map(|probe| probe.endpoint.clone()).collect();
            let mut others = split::sides(witnesses, self.cluster_id);
            let shown = others.remove(0);
            let advertised = self.advertised(shown.members());
            let cluster_id = shown.first().header.cluster_id;
            let is_settled = advertised.is_subset(&probed)
                && others.iter().all(|side| side.first().header.cluster_id != cluster_id);
            if is_settled || looks_left == 0 {
                return Ok((Look { shown, others, silent }, connections));
            }
        }
    }

    /// Queries the known endpoints, and those of the members that they list. Returns those that respond, and the rest.
    async fn find(&self, connections: &mut WitnessConnections) -> (Vec<Witness>, Vec<Probe>) {
        let given = &self.client.config().endpoints;
        let mut witnesses: Vec<Witness> = Vec::new();
        let mut silent = Vec::new();
        let mut tried = BTreeSet::new();
        let mut next: BTreeMap<String, Client> =
            self.endpoints.iter().map(|endpoint| (endpoint.clone(), self.client.clone())).collect();
        for _ in 0..HOPS_MAX {
            for found in connections.find(next.iter(), given, self.timeouts).await {
                match found {
                    Ok(witness) => witnesses.push(witness),
                    Err(probe) => silent.push(*probe),
                }
            }
            tried.extend(std::mem::take(&mut next).into_keys());
            // An advertised URL, such as localhost, may lead to another cluster, whose members are not queried.
            let meant = witnesses.iter().filter(|it| it.is_given).map(|it| it.header.cluster_id);
            let meant: BTreeSet<u64> = meant.chain(self.cluster_id).collect();
            for witness in witnesses.iter().filter(|it| meant.contains(&it.header.cluster_id)) {
                let (Some(members), Ok(connection)) = (&witness.members, connections.to(witness)) else {
                    continue;
                };
                let new = self.advertised(members).into_iter().filter(|url| !tried.contains(url));
                next.extend(new.map(|url| (url, connection.client.clone())));
            }
        }
        (witnesses, silent)
    }

    /// The URLs at which these members are queried.
    fn advertised(&self, members: &[pb::Member]) -> BTreeSet<String> {
        let config = self.client.config();
        members.iter().flat_map(|member| config.usable_urls(&member.client_ur_ls)).cloned().collect()
    }

    /// Prefers voters that reach a majority or know the latest leader, and among them the endpoints of the user.
    fn select_endpoints(&self, shown: &Side) {
        let rank = |it: &Witness| {
            let term = (it.status.leader != 0).then_some(it.status.raft_term);
            (!it.status.is_learner, it.confirmed().is_some(), term, it.is_given)
        };
        let best = shown.witnesses.iter().map(rank).max();
        let selected = shown.witnesses.iter().filter(|it| Some(rank(it)) == best);
        let selected: Vec<String> = selected.map(|it| it.probe.endpoint.clone()).collect();
        // These endpoints have just been used. If one cannot be used now, the client keeps those that it has.
        self.client.set_endpoints(&selected).ok();
    }
}
