//! Checks that the members in etcd's database are those of its Raft. Holdfast takes both from the database, but etcd
//! 3.5 does not use that list, and some of its releases have not updated it.
//!
//! Source: etcd 3.7.4 server/etcdserver/server.go (applyConfChange), etcdutl/snapshot/v3_snapshot.go.

use std::collections::BTreeSet;

use holdfast_core::internal::backup::Backup;
use serde_json::Value;

use super::Unusable;
use super::messages::ConfState;
use super::tail::LogSummary;
use crate::backup::ClusterRecords;

/// The id of each member, and whether it is a learner.
type Roles = BTreeSet<(u64, bool)>;

/// Checks the database of a member against its log.
pub fn check(database: &Backup, records: &ClusterRecords, summary: &LogSummary) -> Result<(), Unusable> {
    if database.removed.contains(&summary.identity.member_id) {
        return Err(Unusable::Removed(summary.identity.member_id));
    }
    let listed = listed_roles(database);
    let recorded = records.conf_state.as_deref().and_then(read_conf).map(|conf| roles(&conf));
    if recorded.as_ref() == Some(&listed) {
        return Ok(());
    }
    // etcd records Raft's configuration only when it changes. Until then, a restored database has that of the cluster
    // that was saved. It is known to be outdated if the changes since the snapshot cannot have led to it.
    let was_changed = |id: &u64| {
        let mut changes = summary.changes.range(..=database.index);
        changes.any(|(index, member)| *index > summary.snapshot.index && member == id)
    };
    let is_outdated = recorded
        .is_none_or(|recorded| recorded.symmetric_difference(&listed).any(|(id, _)| !was_changed(id)));
    if is_outdated {
        check_received(database, summary.snapshot.conf.as_ref())
    } else {
        Err(Unusable::OtherMembers)
    }
}

/// Checks a database against the configuration of a snapshot.
pub fn check_received(database: &Backup, conf: Option<&ConfState>) -> Result<(), Unusable> {
    if conf.map(roles) == Some(listed_roles(database)) { Ok(()) } else { Err(Unusable::OtherMembers) }
}

fn listed_roles(database: &Backup) -> Roles {
    database.members.iter().map(|member| (member.id.0, member.is_learner)).collect()
}

fn roles(conf: &ConfState) -> Roles {
    conf.voters.iter().map(|id| (*id, false)).chain(conf.learners.iter().map(|id| (*id, true))).collect()
}

fn read_conf(json: &[u8]) -> Option<ConfState> {
    let conf: Value = serde_json::from_slice(json).ok()?;
    let ids =
        |name: &str| conf[name].as_array().into_iter().flatten().map(Value::as_u64).collect::<Option<_>>();
    Some(ConfState { voters: ids("voters")?, learners: ids("learners")? })
}
