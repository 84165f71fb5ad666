//! The rules by which etcd applies the entries of its log, where they differ from those of Holdfast.
//!
//! Source: etcd 3.7.4 `server/etcdserver/apply/auth.go`; etcd 3.6.17 `server.go` (removeNeedlessRangeReqs).

use crate::auth::{Principal, Right};
use crate::cluster_version::ClusterVersion;
use crate::command::{Action, CommandHeader};
use crate::permit;
use crate::request::RequestOp;
use crate::state::State;
use crate::status::Status;

/// The first release in which all members check the ranges of a transaction.
const CHECKS_RANGES: ClusterVersion = ClusterVersion { major: 3, minor: 7 };

/// Before 3.7, only the member with the client checks the ranges of a transaction, and so may refuse one that the others
/// apply (etcd #18667). This follows the others, as etcd does after a restart.
pub fn drop_ranges(state: &State, action: &mut Action) {
    if let Action::Txn(txn) = action
        && state.versions.cluster < CHECKS_RANGES
    {
        for branch in [&mut txn.success, &mut txn.failure] {
            branch.retain(|op| !matches!(op, RequestOp::Range(_)));
        }
    }
}

/// For some requests, etcd checks the user only before it proposes them.
pub fn check_permission(state: &State, header: &CommandHeader, action: &Action) -> Result<(), Status> {
    let State { auth, leases, .. } = state;
    let principal = Principal { user: &header.user, auth_revision: header.auth_revision };
    match action {
        Action::Compact { .. } | Action::Alarm { .. } | Action::LeaseGrant { .. } => Ok(()),
        Action::LeaseRevoke { id } => (auth.check_admin(&header.user))
            .or_else(|_| permit::check_lease_keys(auth, leases, principal, *id, Right::Write)),
        Action::Authenticate { user, .. } => auth.check_login(user, auth.revision()),
        _ => permit::check_action(auth, leases, principal, action),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;
    use crate::apply::Applier;
    use crate::base::{LeaseId, LogIndex, Term};
    use crate::command::Command;
    use crate::raft::{Committed, Payload};
    use crate::request::{PutRequest, RangeRequest, TxnRequest};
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
        for (minor, revision) in [(6, 2), (7, 1)] {
            let mut state = State::new();
            state.versions.cluster = ClusterVersion { major: 3, minor };
            apply(&mut state, Action::Txn(txn.clone()));
            assert_eq!(state.kv.revision(), revision);
        }
    }
}
