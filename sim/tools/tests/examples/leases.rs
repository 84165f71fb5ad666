//! The time at which leases end, and their remaining TTLs: `checks/history/lease.rs`.

use holdfast_core::Status;
use holdfast_core::base::{LeaseId, LogIndex, MemberId};
use holdfast_core::internal::command::LeaseCheckpoint;
use holdfast_core::request::{Request, Response};
use holdfast_sim::oracle::model::ModelCommand;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, changed, play, refused, valid};

pub fn examples() -> Vec<Example> {
    play(
        Checker::Log,
        || ModelCluster::new(1),
        [early(), late(), late_for_a_reason(), checkpoints(), remaining()],
    )
}

/// Grants lease 5 for 10 s. Returns the entry that expires it.
fn granted(c: &mut ModelCluster) -> ModelCommand {
    c.call(grant(5, 10));
    ModelCommand::Expire { id: LeaseId(5), granted: c.history.log.len() as u64, term: 1 }
}

fn early() -> Vec<Steps> {
    vec![
        valid("a lease expires after its TTL", |c| {
            let expiry = granted(c);
            c.wait(10.1);
            c.entry(expiry);
        }),
        refused("lease_early", "a lease expires 1 s too early", |c| {
            let expiry = granted(c);
            c.wait(9.0);
            c.entry(expiry);
        }),
        refused("lease_early", "a lease expires 1 s too early after its renewal", |c| {
            let expiry = granted(c);
            c.wait(5.0);
            c.call(keep_alive(5));
            c.wait(9.0);
            c.entry(expiry);
        }),
        valid("the renewal of one lease does not renew another", |c| {
            let expiry = granted(c);
            c.call(grant(6, 10));
            c.wait(5.0);
            c.call(keep_alive(6));
            c.wait(5.1);
            c.entry(expiry);
        }),
        valid("an entry of an earlier term does not expire a lease", |c| {
            let expiry = granted(c);
            c.term = 2;
            c.entry(expiry);
        }),
        valid("an entry does not expire a later lease with the same id", |c| {
            let expiry = granted(c);
            c.call(revoke(5));
            c.call(grant(5, 10));
            c.entry(expiry);
        }),
        valid("a renewal of an earlier lease with the same id does not count", |c| {
            c.call(grant(5, 10));
            c.call(keep_alive(5));
            c.call(revoke(5));
            c.wait(1.0);
            c.call(grant(5, 2));
            let granted = c.history.log.len() as u64;
            c.wait(2.1);
            c.entry(ModelCommand::Expire { id: LeaseId(5), granted, term: 1 });
        }),
    ]
}

/// Reasons why a lease may expire later than its TTL after the last renewal.
fn late_for_a_reason() -> Vec<Steps> {
    vec![
        valid("a grant without a response may have renewed a lease", |c| {
            let expiry = granted(c);
            c.wait(9.0);
            c.send(grant(5, 10));
            c.wait(9.0);
            c.entry(expiry);
        }),
        valid("a busy leader applies a grant late, and the lease begins then", |c| {
            let op = c.send(grant(5, 10));
            let entry = c.commit(op);
            c.wait(20.0);
            c.history.log[entry].led_ns = Some(c.moment().at_ns);
            c.wait(10.1);
            c.entry(ModelCommand::Expire { id: LeaseId(5), granted: entry as u64 + 1, term: 1 });
        }),
        valid("an election renews a lease", |c| {
            let expiry = granted(c);
            c.wait(9.0);
            c.elect(0);
            c.wait(9.0);
            c.entry(expiry);
        }),
        valid("the leader revokes a lease after a failed transfer of its leadership", |c| {
            let expiry = granted(c);
            c.wait(9.0);
            c.send(Request::MoveLeader { target: MemberId(2) });
            c.wait(4.5);
            c.entry(expiry);
        }),
        valid("during faults, a lease expires late", |c| {
            c.history.bounds.is_undisturbed = false;
            let expiry = granted(c);
            c.wait(30.0);
            c.entry(expiry);
        }),
    ]
}

fn late() -> Vec<Steps> {
    vec![
        refused("lease_late", "a lease expires 20 s too late", |c| {
            let expiry = granted(c);
            c.wait(30.0);
            c.entry(expiry);
        }),
        refused("lease_late", "a lease expires seconds after a failed transfer of leadership", |c| {
            let expiry = granted(c);
            c.wait(9.0);
            c.send(Request::MoveLeader { target: MemberId(2) });
            c.wait(7.0);
            c.entry(expiry);
        }),
        refused("lease_late", "a lease expires late, after an earlier transfer of leadership", |c| {
            let op = c.send(Request::MoveLeader { target: MemberId(2) });
            c.respond_with(op, Err(Status::TimeoutLeaderTransfer));
            c.wait(1.0);
            let expiry = granted(c);
            c.wait(13.5);
            c.entry(expiry);
        }),
        refused("lease_late", "a lease expires late, and is renewed after its end", |c| {
            let expiry = granted(c);
            c.wait(30.0);
            c.entry(expiry);
            c.call(keep_alive(5));
        }),
        refused("lease_late", "a lease expires late although only others were renewed", |c| {
            let expiry = granted(c);
            c.call(grant(6, 60));
            c.wait(25.0);
            c.call(keep_alive(6));
            c.send(grant(7, 10));
            c.wait(5.0);
            c.entry(expiry);
        }),
        refused("lease_late", "a lease never expires after the faults", |c| {
            granted(c);
            c.recover();
            c.wait(60.0);
        }),
        valid("a lease is renewed after the faults", |c| {
            granted(c);
            c.recover();
            for _ in 0..7 {
                c.wait(9.0);
                c.call(keep_alive(5));
            }
        }),
    ]
}

/// The leader records what remains of lease 5 after half of its TTL.
fn checkpoint(c: &mut ModelCluster, left_s: i64) {
    granted(c);
    let granted = LogIndex(c.history.log.len() as u64);
    c.wait(5.0);
    c.entry(ModelCommand::Checkpoint {
        term: 1,
        items: vec![LeaseCheckpoint { id: LeaseId(5), granted, left_s }],
    });
}

fn checkpoints() -> Vec<Steps> {
    vec![
        valid("a checkpoint has the remaining TTL of a lease", |c| checkpoint(c, 5)),
        valid("a checkpoint records that a lease has its whole TTL again", |c| checkpoint(c, 0)),
        refused("lease_checkpoint", "a checkpoint shortens a lease", |c| checkpoint(c, 3)),
        refused("lease_checkpoint", "a checkpoint has the whole TTL", |c| checkpoint(c, 10)),
        valid("a checkpoint of an earlier term has no effect", |c| {
            c.term = 2;
            checkpoint(c, 3);
        }),
        valid("a checkpoint does not apply to a later lease with the same id", |c| {
            checkpoint(c, 5);
            let entry = c.history.log.last().expect("just added").command.clone();
            c.call(revoke(5));
            c.call(grant(5, 60));
            c.entry(entry);
        }),
        valid("a renewal after the checkpoint does not count", |c| {
            checkpoint(c, 5);
            let op = c.call(keep_alive(5));
            let call = c.history.ops[op].call;
            c.history.log.last_mut().expect("just added").seen = call;
        }),
    ]
}

/// After 5 s, a client receives this remaining TTL of a lease of 10 s.
fn remains(c: &mut ModelCluster, left_s: i64) {
    granted(c);
    c.wait(5.0);
    changed!(c, time_to_live(5), Response::LeaseTimeToLive { ttl, .. } => *ttl = left_s);
}

fn remaining() -> Vec<Steps> {
    vec![
        valid("half of a TTL remains", |c| remains(c, 5)),
        refused("lease_remaining", "too little remains of a TTL", |c| remains(c, 3)),
        refused("lease_remaining", "a lease is reported as expired too early", |c| remains(c, -1)),
        refused("lease_remaining", "more than the whole TTL remains", |c| remains(c, 13)),
        valid("a lease that has expired is not revoked yet", |c| {
            granted(c);
            c.wait(12.0);
            changed!(c, time_to_live(5), Response::LeaseTimeToLive { ttl, .. } => *ttl = -5);
        }),
        valid("the TTL of a shorter lease with the same id remains", |c| {
            granted(c);
            c.call(revoke(5));
            c.call(grant(5, 3));
            c.call(time_to_live(5));
        }),
        valid("the TTL of another lease does not count", |c| {
            granted(c);
            c.wait(5.0);
            c.call(grant(6, 10));
            changed!(c, time_to_live(5), Response::LeaseTimeToLive { ttl, .. } => *ttl = 5);
        }),
        valid("a renewal after the request does not count", |c| {
            granted(c);
            c.wait(5.0);
            let op = c.send(time_to_live(5));
            c.call(keep_alive(5));
            c.respond(op);
            if let Response::LeaseTimeToLive { ttl, .. } = c.response(op) {
                *ttl = 5;
            }
        }),
    ]
}
