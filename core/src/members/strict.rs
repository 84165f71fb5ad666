//! Strict reconfiguration checks: refuse a membership change that would endanger the quorum (`--strict-reconfig-check`,
//! on by default).
//!
//! They depend on which members are connected to the proposing one. So they are made before proposing, and never when
//! the change is applied.
//!
//! Source: etcd 3.7.4 `server/etcdserver/server.go` (mayAddMember, mayRemoveMember, mayPromoteMember, isLearnerReady),
//! `server/etcdserver/cluster_util.go`, `api/membership/cluster.go` (IsReadyTo...).

use std::collections::BTreeMap;

use super::{ConfChangeKind, Member, Members};
use crate::base::{Instant, LogIndex, MemberId};
use crate::status::Status;

/// A member counts as healthy when its connection has lasted longer than this.
const HEALTHY_AFTER_NS: u64 = 5_000_000_000;

/// The members that the proposing one is connected to.
#[derive(Clone, Copy, Debug)]
pub struct Activity<'a> {
    /// The proposing member, which always counts as connected.
    pub me: MemberId,
    pub now: Instant,
    /// When the uninterrupted connection to each other member started. Missing members are not connected.
    pub since: &'a BTreeMap<MemberId, Instant>,
}

impl Activity<'_> {
    /// `None`: not connected, or the proposing member itself.
    pub fn connected_since(&self, member: MemberId) -> Option<Instant> {
        self.since.get(&member).copied()
    }

    fn is_healthy(&self, member: MemberId) -> bool {
        let connected = self.connected_since(member);
        member == self.me || connected.is_some_and(|since| self.now.since_ns(since) > HEALTHY_AFTER_NS)
    }

    fn healthy_voters(&self, members: &Members) -> usize {
        members.voters().filter(|voter| self.is_healthy(voter.id)).count()
    }
}

/// The number of votes that is a majority of `voters`.
fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Whether `change` may be proposed now. New peer URLs are always accepted. Errors: `MemberNotEnoughStarted`,
/// `Unhealthy`.
pub fn check(change: &ConfChangeKind, members: &Members, activity: &Activity<'_>) -> Result<(), Status> {
    match change {
        ConfChangeKind::Add { member, .. } => check_add(members, member.is_learner, activity),
        ConfChangeKind::Remove(id) => check_remove(members, *id, activity),
        ConfChangeKind::UpdatePeerUrls { .. } => Ok(()),
        ConfChangeKind::Promote(_) => check_promote(members),
    }
}

/// Checks the addition of a member. Both for a voter and for a learner, a quorum of the enlarged cluster must be
/// healthy without the new member, unless there is only one voter. A voter also requires that such a quorum has
/// started.
/// Errors: `MemberNotEnoughStarted`, `Unhealthy`.
fn check_add(members: &Members, is_learner: bool, activity: &Activity<'_>) -> Result<(), Status> {
    let (voters, started) = count_voters(members.voters());
    // A cluster that lost its other members grows again from a single one.
    let is_regrowth = (voters, started) == (1, 1);
    if !is_learner && !is_regrowth && started < quorum(voters + 1) {
        return Err(Status::MemberNotEnoughStarted);
    }
    if voters != 1 && activity.healthy_voters(members) < quorum(voters + 1) {
        return Err(Status::Unhealthy);
    }
    Ok(())
}

/// Checks the removal of `id`. Whether there is such a member is checked when the change is applied.
/// Errors: `MemberNotEnoughStarted`, `Unhealthy`.
fn check_remove(members: &Members, id: MemberId, activity: &Activity<'_>) -> Result<(), Status> {
    if members.get(id).is_some_and(|member| member.is_learner) {
        return Ok(());
    }
    let (remaining, started) = count_voters(members.voters().filter(|voter| voter.id != id));
    if started < quorum(remaining) {
        return Err(Status::MemberNotEnoughStarted);
    }
    // Removing a disconnected member does not reduce the number of healthy ones.
    if id != activity.me && activity.connected_since(id).is_none() {
        return Ok(());
    }
    let voters = members.voters().count();
    if activity.healthy_voters(members).saturating_sub(1) < quorum(voters.saturating_sub(1)) {
        return Err(Status::Unhealthy);
    }
    Ok(())
}

/// Whether enough voters have started to add one more. The promoted learner counts as started.
/// Errors: `MemberNotEnoughStarted`.
fn check_promote(members: &Members) -> Result<(), Status> {
    let (voters, started) = count_voters(members.voters());
    if started + 1 < quorum(voters + 1) { Err(Status::MemberNotEnoughStarted) } else { Ok(()) }
}

/// Whether a learner has nine tenths of the leader's log. The leader checks this even without strict checks.
pub fn is_caught_up(learner_match: LogIndex, leader_match: LogIndex) -> bool {
    u128::from(learner_match.0) * 10 >= u128::from(leader_match.0) * 9
}

/// The number of voters, and how many of them have started.
fn count_voters<'a>(voters: impl Iterator<Item = &'a Member>) -> (usize, usize) {
    voters.fold((0, 0), |(all, started), voter| (all + 1, started + usize::from(voter.is_started())))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const NOW: Instant = Instant(100 * SECOND);

    /// Members 1, 2 and so on. `V`: a started voter; `v`: one that has not started; `L` and `l`: learners.
    fn members(kinds: &str) -> Members {
        let mut members = Members::default();
        for (id, kind) in (1..).zip(kinds.chars()) {
            let name = if kind.is_uppercase() { format!("m{id}") } else { String::new() };
            let is_learner = kind.eq_ignore_ascii_case(&'l');
            members.insert(Member { id: MemberId(id), name, is_learner, ..Member::default() });
        }
        members
    }

    /// Member 1 with connections to `others` that have lasted for these nanoseconds.
    fn with_activity<T>(others: &[(u64, u64)], check: impl FnOnce(&Activity<'_>) -> T) -> T {
        let since = others.iter().map(|&(id, ns)| (MemberId(id), Instant(NOW.0 - ns))).collect();
        check(&Activity { me: MemberId(1), now: NOW, since: &since })
    }

    const LONG: u64 = 6 * SECOND;

    #[test]
    fn single_started_member_can_add_any_member() {
        for (kinds, is_learner, expected) in [
            ("V", false, Ok(())),
            ("V", true, Ok(())),
            ("v", true, Ok(())),
            ("v", false, Err(Status::MemberNotEnoughStarted)),
        ] {
            let got = with_activity(&[], |activity| check_add(&members(kinds), is_learner, activity));
            assert_eq!(got, expected, "{kinds} {is_learner}");
        }
    }

    #[test]
    fn adding_a_voter_requires_a_started_quorum_of_the_new_size() {
        let others = [(2, LONG), (3, LONG), (4, LONG)];
        for (kinds, expected) in [
            ("VV", Ok(())),
            ("Vv", Err(Status::MemberNotEnoughStarted)),
            ("VVv", Err(Status::MemberNotEnoughStarted)),
            ("VVV", Ok(())),
            ("VVVv", Ok(())),
            ("VVVl", Ok(())),
        ] {
            let got = with_activity(&others, |activity| check_add(&members(kinds), false, activity));
            assert_eq!(got, expected, "{kinds}");
        }
    }

    #[test]
    fn addition_needs_a_healthy_quorum_without_the_new_member() {
        let five = "VVVVV";
        for (kinds, others, expected) in [
            ("VVV", &[(2, LONG), (3, LONG)][..], Ok(())),
            ("VVV", &[(2, LONG)], Err(Status::Unhealthy)),
            ("VVV", &[(2, LONG), (3, 5 * SECOND)], Err(Status::Unhealthy)),
            ("VVV", &[(2, LONG), (3, 5 * SECOND + 1)], Ok(())),
            ("VV", &[], Err(Status::Unhealthy)),
            (five, &[(2, LONG), (3, LONG)], Err(Status::Unhealthy)),
            (five, &[(2, LONG), (3, LONG), (4, LONG)], Ok(())),
            ("VVL", &[(3, LONG)], Err(Status::Unhealthy)),
        ] {
            for is_learner in [false, true] {
                let got = with_activity(others, |activity| check_add(&members(kinds), is_learner, activity));
                assert_eq!(got, expected, "{kinds} {others:?} {is_learner}");
            }
        }
    }

    #[test]
    fn learner_can_be_added_while_a_voter_has_not_started() {
        let got = with_activity(&[(2, LONG)], |activity| check_add(&members("Vv"), true, activity));
        assert_eq!(got, Ok(()));
    }

    #[test]
    fn removal_keeps_a_started_and_connected_quorum() {
        for (kinds, others, id, expected) in [
            // The last voter cannot be removed.
            ("V", &[][..], 1, Err(Status::MemberNotEnoughStarted)),
            ("V", &[], 7, Ok(())),
            ("VL", &[(2, LONG)], 1, Err(Status::MemberNotEnoughStarted)),
            ("VL", &[], 2, Ok(())),
            // Either of two members can be removed while the other one is connected.
            ("VV", &[(2, LONG)], 2, Ok(())),
            ("VV", &[(2, LONG)], 1, Ok(())),
            ("VV", &[], 2, Ok(())),
            ("VV", &[], 1, Err(Status::Unhealthy)),
            ("Vv", &[], 1, Err(Status::MemberNotEnoughStarted)),
            // Of three members, one of which is down, only that one can be removed.
            ("VVV", &[(2, LONG)], 3, Ok(())),
            ("VVV", &[(2, LONG)], 2, Err(Status::Unhealthy)),
            ("VVV", &[(2, LONG)], 1, Err(Status::Unhealthy)),
            ("VVV", &[(2, LONG), (3, SECOND)], 3, Err(Status::Unhealthy)),
            ("VVV", &[(2, LONG), (3, LONG)], 1, Ok(())),
            ("VVv", &[(2, LONG)], 2, Err(Status::MemberNotEnoughStarted)),
            ("VVv", &[(2, LONG)], 3, Ok(())),
        ] {
            let got = with_activity(others, |activity| check_remove(&members(kinds), MemberId(id), activity));
            assert_eq!(got, expected, "{kinds} {others:?} {id}");
        }
    }

    #[test]
    fn promotion_counts_the_learner_as_started() {
        for (kinds, expected) in [
            ("VL", Ok(())),
            ("vL", Err(Status::MemberNotEnoughStarted)),
            ("VvL", Ok(())),
            ("VvvL", Err(Status::MemberNotEnoughStarted)),
            ("VVvL", Ok(())),
        ] {
            assert_eq!(check_promote(&members(kinds)), expected, "{kinds}");
        }
    }

    #[test]
    fn learner_with_nine_tenths_of_the_log_has_caught_up() {
        for (learner, leader, expected) in [
            (90, 100, true),
            (89, 100, false),
            (0, 1, false),
            (0, 0, true),
            (9, 10, true),
            (u64::MAX / 10 * 9 + 5, u64::MAX, true),
            (u64::MAX / 10 * 8, u64::MAX, false),
        ] {
            assert_eq!(is_caught_up(LogIndex(learner), LogIndex(leader)), expected, "{learner}/{leader}");
        }
    }
}
