//! Authentication in a whole node: logins, tokens and refused requests.

use super::*;
use crate::auth::token_index;
use crate::base::WatchId;
use crate::boundary::{StreamOp, WatchCreate};
use crate::request::{AuthRequest, AuthResponse, Permission, PermissionKind};

fn auth(request: AuthRequest) -> Request {
    Request::Auth(request)
}

fn text(text: &str) -> String {
    text.to_owned()
}

fn user_add(name: &str, password: &str) -> Request {
    let password = Secret::new(password.to_owned());
    auth(AuthRequest::UserAdd { name: text(name), password, no_password: false })
}

fn grant_role(name: &str, role: &str) -> Request {
    auth(AuthRequest::UserGrantRole { name: text(name), role: text(role) })
}

fn range(key: &'static str) -> Request {
    Request::Range(RangeRequest { key: Bytes::from(key), ..RangeRequest::default() })
}

fn put(key: &'static str) -> Request {
    Request::Put(PutRequest { key: Bytes::from(key), ..PutRequest::default() })
}

fn login(name: &str, password: &str) -> Request {
    let password = Secret::new(password.to_owned());
    auth(AuthRequest::Authenticate { name: text(name), password })
}

fn token_of(result: Result<Response, Status>) -> Credentials {
    match result {
        Ok(Response::Auth { answer: AuthResponse::Token { token, .. }, .. }) => Credentials::Token(token),
        other => panic!("{other:?}"),
    }
}

impl World {
    /// Auth is enabled. User `u` with password `pw` may read and write key `a`.
    fn with_auth() -> World {
        let mut world = World::new();
        let kind = PermissionKind::ReadWrite;
        let permission = Some(Permission { kind, key: Bytes::from("a"), range_end: Bytes::new() });
        for request in [
            user_add("root", "rootpw"),
            grant_role("root", "root"),
            user_add("u", "pw"),
            auth(AuthRequest::RoleAdd { role: text("r") }),
            auth(AuthRequest::RoleGrantPermission { role: text("r"), permission }),
            grant_role("u", "r"),
            auth(AuthRequest::Enable),
        ] {
            world.call(request.clone()).unwrap_or_else(|status| panic!("{request:?}: {status}"));
        }
        world
    }

    fn login(&mut self, name: &str, password: &str) -> Credentials {
        token_of(self.call(login(name, password)))
    }

    fn auth_revision(&self) -> u64 {
        self.node.state().auth.revision()
    }
}

#[test]
fn user_of_a_token_has_the_permissions_of_its_roles() {
    let mut world = World::with_auth();
    let user = world.login("u", "pw");
    assert!(world.call_as(user.clone(), put("a")).is_ok());
    assert!(world.call_as(user.clone(), range("a")).is_ok());
    assert_eq!(world.call_as(user.clone(), put("b")), Err(Status::PermissionDenied));
    assert_eq!(world.call_as(user.clone(), range("b")), Err(Status::PermissionDenied));
    assert_eq!(world.call(put("a")), Err(Status::UserEmpty));
    assert_eq!(world.call(range("a")), Err(Status::UserEmpty));
    let root = world.login("root", "rootpw");
    assert!(world.call_as(root.clone(), put("b")).is_ok());
    let compact = Request::Compact(CompactRequest { revision: 2, physical: false });
    assert_eq!(world.call_as(user, compact.clone()), Err(Status::PermissionDenied));
    assert!(world.call_as(root, compact).is_ok());
    let named = Credentials::Certificate("u".into());
    assert!(world.call_as(named.clone(), put("a")).is_ok());
    assert_eq!(world.call_as(named, put("b")), Err(Status::PermissionDenied));
}

#[test]
fn logins_with_a_wrong_password_fail_without_a_log_entry() {
    let mut world = World::with_auth();
    let applied = world.node.state().applied;
    assert_eq!(world.call(login("u", "x")), Err(Status::AuthFailed));
    assert_eq!(world.call(login("unknown", "pw")), Err(Status::AuthFailed));
    assert_eq!(world.node.state().applied, applied);
    let long = "p".repeat(73);
    assert_eq!(world.call(user_add("v", &long)), Err(Status::PasswordTooLong));
    let user = world.login("u", "pw");
    assert_eq!(world.call_as(user, user_add("v", "pw")), Err(Status::PermissionDenied));
}

#[test]
fn token_contains_the_index_of_its_entry_and_invalid_tokens_are_refused() {
    let mut world = World::with_auth();
    let Credentials::Token(token) = world.login("u", "pw") else { panic!("a token") };
    assert_eq!(token_index(&token), Some(world.node.state().applied));
    for text in ["", "abc", "abc.1", "abcdefghijklmnop.3"] {
        let invalid = Credentials::Token(Secret::new(text));
        assert_eq!(world.call_as(invalid.clone(), put("a")), Err(Status::InvalidAuthToken), "{text}");
        assert_eq!(world.call_as(invalid, auth(AuthRequest::Status)), Err(Status::InvalidAuthToken));
    }
    // A login does not depend on the credentials sent with it.
    let invalid = Credentials::Token(Secret::new("abc.1"));
    assert!(world.call_as(invalid, login("u", "pw")).is_ok());
}

/// `scenarios/bugs/token_of_a_lost_cluster.toml` has followers, which may only lack the entry for a while.
#[test]
fn token_of_an_entry_that_is_not_committed_is_refused_without_a_timeout() {
    let mut world = World::with_auth();
    let next = world.node.state().applied.0 + 1;
    for index in [next, 99_999, u64::MAX] {
        let lost = Credentials::Token(Secret::new(format!("abcdefghijklmnop.{index}")));
        for request in [range("a"), put("a"), Request::Status, Request::LeaseKeepAlive { id: LeaseId(7) }] {
            assert_eq!(world.call_as(lost.clone(), request), Err(Status::InvalidAuthToken), "{index}");
        }
    }
}

#[test]
fn watches_with_a_token_of_a_lost_cluster_are_refused_without_a_timeout() {
    let mut world = World::with_auth();
    let credentials = Credentials::Token(Secret::new("abcdefghijklmnop.99999"));
    let create = || StreamOp::Create(WatchCreate { key: Bytes::from("a"), ..WatchCreate::default() });
    let ops = [StreamOp::Open { credentials }, create(), StreamOp::Progress, create()];
    world.run(ops.map(|op| Input::Stream { stream: StreamId(1), op }).into());

    let reasons: Vec<_> = world.delivered.iter().map(|response| response.cancel_reason).collect();
    assert_eq!(reasons, ["rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"; 2]);
}

#[test]
fn tokens_end_with_their_ttl_password_user_and_process() {
    let mut world = World::with_auth();
    let root = Credentials::Certificate("root".into());
    let refused = Err(Status::InvalidAuthToken);
    let first = world.login("u", "pw");
    let second = world.login("u", "pw");
    world.now = world.now.plus_ns(200_000_000_000);
    assert!(world.call_as(second.clone(), range("a")).is_ok());
    world.now = world.now.plus_ns(200_000_000_000);
    assert_eq!(world.call_as(first, range("a")), refused);
    assert!(world.call_as(second.clone(), range("a")).is_ok());
    let password = Secret::new("new");
    let change = auth(AuthRequest::UserChangePassword { name: text("u"), password });
    assert!(world.call_as(root.clone(), change).is_ok());
    assert_eq!(world.call_as(second, range("a")), refused);
    assert_eq!(world.call(login("u", "pw")), Err(Status::AuthFailed));
    let third = world.login("u", "new");
    assert!(world.call_as(third.clone(), range("a")).is_ok());
    let mut world = world.restart(Limits::default());
    assert_eq!(world.call_as(third, range("a")), refused);
    let fourth = world.login("u", "new");
    assert!(world.call_as(root.clone(), auth(AuthRequest::Disable)).is_ok());
    assert!(world.call_as(fourth.clone(), put("b")).is_ok(), "tokens are ignored");
    assert!(world.call_as(root, auth(AuthRequest::Enable)).is_ok());
    assert_eq!(world.call_as(fourth, range("a")), refused);
}

/// The password may have changed while it was being checked.
#[test]
fn password_is_checked_again_if_users_have_changed() {
    let mut world = World::with_auth();
    let waiter = WaiterId(500);
    let root = Credentials::Certificate("root".into());
    let mut inputs = vec![Input::client(waiter, Credentials::None, login("u", "pw"))];
    let mut checks = 0;
    while !world.replies.contains_key(&waiter) {
        world.now = world.now.plus_ns(1_000_000);
        world.node.step(world.now, &mut inputs, &mut world.effects);
        let is_check = |effect: &Effect| matches!(effect, Effect::CheckPassword { .. });
        if world.effects.list.iter().any(is_check) {
            checks += 1;
        }
        if checks == 1 {
            // The change enters the log before the check of the old password is complete.
            let request =
                auth(AuthRequest::UserChangePassword { name: text("u"), password: Secret::default() });
            inputs.push(Input::client(WaiterId(501), root.clone(), request));
            checks += 1;
        }
        world.perform(&mut inputs);
    }
    assert_eq!(world.replies.remove(&waiter), Some(Err(Status::AuthFailed)));
    assert_eq!(checks, 3, "the password is checked twice");
}

#[test]
fn signed_token_is_invalid_after_the_next_auth_change() {
    let mut world = World::with_auth();
    let signed = Credentials::Signed { user: text("u"), auth_revision: world.auth_revision() };
    assert!(world.call_as(signed.clone(), put("a")).is_ok());
    let root = Credentials::Certificate("root".into());
    assert!(world.call_as(root, auth(AuthRequest::RoleAdd { role: text("s") })).is_ok());
    assert_eq!(world.call_as(signed.clone(), put("a")), Err(Status::AuthOldRevision));
    assert_eq!(world.call_as(signed, range("a")), Err(Status::AuthOldRevision));
}

#[test]
fn command_proposed_before_an_auth_change_is_refused() {
    let mut world = World::with_auth();
    let client = |waiter, name: &str, request| {
        Input::client(WaiterId(waiter), Credentials::Certificate(text(name)), request)
    };
    world.run(vec![
        client(500, "root", auth(AuthRequest::RoleAdd { role: text("s") })),
        client(501, "u", put("a")),
    ]);
    assert!(world.replies[&WaiterId(500)].is_ok());
    assert_eq!(world.replies[&WaiterId(501)], Err(Status::AuthOldRevision));
}

#[test]
fn watch_permission_is_checked_on_creation() {
    let mut world = World::with_auth();
    let stream = StreamId(1);
    let user = world.login("u", "pw");
    let op = |op| Input::Stream { stream, op };
    let create = |key: &'static str, end: &'static str| {
        let key = Bytes::from(key);
        let range_end = Bytes::from(end);
        StreamOp::Create(WatchCreate { key, range_end, ..WatchCreate::default() })
    };
    let anonymous = Input::Stream { stream: StreamId(2), op: create("a", "") };
    let mut inputs = vec![op(StreamOp::Open { credentials: user }), anonymous];
    inputs.extend([("a", ""), ("a", "\0"), ("b", ""), ("", "")].map(|(key, end)| op(create(key, end))));
    world.run(inputs);
    let responses: Vec<_> =
        world.delivered.iter().map(|r| (r.watch_id, r.created, r.cancel_reason)).collect();
    let denied = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let empty = "rpc error: code = InvalidArgument desc = etcdserver: user name is empty";
    let refused = (WatchId(-1), true, denied);
    assert_eq!(responses, [(WatchId(-1), true, empty), (WatchId(0), true, ""), refused, refused, refused]);
}

#[test]
fn time_to_live_shows_keys_only_to_users_that_may_read_them() {
    let mut world = World::with_auth();
    let root = Credentials::Certificate("root".into());
    let user = Credentials::Certificate("u".into());
    let leased = |key: &'static str| {
        let put = PutRequest { key: Bytes::from(key), lease: LeaseId(7), ..PutRequest::default() };
        Request::Put(put)
    };
    let time_to_live = |keys| Request::LeaseTimeToLive { id: LeaseId(7), keys };
    let keep_alive = Request::LeaseKeepAlive { id: LeaseId(7) };
    let grant = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(7), ttl: 60 });
    assert_eq!(world.call(grant.clone()), Err(Status::UserEmpty));
    assert!(world.call_as(user.clone(), grant).is_ok());
    assert!(world.call_as(user.clone(), leased("a")).is_ok());
    assert!(world.call_as(user.clone(), time_to_live(true)).is_ok());
    assert!(world.call_as(user.clone(), keep_alive.clone()).is_ok());
    assert!(world.call_as(root.clone(), leased("b")).is_ok());
    let denied = Err(Status::PermissionDenied);
    assert_eq!(world.call_as(user.clone(), time_to_live(true)), denied);
    assert_eq!(world.call_as(user.clone(), keep_alive.clone()), denied);
    assert_eq!(world.call_as(user.clone(), Request::LeaseLeases), denied);
    assert_eq!(world.call_as(user.clone(), Request::LeaseRevoke { id: LeaseId(7) }), denied);
    assert_eq!(world.call_as(user.clone(), leased("a")), denied);
    assert!(world.call_as(user, time_to_live(false)).is_ok());
    for request in [time_to_live(true), time_to_live(false), keep_alive, Request::LeaseLeases] {
        assert_eq!(world.call(request.clone()), Err(Status::UserEmpty), "{request:?}");
    }
    assert!(world.call_as(root, Request::LeaseRevoke { id: LeaseId(7) }).is_ok());
}

#[test]
fn leases_expire_without_any_permission() {
    let mut world = World::with_auth();
    let user = Credentials::Certificate("u".into());
    let grant = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(7), ttl: 2 });
    assert!(world.call_as(user.clone(), grant).is_ok());
    let put = PutRequest { key: Bytes::from("a"), lease: LeaseId(7), ..PutRequest::default() };
    assert!(world.call_as(user, Request::Put(put)).is_ok());
    for _ in 0..4 {
        world.now = world.now.plus_ns(1_000_000_000);
        world.run(vec![Input::Tick]);
    }
    assert!(!world.node.state().leases.exists(LeaseId(7)));
}

#[test]
fn renewal_without_permission_does_not_move_the_deadline() {
    let mut world = World::with_auth();
    let root = token_of(world.call(login("root", "rootpw")));
    let user = token_of(world.call(login("u", "pw")));
    let id = LeaseId(7);
    let attach = Request::Put(PutRequest { key: Bytes::from("b"), lease: id, ..PutRequest::default() });
    for request in [Request::LeaseGrant(LeaseGrantRequest { id, ttl: 60 }), attach] {
        world.call_as(root.clone(), request).expect("root may do everything");
    }
    let deadline = world.node.election_status().lease_deadline;
    assert_eq!(world.call_as(user, Request::LeaseKeepAlive { id }), Err(Status::PermissionDenied));
    assert_eq!(world.node.election_status().lease_deadline, deadline);
    world.call_as(root.clone(), Request::LeaseKeepAlive { id }).expect("root may renew it");
    assert!(world.node.election_status().lease_deadline > deadline);
}
