//! The model of the membership: a list of all current and former members, and etcd's rules for membership changes.

use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::request::{Header, Member, Request, Response};

/// A membership change, as a log entry contains it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// `learners_max`: the limit of the member that proposed the change.
    Add {
        id: MemberId,
        peer_urls: Vec<String>,
        is_learner: bool,
        learners_max: u32,
    },
    Remove(MemberId),
    Update {
        id: MemberId,
        peer_urls: Vec<String>,
    },
    Promote(MemberId),
}

impl Change {
    /// The member that is changed.
    pub fn id(&self) -> MemberId {
        match self {
            Change::Add { id, .. } | Change::Remove(id) | Change::Update { id, .. } | Change::Promote(id) => {
                *id
            }
        }
    }
}

/// A current or former member.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Row {
    member: Member,
    was_removed: bool,
}

/// All current and former members, in the order in which they were added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberTable {
    rows: Vec<Row>,
}

impl MemberTable {
    /// The table of a new cluster.
    pub fn of(members: &[Member]) -> MemberTable {
        let row = |member: &Member| Row { member: member.clone(), was_removed: false };
        MemberTable { rows: members.iter().map(row).collect() }
    }

    /// The current members, ascending by id, as in a MemberList response.
    pub fn list(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self.current().cloned().collect();
        members.sort_by_key(|member| member.id);
        members
    }

    fn current(&self) -> impl Iterator<Item = &Member> {
        self.rows.iter().filter(|row| !row.was_removed).map(|row| &row.member)
    }

    /// The current member with this id.
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.current().find(|member| member.id == id)
    }

    /// Whether a member with this id was removed.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.rows.iter().any(|row| row.was_removed && row.member.id == id)
    }

    /// Ids of the removed members, ascending.
    pub fn removed(&self) -> Vec<MemberId> {
        let ids = self.rows.iter().filter(|row| row.was_removed).map(|row| row.member.id);
        let mut removed: Vec<MemberId> = ids.filter(|id| self.get(*id).is_none()).collect();
        removed.sort_unstable();
        removed.dedup();
        removed
    }

    /// The ids of the members that vote.
    pub fn voters(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.current().filter(|member| !member.is_learner).map(|member| member.id)
    }

    /// Number of voters, and number of voters that have been started at least once.
    fn voter_counts(&self) -> (usize, usize) {
        let voters = || self.current().filter(|member| !member.is_learner);
        (voters().count(), voters().filter(|voter| !voter.name.is_empty()).count())
    }

    /// Applies a change. Errors: the status that refuses it; nothing has changed then.
    pub fn change(&mut self, change: &Change) -> Result<(), Status> {
        let id = change.id();
        if self.is_removed(id) {
            return Err(Status::MemberNotFound);
        }
        let index = self.rows.iter().position(|row| row.member.id == id);
        let is_taken = |urls: &[String]| {
            let mut others = self.current().filter(|other| other.id != id);
            others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url)))
        };
        match (change, index) {
            (Change::Add { .. }, Some(_)) => Err(Status::MemberExist),
            (Change::Add { peer_urls, is_learner, learners_max, .. }, None) => {
                let learners = self.current().filter(|member| member.is_learner).count() as u64;
                if is_taken(peer_urls) {
                    return Err(Status::PeerUrlExist);
                }
                if *is_learner && learners >= u64::from(*learners_max) {
                    return Err(Status::TooManyLearners);
                }
                let peer_urls = peer_urls.clone();
                let is_learner = *is_learner;
                let member = Member { id, peer_urls, is_learner, ..Member::default() };
                self.rows.push(Row { member, was_removed: false });
                Ok(())
            }
            (_, None) => Err(Status::MemberNotFound),
            (Change::Remove(_), Some(index)) => {
                // The last voter. etcd removes it if the strict check is off; this core never does.
                if self.voters().eq([id]) {
                    return Err(Status::MemberNotEnoughStarted);
                }
                self.rows[index].was_removed = true;
                Ok(())
            }
            (Change::Update { peer_urls, .. }, Some(index)) => {
                if is_taken(peer_urls) {
                    return Err(Status::PeerUrlExist);
                }
                self.rows[index].member.peer_urls = peer_urls.clone();
                Ok(())
            }
            (Change::Promote(_), Some(index)) if self.rows[index].member.is_learner => {
                self.rows[index].member.is_learner = false;
                Ok(())
            }
            (Change::Promote(_), Some(_)) => Err(Status::MemberNotLearner),
        }
    }

    /// Records the name and the client URLs that a member published. Has no effect if it is not a current member.
    pub fn publish(&mut self, id: MemberId, name: &str, client_urls: &[String]) {
        if let Some(row) = self.rows.iter_mut().find(|row| row.member.id == id && !row.was_removed) {
            row.member.name = name.to_owned();
            row.member.client_urls = client_urls.to_vec();
        }
    }

    /// The response to an applied change. It contains no revision of the store.
    pub fn response(&self, change: &Change, raft_term: u64) -> Response {
        let header = Header { revision: 0, raft_term };
        let members = self.list();
        match change {
            Change::Add { id, .. } => {
                let member = self.get(*id).cloned().expect("just added");
                Response::MemberAdd { header, member: Box::new(member), members }
            }
            Change::Remove(_) => Response::MemberRemove { header, members },
            Change::Update { .. } => Response::MemberUpdate { header, members },
            Change::Promote(_) => Response::MemberPromote { header, members },
        }
    }

    /// Whether the strict check must refuse a change because too few voters have been started. Connections between
    /// members do not matter here.
    pub fn lacks_started_voters(&self, change: &Change) -> bool {
        let (voters, started) = self.voter_counts();
        match change {
            Change::Add { is_learner: true, .. } | Change::Update { .. } => false,
            Change::Add { .. } if voters == 1 && started == 1 => false,
            Change::Add { .. } => started < quorum(voters + 1),
            Change::Promote(_) => started + 1 < quorum(voters + 1),
            Change::Remove(id) => match self.get(*id) {
                Some(member) if member.is_learner => false,
                Some(member) => {
                    let voters = voters - 1;
                    let started = started - usize::from(!member.name.is_empty());
                    started < quorum(voters)
                }
                None => started < quorum(voters),
            },
        }
    }

    /// Whether the strict check may refuse a change because too few voters are connected.
    pub fn may_be_unhealthy(&self, change: &Change) -> bool {
        match change {
            Change::Add { .. } => self.voter_counts().0 != 1,
            Change::Remove(id) => self.get(*id).is_none_or(|member| !member.is_learner),
            Change::Update { .. } | Change::Promote(_) => false,
        }
    }
}

/// Number of votes that are a majority.
fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The log entry of a membership request. `learners_max`: the limit of the member that proposes it. `None`: the request
/// does not change the membership.
pub fn change_of(request: &Request, learners_max: u32) -> Option<Change> {
    Some(match request {
        Request::MemberAdd { peer_urls, is_learner, unix_s } => {
            let mut peer_urls = peer_urls.clone();
            peer_urls.sort();
            let id = holdfast_core::internal::members::derive_added_member_id(&peer_urls, *unix_s);
            Change::Add { id, peer_urls, is_learner: *is_learner, learners_max }
        }
        Request::MemberRemove { id } => Change::Remove(*id),
        Request::MemberUpdate { id, peer_urls } => Change::Update { id: *id, peer_urls: peer_urls.clone() },
        Request::MemberPromote { id } => Change::Promote(*id),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(id: u64, url: &str, is_learner: bool) -> Change {
        Change::Add { id: MemberId(id), peer_urls: vec![url.to_owned()], is_learner, learners_max: 1 }
    }

    fn member_table(changes: &[Change]) -> MemberTable {
        let mut member_table = MemberTable::default();
        changes.iter().for_each(|change| member_table.change(change).expect("the change is valid"));
        member_table
    }

    #[test]
    fn removed_id_cannot_be_added_again() {
        let mut member_table =
            member_table(&[add(1, "a", false), add(2, "b", false), Change::Remove(MemberId(1))]);
        assert_eq!(member_table.change(&add(1, "c", false)), Err(Status::MemberNotFound));
        assert_eq!(
            member_table.change(&add(3, "a", false)),
            Ok(()),
            "the URL of a removed member can be used again"
        );
        assert_eq!(member_table.list().iter().map(|member| member.id.0).collect::<Vec<_>>(), [2, 3]);
    }

    #[test]
    fn last_voter_cannot_be_removed() {
        let mut member_table = member_table(&[add(1, "a", false), add(2, "b", true)]);
        assert_eq!(member_table.change(&Change::Remove(MemberId(1))), Err(Status::MemberNotEnoughStarted));
        assert_eq!(member_table.change(&add(3, "c", true)), Err(Status::TooManyLearners));
        assert_eq!(member_table.change(&Change::Promote(MemberId(2))), Ok(()));
        assert_eq!(member_table.change(&Change::Promote(MemberId(2))), Err(Status::MemberNotLearner));
    }

    #[test]
    fn voter_is_added_only_if_enough_voters_have_started() {
        let mut member_table = member_table(&[add(1, "a", false), add(2, "b", false)]);
        assert!(member_table.lacks_started_voters(&add(3, "c", false)));
        member_table.publish(MemberId(1), "one", &[]);
        assert!(member_table.lacks_started_voters(&add(3, "c", false)));
        assert!(member_table.lacks_started_voters(&Change::Remove(MemberId(1))));
        assert!(!member_table.lacks_started_voters(&Change::Remove(MemberId(2))));
        member_table.publish(MemberId(2), "two", &[]);
        assert!(!member_table.lacks_started_voters(&add(3, "c", false)));
    }
}
