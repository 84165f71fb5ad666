//! The replicated list of members, and the ids of members and clusters, which are derived as in etcd.
//!
//! Source: etcd 3.7.4 `server/etcdserver/api/membership/{member,cluster}.go`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

use crate::base::{ClusterId, MemberId};
use crate::status::Status;
use crate::url::Url;

pub mod strict;

/// A member of the cluster, as clients see it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Empty until the member has published its name.
    pub name: String,
    pub peer_urls: Vec<String>,
    pub client_urls: Vec<String>,
    pub is_learner: bool,
}

impl Member {
    /// Whether the member has ever served clients. It publishes its name first.
    pub fn is_started(&self) -> bool {
        !self.name.is_empty()
    }
}

/// One change. Two successive configurations of Raft differ in one member at most.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfChangeKind {
    /// Adds a voter or a learner that has not started yet. `learners_max`: `--max-learners` of the proposing member.
    Add {
        member: Member,
        learners_max: u32,
    },
    Remove(MemberId),
    /// Replaces the peer URLs. Name and client URLs stay.
    UpdatePeerUrls {
        id: MemberId,
        peer_urls: Vec<String>,
    },
    /// Makes a learner a voter.
    Promote(MemberId),
}

impl ConfChangeKind {
    /// The member that is changed.
    pub fn member_id(&self) -> MemberId {
        match self {
            ConfChangeKind::Add { member, .. } => member.id,
            ConfChangeKind::Remove(id)
            | ConfChangeKind::UpdatePeerUrls { id, .. }
            | ConfChangeKind::Promote(id) => *id,
        }
    }
}

/// The initial members of a new cluster. Used only while the data directory is empty; afterwards the log has them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--initial-cluster`: name and peer URLs of each member. The names are not replicated.
    pub members: Vec<(String, Vec<String>)>,
    /// `--name`: the name of this member.
    pub name: String,
}

impl Bootstrap {
    /// The members with their derived ids, ascending by id.
    pub fn members(&self) -> Vec<Member> {
        let mut members: Vec<Member> = self
            .members
            .iter()
            .map(|(_, urls)| {
                let mut peer_urls = urls.clone();
                peer_urls.sort();
                Member { id: derive_member_id(&peer_urls, &self.token), peer_urls, ..Member::default() }
            })
            .collect();
        members.sort_by_key(|m| m.id);
        members
    }

    /// The id of this member; `None` if its name is not among the members.
    pub fn member_id(&self) -> Option<MemberId> {
        let (_, urls) = self.members.iter().find(|(name, _)| *name == self.name)?;
        let mut sorted = urls.clone();
        sorted.sort();
        Some(derive_member_id(&sorted, &self.token))
    }

    /// The id of the cluster: a hash of the sorted member ids.
    pub fn cluster_id(&self) -> ClusterId {
        let mut hash = Sha1::new();
        for member in self.members() {
            hash.update(member.id.0.to_be_bytes());
        }
        ClusterId(first_eight_bytes(&hash.finalize()))
    }
}

/// The id of an initial member: a hash of its peer URLs, ascending, and of the token.
pub fn derive_member_id(sorted_peer_urls: &[String], token: &str) -> MemberId {
    let mut hash = Sha1::new();
    for url in sorted_peer_urls {
        hash.update(url.as_bytes());
    }
    hash.update(token.as_bytes());
    MemberId(first_eight_bytes(&hash.finalize()))
}

/// The id of a member that is added later: the hash contains the proposing member's wall clock in seconds instead of
/// the token.
pub fn derive_added_member_id(sorted_peer_urls: &[String], unix_s: u64) -> MemberId {
    derive_member_id(sorted_peer_urls, &unix_s.to_string())
}

/// Peer URLs in the form in which members store them: without surrounding spaces, the scheme in lower case, in the
/// given order.
/// Errors: `MemberBadUrls` for an empty list, a scheme other than http, https, unix or unixs, or an http URL that is
/// not just host and port.
/// Source: etcd 3.7.4 client/pkg/types/urls.go (NewURLs).
pub fn read_peer_urls(texts: &[String]) -> Result<Vec<String>, Status> {
    if texts.is_empty() {
        return Err(Status::MemberBadUrls);
    }
    let read = |text: &String| Url::parse(text).map(|url| url.to_string());
    texts.iter().map(read).collect::<Result<_, _>>().map_err(|_| Status::MemberBadUrls)
}

fn first_eight_bytes(digest: &[u8]) -> u64 {
    let mut first = [0; 8];
    first.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(first)
}

/// The members of the cluster, and the ids of removed ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
}

impl Members {
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Ascending by id, as in the response to MemberList.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The voting members, ascending by id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.iter().filter(|member| !member.is_learner)
    }

    /// Ids of removed members, ascending.
    pub fn removed(&self) -> impl Iterator<Item = MemberId> + '_ {
        self.removed.iter().copied()
    }

    /// Adds or replaces a member.
    pub fn insert(&mut self, member: Member) {
        self.members.insert(member.id, member);
    }

    /// Removes a member. Its id can never be used again.
    pub fn remove(&mut self, id: MemberId) {
        self.members.remove(&id);
        self.removed.insert(id);
    }

    /// Makes a learner a voter. No effect if there is no such member.
    pub fn promote(&mut self, id: MemberId) {
        if let Some(member) = self.members.get_mut(&id) {
            member.is_learner = false;
        }
    }

    /// Replaces the peer URLs of a member. No effect if there is no such member.
    pub fn set_peer_urls(&mut self, id: MemberId, peer_urls: Vec<String>) {
        if let Some(member) = self.members.get_mut(&id) {
            member.peer_urls = peer_urls;
        }
    }

    /// Whether `id` belonged to a removed member.
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// Whether leadership can be transferred to `id`. Errors: `BadLeaderTransferee` if it is unknown or a learner.
    pub fn check_transferee(&self, id: MemberId) -> Result<(), Status> {
        if self.voters().any(|voter| voter.id == id) { Ok(()) } else { Err(Status::BadLeaderTransferee) }
    }

    /// Stores the name and client URLs that a started member has published. No effect if there is no such member.
    pub fn publish(&mut self, id: MemberId, name: String, client_urls: Vec<String>) {
        if let Some(member) = self.members.get_mut(&id) {
            member.name = name;
            member.client_urls = client_urls;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_member_has_the_same_ids_as_in_etcd() {
        let bootstrap = Bootstrap {
            token: "etcd-cluster".into(),
            members: vec![("default".into(), vec!["http://localhost:2380".into()])],
            name: "default".into(),
        };
        assert_eq!(bootstrap.member_id(), Some(MemberId(0x8e9e05c52164694d)));
        assert_eq!(bootstrap.cluster_id(), ClusterId(0xcdf818194e3a8c32));
    }

    #[test]
    fn added_member_id_depends_on_urls_and_time() {
        let urls = ["http://10.0.0.2:2380".to_owned(), "http://10.0.0.3:2380".to_owned()];
        // printf 'http://10.0.0.2:2380http://10.0.0.3:23801700000000' | sha1sum
        assert_eq!(derive_added_member_id(&urls, 1_700_000_000), MemberId(0xec5f37acd9ea8211));
    }

    #[test]
    fn peer_urls_are_parsed_as_in_etcd() {
        let read = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            read_peer_urls(&texts)
        };
        let valid = ["http://b:1", "https://[::1]:2", "unix:///run/a.sock", "unixs://b"];
        assert_eq!(read(&valid), Ok(valid.map(str::to_owned).to_vec()));
        assert_eq!(read(&[" HTTP://b:1 "]), Ok(vec!["http://b:1".to_owned()]));
        for bad in ["", "b:1", "http://b", "http://b:1/", "http://b:1/path", "ftp://b:1", "http://b:1:2"] {
            assert_eq!(read(&["http://a:1", bad]), Err(Status::MemberBadUrls), "{bad:?}");
        }
        assert_eq!(read(&[]), Err(Status::MemberBadUrls));
    }

    #[test]
    fn only_voters_can_become_leader() {
        let mut members = Members::default();
        members.insert(Member { id: MemberId(1), ..Member::default() });
        members.insert(Member { id: MemberId(2), is_learner: true, ..Member::default() });
        assert_eq!(members.check_transferee(MemberId(1)), Ok(()));
        assert_eq!(members.check_transferee(MemberId(2)), Err(Status::BadLeaderTransferee));
        assert_eq!(members.check_transferee(MemberId(3)), Err(Status::BadLeaderTransferee));
    }

    #[test]
    fn publish_of_an_unknown_member_changes_nothing() {
        let mut members = Members::default();
        members.publish(MemberId(1), "a".into(), vec![]);
        assert_eq!(members, Members::default());
    }
}
