//! What an empty host and the leader do next.
//!
//! Silence proves nothing: a silent host may have the only copy of the data. And each host has its own copy of the
//! file, which may be outdated, so the file alone never removes a member that responds.

use std::fmt;

use holdfast_core::base::MemberId;
use holdfast_core::internal::HostReport;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::introduction::Introduction;
use holdfast_core::request::{Member, Request};
use holdfast_core::storage::wal::Identity;
use holdfast_net::peer::{MemberList, Presence};
use thiserror::Error;

use super::list::ListedHost;
use crate::peers::join::{FirstStart, has_started};

/// A host with its response.
#[derive(Clone, Debug)]
pub struct Seen {
    pub host: ListedHost,
    pub presence: Presence,
    /// Of its member, to the one whose data the asking host has.
    pub introduction: Option<Introduction>,
}

/// What has to happen first.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum Wait {
    #[error("{name} does not respond: {why}")]
    Silent { name: String, why: String },
    #[error("{0} has not created the cluster yet")]
    Founder(String),
    #[error("the leader has not added this host yet; that needs a majority of the members")]
    Leader,
    #[error(
        "this host may have voted before it lost its data, so the leader has to remove it and add it again"
    )]
    Replacement(MemberId),
    #[error("{0} is not in the file, and will be removed when it has stopped")]
    Running(String),
    #[error("{0} is no member, but has data; if that belongs to another cluster, move it away and keep it")]
    Foreign(String),
    #[error("the cluster knows the leader by another URL than the file")]
    LeaderNotListed,
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    RemoveLost(Member),
    RemoveUnlisted(Member),
    Promote(Member),
    AddLearner(ListedHost),
}

/// Decides how the empty host `name` starts. `seen`: all hosts of the file, including this one.
pub fn first_start(name: &str, token: &str, seen: &[Seen]) -> Result<FirstStart, Wait> {
    let own = &seen.iter().find(|seen| seen.host.name == name).expect("the file has this host").host;
    let others = || seen.iter().filter(|seen| seen.host != *own);
    if !seen.iter().any(Seen::shows_cluster) {
        others().try_for_each(Seen::check_responds)?;
        // Two founders with different copies of the file would create two clusters.
        let founder = &seen[0].host;
        if founder != own {
            return Err(Wait::Founder(founder.name.clone()));
        }
        return Ok(new_cluster(name, token, seen.iter().map(|seen| seen.host.clone())));
    }
    let is_used = |id| lists(seen).any(|list| has_started(list, id) || list.removed.contains(&id));
    let mut places = lists(seen).flat_map(|list| list.members.iter().map(move |member| (list, member)));
    let (list, member) =
        places.find(|(_, member)| own.runs(member) && !is_used(member.id)).ok_or(Wait::Leader)?;
    // A silent member may be the only one to know that this one has run before, or has been promoted.
    let is_member = |seen: &&Seen| list.members.iter().any(|other| seen.host.runs(other));
    others().filter(is_member).try_for_each(Seen::check_responds)?;
    let identity = Identity { cluster_id: list.cluster_id, member_id: member.id };
    // The founder may crash before it has stored the first entries, so the other initial members write them too.
    let hosts =
        list.members.iter().map(|other| if other == member { own.clone() } else { ListedHost::of(other) });
    let initial = Some(new_cluster(name, token, hosts)).filter(|initial| initial.identity == identity);
    Ok(initial.unwrap_or_else(|| FirstStart::joining(identity, list.members.clone())))
}

/// Checks whether the empty host `name`, which `first_start` has admitted, may use the id of a voter that has not
/// published its name. It may have had that id before, and has then forgotten its vote and the entries that it has
/// acknowledged.
pub fn check_unused_voter(name: &str, own: MemberId, seen: &[Seen]) -> Result<(), Wait> {
    let members = || lists(seen).flat_map(|list| &list.members);
    let is_voter =
        |list: &&MemberList| list.members.iter().any(|member| member.id == own && !member.is_learner);
    // No member serves clients before it has published its name.
    let Some(list) = lists(seen).find(is_voter).filter(|_| members().any(Member::is_started)) else {
        return Ok(());
    };
    let voters = || list.members.iter().filter(|member| !member.is_learner);
    let voter_at = |seen: &Seen| voters().find(|voter| seen.host.runs(voter));
    let has_data = |seen: &&Seen| matches!(seen.presence, Presence::Member(_));
    let running = seen.iter().filter(has_data).filter_map(voter_at).count();
    let missing = (voters().count() / 2 + 1).saturating_sub(running);
    if missing == 0 {
        return Err(Wait::Replacement(own));
    }
    // No member can be replaced without a majority. If only as many hosts start as that needs, no leader is elected
    // without the votes of all hosts that have data.
    let is_unused = |voter: &Member| !lists(seen).any(|list| has_started(list, voter.id));
    let candidates = seen.iter().filter(|seen| !has_data(seen) && voter_at(seen).is_some_and(is_unused));
    if candidates.take(missing).any(|seen| seen.host.name == name) { Ok(()) } else { Err(Wait::Leader) }
}

/// Whether another host has yet to create the cluster, so that this one cannot have run in it.
pub fn is_before_founding(seen: &[Seen]) -> bool {
    let has_no_data = |seen: &Seen| matches!(seen.presence, Presence::Empty | Presence::Silent(_));
    matches!(seen[0].presence, Presence::Empty) && seen.iter().all(has_no_data)
}

fn new_cluster(name: &str, token: &str, hosts: impl Iterator<Item = ListedHost>) -> FirstStart {
    let members = hosts.map(|host| (host.name, host.urls)).collect();
    let bootstrap = Bootstrap { token: token.to_owned(), members, name: name.to_owned() };
    FirstStart::of_new_cluster(bootstrap).expect("this host is one of them")
}

/// Decides what the leader changes. `listed`: the hosts of the file; `unlisted`: those of the other members.
pub fn next_change(
    leader: MemberId,
    members: &[Member],
    listed: &[Seen],
    unlisted: &[Seen],
) -> Result<Option<MembershipChange>, Wait> {
    let mut changes = Vec::new();
    let mut wait = None;
    let member_at = |seen: &Seen| members.iter().find(|member| seen.host.runs(member)).cloned();
    for seen in unlisted {
        match (member_at(seen), &seen.presence) {
            (Some(member), _) if member.id == leader => return Err(Wait::LeaderNotListed),
            (_, Presence::Member(_)) => wait = Some(Wait::Running(seen.host.name.clone())),
            (member, _) => changes.extend(member.map(MembershipChange::RemoveUnlisted)),
        }
    }
    for seen in listed {
        // A member that has not started has no name.
        let lost = |member| MembershipChange::RemoveLost(Member { name: seen.host.name.clone(), ..member });
        match (member_at(seen), &seen.presence) {
            (Some(member), Presence::Empty) if member.is_started() => changes.push(lost(member)),
            (Some(member), Presence::Member(_)) if member.is_learner && member.is_started() => {
                changes.push(MembershipChange::Promote(member));
            }
            (member, Presence::Lost(id)) => changes.extend(member.filter(|it| it.id == *id).map(lost)),
            (Some(_), _) => {}
            (None, Presence::Empty) => changes.push(MembershipChange::AddLearner(seen.host.clone())),
            (None, _) => wait = seen.check_responds().err().or(Some(Wait::Foreign(seen.host.name.clone()))),
        }
    }
    match (changes.into_iter().min_by_key(MembershipChange::rank), wait) {
        (None, Some(wait)) => Err(wait),
        (change, _) => Ok(change),
    }
}

/// The member lists of the hosts that have data.
pub fn lists(seen: &[Seen]) -> impl Iterator<Item = &MemberList> {
    seen.iter().filter_map(|seen| match &seen.presence {
        Presence::Member(list) => Some(list),
        _ => None,
    })
}

/// The reports of all hosts but `name` about the member `own`.
pub fn reports(name: &str, own: Identity, seen: &[Seen]) -> Vec<HostReport> {
    seen.iter().filter(|seen| seen.host.name != name).map(|seen| seen.report(own)).collect()
}

impl Seen {
    /// A host with another cluster id has nothing to report.
    pub fn report(&self, own: Identity) -> HostReport {
        let mut report = HostReport::default();
        if let Presence::Member(list) = &self.presence
            && list.cluster_id == own.cluster_id
        {
            report.introduction.clone_from(&self.introduction);
            report.lists_as_removed = list.removed.contains(&own.member_id);
        }
        report
    }

    /// Whether the response proves that a cluster has been created.
    fn shows_cluster(&self) -> bool {
        matches!(self.presence, Presence::Member(_) | Presence::Lost(_))
    }

    fn check_responds(&self) -> Result<(), Wait> {
        let Presence::Silent(why) = &self.presence else { return Ok(()) };
        Err(Wait::Silent { name: self.host.name.clone(), why: why.clone() })
    }
}

impl MembershipChange {
    /// The order of changes. The cluster refuses a new member while a voter is down, or while it has another learner.
    fn rank(&self) -> u8 {
        match self {
            MembershipChange::RemoveLost(_) | MembershipChange::RemoveUnlisted(_) => 0,
            MembershipChange::Promote(_) => 1,
            MembershipChange::AddLearner(_) => 2,
        }
    }

    pub fn request(&self, unix_s: u64) -> Request {
        match self {
            MembershipChange::RemoveLost(member) | MembershipChange::RemoveUnlisted(member) => {
                Request::MemberRemove { id: member.id }
            }
            MembershipChange::Promote(member) => Request::MemberPromote { id: member.id },
            MembershipChange::AddLearner(host) => {
                Request::MemberAdd { peer_urls: host.urls.clone(), is_learner: true, unix_s }
            }
        }
    }
}

impl fmt::Display for MembershipChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MembershipChange::RemoveLost(member) => {
                write!(f, "remove {}, which has lost its data", member.name)
            }
            MembershipChange::RemoveUnlisted(member) => {
                write!(f, "remove {}, which is not in the file", member.peer_urls.join(","))
            }
            MembershipChange::Promote(member) => write!(f, "promote {}", member.name),
            MembershipChange::AddLearner(host) => write!(f, "add {} as a learner", host.name),
        }
    }
}
