//! The members that a step refers to, and how they are found in a cluster.

use std::collections::BTreeSet;

use crate::action::Action;
use crate::step::Condition;
use crate::table::FileError;

/// One member, by its number or by its role when the step is performed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRef {
    Number(usize),
    /// The leader of the latest term.
    Leader,
    /// The leader before the current one.
    OldLeader,
    /// The first running member that does not lead.
    Follower,
    /// The member with this name, or to which an earlier step gave it.
    Named(String),
}

impl MemberRef {
    /// The number of the member. The action that contains it must be resolved.
    pub fn number(&self) -> usize {
        match self {
            MemberRef::Number(m) => *m,
            other => panic!("{other:?} is not resolved"),
        }
    }
}

/// The number in a name of the simulator, which counts from `m0`, or in one of the lab, which counts from `n1`.
pub fn member_number(name: &str) -> Option<usize> {
    let (letter, digits) = name.split_at_checked(1)?;
    let number: usize = digits.parse().ok()?;
    match letter {
        "m" => Some(number),
        "n" => number.checked_sub(1),
        _ => None,
    }
}

/// A group of members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberGroup {
    Of(Vec<MemberRef>),
    /// All members that are not in the other group of the step.
    Rest,
    All,
}

impl MemberGroup {
    /// The member with this number.
    pub fn one(m: usize) -> MemberGroup {
        MemberGroup::of([m])
    }

    /// The members with these numbers.
    pub fn of(members: impl IntoIterator<Item = usize>) -> MemberGroup {
        MemberGroup::Of(members.into_iter().map(MemberRef::Number).collect())
    }

    /// The numbers of the members. The action that contains the group must be resolved.
    pub fn numbers(&self) -> Vec<usize> {
        match self {
            MemberGroup::Of(members) => members.iter().map(MemberRef::number).collect(),
            other => panic!("{other:?} is not resolved"),
        }
    }
}

/// A cluster on which steps are performed, as far as they refer to it. Members have numbers from 0.
pub trait Cluster {
    /// The number of members, including those that are stopped or removed.
    fn member_count(&self) -> usize;

    fn leader(&self) -> Option<usize>;

    /// The leader before the current one.
    fn old_leader(&self) -> Option<usize>;

    /// The first running member that does not lead.
    fn follower(&self) -> Option<usize>;

    /// The member with this name, or to which an earlier step gave it.
    fn named(&self, name: &str) -> Option<usize>;

    fn is_holder(&self, _name: &str) -> bool {
        false
    }

    /// Whether the member has applied all committed entries. True for one that does not run.
    fn has_caught_up(&self, m: usize) -> bool;

    /// Whether the request of the step with this name has a response.
    fn has_response(&self, _name: &str) -> bool {
        false
    }

    /// Whether the member has installed a snapshot since the first step.
    fn has_installed_snapshot(&self, _m: usize) -> bool {
        false
    }

    /// The number of messages that the filter with this name holds or has copied.
    fn held_messages(&self, _name: &str) -> usize {
        0
    }
}

/// Why the members of an action are not known at this moment.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnresolvedMember {
    #[error("there is no leader")]
    Leader,
    #[error("there was no earlier leader")]
    OldLeader,
    #[error("there is no follower")]
    Follower,
    #[error("`{0}` is not a member")]
    Named(String),
    #[error(transparent)]
    Invalid(#[from] FileError),
}

/// The member that a reference stands for at this moment.
fn member(cluster: &dyn Cluster, member: &MemberRef) -> Result<usize, UnresolvedMember> {
    match member {
        MemberRef::Number(m) => Ok(*m),
        MemberRef::Leader => cluster.leader().ok_or(UnresolvedMember::Leader),
        MemberRef::OldLeader => cluster.old_leader().ok_or(UnresolvedMember::OldLeader),
        MemberRef::Follower => cluster.follower().ok_or(UnresolvedMember::Follower),
        MemberRef::Named(name) => {
            let numbered = member_number(name).filter(|m| *m < cluster.member_count());
            cluster.named(name).or(numbered).ok_or_else(|| UnresolvedMember::Named(name.clone()))
        }
    }
}

/// The members of a group at this moment, sorted. `others` are those of the other groups of the step.
fn group(
    cluster: &dyn Cluster,
    group: &MemberGroup,
    others: &BTreeSet<usize>,
) -> Result<BTreeSet<usize>, UnresolvedMember> {
    let all = 0..cluster.member_count();
    match group {
        MemberGroup::Of(members) => members.iter().map(|one| member(cluster, one)).collect(),
        MemberGroup::All => Ok(all.collect()),
        MemberGroup::Rest => Ok(all.filter(|m| !others.contains(m)).collect()),
    }
}

impl Action {
    /// The action with numbers instead of the roles and names of members, and with links instead of the two sides of a
    /// partition among members. A holder keeps its name.
    pub fn resolved(&self, cluster: &dyn Cluster) -> Result<Action, UnresolvedMember> {
        let mut action = self.clone();
        let mut others = BTreeSet::new();
        for finds_rest in [false, true] {
            let mut unresolved = None;
            let visited = action.visit_members(&mut |members| {
                let is_holder = members.only_name().is_some_and(|name| cluster.is_holder(name));
                if (*members == MemberGroup::Rest) == finds_rest && !is_holder {
                    match group(cluster, members, &others) {
                        Ok(found) => {
                            *members = MemberGroup::of(found.iter().copied());
                            others.extend(found);
                        }
                        Err(error) => unresolved = unresolved.take().or(Some(error)),
                    }
                }
                Ok(())
            });
            if let Some(error) = unresolved {
                return Err(error);
            }
            visited?;
        }
        Ok(match action {
            action if action.holder_link().is_some() => action,
            Action::Cut { from, to, both } => Action::CutLinks(links(&from.numbers(), &to.numbers(), both)),
            action => action,
        })
    }
}

/// The links from one group to another, as sender and receiver. `both`: also the links back.
pub fn links(from: &[usize], to: &[usize], both: bool) -> Vec<(usize, usize)> {
    let pairs = from.iter().flat_map(|a| to.iter().map(move |b| (*a, *b))).filter(|(a, b)| a != b);
    let mut links: Vec<(usize, usize)> = pairs.collect();
    if both {
        let back: Vec<_> = links.iter().map(|(a, b)| (*b, *a)).filter(|link| !links.contains(link)).collect();
        links.extend(back);
    }
    links
}

impl Condition {
    pub fn holds(&self, cluster: &dyn Cluster) -> bool {
        let members_of =
            |members: &MemberGroup| group(cluster, members, &BTreeSet::new()).unwrap_or_default();
        let leader = cluster.leader();
        match self {
            Condition::Leader => leader.is_some(),
            Condition::NoLeader => leader.is_none(),
            Condition::Leads(one) => leader.is_some_and(|leader| member(cluster, one) == Ok(leader)),
            Condition::LeaderOtherThan(others) => {
                leader.is_some_and(|leader| !members_of(others).contains(&leader))
            }
            Condition::CaughtUp(members) => members_of(members).iter().all(|m| cluster.has_caught_up(*m)),
            Condition::Answered(name) => cluster.has_response(name),
            Condition::SnapshotAt(one) => {
                member(cluster, one).is_ok_and(|m| cluster.has_installed_snapshot(m))
            }
            Condition::Messages { name, count } => cluster.held_messages(name) >= *count,
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_core::request::{Credentials, Request};

    use super::*;
    use crate::step::{StepRequest, StepUser};

    /// A cluster whose member 1 leads.
    struct Three;

    impl Cluster for Three {
        fn member_count(&self) -> usize {
            3
        }

        fn leader(&self) -> Option<usize> {
            Some(1)
        }

        fn old_leader(&self) -> Option<usize> {
            None
        }

        fn follower(&self) -> Option<usize> {
            Some(0)
        }

        fn named(&self, name: &str) -> Option<usize> {
            (name == "n3").then_some(2)
        }

        fn has_caught_up(&self, m: usize) -> bool {
            m != 2
        }
    }

    #[test]
    fn roles_names_and_groups_become_numbers() {
        let cut = |from, to, both| Action::Cut { from, to, both }.resolved(&Three);
        let leader = || MemberGroup::Of(vec![MemberRef::Leader]);
        assert_eq!(
            cut(leader(), MemberGroup::Rest, true),
            Ok(Action::CutLinks(vec![(1, 0), (1, 2), (0, 1), (2, 1)]))
        );
        assert_eq!(cut(MemberGroup::Rest, leader(), false), Ok(Action::CutLinks(vec![(0, 1), (2, 1)])));
        let old_leader = MemberGroup::Of(vec![MemberRef::OldLeader]);
        assert_eq!(cut(old_leader, MemberGroup::Rest, true), Err(UnresolvedMember::OldLeader));
        let named = Action::Member(MemberRef::Named("n3".to_owned()));
        assert_eq!(named.resolved(&Three), Ok(Action::Member(MemberRef::Number(2))));
        let anonymous =
            StepRequest { by: StepUser::Is(Credentials::None), ..StepRequest::new(Request::Status) };
        let call = |to, call| Action::Call { to, call };
        assert_eq!(
            call(MemberRef::Leader, anonymous.clone()).resolved(&Three),
            Ok(call(MemberRef::Number(1), anonymous))
        );
    }

    #[test]
    fn conditions_are_checked_for_their_members() {
        assert!(Condition::LeaderOtherThan(MemberGroup::one(0)).holds(&Three));
        assert!(!Condition::Leads(MemberRef::Follower).holds(&Three));
        assert!(Condition::CaughtUp(MemberGroup::of([0, 1])).holds(&Three));
        assert!(!Condition::CaughtUp(MemberGroup::All).holds(&Three));
    }
}
