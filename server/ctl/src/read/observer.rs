//! Finds the members of a cluster and checks them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chrono::Utc;
use futures_util::future::join_all;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client};
use tokio::join;
use tokio::time::Instant;

use crate::cluster::findings::{self, Examination, Findings};
use crate::cluster::hashes;
use crate::cluster::overview::Overview;
use crate::cluster::past::Past;
use crate::cluster::settings;
use crate::cluster::split::{self, Side};
use crate::cluster::witness::{Witness, has_password};
use crate::exit::Exit;
use crate::read::Timeouts;
use crate::read::probe::Probe;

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
pub struct Observer {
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

/// The responses of all endpoints.
struct Look {
    shown: Side,
    others: Vec<Side>,
    silent: Vec<Probe>,
}

/// Why no endpoint has listed the members.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ObserveError {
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

impl Observer {
    pub fn new(client: Client, timeouts: Timeouts) -> Observer {
        let endpoints = client.config().endpoints.iter().cloned().collect();
        let hashed_bytes_max = hashes::OFTEN_BYTES_MAX;
        Observer { client, timeouts, endpoints, cluster_id: None, hashed_bytes_max, comparison: None }
    }

    /// Errors: no endpoint responds, or the user may not see the state.
    pub async fn observe(&mut self) -> Result<Overview, Exit> {
        Ok(self.examine().await?.overview)
    }

    /// Like `observe`, but only with the problems that the status of the members shows.
    pub(crate) async fn locate(&mut self) -> Result<Overview, ObserveError> {
        let Look { shown, others, silent } = self.look().await?;
        Ok(findings::overview(Utc::now().timestamp_millis(), &shown, &others, &silent))
    }

    /// Like `observe`, and also returns what could not be checked.
    pub(crate) async fn examine(&mut self) -> Result<Examination, ObserveError> {
        let Look { shown, others, silent } = self.look().await?;
        let mut overview = findings::overview(Utc::now().timestamp_millis(), &shown, &others, &silent);
        let within = self.timeouts.dial;
        let (past, mut found) = join!(Past::read(&overview, &shown, within), self.compare(&overview, &shown));
        if found.problems.is_empty() {
            found.problems.extend(hashes::missing_revisions(&overview, &shown));
        }
        found.problems.extend(findings::silent_endpoints(
            &overview,
            &silent,
            &self.client.config().endpoints,
        ));
        found.problems.extend(findings::slow_disks(&overview, &shown));
        found.problems.extend(findings::prefix_quotas(&overview, &shown));
        found.unchecked.extend(findings::unreported(&overview));
        found.append(settings::compare(&overview, &past));
        found.append(findings::reads(&overview, &shown, past.heartbeat()));
        found.append(past.findings(&overview));
        let mut problems = split::problems(&overview, &shown, &others);
        problems.append(&mut overview.problems);
        problems.append(&mut found.problems);
        problems.sort_by_key(|problem| problem.kind != "split_brain");
        overview.problems = problems;
        Ok(Examination { overview, unchecked: found.unchecked })
    }

    async fn compare(&mut self, overview: &Overview, shown: &Side) -> Findings {
        let members = shown.witnesses.iter().filter(|it| it.confirmed().is_some()).map(Witness::id).collect();
        let is_valid = |last: &&Comparison| last.members == members && Instant::now() < last.valid_until;
        if let Some(last) = self.comparison.as_ref().filter(is_valid) {
            return last.findings.clone();
        }
        let findings = hashes::compare(overview, shown, self.hashed_bytes_max).await;
        let is_complete = findings.problems.iter().all(|problem| problem.kind != "unanswered");
        let valid_until = Instant::now() + if is_complete { COMPARISON_VALID } else { COMPARISON_RETRY };
        self.comparison = Some(Comparison { valid_until, members, findings: findings.clone() });
        findings
    }

    /// The histories that the endpoints and the members in their lists belong to, which are never empty, and the
    /// endpoints that have returned no status.
    pub(crate) async fn histories(&self) -> Result<(Vec<Side>, Vec<Probe>), ObserveError> {
        let Look { shown, others, silent } = self.settled_look().await?;
        Ok((split::histories(shown, others), silent))
    }

    /// The histories that the user's endpoints belong to, and the response of each, in their order. No other member is
    /// queried, and no endpoint has to list the members, so all may be learners.
    pub(crate) async fn given_histories(&self) -> (Vec<Side>, Vec<Probe>) {
        let mut looks_left = LOOKS_MAX;
        loop {
            looks_left -= 1;
            let given = self.client.config().endpoints.iter();
            let found = join_all(given.map(|it| Witness::find(&self.client, it, true, self.timeouts))).await;
            let probe_of = |found: &Result<Witness, Box<Probe>>| match found {
                Ok(witness) => witness.probe.clone(),
                Err(probe) => Probe::clone(probe),
            };
            let probes = found.iter().map(probe_of).collect();

            // A single endpoint has one history, so it need not wait for a majority.
            let mut witnesses: Vec<Witness> = found.into_iter().flatten().collect();
            if witnesses.len() > 1 {
                join_all(witnesses.iter_mut().map(Witness::confirm)).await;
            }
            let mut sides = split::sides(witnesses, None).into_iter();
            let histories = sides.next().map_or(Vec::new(), |shown| split::histories(shown, sides.collect()));
            if histories.len() <= 1 || looks_left == 0 {
                return (histories, probes);
            }
        }
    }

    /// Like `settled_look`, and remembers the cluster for the next check.
    async fn look(&mut self) -> Result<Look, ObserveError> {
        let look = self.settled_look().await?;
        let advertised = self.advertised(look.shown.members());
        self.endpoints = self.client.config().endpoints.iter().cloned().chain(advertised).collect();
        self.cluster_id = Some(look.shown.first().header.cluster_id);
        self.select_endpoints(&look.shown);
        Ok(look)
    }

    /// Errors: no endpoint lists the members.
    async fn settled_look(&self) -> Result<Look, ObserveError> {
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
            let (mut witnesses, silent) = self.find().await;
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
            join_all(witnesses.iter_mut().map(Witness::confirm)).await;
            let probed = witnesses.iter().map(|it| &it.probe).chain(&silent);
            let probed: BTreeSet<String> = probed.map(|probe| probe.endpoint.clone()).collect();
            let mut others = split::sides(witnesses, self.cluster_id);
            let shown = others.remove(0);
            let advertised = self.advertised(shown.members());
            let cluster_id = shown.first().header.cluster_id;
            let is_settled = advertised.is_subset(&probed)
                && others.iter().all(|side| side.first().header.cluster_id != cluster_id);
            if is_settled || looks_left == 0 {
                return Ok(Look { shown, others, silent });
            }
        }
    }

    /// Queries the known endpoints, and those of the members that they list. Returns those that respond, and the rest.
    async fn find(&self) -> (Vec<Witness>, Vec<Probe>) {
        let given = &self.client.config().endpoints;
        let mut witnesses: Vec<Witness> = Vec::new();
        let mut silent = Vec::new();
        let mut tried = BTreeSet::new();
        let mut next: BTreeMap<String, Client> =
            self.endpoints.iter().map(|endpoint| (endpoint.clone(), self.client.clone())).collect();
        for _ in 0..HOPS_MAX {
            let each = next.iter().map(|(endpoint, client)| {
                Witness::find(client, endpoint, given.contains(endpoint), self.timeouts)
            });
            for found in join_all(each).await {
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
                let (Some(members), Some(connection)) = (&witness.members, &witness.connection) else {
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
