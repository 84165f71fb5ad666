//! Requests to the other members before the first start of a member. They return the id of this member, and whether it
//! has been started before.
//!
//! Each member responds with the list that it has applied so far, which may be outdated. So all members are asked, and
//! no decision depends on which one responds first.
//!
//! Source: etcd 3.7.4 server/etcdserver/bootstrap.go (bootstrapExistingClusterNoWAL, bootstrapNewClusterNoWAL),
//! cluster_util.go, api/membership/cluster.go (ValidateClusterAndAssignIDs). The error texts are the same, but etcd
//! uses only the first list that it receives.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{Stream, StreamExt, stream};
use holdfast_core::Start;
use holdfast_core::base::MemberId;
use holdfast_core::internal::MajorityRuns;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::request::Member;
use holdfast_core::storage::wal::Identity;
use holdfast_net::peer::{MemberList, PeerRequestError, PeerTransport, request_members};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::config::{ClusterError, ClusterSettings, MemberUrls, Url};
use crate::logs::manual::OLD_DIRECTORY;

/// How long a joining member waits for a list that contains its addition.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two requests to the same URL.
const PAUSE: Duration = Duration::from_millis(200);
/// How long a member that could start waits for lists that may show that it must not. Members that are down often do
/// not respond at all, and those of a new cluster start one after the other.
const OBJECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// How a member begins.
pub(crate) struct FirstStart {
    pub identity: Identity,
    pub start: Start,
    /// All members of the cluster that it joins.
    pub known: Vec<Member>,
}

impl FirstStart {
    /// `None`: this member is not one of the initial ones.
    pub fn of_new_cluster(bootstrap: Bootstrap) -> Option<FirstStart> {
        let identity = Identity { cluster_id: bootstrap.cluster_id(), member_id: bootstrap.member_id()? };
        Some(FirstStart { identity, start: Start::New(bootstrap), known: Vec::new() })
    }

    pub fn joining(identity: Identity, known: Vec<Member>) -> FirstStart {
        FirstStart { identity, start: Start::Join, known }
    }
}

/// The identity of a joining member, and its cluster.
#[derive(Debug)]
pub struct Joined {
    pub identity: Identity,
    /// All members, including this one.
    pub members: Vec<Member>,
    /// Whether one of them has responded as an etcd.
    pub has_etcd: bool,
}

/// Why the flags, or the lists that have arrived, do not allow this member to start.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum JoinRefusal {
    #[error(transparent)]
    Flags(#[from] ClusterError),
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs"
    )]
    NoList,
    #[error(
        "error validating peerURLs {members}: {why}; run `member add` before the first start, and use the \
         --initial-cluster that it prints"
    )]
    Mismatch { members: String, why: String },
    #[error(
        "member {0:x} has already been bootstrapped: its data directory was lost or replaced; mount its disk, or \
         correct --data-dir; if the data is gone, run `holdfastctl member replace` while a majority runs; see \
         {OLD_DIRECTORY}"
    )]
    AlreadyStarted(MemberId),
    #[error(
        "another member runs etcd; to join its cluster, run `member add --learner`, and start with --from-etcd and \
         --initial-cluster-state=existing"
    )]
    Etcd,
    #[error(transparent)]
    MajorityRuns(MajorityRuns),
}

/// Requests the member list from the other members of `--initial-cluster` until one matches that flag, member by
/// member, and finds this member in it by its peer URLs.
/// Errors: no member responds, the flags describe another cluster, or this member has been started before.
pub async fn join(settings: &ClusterSettings, transport: &PeerTransport) -> Result<Joined, JoinRefusal> {
    let cluster = settings.check_join()?;
    let urls = other_urls(&cluster, &settings.name);
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let responses = stream::select_all(urls.iter().map(|url| Box::pin(poll(transport, url, deadline))));
    decide(&settings.name, &cluster, urls.len(), responses).await
}

/// A URL with the result of a request to it.
type Response<'a> = (&'a str, Result<MemberList, PeerRequestError>);

/// Requests the member list from one URL again and again until `deadline`.
fn poll<'a>(
    transport: &'a PeerTransport,
    url: &'a str,
    deadline: Instant,
) -> impl Stream<Item = Response<'a>> {
    stream::unfold(true, move |is_first| async move {
        if !is_first {
            sleep(PAUSE).await;
        }
        let time_left = deadline.checked_duration_since(Instant::now())?;
        let response = request_members(None, transport, url, time_left).await;
        Some(((url, response.map(|(list, _)| list)), false))
    })
}

/// Reads the responses from `url_count` URLs until further ones cannot change the result, or until they end.
async fn decide<'a>(
    name: &str,
    cluster: &MemberUrls,
    url_count: usize,
    mut responses: impl Stream<Item = Response<'a>> + Unpin,
) -> Result<Joined, JoinRefusal> {
    let mut lists: BTreeMap<&str, MemberList> = BTreeMap::new();
    let mut tried = BTreeSet::new();
    let mut result = Err(JoinRefusal::NoList);
    let mut objections_end: Option<Instant> = None;
    loop {
        let next = match objections_end.map(|end| end.saturating_duration_since(Instant::now())) {
            Some(time_left) => timeout(time_left, responses.next()).await.unwrap_or(None),
            None => responses.next().await,
        };
        let Some((url, response)) = next else { return result };
        let is_first = tried.insert(url);
        match response {
            Ok(list) if !list.members.is_empty() => drop(lists.insert(url, list)),
            Ok(_) if is_first => {
                warn!(address = url, "a member of the cluster returned an empty member list")
            }
            Err(error) if is_first => warn!(address = url, %error, "failed to get cluster response"),
            Ok(_) | Err(_) => {}
        }
        let before = std::mem::replace(&mut result, choose(name, cluster, lists.values().collect()));
        if let Err(refusal @ JoinRefusal::Mismatch { .. }) = &result
            && before.err().as_ref() != Some(refusal)
        {
            info!(reason = %refusal, "waiting for a member list that contains the addition of this member");
        }
        match result {
            Ok(_) if tried.len() == url_count => return result,
            // The member that removed the old id would have reported that.
            Err(JoinRefusal::AlreadyStarted(_)) if lists.len() == url_count => return result,
            Ok(_) => objections_end = objections_end.or(Some(Instant::now() + OBJECTION_TIMEOUT)),
            Err(_) => objections_end = None,
        }
    }
}

/// Chooses the newest list that matches `--initial-cluster`, and whose id for this member is unused according to all
/// lists. Errors: the refusal by the newest list.
fn choose(name: &str, cluster: &MemberUrls, mut lists: Vec<&MemberList>) -> Result<Joined, JoinRefusal> {
    // A removed member stands for two changes of the membership, and a current one for one.
    lists.sort_by_key(|list| std::cmp::Reverse(list.members.len() + 2 * list.removed.len()));
    let results = lists.iter().map(|list| {
        let member_id = find_this_member(name, cluster, &list.members)?;
        if lists.iter().any(|other| other.removed.contains(&member_id)) {
            return Err(mismatch(&list.members, format!("member {member_id:x} has been removed")));
        }
        if lists.iter().any(|other| has_started(other, member_id)) {
            return Err(JoinRefusal::AlreadyStarted(member_id));
        }
        let identity = Identity { cluster_id: list.cluster_id, member_id };
        Ok(Joined {
            identity,
            members: list.members.clone(),
            has_etcd: lists.iter().any(|list| list.has_etcd),
        })
    });
    results.min_by_key(Result::is_err).unwrap_or(Err(JoinRefusal::NoList))
}

/// Finds this member among `members`, after a comparison of them with `--initial-cluster`.
fn find_this_member(
    this_name: &str,
    cluster: &MemberUrls,
    members: &[Member],
) -> Result<MemberId, JoinRefusal> {
    let mismatch = |why: String| mismatch(members, why);
    if members.len() != cluster.len() {
        return Err(mismatch("member count is unequal".to_owned()));
    }
    let named: Vec<(&String, BTreeSet<String>)> =
        cluster.iter().map(|(name, urls)| (name, urls.iter().map(Url::comparable).collect())).collect();
    let mut this_member = None;
    for Member { id, peer_urls, .. } in members {
        let urls = peer_urls.iter().map(|url| Url::parse(url).map(|url| url.comparable()));
        let urls: BTreeSet<String> =
            urls.collect::<Result<_, _>>().map_err(|error| mismatch(error.to_string()))?;
        let Some((name, _)) = named.iter().find(|(_, named)| *named == urls) else {
            let why = format!("PeerURLs: no match found for existing member ({id:x}, {peer_urls:?})");
            return Err(mismatch(why));
        };
        if *name == this_name {
            this_member = Some(*id);
        }
    }
    // All members match and the counts are equal, so this member can be missing only if two names have the same URLs.
    this_member.ok_or_else(|| mismatch(format!("no member has the URLs of {this_name:?}")))
}

/// Refuses to bootstrap a member that has already been started in this cluster: its log is lost, and with it the votes
/// and entries that it had acknowledged. If the cluster is really new, no other member has its name yet.
pub async fn check_not_bootstrapped(
    settings: &ClusterSettings,
    cluster: &MemberUrls,
    member_id: MemberId,
    transport: &PeerTransport,
    follows_etcd: bool,
) -> Result<(), JoinRefusal> {
    let urls = other_urls(cluster, &settings.name);
    let responses =
        join_all(urls.iter().map(|url| request_members(None, transport, url, OBJECTION_TIMEOUT))).await;
    let lists = || responses.iter().flatten().map(|(list, _)| list);
    if lists().any(|list| has_started(list, member_id)) {
        return Err(JoinRefusal::AlreadyStarted(member_id));
    }
    // After `member replace`, the flags still yield the id of the removed member.
    let replaced = lists().filter(|list| list.removed.contains(&member_id));
    if let Some(successor) =
        replaced.flat_map(|list| &list.members).find(|member| member.name == settings.name)
    {
        return Err(JoinRefusal::AlreadyStarted(successor.id));
    }
    // The two programs do not begin their logs with the same entries.
    if follows_etcd && lists().any(|list| list.has_etcd) {
        return Err(JoinRefusal::Etcd);
    }
    Ok(())
}

pub(super) fn has_started(list: &MemberList, member_id: MemberId) -> bool {
    list.members.iter().any(|member| member.id == member_id && member.is_started())
}

/// Peer URLs of the other members, sorted.
fn other_urls(cluster: &MemberUrls, name: &str) -> Vec<String> {
    let others = cluster.iter().filter(|(other, _)| *other != name);
    let mut urls: Vec<String> = others.flat_map(|(_, urls)| urls).map(Url::to_string).collect();
    urls.sort();
    urls
}

/// The refusal for a list that does not match the flags. It has the members in the form that etcd uses in this error.
fn mismatch(members: &[Member], why: String) -> JoinRefusal {
    let each = members.iter().map(|Member { id, peer_urls, .. }| format!("{id:x}={}", peer_urls.join(",")));
    JoinRefusal::Mismatch { members: format!("[{}]", each.collect::<Vec<_>>().join(" ")), why }
}

#[cfg(all(test, not(madsim)))]
mod tests;
