//! The cheapest step that makes the data of etcd usable. A restart of etcd comes before the replacement of a member,
//! and that before a backup, which costs an outage and the cluster's id.

use std::io::ErrorKind;

use holdfast_core::internal::cluster_version::ClusterVersion;

use super::{UnknownEntry, Unusable};

/// Only this member's copy is affected, so the others can send it a new one.
const REPLACE: &str = "while a majority runs without this member, keep its directory, and replace it with a new member \
    of etcd, which can then move; only if there is no other member, restore a backup";

/// Only the entries after the database are translated, and etcd writes its database when it stops.
/// Source: etcd 3.7.4 server/storage/backend/backend.go (Close, run).
const APPLY: &str = "let etcd apply that entry: start it with this directory, and end it with SIGTERM when it has \
    caught up and no client sends such requests any more";

/// Before 3.5.20, etcd 3.5 does not update a member in its database, so a promoted learner stays a learner there. Later
/// releases store a member on all members when it starts and publishes its name, and 3.5.36 removes members that only
/// its database has at its own start.
/// Source: etcd 3.5.19, 3.5.20 and 3.5.36 server/etcdserver/api/membership/store.go (unsafeSaveMemberToBackend) and
/// cluster.go (UpdateAttributes).
const RESTART: &str = "this is a known fault of etcd 3.5, and its repair needs no outage: upgrade all members to etcd \
    3.5.36 or later, and then restart each once more, one at a time, and only while all others are healthy";

/// etcd keeps these keys in its last snapshot and in the entries after it. A start takes a snapshot if more entries
/// than `--snapshot-count` follow the last one.
/// Source: etcd 3.5.36 server/etcdserver/server.go (triggerSnapshot).
const DELETE_V2_KEYS: &str = "if nothing needs them, delete them through that API, and restart each etcd once with \
    --snapshot-count=1, one at a time, and only while all others are healthy";

const UPGRADE: &str = "upgrade etcd first, by one minor version and one member at a time";
const DOWNGRADE: &str = "downgrade etcd first, beginning with `etcdctl downgrade enable`";

impl Unusable {
    /// What an operator does about it, as a clause. etcd can run meanwhile.
    pub fn remedy(&self) -> &'static str {
        match self {
            Unusable::Read { error, .. } if error.kind() == ErrorKind::PermissionDenied => {
                "run Holdfast as the user of etcd"
            }
            Unusable::NoLog(_) => "if etcd has run with --wal-dir, pass that flag",
            Unusable::Empty => "run etcd with it until it serves clients",
            Unusable::AheadOfSnapshot => "wait for the next snapshot",
            Unusable::Version(version) => remedy_for_version(version),
            Unusable::Entry { why: UnknownEntry::Version(version), .. } => change_of_release(Some(*version)),
            Unusable::Entry { .. } => APPLY,
            Unusable::V2Keys => DELETE_V2_KEYS,
            Unusable::OtherMembers => RESTART,
            Unusable::Removed(_) => "keep its directory, and add a new member with an empty one",
            Unusable::Read { .. }
            | Unusable::Database { .. }
            | Unusable::DamagedLog { .. }
            | Unusable::MissingEntry(_)
            | Unusable::FallingTerm(_)
            | Unusable::Position => REPLACE,
        }
    }
}

/// What an operator does about a version of etcd that is not supported.
pub fn remedy_for_version(version: &str) -> &'static str {
    change_of_release(ClusterVersion::parse(version))
}

fn change_of_release(version: Option<ClusterVersion>) -> &'static str {
    if version.is_some_and(|version| version > ClusterVersion::OURS) { DOWNGRADE } else { UPGRADE }
}

#[cfg(test)]
mod tests {
    use holdfast_core::base::LogIndex;

    use super::*;

    #[test]
    fn remedy_for_a_version_leads_towards_the_supported_ones() {
        assert_eq!(Unusable::Version("3.4.0".to_owned()).remedy(), UPGRADE);
        assert_eq!(Unusable::Version("3.8.0".to_owned()).remedy(), DOWNGRADE);
        let why = UnknownEntry::Version(ClusterVersion { major: 3, minor: 8 });
        assert_eq!(Unusable::Entry { index: LogIndex(5), why }.remedy(), DOWNGRADE);
    }

    #[test]
    fn member_is_not_replaced_for_files_of_another_user() {
        let remedy = |kind: ErrorKind| Unusable::Read { path: "db".into(), error: kind.into() }.remedy();
        assert_eq!(remedy(ErrorKind::PermissionDenied), "run Holdfast as the user of etcd");
        assert_eq!(remedy(ErrorKind::NotFound), REPLACE);
    }
}
