//! The rules by which etcd applies the entries of its log, where they differ from those of Holdfast.
//!
//! Source: etcd 3.7.4 `server/etcdserver/apply/auth.go`; etcd 3.6.17 `server.go` (removeNeedlessRangeReqs).

use crate::auth::{Principal, Right};
use crate::base::LogIndex;
use crate::cluster_version::ClusterVersion;
use crate::command::{Action, Command, CommandHeader, RequestId};
use crate::permit;
use crate::request::{RequestOp, TxnRequest};
use crate::state::{ETCD_SINCE, State};
use crate::status::Status;
use crate::txn::check_range_revision;

/// The first release in which all members check the ranges of a transaction.
const CHECKS_RANGES: ClusterVersion = ClusterVersion { major: 3, minor: 7 };

/// Adapts the state and a command before it is applied.
pub fn prepare(state: &mut State, command: &mut Command) {
    // A member that receives the log from its beginning must reach the state of one that has converted a database.
    state.version = state.version.max(ETCD_SINCE);
    let CommandHeader { id, user, auth_revision } = &mut command.header;
    // A downgrade lowers the cluster's version while the members still run the later release, and ends when none does.
    let runs_3_7 = state.versions.downgrade.is_some_and(|target| CHECKS_RANGES.is_followed_by(target));
    if let Action::Txn(txn) = &mut command.action
        && !runs_3_7
        && check_ranges(state, Principal { user, auth_revision: *auth_revision }, txn).is_err()
    {
        for branch in [&mut txn.success, &mut txn.failure] {
            branch.retain(|op| !matches!(op, RequestOp::Range(_)));
        }
        // No response would be right, so the caller gets a timeout.
        *id = RequestId::default();
    }
}

/// Before 3.7, only the member with the client checks the ranges of a transaction, and so may refuse one that the
/// others apply (etcd #18667). Holdfast follows the others, so it has to refuse such a transaction before it proposes
/// it.
pub fn check_ranges(state: &State, principal: Principal<'_>, txn: &TxnRequest) -> Result<(), Status> {
    if state.versions.cluster >= CHECKS_RANGES {
        return Ok(());
    }
    for op in txn.success.iter().chain(&txn.failure) {
        if let RequestOp::Range(range) = op {
            permit::check_range(&state.auth, principal, range)?;
            check_range_revision(range, &state.kv, state.kv.current(), state.kv.compacted())?;
        }
    }
    Ok(())
}

/// The index that a lease or a token records of the entry at `index`, which creates it.
pub fn recorded_index(index: LogIndex, action: &Action) -> LogIndex {
    match action {
        // A member that has converted a later database cannot know which entry has granted the lease.
        Action::LeaseGrant { .. } => LogIndex(0),
        // Tokens must be valid on etcd too, which has not advanced its index when it creates one.
        Action::Authenticate { .. } => LogIndex(index.0 - 1),
        _ => index,
    }
}

/// For some requests, etcd checks the user only before it proposes them.
pub fn check_permission(state: &State, header: &CommandHeader, action: &Action) -> Result<(), Status> {
    let State { auth, leases, .. } = state;
    let principal = Principal { user: &header.user, auth_revision: header.auth_revision };
    match action {
        Action::Compact { .. } | Action::Alarm { .. } | Action::LeaseGrant { .. } => Ok(()),
        Action::DowngradeSet { .. } => Ok(()),
        Action::LeaseRevoke { id } => (auth.check_admin(&header.user))
            .or_else(|_| permit::check_lease_keys(auth, leases, principal, *id, Right::Write)),
        // Only a login that Holdfast has proposed names the auth revision of its password.
        Action::Authenticate { user, .. } if header.auth_revision == 0 => {
            auth.check_login(user, auth.revision())
        }
        _ => permit::check_action(auth, leases, principal, action),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::apply::Applier;
    use crate::base::{LeaseId, Term};
    use crate::raft::{Committed, Payload};
    use crate::request::{PutRequest, RangeRequest};
    use crate::state::STATE_VERSION;

    fn apply(state: &mut State, action: Action) {
        let bytes = Command { header: CommandHeader::default(), action }.encode_from_etcd();
        assert!(Command::decode(bytes.clone()).is_err(), "it cannot be proposed");
        let entry = Committed {
            index: LogIndex(state.applied.0 + 1),
            term: Term(2),
            payload: Payload::Command(bytes),
        };
        let applied = Applier::new(STATE_VERSION).step(state, &mut VecDeque::from([entry]), &mut 1000);
        assert!(matches!(applied, Ok(Some(_))), "{applied:?}");
    }

    fn put() -> PutRequest {
        PutRequest { key: "k".into(), ..PutRequest::default() }
    }

    #[test]
    fn equal_entries_are_all_applied() {
        let mut state = State::new();
        (0..3).for_each(|_| apply(&mut state, Action::Put(put())));
        assert_eq!(state.kv.revision(), 4);
    }

    /// Otherwise an expiry would delete the keys of the lease only on some members.
    #[test]
    fn lease_is_the_same_as_one_from_the_database() {
        let mut state = State::new();
        apply(&mut state, Action::LeaseGrant { id: LeaseId(7), ttl: 10 });
        assert_eq!(state.leases.granted(LeaseId(7)), Some(LogIndex(0)));
    }

    #[test]
    fn range_at_a_future_revision_refuses_its_txn_only_from_3_7_on() {
        let range =
            RequestOp::Range(RangeRequest { key: "k".into(), revision: 99, ..RangeRequest::default() });
        let txn = TxnRequest { success: vec![range, RequestOp::Put(put())], ..TxnRequest::default() };
        for (minor, is_downgrading, revision) in [(5, true, 2), (6, false, 2), (6, true, 1), (7, false, 1)] {
            let mut state = State::new();
            state.versions.cluster = ClusterVersion { major: 3, minor };
            state.versions.downgrade = is_downgrading.then_some(state.versions.cluster);
            apply(&mut state, Action::Txn(txn.clone()));
            assert_eq!(state.kv.revision(), revision);
        }
    }
}
