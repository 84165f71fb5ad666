//! Backups, and the keys and TTLs of leases: `checks/history/order.rs`.

use holdfast_core::Status;
use holdfast_core::base::{LeaseId, LogIndex, MemberId};
use holdfast_core::internal::auth::AuthBackup;
use holdfast_core::internal::backup::Backup;
use holdfast_core::request::{Request, Response};
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    play(Checker::Log, || ModelCluster::new(1), [backups(), keep_alives(), times_to_live()])
}

/// A client receives a backup with a change.
fn change_backup(c: &mut ModelCluster, change: fn(&mut Backup)) {
    c.call(grant(5, 10));
    c.entry(ModelCommand::NoSpace(MemberId(1)));
    changed!(c, Request::Backup, Response::Backup { backup, .. } => change(backup));
}

fn backups() -> Vec<Steps> {
    vec![
        valid("a backup is complete", |c| change_backup(c, |_| {})),
        refused("read", "a backup has another index", |c| {
            change_backup(c, |backup| backup.index = LogIndex(1));
        }),
        refused("read", "a backup has another revision", |c| {
            change_backup(c, |backup| backup.revision += 1);
        }),
        refused("read", "a backup has no members", |c| change_backup(c, |backup| backup.members.clear())),
        refused("read", "a backup has a removed member", |c| {
            change_backup(c, |backup| backup.removed.push(MemberId(9)));
        }),
        refused("read", "a backup has no alarms", |c| change_backup(c, |backup| backup.alarms.clear())),
        refused("read", "a backup has no leases", |c| change_backup(c, |backup| backup.leases.clear())),
        refused("read", "a backup has users", |c| {
            change_backup(c, |backup| {
                backup.auth = Some(AuthBackup { revision: 2, ..AuthBackup::default() });
            });
        }),
        refused("read", "a backup has another header", |c| c.in_later_term(Request::Backup)),
    ]
}

fn keep_alives() -> Vec<Steps> {
    vec![
        valid("a client renews a lease, and one that does not exist", |c| {
            c.call(grant(5, 10));
            c.call(keep_alive(5));
            c.call(keep_alive(6));
        }),
        refused("read", "the response to a renewal contains another lease", |c| {
            c.call(grant(5, 10));
            changed!(c, keep_alive(5), Response::LeaseKeepAlive { id, .. } => *id = LeaseId(6));
        })
        .for_clients(Some("blackbox_lease")),
        refused("read", "the response to a renewal contains another TTL", |c| {
            c.call(grant(5, 10));
            changed!(c, keep_alive(5), Response::LeaseKeepAlive { ttl, .. } => *ttl += 1);
        })
        .for_clients(Some("blackbox_read")),
        refused("read", "the response to a renewal is from another term", |c| {
            c.call(grant(5, 10));
            c.in_later_term(keep_alive(5));
        }),
        refused("read", "a renewal is refused for no reason", |c| {
            c.refuse(keep_alive(5), Status::LeaseNotFound);
        }),
    ]
}

/// The client of a lease with the keys a and b receives a response with a change.
fn change_keys(c: &mut ModelCluster, change: fn(&mut Vec<bytes::Bytes>)) {
    c.call(grant(5, 10));
    c.call(put_with("a", 5));
    c.call(put_with("b", 5));
    changed!(c, time_to_live(5), Response::LeaseTimeToLive { keys, .. } => change(keys));
}

fn times_to_live() -> Vec<Steps> {
    vec![
        valid("a lease has two keys, and another one does not exist", |c| {
            change_keys(c, |keys| keys.reverse());
            c.call(time_to_live(6));
            c.call(Request::LeaseTimeToLive { id: LeaseId(5), keys: false });
        }),
        valid("a key is detached while the keys of a lease are collected", |c| {
            c.call(grant(5, 10));
            c.call(put_with("a", 5));
            let op = c.send(time_to_live(5));
            c.call(put("a", "1"));
            c.respond(op);
        })
        .for_clients(None),
        refused("read", "a lease lacks a key", |c| {
            change_keys(c, |keys| {
                keys.pop();
            });
        }),
        refused("read", "a lease has a key twice", |c| {
            change_keys(c, |keys| keys.push(bytes("a")));
        }),
        refused("read", "a lease has a key that was never attached", |c| {
            change_keys(c, |keys| keys.push(bytes("c")));
        }),
        refused("read", "a lease has keys that were not requested", |c| {
            c.call(grant(5, 10));
            c.call(put_with("a", 5));
            changed!(c, Request::LeaseTimeToLive { id: LeaseId(5), keys: false },
                Response::LeaseTimeToLive { keys, .. } => keys.push(bytes("a")));
        })
        .for_clients(Some("blackbox_read")),
        refused("read", "the response contains another lease", |c| {
            c.call(grant(5, 10));
            changed!(c, time_to_live(5), Response::LeaseTimeToLive { id, .. } => *id = LeaseId(6));
        }),
        refused("read", "the response contains another granted TTL", |c| {
            c.call(grant(5, 10));
            changed!(c, time_to_live(5), Response::LeaseTimeToLive { granted_ttl, .. } => *granted_ttl += 1);
        }),
        refused("read", "the response is from another term", |c| {
            c.call(grant(5, 10));
            c.in_later_term(time_to_live(5));
        }),
        refused("read", "a lease that exists is not found", |c| {
            let before = c.result_of(time_to_live(5));
            c.call(grant(5, 10));
            c.answer(time_to_live(5), before);
        }),
    ]
}
