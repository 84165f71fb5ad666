//! Users and permissions: `checks/history/auth.rs`, and their part of `checks/history/order.rs`.

use holdfast_core::Status;
use holdfast_core::request::{AuthRequest, Credentials, Request, Secret};
use holdfast_sim::oracle::auth::EntryUser;
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, play, refused, valid};

pub fn examples() -> Vec<Example> {
    let with_users = [reads(), renewals(), refusals(), queries(), logins(), entries(), equal_requests()];
    let mut examples = play(Checker::Log, ModelCluster::with_users, with_users);
    examples.extend(play(Checker::Log, || ModelCluster::new(2), [without_users(), lagging_members()]));
    examples
}

fn certificate(user: &str) -> Credentials {
    Credentials::Certificate(user.to_owned())
}

fn auth(request: AuthRequest) -> Request {
    Request::Auth(request)
}

/// The token of a new login of `ann`.
fn token(c: &mut ModelCluster) -> Credentials {
    let op = c.call(login("ann", "ann"));
    c.token(op)
}

/// A token that was valid until its user got another password.
fn void_token(c: &mut ModelCluster) -> Credentials {
    let token = token(c);
    c.call(change_password("ann", "new"));
    token
}

/// An entry of a put by this user.
fn put_by(c: &mut ModelCluster, user: &str, auth_revision: u64) -> usize {
    c.append(ModelCommand::Request(put("a", "1")), EntryUser { user: user.to_owned(), auth_revision }, 0)
}

fn reads() -> Vec<Steps> {
    vec![
        valid("users read what they may read", |c| {
            c.call(range("z"));
            c.credentials = certificate("ann");
            c.call(range("a"));
            c.call(range("z"));
            c.credentials = token(c);
            c.call(range("a"));
        }),
        refused("read", "a user reads a key without permission", |c| {
            let result = c.result_of(range("z"));
            c.credentials = certificate("ann");
            c.answer(range("z"), result);
        }),
        refused("read", "a client without credentials reads a key", |c| {
            let result = c.result_of(range("a"));
            c.credentials = Credentials::None;
            c.answer(range("a"), result);
        }),
        refused("read", "a member accepts a token that has become invalid", |c| {
            let result = c.result_of(range("a"));
            c.credentials = void_token(c);
            c.answer(range("a"), result);
        }),
        refused("read", "a member accepts an invalid token for a request that needs no permission", |c| {
            let token = void_token(c);
            let result = c.result_of(auth(AuthRequest::Status));
            c.credentials = token;
            c.answer(auth(AuthRequest::Status), result);
        }),
        refused("read", "a client receives a key of a lease that it may not read", |c| {
            c.call(grant(5, 10));
            c.call(put_with("z", 5));
            let result = c.result_of(time_to_live(5));
            c.credentials = certificate("ann");
            c.answer(time_to_live(5), result);
        }),
        refused(
            "read",
            "a client receives a key of a lease that was detached, and that it may not read",
            |c| {
                c.call(grant(5, 10));
                c.call(put_with("z", 5));
                let result = c.result_of(time_to_live(5));
                c.credentials = certificate("ann");
                let op = c.send(time_to_live(5));
                c.credentials = certificate("root");
                c.call(put("z", "1"));
                c.respond_with(op, result);
                c.header(op).revision += 1;
            },
        ),
    ]
}

fn renewals() -> Vec<Steps> {
    vec![
        refused("read", "a client without credentials renews a lease", |c| {
            c.call(grant(5, 10));
            let result = c.result_of(keep_alive(5));
            c.credentials = Credentials::None;
            c.answer(keep_alive(5), result);
        }),
        refused("read", "a user renews a lease with a key that she may not write", |c| {
            c.call(grant(5, 10));
            c.call(put_with("z", 5));
            let result = c.result_of(keep_alive(5));
            c.credentials = certificate("ann");
            c.answer(keep_alive(5), result);
        }),
    ]
}

fn refusals() -> Vec<Steps> {
    vec![
        refused("permission", "a user with permission is refused", |c| {
            c.refuse(range("a"), Status::PermissionDenied);
        }),
        refused("permission", "a user with a certificate is refused for an empty name", |c| {
            c.refuse(range("a"), Status::UserEmpty);
        }),
        refused("permission", "a user with a certificate is refused for an invalid token", |c| {
            c.refuse(range("a"), Status::InvalidAuthToken);
        }),
        valid("a member that restarted does not know a token", |c| {
            c.credentials = token(c);
            c.refuse(range("a"), Status::InvalidAuthToken);
        }),
        valid("a compaction is refused before it is proposed", |c| {
            c.credentials = certificate("ann");
            c.refuse(compact(1), Status::PermissionDenied);
        }),
        valid("roles change while a range is read", |c| {
            let op = c.send(range("a"));
            c.call(permit("keys", "x", "z"));
            c.respond_with(op, Err(Status::AuthOldRevision));
        }),
        refused("permission", "a range is refused for a change of roles that did not happen", |c| {
            c.refuse(range("a"), Status::AuthOldRevision);
        }),
        refused("permission", "a short request is refused for a change of roles", |c| {
            let op = c.send(keep_alive(5));
            c.call(permit("keys", "x", "z"));
            c.respond_with(op, Err(Status::AuthOldRevision));
        }),
        valid("auth is enabled after a member has ignored the credentials of a read", |c| {
            c.call(auth(AuthRequest::Disable));
            let op = c.send(range("a"));
            c.call(auth(AuthRequest::Enable));
            c.respond_with(op, Err(Status::UserEmpty));
        }),
    ]
}

fn queries() -> Vec<Steps> {
    vec![
        valid("only administrators list users", |c| {
            c.call(auth(AuthRequest::UserList));
            c.credentials = certificate("ann");
            c.call(auth(AuthRequest::UserList));
            c.call(auth(AuthRequest::UserGet { name: "ann".to_owned() }));
        }),
        refused("permission", "an administrator may not list users", |c| {
            c.refuse(auth(AuthRequest::UserList), Status::PermissionDenied);
        }),
        refused("permission", "a user may not list users, but is refused for another reason", |c| {
            c.credentials = certificate("ann");
            c.refuse(auth(AuthRequest::UserList), Status::UserNotFound);
        }),
        refused("read", "the list of users is from another term", |c| {
            c.in_later_term(auth(AuthRequest::UserList));
        }),
        refused("read", "a user is missing in the list", |c| {
            c.changed(auth(AuthRequest::UserList), |response| {
                use holdfast_core::request::{AuthResponse, Response};
                if let Response::Auth { answer: AuthResponse::Users(users), .. } = response {
                    users.pop();
                }
            });
        }),
        valid("an invalid token is refused before a user is added", |c| {
            c.credentials = void_token(c);
            c.refuse(add_user("bob"), Status::InvalidAuthToken);
        }),
    ]
}

fn logins() -> Vec<Steps> {
    vec![
        valid("a wrong password is refused", |c| c.refuse(login("ann", "wrong"), Status::AuthFailed)),
        refused("permission", "a right password is refused", |c| {
            c.refuse(login("ann", "ann"), Status::AuthFailed);
        }),
        refused("identity", "a wrong password is accepted", |c| {
            let op = c.call(login("ann", "ann"));
            c.history.ops[op].request = login("ann", "wrong");
        }),
        refused("permission", "a login is refused because users have changed meanwhile", |c| {
            let op = c.send(login("ann", "ann"));
            c.login_entry("ann", 1);
            c.respond_with(op, Err(Status::AuthOldRevision));
        }),
        valid("a login without a response had a wrong password", |c| {
            c.send_and_commit(login("ann", "wrong"));
        }),
        valid("a user without a password is refused when the entry of the login is applied", |c| {
            let name = "bob".to_owned();
            let password = Secret::default();
            c.call(auth(AuthRequest::UserAdd { name, password, no_password: true }));
            c.refuse(login("bob", "bob"), Status::NoPasswordUser);
            c.refuse(login("bob", "bob"), Status::AuthFailed);
        }),
    ]
}

/// The user in an entry must be the one that the client's credentials belong to.
fn entries() -> Vec<Steps> {
    vec![
        valid("entries name the users of their clients", |c| {
            c.call(put("a", "1"));
            c.credentials = certificate("ann");
            c.call(put("z", "1"));
            c.credentials = Credentials::Signed { user: "ann".to_owned(), auth_revision: 1 };
            c.call(put("a", "1"));
            c.credentials = Credentials::None;
            c.call(put("a", "1"));
        }),
        refused("write", "the entry names another user", |c| {
            let op = c.call(put("a", "1"));
            c.history.ops[op].credentials = certificate("ann");
        }),
        refused("identity", "the entry of a client with a certificate names no user", |c| {
            let op = c.send(put("a", "1"));
            let entry = c.entry(ModelCommand::Request(put("a", "1")));
            c.respond_from(op, entry);
        }),
        refused("identity", "the entry has an auth revision that the member had passed", |c| {
            let op = c.send(put("a", "1"));
            let entry = put_by(c, "root", 1);
            c.respond_from(op, entry);
        }),
        refused("identity", "the entry has an auth revision that does not exist yet", |c| {
            let first = c.send(put("a", "1"));
            let second = c.send(put("a", "1"));
            c.commit(first);
            let entry = put_by(c, "root", 99);
            c.respond(first);
            c.respond_from(second, entry);
        }),
        refused("identity", "the entry belongs to a client with an invalid token", |c| {
            c.credentials = void_token(c);
            let op = c.send(put("a", "1"));
            let entry = put_by(c, "ann", 9);
            c.respond_from(op, entry);
        }),
        valid("roles change before the entry is committed", |c| {
            let op = c.send(put("a", "1"));
            c.call(permit("keys", "x", "z"));
            let entry = put_by(c, "root", 8);
            c.respond_from(op, entry);
        }),
    ]
}

/// An equal request of another client does not excuse the user of an entry.
fn equal_requests() -> Vec<Steps> {
    vec![
        refused("identity", "an equal request has no credentials", |c| {
            c.credentials = Credentials::None;
            c.send(put("a", "1"));
            c.credentials = certificate("root");
            let op = c.send(put("a", "1"));
            let entry = c.entry(ModelCommand::Request(put("a", "1")));
            c.respond_from(op, entry);
        }),
        refused("identity", "an equal request is from before a change of roles", |c| {
            c.send(put("a", "1"));
            c.call(permit("keys", "x", "z"));
            let op = c.send(put("a", "1"));
            let entry = put_by(c, "root", 8);
            c.respond_from(op, entry);
        }),
    ]
}

fn without_users() -> Vec<Steps> {
    vec![
        refused("permission", "a token is refused although auth is off", |c| {
            c.credentials = Credentials::Token(Secret::new("old"));
            c.refuse(range("a"), Status::InvalidAuthToken);
        }),
        refused("permission", "a list of roles is refused for an invalid token although auth is off", |c| {
            c.credentials = Credentials::Token(Secret::new("old"));
            c.refuse(auth(AuthRequest::RoleList), Status::InvalidAuthToken);
        }),
        refused("permission", "a client without a name is refused although auth is off", |c| {
            c.refuse(range("a"), Status::UserEmpty);
        }),
        refused("identity", "an entry names an unknown user although auth is off", |c| {
            c.credentials = certificate("ann");
            let op = c.send(put("a", "1"));
            let entry = put_by(c, "ann", 1);
            c.respond_from(op, entry);
        }),
        refused(
            "read",
            "a client without credentials reads a key that was written after auth was enabled",
            |c| {
                c.add_users();
                c.call(put("a", "1"));
                let result = c.result_of(range("a"));
                (c.run, c.credentials) = (1, Credentials::None);
                c.answer(range("a"), result);
            },
        ),
    ]
}

fn lagging_members() -> Vec<Steps> {
    vec![
        refused("permission", "a member refuses a user whose permission was acknowledged", |c| {
            c.add_users();
            c.run = 1;
            c.credentials = certificate("ann");
            let denied = c.result_of(range("z"));
            c.run = 0;
            c.credentials = certificate("root");
            c.call(permit("keys", "z", ""));
            c.run = 1;
            c.credentials = certificate("ann");
            c.answer(range("z"), denied);
        }),
        refused("permission", "a member refuses the login of a user that was acknowledged", |c| {
            c.add_users();
            c.run = 1;
            c.refuse(login("bob", "bob"), Status::AuthFailed);
            c.run = 0;
            c.call(add_user("bob"));
            c.run = 1;
            c.refuse(login("bob", "bob"), Status::AuthFailed);
        }),
        refused("permission", "a lagging member refuses a read for a change that it has not applied", |c| {
            c.add_users();
            let applied = c.history.log.len() as u64;
            c.call(put("a", "1"));
            c.run = 1;
            c.credentials = Credentials::None;
            let op = c.call(range("a"));
            c.recorded(op).applied = applied;
        }),
    ]
}
