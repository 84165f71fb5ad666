//! How long simple tokens last: `checks/history/tokens.rs`.

use holdfast_core::Status;
use holdfast_core::request::Credentials;
use holdfast_sim::history::SkippedEntries;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, play, refused, valid};

pub fn examples() -> Vec<Example> {
    play(Checker::Log, ModelCluster::with_users, [used_alone(), used_elsewhere(), refusals()])
}

/// Longer than a token lasts.
const LONG_S: f64 = 310.0;

/// The next requests have a new token of `ann`.
fn log_in(c: &mut ModelCluster) -> Credentials {
    c.credentials = Credentials::None;
    let op = c.call(login("ann", "ann"));
    c.credentials = c.token(op);
    c.credentials.clone()
}

fn used_alone() -> Vec<Steps> {
    vec![
        valid("a token is used again before its TTL has passed", |c| {
            log_in(c);
            for _ in 0..3 {
                c.wait(200.0);
                c.call(range("a"));
            }
        }),
        refused("permission", "a token is accepted after its TTL", |c| {
            log_in(c);
            c.wait(LONG_S);
            c.call(range("a"));
        }),
        valid("a token is refused after its TTL", |c| {
            log_in(c);
            c.wait(LONG_S);
            c.refuse(range("a"), Status::InvalidAuthToken);
        }),
        valid("a request that needs no permission has an old token", |c| {
            log_in(c);
            c.wait(LONG_S);
            c.call(holdfast_core::request::Request::Auth(holdfast_core::request::AuthRequest::Status));
        }),
        valid("a token is created long after the first response of the member", |c| {
            c.wait(LONG_S);
            log_in(c);
            c.wait(10.0);
            c.call(range("a"));
        }),
        refused("permission", "a token is accepted after its TTL, and used again", |c| {
            log_in(c);
            c.wait(LONG_S);
            c.call(range("a"));
            c.call(range("a"));
        }),
    ]
}

/// Another use renews a token only if it is the same token, on the same run of the member.
fn used_elsewhere() -> Vec<Steps> {
    vec![
        refused("permission", "only another token was used", |c| {
            let old = log_in(c);
            c.wait(LONG_S);
            log_in(c);
            c.call(range("a"));
            c.credentials = old;
            c.call(range("a"));
        }),
        refused("permission", "only a certificate was used", |c| {
            let old = log_in(c);
            c.wait(LONG_S);
            c.credentials = Credentials::Certificate("root".to_owned());
            c.call(range("a"));
            c.credentials = old;
            c.call(range("a"));
        }),
        refused("permission", "the token was used on another run only", |c| {
            let old = log_in(c);
            c.start_run(0);
            c.wait(LONG_S);
            c.call(range("a"));
            c.run = 0;
            c.credentials = old;
            c.call(range("a"));
        }),
        valid("a watch stream renews the token", |c| {
            log_in(c);
            c.wait(200.0);
            c.watch(watch("a", ""));
            c.wait(200.0);
            c.call(range("a"));
        }),
        refused("permission", "only a watch stream with another token was used", |c| {
            let old = log_in(c);
            c.wait(200.0);
            log_in(c);
            c.watch(watch("a", ""));
            c.wait(200.0);
            c.credentials = old;
            c.call(range("a"));
        }),
        refused("permission", "only a watch stream on another run was used", |c| {
            log_in(c);
            c.start_run(0);
            c.wait(200.0);
            c.watch(watch("a", ""));
            c.wait(200.0);
            c.run = 0;
            c.call(range("a"));
        }),
    ]
}

/// The member lacks the tokens of all entries so far.
fn skip_entries(c: &mut ModelCluster) {
    let skipped = SkippedEntries { run: c.run, at: c.moment(), through: c.history.log.len() as u64 };
    c.history.skipped.push(skipped);
}

/// The member has applied a login itself, and refuses its token after these steps.
fn refuse_after(c: &mut ModelCluster, steps: fn(&mut ModelCluster)) {
    skip_entries(c);
    log_in(c);
    steps(c);
    c.refuse(range("a"), Status::InvalidAuthToken);
}

fn refusals() -> Vec<Steps> {
    vec![
        refused("permission", "a new token is refused", |c| refuse_after(c, |c| c.wait(1.0))),
        valid("an old token is refused", |c| refuse_after(c, |c| c.wait(LONG_S))),
        valid("a token is refused after a snapshot", |c| refuse_after(c, skip_entries)),
        refused("permission", "an old token is refused although it was used", |c| {
            refuse_after(c, |c| {
                c.wait(200.0);
                c.call(range("a"));
                c.wait(200.0);
            });
        }),
        valid("a token is refused after a change of the password", |c| {
            refuse_after(c, |c| {
                let token =
                    std::mem::replace(&mut c.credentials, Credentials::Certificate("root".to_owned()));
                c.call(change_password("ann", "new"));
                c.credentials = token;
            });
        }),
    ]
}
