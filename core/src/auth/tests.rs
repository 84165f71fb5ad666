use bytes::Bytes;

use super::*;
use crate::codec::Decoder;
use crate::command::AuthChange;
use crate::request::PermissionKind;

fn name(text: &str) -> String {
    text.to_owned()
}

fn permission(kind: PermissionKind, key: &'static str, range_end: &'static str) -> Permission {
    Permission { kind, key: Bytes::from(key), range_end: Bytes::from(range_end) }
}

fn add_user(user: &str) -> AuthChange {
    AuthChange::UserAdd { name: name(user), password_hash: Secret::new("h"), no_password: false }
}

fn grant_role(user: &str, role: &str) -> AuthChange {
    AuthChange::UserGrantRole { name: name(user), role: name(role) }
}

fn grant(role: &str, permission: Permission) -> AuthChange {
    AuthChange::RoleGrantPermission { role: name(role), permission: Some(permission) }
}

fn revoke(role: &str, key: &'static str, range_end: &'static str) -> AuthChange {
    AuthChange::RoleRevokePermission {
        role: name(role),
        key: Bytes::from(key),
        range_end: Bytes::from(range_end),
    }
}

impl Auth {
    fn with_changes(changes: impl IntoIterator<Item = AuthChange>) -> Auth {
        let mut auth = Auth::new();
        for change in changes {
            auth.apply_ok(change);
        }
        auth
    }

    fn apply_ok(&mut self, change: AuthChange) {
        assert!(self.apply(change.clone()).is_ok(), "{change:?}");
    }

    /// Auth is enabled, with `root` and with user `u`, which has the role `r`.
    fn enabled() -> Auth {
        let add_role = AuthChange::RoleAdd { role: name("r") };
        let changes = [add_user(ROOT), grant_role(ROOT, ROOT), add_user("u"), add_role, grant_role("u", "r")];
        let mut auth = Auth::with_changes(changes);
        auth.apply_ok(AuthChange::Enable);
        auth
    }

    fn check_right(
        &self,
        user: &str,
        right: Right,
        key: &'static str,
        range_end: &'static str,
    ) -> Result<(), Status> {
        let principal = Principal { user, auth_revision: self.revision };
        self.check(principal, &KeyRange::new(Bytes::from(key), Bytes::from(range_end)), right)
    }
}

#[test]
fn enabling_requires_the_root_user_and_role_and_keeps_the_revision() {
    let mut auth = Auth::new();
    assert_eq!(auth.apply(AuthChange::Enable), Err(Status::RootUserNotExist));
    auth.apply_ok(add_user(ROOT));
    assert_eq!(auth.apply(AuthChange::Enable), Err(Status::RootRoleNotExist));
    auth.apply_ok(grant_role(ROOT, ROOT));
    assert_eq!(auth.revision(), 3);
    auth.apply_ok(AuthChange::Enable);
    auth.apply_ok(AuthChange::Enable);
    assert_eq!((auth.is_enabled(), auth.revision()), (true, 3));
    assert_eq!(auth.apply(AuthChange::Disable), Ok(AuthEvent::Disabled));
    assert_eq!(auth.apply(AuthChange::Disable), Ok(AuthEvent::None));
    assert_eq!((auth.is_enabled(), auth.revision()), (false, 4));
}

#[test]
fn root_cannot_be_removed_while_auth_is_enabled() {
    let mut auth = Auth::enabled();
    let refused = [
        AuthChange::UserDelete { name: name(ROOT) },
        AuthChange::UserRevokeRole { name: name(ROOT), role: name(ROOT) },
        AuthChange::RoleDelete { role: name(ROOT) },
    ];
    let revision = auth.revision();
    for change in &refused {
        assert_eq!(auth.apply(change.clone()), Err(Status::InvalidAuthMgmt));
    }
    assert_eq!(auth.revision(), revision);
    auth.apply_ok(AuthChange::Disable);
    auth.apply_ok(AuthChange::RoleAdd { role: name(ROOT) });
    auth.apply_ok(refused[1].clone());
    auth.apply_ok(refused[0].clone());
    auth.apply_ok(refused[2].clone());
}

#[test]
fn refused_changes_return_etcds_errors_and_change_nothing() {
    let mut auth = Auth::enabled();
    let before = encode_auth(&auth);
    let revision = auth.revision();
    let no_user = Status::UserNotFound;
    let no_role = Status::RoleNotFound;
    let revoke_role =
        |user: &str, role: &str| AuthChange::UserRevokeRole { name: name(user), role: name(role) };
    let cases = [
        (add_user(""), Status::UserEmpty),
        (add_user("u"), Status::UserAlreadyExist),
        (AuthChange::UserDelete { name: name("x") }, no_user),
        (AuthChange::UserChangePassword { name: name("x"), password_hash: Secret::default() }, no_user),
        (grant_role("x", "r"), no_user),
        (grant_role("u", "x"), no_role),
        (revoke_role("x", "r"), no_user),
        (revoke_role("u", "x"), Status::RoleNotGranted),
        (AuthChange::RoleAdd { role: name("") }, Status::RoleEmpty),
        (AuthChange::RoleAdd { role: name("r") }, Status::RoleAlreadyExist),
        (AuthChange::RoleDelete { role: name("x") }, no_role),
        (AuthChange::RoleGrantPermission { role: name("r"), permission: None }, Status::PermissionNotGiven),
        (grant("x", permission(PermissionKind::Read, "", "")), Status::InvalidAuthMgmt),
        (grant("r", permission(PermissionKind::Read, "b", "a")), Status::InvalidAuthMgmt),
        (grant("r", permission(PermissionKind::Read, "b", "b")), Status::InvalidAuthMgmt),
        (grant("x", permission(PermissionKind::Read, "b", "\0")), no_role),
        (revoke("x", "a", ""), no_role),
        (revoke("r", "a", ""), Status::PermissionNotGranted),
    ];
    for (change, status) in cases {
        assert_eq!(auth.apply(change.clone()), Err(status), "{change:?}");
    }
    // Granting a role twice succeeds without a change.
    auth.apply_ok(grant_role("u", "r"));
    assert_eq!((encode_auth(&auth), auth.revision()), (before, revision));
}

#[test]
fn every_change_raises_the_revision_by_one() {
    let mut auth = Auth::enabled();
    let changes = [
        grant("r", permission(PermissionKind::Read, "a", "")),
        grant("r", permission(PermissionKind::Read, "a", "")),
        revoke("r", "a", ""),
        AuthChange::UserChangePassword { name: name("u"), password_hash: Secret::new("other") },
        AuthChange::UserRevokeRole { name: name("u"), role: name("r") },
        AuthChange::RoleDelete { role: name("r") },
        AuthChange::UserDelete { name: name("u") },
    ];
    for change in changes {
        let before = auth.revision();
        auth.apply_ok(change.clone());
        assert_eq!(auth.revision(), before + 1, "{change:?}");
    }
}

#[test]
fn a_range_is_granted_if_its_permissions_leave_no_gap() {
    let mut auth = Auth::enabled();
    let reads = PermissionKind::Read;
    let both = PermissionKind::ReadWrite;
    for (kind, key, end) in [(reads, "a", "c"), (both, "c", ""), (reads, "c\0", "e"), (both, "x", "\0")] {
        auth.apply_ok(grant("r", permission(kind, key, end)));
    }
    for (key, end) in [("a", ""), ("c", ""), ("a", "e"), ("x", "\0"), ("y", "z")] {
        assert_eq!(auth.check_right("u", Right::Read, key, end), Ok(()), "{key} {end}");
    }
    // The right to one key must not allow a watch or range of all later keys (a vulnerability of 2026).
    for (key, end) in [("c", "\0"), ("a", "\0"), ("e", ""), ("a", "f"), ("\0", "\0")] {
        assert_eq!(
            auth.check_right("u", Right::Read, key, end),
            Err(Status::PermissionDenied),
            "{key} {end}"
        );
        assert_eq!(auth.check_right(ROOT, Right::Read, key, end), Ok(()));
    }
    assert_eq!(auth.check_right("u", Right::Write, "a", ""), Err(Status::PermissionDenied));
    assert_eq!(auth.check_right("u", Right::Write, "c", ""), Ok(()));
}

#[test]
fn rights_are_updated_when_roles_or_users_change() {
    let mut auth = Auth::enabled();
    let denied = Err(Status::PermissionDenied);
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), denied);
    auth.apply_ok(grant("r", permission(PermissionKind::Read, "a", "")));
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), Ok(()));
    auth.apply_ok(grant("r", permission(PermissionKind::Write, "a", "")));
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), denied);
    auth.apply_ok(grant("r", permission(PermissionKind::Read, "a", "")));
    auth.apply_ok(AuthChange::UserRevokeRole { name: name("u"), role: name("r") });
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), denied);
    auth.apply_ok(grant_role("u", "r"));
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), Ok(()));
    auth.apply_ok(revoke("r", "a", ""));
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), denied);
    auth.apply_ok(grant("r", permission(PermissionKind::Read, "a", "")));
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), Ok(()));
    auth.apply_ok(AuthChange::RoleDelete { role: name("r") });
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), denied);
    auth.apply_ok(AuthChange::UserDelete { name: name("u") });
    assert_eq!(auth.check_right("u", Right::Read, "a", ""), denied);
}

#[test]
fn principals_are_checked_in_the_order_of_etcds_errors() {
    let auth = Auth::enabled();
    let range = KeyRange::single(Bytes::from("a"));
    let check = |user, auth_revision| auth.check(Principal { user, auth_revision }, &range, Right::Read);
    assert_eq!(check("", 0), Err(Status::UserEmpty));
    assert_eq!(check("u", auth.revision() - 1), Err(Status::AuthOldRevision));
    assert_eq!(check(ROOT, auth.revision() - 1), Err(Status::AuthOldRevision));
    assert_eq!(check("x", auth.revision()), Err(Status::PermissionDenied));
    assert_eq!(check(ROOT, auth.revision()), Ok(()));
    assert_eq!(auth.check_admin(""), Err(Status::UserEmpty));
    assert_eq!(auth.check_admin("x"), Err(Status::UserNotFound));
    assert_eq!(auth.check_admin("u"), Err(Status::PermissionDenied));
    assert_eq!(auth.check_admin(ROOT), Ok(()));
}

#[test]
fn users_can_read_only_themselves_and_their_own_roles() {
    let auth = Auth::enabled();
    let principal = |user| Principal { user, auth_revision: 1 };
    assert_eq!(auth.user(principal("u"), "u"), Ok(vec![name("r")]));
    assert_eq!(auth.user(principal("u"), ROOT), Err(Status::PermissionDenied));
    assert_eq!(auth.user(principal(ROOT), "x"), Err(Status::UserNotFound));
    assert_eq!(auth.role(principal("u"), "r"), Ok(vec![]));
    assert_eq!(auth.role(principal("u"), ROOT), Err(Status::PermissionDenied));
    // The role `root` was granted, but never added.
    assert_eq!(auth.role(principal(ROOT), ROOT), Err(Status::RoleNotFound));
    assert_eq!(auth.users(principal("u")), Err(Status::PermissionDenied));
    assert_eq!(auth.users(principal(ROOT)), Ok(vec![name(ROOT), name("u")]));
    assert_eq!(auth.roles(principal(ROOT)), Ok(vec![name("r")]));
}

/// As in etcd, only the first permission with the same key is compared.
#[test]
fn only_the_first_permission_of_a_key_is_replaced() {
    let mut auth = Auth::enabled();
    let read = PermissionKind::Read;
    let write = PermissionKind::Write;
    for (kind, end) in [(read, "c"), (read, "d"), (write, "c"), (write, "d")] {
        auth.apply_ok(grant("r", permission(kind, "b", end)));
    }
    let principal = Principal { user: ROOT, auth_revision: 1 };
    let expected = [(write, "c"), (read, "d"), (write, "d")];
    let expected: Vec<_> = expected.iter().map(|(kind, end)| permission(*kind, "b", end)).collect();
    assert_eq!(auth.role(principal, "r"), Ok(expected));
    auth.apply_ok(revoke("r", "b", "d"));
    assert_eq!(auth.role(principal, "r"), Ok(vec![permission(write, "b", "c")]));
}

#[test]
fn logins_require_a_password_and_the_current_revision() {
    let mut auth = Auth::enabled();
    auth.apply_ok(AuthChange::UserAdd {
        name: name("n"),
        password_hash: Secret::new("h"),
        no_password: true,
    });
    assert_eq!(auth.password_hash("u"), Ok(&Secret::new("h")));
    assert_eq!(auth.password_hash("x"), Err(Status::AuthFailed));
    assert_eq!(auth.password_hash("n"), Err(Status::NoPasswordUser));
    let revision = auth.revision();
    assert_eq!(auth.check_login("u", revision), Ok(()));
    assert_eq!(auth.check_login("n", revision), Err(Status::AuthFailed));
    auth.apply_ok(AuthChange::UserChangePassword { name: name("u"), password_hash: Secret::default() });
    assert_eq!(auth.check_login("u", revision), Err(Status::AuthOldRevision));
    assert_eq!(auth.password_hash("u"), Ok(&Secret::default()));
    auth.apply_ok(AuthChange::Disable);
    assert_eq!(auth.check_login("u", auth.revision()), Err(Status::AuthNotEnabled));
    assert_eq!(auth.password_hash("u"), Err(Status::AuthNotEnabled));
}

#[test]
fn checkpoint_restores_users_and_roles_and_their_rights() {
    let mut auth = Auth::enabled();
    auth.apply_ok(grant("r", permission(PermissionKind::Unknown(9), "k", "")));
    auth.apply_ok(grant("r", permission(PermissionKind::Read, "a", "\0")));
    let bytes = encode_auth(&auth).freeze();
    let mut d = Decoder(bytes.clone());
    let read = decode_auth(&mut d).expect("encoded by encode_auth");
    assert_eq!(d.finish(), Ok(()));
    assert_eq!(encode_auth(&read).freeze(), bytes);
    assert_eq!(read.check_right("u", Right::Read, "k", ""), Ok(()));
    assert_eq!(read.check_right("u", Right::Write, "k", ""), Err(Status::PermissionDenied));
    assert_eq!((read.is_enabled(), read.revision()), (true, auth.revision()));
    for len in 0..bytes.len() {
        assert!(decode_auth(&mut Decoder(bytes.slice(..len))).is_err(), "cut at {len}");
    }
}

/// 10,000 ranges in 1,000 roles: a check searches in at most as many intervals, and adjacent ones are merged. `cargo
/// run -r -p holdfast-sim --example permission` measures the time.
#[test]
fn adjacent_permissions_of_many_roles_are_merged() {
    let rights = rights_of_many_roles(|i| (i * 2, i * 2 + 1));
    assert_eq!(rights.interval_count(Right::Read), 10_000);
    let rights = rights_of_many_roles(|i| (i, i + 1));
    assert_eq!(rights.interval_count(Right::Read), 1);
}

fn rights_of_many_roles(bounds: impl Fn(u32) -> (u32, u32)) -> Rights {
    let key = |i: u32| Bytes::from(format!("{i:08}"));
    let permissions: Vec<Permission> = (0..10_000)
        .map(|i| {
            let (from, to) = bounds(i);
            Permission { kind: PermissionKind::Read, key: key(from), range_end: key(to) }
        })
        .collect();
    Rights::of(permissions.iter())
}
