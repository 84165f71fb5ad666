//! Admission: the checks of a request before it enters the log or the read queue, in the order of etcd's checks.
//!
//! Checks that depend on this member's flags are made here and never when an entry is applied, since other members may
//! have other flags.

use rand::Rng;
use rand_chacha::ChaCha8Rng;
use serde::{Deserialize, Serialize};

use crate::apply::action_of;
use crate::base::{LeaseId, MemberId};
use crate::check::{RequestLimits, check_request};
use crate::cluster_version::ClusterVersion;
use crate::command::{Action, AuthChange};
use crate::conf::ConfChangeKind;
use crate::lease::effective_ttl;
use crate::members::{derive_added_member_id, read_peer_urls};
use crate::permit;
use crate::read::{AuthQuery, Query};
use crate::request::{
    Alarm, AuthRequest, DowngradeAction, Member, PASSWORD_BYTES_MAX, Request, Secret, UserIdentity,
    given_hash,
};
use crate::state::{DOWNGRADES_SINCE, State};
use crate::status::Status;
use crate::txn::{is_read_only, is_serializable, quota_cost_bytes};

/// Settings of a member for the requests that it accepts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AdmitConfig {
    /// The limits of a txn.
    pub limits: RequestLimits,
    /// `--max-request-bytes`: the limit of `Command::etcd_bytes`.
    pub request_bytes_max: usize,
    /// `--quota-backend-bytes`. `None`: no quota.
    pub quota_bytes: Option<u64>,
    /// The minimum TTL of a lease, in seconds. Lower requested TTLs are raised to it.
    pub lease_ttl_min_s: i64,
    /// `--max-learners`. The entry that adds a member contains it, so all members apply the same limit.
    pub learners_max: u32,
    /// `--strict-reconfig-check`: whether `members::strict` has to accept a membership change before it is proposed.
    pub strict_reconfig: bool,
}

/// The next step for an accepted request.
#[derive(Debug)]
pub enum Admitted {
    /// Propose it. `physical`: respond only when the compaction has removed the old revisions.
    Propose {
        action: Action,
        physical: bool,
    },
    /// Propose it as a membership change, after checks of the proposing member. Only the leader proposes promotions;
    /// other members send it a request.
    Conf(ConfChangeKind),
    /// Transfer leadership to any other voter, or to `target`. Members that do not lead refuse the latter.
    HandOver,
    MoveLeader {
        target: MemberId,
    },
    /// Read after a round that confirms leadership.
    Linearizable(Query),
    /// Read from this member's state, without a round.
    Local(Query),
    /// The node itself responds.
    Status,
    Defragment,
    /// Check the password as a linearizable read would see it, then propose a token.
    Login {
        name: String,
        password: Secret,
    },
    /// Hash the password, then propose `change` with the hash.
    HashPassword {
        password: Secret,
        change: AuthChange,
    },
}

/// Checks `request` against the flags and the state. `identity`: the authenticated user, or the error for an invalid
/// token.
pub fn admit(
    request: Request,
    identity: Result<Option<&UserIdentity>, Status>,
    config: &AdmitConfig,
    state: &State,
    rng: &mut ChaCha8Rng,
) -> Result<Admitted, Status> {
    check_quota(&request, config, state)?;
    check_request(&request, &config.limits)?;
    check_password(&request)?;
    if let Request::Auth(AuthRequest::Authenticate { name, password }) = request {
        // A login does not depend on a token that the client may have sent with it.
        return Ok(Admitted::Login { name, password });
    }
    let identity = identity?;
    check_identity(&request, identity, state)?;
    check_exact_rights(&request, identity, state)?;
    Ok(match request {
        Request::Range(range) if range.serializable => Admitted::Local(Query::Range(range)),
        Request::Range(range) => Admitted::Linearizable(Query::Range(range)),
        Request::Txn(txn) if is_read_only(&txn) => {
            if is_serializable(&txn) {
                Admitted::Local(Query::Txn(txn))
            } else {
                Admitted::Linearizable(Query::Txn(txn))
            }
        }
        Request::LeaseKeepAlive { id } => Admitted::Linearizable(Query::KeepAlive(id)),
        Request::LeaseTimeToLive { id, keys } => Admitted::Linearizable(Query::TimeToLive { id, keys }),
        Request::LeaseLeases => Admitted::Local(Query::Leases),
        Request::MemberList { linearizable: true } => Admitted::Linearizable(Query::Members),
        Request::MemberList { linearizable: false } => Admitted::Local(Query::Members),
        Request::AlarmList { alarm } => Admitted::Linearizable(Query::Alarms(alarm)),
        Request::HashKv { revision } => Admitted::Local(Query::HashKv { revision }),
        Request::Hash => Admitted::Local(Query::Hash),
        Request::Backup => Admitted::Local(Query::Backup),
        Request::BackupHistory(request) => Admitted::Local(Query::BackupHistory(request)),
        Request::Changes(query) if query.is_linearizable() => Admitted::Linearizable(Query::Changes(query)),
        Request::Changes(query) => Admitted::Local(Query::Changes(query)),
        Request::Status => Admitted::Status,
        Request::Defragment => Admitted::Defragment,
        Request::MemberAdd { peer_urls, is_learner, unix_s } => {
            Admitted::Conf(add_member(&peer_urls, is_learner, unix_s, config)?)
        }
        Request::MemberRemove { id } => Admitted::Conf(ConfChangeKind::Remove(id)),
        Request::MemberUpdate { id, peer_urls } => {
            let peer_urls = read_peer_urls(&peer_urls)?;
            Admitted::Conf(ConfChangeKind::UpdatePeerUrls { id, peer_urls })
        }
        Request::MemberPromote { id } => Admitted::Conf(ConfChangeKind::Promote(id)),
        Request::MoveLeader { target } => Admitted::MoveLeader { target },
        Request::HandOver => Admitted::HandOver,
        Request::LeaseGrant(mut grant) => {
            grant.ttl = effective_ttl(grant.ttl, config.lease_ttl_min_s)?;
            if grant.id == LeaseId(0) {
                grant.id = draw_lease_id(state, rng);
            }
            Admitted::Propose { action: Action::LeaseGrant { id: grant.id, ttl: grant.ttl }, physical: false }
        }
        Request::Downgrade { action, version } => admit_downgrade(action, &version, state)?,
        Request::Auth(request) => admit_auth(request),
        write => {
            let physical = matches!(&write, Request::Compact(compact) if compact.physical);
            let action = action_of(write).expect("all other requests are matched above");
            Admitted::Propose { action, physical }
        }
    })
}

/// Whether a request reads keys, and has to see everything that was acknowledged before it.
pub(crate) fn is_linearizable_read(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.serializable,
        Request::Txn(txn) => is_read_only(txn) && !is_serializable(txn),
        _ => false,
    }
}

/// Whether a member needs a quorum to serve a request for the user of its credentials.
pub(crate) fn needs_quorum(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.serializable,
        Request::Txn(txn) => !is_read_only(txn) || !is_serializable(txn),
        Request::MemberList { linearizable } => *linearizable,
        Request::Changes(query) => query.is_linearizable(),
        Request::Auth(AuthRequest::Authenticate { .. })
        | Request::LeaseLeases
        | Request::HashKv { .. }
        | Request::Hash
        | Request::Backup
        | Request::BackupHistory(_)
        | Request::Status
        | Request::Defragment
        | Request::HandOver => false,
        _ => true,
    }
}

/// Checked before the caller's permissions, because etcd hashes passwords first.
fn check_password(request: &Request) -> Result<(), Status> {
    let password = match request {
        Request::Auth(AuthRequest::UserAdd { password, no_password: false, .. }) => password,
        Request::Auth(AuthRequest::UserChangePassword { password, .. }) if given_hash(password).is_none() => {
            password
        }
        _ => return Ok(()),
    };
    if password.0.len() > PASSWORD_BYTES_MAX { Err(Status::PasswordTooLong) } else { Ok(()) }
}

/// The permission checks that etcd's services make before they propose or perform a request. Reads and writes of keys
/// are checked later, where they take effect.
fn check_identity(request: &Request, identity: Option<&UserIdentity>, state: &State) -> Result<(), Status> {
    let principal = state.auth.principal(identity);
    match request {
        Request::Compact(_)
        | Request::AlarmSet { .. }
        | Request::Defragment
        | Request::Downgrade { .. }
        | Request::MemberAdd { .. }
        | Request::MemberRemove { .. }
        | Request::MemberUpdate { .. }
        | Request::MemberPromote { .. }
        | Request::MoveLeader { .. } => state.auth.check_admin(principal.user),
        Request::LeaseGrant(_) | Request::LeaseRevoke { .. } | Request::Status | Request::Changes(_) => {
            state.auth.check_known(principal)
        }
        _ => Ok(()),
    }
}

/// Checks the write of a user whose entries are applied with wider rights than the user has (`Auth::widened`).
fn check_exact_rights(
    request: &Request,
    identity: Option<&UserIdentity>,
    state: &State,
) -> Result<(), Status> {
    let principal = state.auth.principal(identity);
    let is_write = match request {
        Request::Put(_) | Request::DeleteRange(_) | Request::LeaseRevoke { .. } => true,
        Request::Txn(txn) => !is_read_only(txn),
        _ => false,
    };
    if !is_write || !state.auth.is_widened(principal)? {
        return Ok(());
    }
    let action = action_of(request.clone()).expect("writes enter the log unchanged");
    permit::check_action(&state.auth, &state.leases, principal, &action)
}

/// Whether the cluster can be downgraded to `version` is checked later, when the entry is applied or by a linearizable
/// read.
fn admit_downgrade(action: DowngradeAction, version: &str, state: &State) -> Result<Admitted, Status> {
    let supports_downgrades = state.version >= DOWNGRADES_SINCE;
    let parse = || ClusterVersion::parse(version).ok_or(Status::WrongDowngradeVersionFormat);
    let target = match action {
        DowngradeAction::Validate => return Ok(Admitted::Linearizable(Query::Downgrade(Some(parse()?)))),
        DowngradeAction::Enable => Some(parse()?),
        // There is no downgrade to cancel.
        DowngradeAction::Cancel if !supports_downgrades => {
            return Ok(Admitted::Linearizable(Query::Downgrade(None)));
        }
        DowngradeAction::Cancel => None,
    };
    if !supports_downgrades {
        return Err(Status::NotCapable);
    }
    Ok(Admitted::Propose { action: Action::DowngradeSet { target }, physical: false })
}

fn admit_auth(request: AuthRequest) -> Admitted {
    let read = |query| Admitted::Linearizable(Query::Auth(query));
    let hash = |password: Secret, change| Admitted::HashPassword { password, change };
    let password_hash = Secret::default();
    let change = match request {
        AuthRequest::Status => return read(AuthQuery::Status),
        AuthRequest::UserGet { name } => return read(AuthQuery::User { name }),
        AuthRequest::UserList => return read(AuthQuery::Users),
        AuthRequest::RoleGet { role } => return read(AuthQuery::Role { role }),
        AuthRequest::RoleList => return read(AuthQuery::Roles),
        AuthRequest::Authenticate { name, password } => return Admitted::Login { name, password },
        AuthRequest::UserAdd { name, password, no_password: false } => {
            return hash(password, AuthChange::UserAdd { name, password_hash, no_password: false });
        }
        AuthRequest::UserChangePassword { name, password } => match given_hash(&password) {
            Some(password_hash) => AuthChange::UserChangePassword { name, password_hash },
            None if password.0.is_empty() => AuthChange::UserChangePassword { name, password_hash },
            None => return hash(password, AuthChange::UserChangePassword { name, password_hash }),
        },
        AuthRequest::UserAdd { name, no_password: true, .. } => {
            AuthChange::UserAdd { name, password_hash, no_password: true }
        }
        AuthRequest::Enable => AuthChange::Enable,
        AuthRequest::Disable => AuthChange::Disable,
        AuthRequest::UserDelete { name } => AuthChange::UserDelete { name },
        AuthRequest::UserGrantRole { name, role } => AuthChange::UserGrantRole { name, role },
        AuthRequest::UserRevokeRole { name, role } => AuthChange::UserRevokeRole { name, role },
        AuthRequest::RoleAdd { role } => AuthChange::RoleAdd { role },
        AuthRequest::RoleDelete { role } => AuthChange::RoleDelete { role },
        AuthRequest::RoleGrantPermission { role, permission } => {
            AuthChange::RoleGrantPermission { role, permission }
        }
        AuthRequest::RoleRevokePermission { role, key, range_end } => {
            AuthChange::RoleRevokePermission { role, key, range_end }
        }
    };
    Admitted::Propose { action: Action::Auth(change), physical: false }
}

/// Refuses requests that would exceed the quota. etcd checks this before the fields of the request.
fn check_quota(request: &Request, config: &AdmitConfig, state: &State) -> Result<(), Status> {
    let Some(quota) = config.quota_bytes else { return Ok(()) };
    let cost = quota_cost_bytes(request);
    if cost == 0 || state.kv.bytes() + cost < quota {
        return Ok(());
    }
    Err(Status::NoSpace)
}

/// The change that adds a member. The member's id is derived from its URLs and the time.
fn add_member(
    peer_urls: &[String],
    is_learner: bool,
    unix_s: u64,
    config: &AdmitConfig,
) -> Result<ConfChangeKind, Status> {
    let mut peer_urls = read_peer_urls(peer_urls)?;
    peer_urls.sort();
    let id = derive_added_member_id(&peer_urls, unix_s);
    let member = Member { id, peer_urls, is_learner, ..Member::default() };
    Ok(ConfChangeKind::Add { member, learners_max: config.learners_max })
}

/// Chooses a positive id that no lease has.
fn draw_lease_id(state: &State, rng: &mut ChaCha8Rng) -> LeaseId {
    loop {
        let id = LeaseId(rng.random::<i64>() & i64::MAX);
        if id != LeaseId(0) && !state.leases.exists(id) {
            return id;
        }
    }
}

/// The command that raises an alarm for a member.
pub fn raise_alarm(member: MemberId, alarm: Alarm) -> Action {
    Action::Alarm { activate: true, member, alarm }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn admitted_change(request: Request) -> Result<ConfChangeKind, Status> {
        let config = AdmitConfig {
            limits: RequestLimits::default(),
            request_bytes_max: 1_572_864,
            // Has no effect: membership changes need no space.
            quota_bytes: Some(0),
            lease_ttl_min_s: 2,
            learners_max: 3,
            strict_reconfig: true,
        };
        match admit(request, Ok(None), &config, &State::new(), &mut ChaCha8Rng::seed_from_u64(1)) {
            Ok(Admitted::Conf(change)) => Ok(change),
            Ok(other) => panic!("{other:?}"),
            Err(status) => Err(status),
        }
    }

    fn urls(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn added_member_has_sorted_urls_a_derived_id_and_the_learner_limit() {
        let peer_urls = urls(&["http://10.0.0.3:2380", " http://10.0.0.2:2380"]);
        let request = Request::MemberAdd { peer_urls, is_learner: true, unix_s: 1_700_000_000 };
        let peer_urls = urls(&["http://10.0.0.2:2380", "http://10.0.0.3:2380"]);
        let id = derive_added_member_id(&peer_urls, 1_700_000_000);
        let member = Member { id, peer_urls, is_learner: true, ..Member::default() };
        assert_eq!(admitted_change(request), Ok(ConfChangeKind::Add { member, learners_max: 3 }));
    }

    #[test]
    fn an_update_keeps_the_order_of_its_urls() {
        let id = MemberId(7);
        let request = Request::MemberUpdate { id, peer_urls: urls(&["http://b:1 ", "HTTP://a:1"]) };
        let peer_urls = urls(&["http://b:1", "http://a:1"]);
        assert_eq!(admitted_change(request), Ok(ConfChangeKind::UpdatePeerUrls { id, peer_urls }));
    }

    #[test]
    fn invalid_peer_urls_are_refused() {
        for peer_urls in [urls(&[]), urls(&["http://a"]), urls(&["http://a:1", "a:1"])] {
            let update = Request::MemberUpdate { id: MemberId(7), peer_urls: peer_urls.clone() };
            let add = Request::MemberAdd { peer_urls, is_learner: false, unix_s: 1 };
            assert_eq!(admitted_change(update), Err(Status::MemberBadUrls));
            assert_eq!(admitted_change(add), Err(Status::MemberBadUrls));
        }
    }

    #[test]
    fn removal_and_promotion_contain_only_the_member_id() {
        let id = MemberId(7);
        assert_eq!(admitted_change(Request::MemberRemove { id }), Ok(ConfChangeKind::Remove(id)));
        assert_eq!(admitted_change(Request::MemberPromote { id }), Ok(ConfChangeKind::Promote(id)));
    }

    #[test]
    fn a_learner_serves_status_backups_and_serializable_ranges_only() {
        use crate::request::{PutRequest, RangeRequest, TxnRequest};
        let range = |serializable| Request::Range(RangeRequest { serializable, ..RangeRequest::default() });
        assert!(Request::Status.is_served_by_learner());
        assert!(Request::Backup.is_served_by_learner());
        assert!(range(true).is_served_by_learner());
        for refused in [
            range(false),
            Request::Put(PutRequest::default()),
            Request::Txn(TxnRequest::default()),
            Request::LeaseLeases,
            Request::MemberList { linearizable: false },
            Request::HashKv { revision: 0 },
            Request::MoveLeader { target: MemberId(1) },
        ] {
            assert!(!refused.is_served_by_learner(), "{refused:?}");
        }
    }
}
