//! Sorts endpoints into the clusters that they belong to.
//!
//! Equal ids prove nothing: a forced start keeps them, and so do a restore and a new start with the same flags. Nothing
//! that an endpoint reports shows which cluster has the right data, so no message here chooses one.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use holdfast_api::proto::etcdserverpb as pb;

use super::overview::Overview;
use super::probe::Probe;
use super::problem::Problem;
use super::witness::{Witness, is_same_address};
use crate::screen::plain;

/// The responses of all endpoints.
pub struct Look {
    pub shown: Side,
    pub others: Vec<Side>,
    pub silent: Vec<Probe>,
}

/// Endpoints that share one log, as far as that can be seen.
pub struct Side {
    /// Never empty. The first has the newest list of members.
    pub witnesses: Vec<Witness>,
}

/// Groups the endpoints. The side to show comes first, whatever their order was. `shown_before`: the id of a cluster.
pub fn sides(mut witnesses: Vec<Witness>, shown_before: Option<u64>) -> Vec<Side> {
    witnesses.sort_by_key(|it| {
        let index = if it.confirmed().is_some() { u64::MAX } else { it.status.raft_index };
        let knowledge = (it.members.is_some(), index);
        (Reverse(knowledge), it.probe.endpoint.clone())
    });
    let mut sides: Vec<Side> = Vec::new();
    for witness in witnesses {
        let fit = |side: &&mut Side| {
            (side.first().members == witness.members, side.first().status.leader == witness.status.leader)
        };
        match sides.iter_mut().filter(|side| side.accepts(&witness)).max_by_key(fit) {
            Some(side) => side.witnesses.push(witness),
            None => sides.push(Side { witnesses: vec![witness] }),
        }
    }
    sides.sort_by_key(|side| {
        let first = side.first();
        // An advertised URL, such as localhost, may lead to another cluster from here.
        let is_given = side.is_given();
        let is_meant = (first.members.is_some(), Some(first.header.cluster_id) == shown_before, is_given);
        Reverse((
            is_meant,
            first.confirmed().is_some(),
            side.members().len(),
            side.ids().len(),
            side.revision(),
        ))
    });
    sides
}

/// The sides with a history of their own, `shown` first. Removed members only have an old state of its history.
pub fn histories(shown: Side, mut others: Vec<Side>) -> Vec<Side> {
    others.retain(|side| !side.was_removed_by(&shown));
    others.insert(0, shown);
    others
}

impl Side {
    /// Whether the user has named one of its endpoints.
    pub fn is_given(&self) -> bool {
        self.witnesses.iter().any(|it| it.is_given)
    }

    pub fn first(&self) -> &Witness {
        &self.witnesses[0]
    }

    pub fn members(&self) -> &[pb::Member] {
        self.first().members.as_deref().unwrap_or_default()
    }

    /// The ids of the members that respond.
    fn ids(&self) -> BTreeSet<u64> {
        self.witnesses.iter().map(Witness::id).collect()
    }

    fn revision(&self) -> i64 {
        self.witnesses.iter().map(Witness::revision).max().unwrap_or(0)
    }

    fn accepts(&self, witness: &Witness) -> bool {
        let first = self.first();
        let has_other_log = |other: &Witness| is_beyond(witness, other) || is_beyond(other, witness);
        if first.header.cluster_id != witness.header.cluster_id || self.witnesses.iter().any(has_other_log) {
            return false;
        }
        if first.members == witness.members {
            return true;
        }
        if witness.confirmed().is_some() && witness.members.is_some() {
            return false;
        }
        // The list of a member that reaches no majority may be old. But one process does not have two lists.
        let is_twin = |other: &Witness| {
            other.id() == witness.id() && other.members.is_some() && other.members != witness.members
        };
        first.lists(witness.id()) && !(witness.members.is_some() && self.witnesses.iter().any(is_twin))
    }

    /// Whether these are members that `cluster` has removed, and that have nothing which it lacks. A forced start also
    /// removes members, but it keeps only one of them.
    fn was_removed_by(&self, cluster: &Side) -> bool {
        let current = cluster.first();
        let is_former = |it: &Witness| {
            let kept = cluster.members().iter().filter(|member| it.members.is_none() || it.lists(member.id));
            it.header.cluster_id == current.header.cluster_id
                && it.confirmed().is_none()
                && !current.lists(it.id())
                && !is_beyond(it, current)
                && it.revision() <= cluster.revision()
                && kept.count() > 1
        };
        current.confirmed().is_some() && self.witnesses.iter().all(is_former)
    }

    /// The endpoints, each address once, with what an operator needs to recognize the cluster.
    pub fn describe(&self) -> String {
        let mut endpoints: Vec<&Witness> = self.witnesses.iter().collect();
        endpoints.sort_by_key(|it| (!it.is_given, &it.probe.endpoint));
        let mut distinct: Vec<String> = Vec::new();
        for Witness { probe, .. } in endpoints {
            if !distinct.iter().any(|other| is_same_address(other, &probe.endpoint)) {
                distinct.push(probe.endpoint.clone());
            }
        }
        let first = self.first();
        let size = match self.members().len() {
            0 => "unknown members".to_owned(),
            1 => "1 member".to_owned(),
            count => format!("{count} members"),
        };
        let majority = if first.confirmed().is_some() { "" } else { ", no majority was reached" };
        format!(
            "{} (cluster {:x}, {size}, revision {}{majority})",
            plain(distinct.join(", ").as_bytes()),
            first.header.cluster_id,
            self.revision()
        )
    }
}

/// Whether `one` had a state that `other` lacks after a later linearizable read. That is impossible with a shared log.
fn is_beyond(one: &Witness, other: &Witness) -> bool {
    let Some(later) = other.confirmed_status() else { return false };
    let earlier = &one.status;
    let knows_other_leader = earlier.leader != 0
        && later.leader != 0
        && (earlier.raft_term > later.raft_term
            || earlier.raft_term == later.raft_term && earlier.leader != later.leader);
    knows_other_leader || earlier.raft_applied_index > later.raft_index
}

/// What the endpoints disagree on. `overview` shows the side `shown`.
pub fn problems(overview: &Overview, shown: &Side, others: &[Side]) -> Vec<Problem> {
    let (former, foreign): (Vec<&Side>, Vec<&Side>) =
        others.iter().partition(|side| side.was_removed_by(shown));
    let mut all: Vec<Problem> = other_clusters(shown, &foreign).into_iter().collect();
    all.extend(former.into_iter().flat_map(|side| one_for_each_member(side).map(former_member)));
    all.extend(no_members(shown));
    all.extend(several_leaders(overview, shown));
    all.extend(one_for_each_member(shown).filter_map(|witness| other_list(overview, witness)));
    all
}

fn one_for_each_member(side: &Side) -> impl Iterator<Item = &Witness> {
    let mut seen = BTreeSet::new();
    side.witnesses.iter().filter(move |it| seen.insert(it.id()))
}

fn other_clusters(shown: &Side, foreign: &[&Side]) -> Option<Problem> {
    foreign.first()?;
    let each: Vec<String> = foreign.iter().map(|side| side.describe()).collect();
    let ids: BTreeSet<u64> =
        foreign.iter().chain([&shown]).map(|side| side.first().header.cluster_id).collect();
    let cause = if ids.len() <= foreign.len() {
        " Clusters have one ID if one of them was started with --force-new-cluster, from a backup or with empty \
             directories."
    } else {
        ""
    };
    let text = format!(
        "Split brain: the endpoints belong to {} clusters, whose clients see different data. Shown here: {}. Not \
         shown: {}.{cause} It is unknown which has the right data. If they should be one cluster, compare them with \
         `holdfastctl why split`, and follow docs/operate/split-brain.md. Keep all data directories.",
        foreign.len() + 1,
        shown.describe(),
        each.join("; ")
    );
    Some(Problem { kind: "split_brain", member_id: 0, text })
}

fn former_member(witness: &Witness) -> Problem {
    let member_id = witness.id();
    let text = format!(
        "{member_id:x} at {} is not a member any more, but still serves clients, with old or other data. Stop it, keep \
         its data directory, and take it out of the endpoints of clients.",
        plain(witness.probe.endpoint.as_bytes())
    );
    Problem { kind: "former_member", member_id, text }
}

fn no_members(shown: &Side) -> Option<Problem> {
    shown.members().is_empty().then(|| Problem {
        kind: "unanswered",
        member_id: 0,
        text: "No member was checked, because the endpoints do not list them. A gRPC proxy lists only proxies, so name \
               the endpoint of a member."
            .to_owned(),
    })
}

fn several_leaders(overview: &Overview, shown: &Side) -> Option<Problem> {
    let leaders = one_for_each_member(shown).filter(|it| it.status.leader == it.id());
    let mut leaders: Vec<&Witness> = leaders.collect();
    // If all of them have reached a majority since, the leadership has moved between their responses.
    if leaders.len() < 2 || leaders.iter().all(|it| it.confirmed().is_some()) {
        return None;
    }
    leaders.sort_by_key(|it| overview.name_of(it.id()));
    let names: Vec<String> = leaders.iter().map(|it| overview.name_of(it.id())).collect();
    let text = format!(
        "Split brain: {} each consider themselves the leader. After a partition, that ends within two election \
         timeouts.",
        names.join(" and ")
    );
    Some(Problem { kind: "split_brain", member_id: 0, text })
}

fn other_list(overview: &Overview, witness: &Witness) -> Option<Problem> {
    let shown: BTreeSet<u64> = overview.members.iter().map(|view| view.member.id).collect();
    let own: BTreeSet<u64> = witness.members.as_ref()?.iter().map(|member| member.id).collect();
    // One that follows the same leader only has not applied a change yet.
    if own == shown || witness.status.leader == overview.leader && overview.leader != 0 {
        return None;
    }
    let member_id = witness.id();
    let own: Vec<String> = own.iter().map(|id| overview.name_of(*id)).collect();
    let text = format!(
        "{} has another member list than the one shown here: {}. It has missed a change while it was cut off, or one \
         of the lists comes from a start with --force-new-cluster.",
        overview.name_of(member_id),
        own.join(", ")
    );
    Some(Problem { kind: "split_brain", member_id, text })
}
