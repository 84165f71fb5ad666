//! Finds endpoints that do not agree on their cluster, so that clients of different ones see different data.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_net::proto::etcdserverpb as pb;
use tokio::time::timeout;

use super::overview::Overview;
use super::problem::Problem;
use crate::client::Client;
use crate::output::screen::plain;
use crate::probe::Probe;

/// Larger data is not hashed, because that would take each member seconds. `endpoint hashkv --cluster` does it.
const HASHED_BYTES_MAX: i64 = 100 << 20;

/// What an endpoint says besides its status.
#[derive(Clone, Debug, Default)]
pub struct Opinion {
    pub members: Option<BTreeSet<u64>>,
    /// At a revision that all endpoints of the cluster have.
    pub hash: Option<pb::HashKvResponse>,
}

fn header(probe: &Probe) -> Option<pb::ResponseHeader> {
    probe.status.as_ref().ok()?.header
}

/// Asks each endpoint of a cluster for its member list and, with `compares_data`, for the hash of its data.
pub async fn ask(
    client: &Client,
    cluster_id: u64,
    probes: &[Probe],
    within: Duration,
    compares_data: bool,
) -> Vec<Opinion> {
    let is_own = |probe: &&Probe| header(probe).is_some_and(|header| header.cluster_id == cluster_id);
    let statuses = || probes.iter().filter(is_own).filter_map(|probe| probe.status.as_ref().ok());
    let members: BTreeSet<u64> =
        probes.iter().filter(is_own).filter_map(header).map(|it| it.member_id).collect();
    let is_small = statuses().all(|status| status.db_size_in_use <= HASHED_BYTES_MAX);
    let revision = probes.iter().filter(is_own).filter_map(header).map(|header| header.revision).min();
    let revision =
        revision.filter(|revision| compares_data && is_small && members.len() > 1 && *revision > 0);
    let opinion = async |probe: &Probe| {
        let channel = client.channel_to(&probe.endpoint).await.ok()?;
        let request = pb::MemberListRequest { linearizable: false };
        let list: pb::MemberListResponse =
            client.unary_on(channel.clone(), "/etcdserverpb.Cluster/MemberList", &request).await.ok()?;
        let members = Some(list.members.iter().map(|member| member.id).collect());
        let Some(revision) = revision else { return Some(Opinion { members, hash: None }) };
        let hash = client
            .unary_on(channel, "/etcdserverpb.Maintenance/HashKV", &pb::HashKvRequest { revision })
            .await
            .ok();
        Some(Opinion { members, hash })
    };
    let each = probes.iter().map(async |probe| {
        if is_own(&probe) {
            timeout(within, opinion(probe)).await.ok().flatten().unwrap_or_default()
        } else {
            Opinion::default()
        }
    });
    join_all(each).await
}

/// `opinions`: one for each of `probes`.
pub fn problems(overview: &Overview, probes: &[Probe], opinions: &[Opinion]) -> Vec<Problem> {
    let responding = probes.iter().zip(opinions).filter_map(|(probe, opinion)| {
        Some(Endpoint { probe, status: probe.status.as_ref().ok()?, header: header(probe)?, opinion })
    });
    let (own, foreign): (Vec<Endpoint<'_>>, Vec<Endpoint<'_>>) =
        responding.partition(|it| it.header.cluster_id == overview.cluster_id);
    let is_listed =
        |it: &Endpoint<'_>| overview.members.iter().any(|view| view.member.id == it.header.member_id);
    let (mut members, former): (Vec<Endpoint<'_>>, Vec<Endpoint<'_>>) = own.into_iter().partition(is_listed);
    let mut all: Vec<Problem> = other_clusters(overview, &members, &foreign).into_iter().collect();
    all.extend(former.iter().map(former_member));
    // A member may respond at several endpoints.
    members.sort_by_key(|it| it.header.member_id);
    members.dedup_by_key(|it| it.header.member_id);
    all.extend(several_leaders(overview, &members));
    all.extend(members.iter().filter_map(|member| other_list(overview, member)));
    all.extend(other_data(overview, &members));
    all
}

/// An endpoint that has responded.
struct Endpoint<'a> {
    probe: &'a Probe,
    status: &'a pb::StatusResponse,
    header: pb::ResponseHeader,
    opinion: &'a Opinion,
}

fn other_clusters(overview: &Overview, own: &[Endpoint<'_>], foreign: &[Endpoint<'_>]) -> Option<Problem> {
    foreign.first()?;
    let mut clusters: BTreeMap<u64, String> = BTreeMap::new();
    for Endpoint { probe, header, .. } in own.iter().chain(foreign) {
        clusters.entry(header.cluster_id).or_insert_with(|| plain(probe.endpoint.as_bytes()));
    }
    let each: Vec<String> = clusters.iter().map(|(id, endpoint)| format!("{id:x} at {endpoint}")).collect();
    let text = format!(
        "Split brain: the endpoints belong to {} clusters ({}), and only {:x} is shown here. Clients of different ones \
         see different data. Keep the cluster with the right data; empty the data directories of the other members, and \
         add each with `member add`.",
        each.len(),
        each.join(", "),
        overview.cluster_id
    );
    Some(Problem { kind: "split_brain", member_id: 0, text })
}

fn former_member(endpoint: &Endpoint<'_>) -> Problem {
    let member_id = endpoint.header.member_id;
    let text = format!(
        "{member_id:x} at {} is not a member any more, but still serves clients, with old or other data. Stop it, and \
         remove it from the endpoints of clients.",
        plain(endpoint.probe.endpoint.as_bytes())
    );
    Problem { kind: "former_member", member_id, text }
}

fn names<'a>(overview: &Overview, members: impl Iterator<Item = &'a Endpoint<'a>>) -> Vec<String> {
    let mut names: Vec<String> = members.map(|it| overview.name_of(it.header.member_id)).collect();
    names.sort();
    names
}

fn several_leaders(overview: &Overview, members: &[Endpoint<'_>]) -> Option<Problem> {
    let leaders = names(overview, members.iter().filter(|it| it.status.leader == it.header.member_id));
    (leaders.len() > 1).then(|| Problem {
        kind: "split_brain",
        member_id: 0,
        text: format!(
            "Split brain: {} each consider themselves the leader. After a partition, that ends within two election \
             timeouts. If it lasts, one was started with --force-new-cluster or from a backup, and must be replaced.",
            leaders.join(" and ")
        ),
    })
}

fn other_list(overview: &Overview, member: &Endpoint<'_>) -> Option<Problem> {
    let own: BTreeSet<u64> = overview.members.iter().map(|view| view.member.id).collect();
    let other = member.opinion.members.as_ref().filter(|other| **other != own)?;
    // One that follows the same leader only has not applied a change yet.
    if member.status.leader == overview.leader && overview.leader != 0 {
        return None;
    }
    let member_id = member.header.member_id;
    let other: Vec<String> = other.iter().map(|id| overview.name_of(*id)).collect();
    let text = format!(
        "{} has another member list than the one shown here: {}. It has missed a change while it was cut off, or was \
         started with --force-new-cluster.",
        overview.name_of(member_id),
        other.join(", ")
    );
    Some(Problem { kind: "split_brain", member_id, text })
}

fn other_data(overview: &Overview, members: &[Endpoint<'_>]) -> Option<Problem> {
    // Hashes are equal only between the same programs, and after the same compaction.
    let hash = |it: &Endpoint<'_>| {
        it.opinion
            .hash
            .map(|hash| ((it.probe.is_holdfast, it.status.version.clone(), hash.compact_revision), hash.hash))
    };
    let hashes: BTreeSet<_> = members.iter().filter_map(hash).collect();
    let (kind, _) =
        hashes.iter().find(|(kind, one)| hashes.iter().any(|(its, other)| its == kind && other != one))?;
    let groups = hashes.iter().filter(|(its, _)| its == kind).map(|group| {
        names(overview, members.iter().filter(|it| hash(it).as_ref() == Some(group))).join(", ")
    });
    let text = format!(
        "The members have different data at the same revision. These agree with each other: {}. Replace those of the \
         minority.",
        groups.collect::<Vec<_>>().join("; ")
    );
    Some(Problem { kind: "split_brain", member_id: 0, text })
}
