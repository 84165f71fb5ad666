//! What a cluster without faults owes to its clients: `checks/history/calm.rs`, `checks/history/lease_elections.rs`.

use holdfast_core::Status;
use holdfast_core::base::{LeaseId, LogIndex};
use holdfast_core::internal::command::LeaseCheckpoint;
use holdfast_core::request::Request;
use holdfast_sim::oracle::model::ModelCommand;
use holdfast_sim::plan::SECOND;
use holdfast_sim::workload::greedy::LEASES;

use super::cluster::ModelCluster;
use super::requests::*;
use super::{Checker, Example, Steps, play, refused, valid};

pub fn examples() -> Vec<Example> {
    play(Checker::Log, calm_cluster, [elections(), service(), expiries(), remaining_times()])
}

fn calm_cluster() -> ModelCluster {
    let mut c = ModelCluster::new(1);
    c.history.bounds.is_calm = true;
    c
}

fn elect_again(c: &mut ModelCluster) {
    c.elect_next(0);
    c.entry(ModelCommand::Nothing);
}

fn elections() -> Vec<Steps> {
    vec![
        refused("calm_election", "there is a second election", elect_again),
        valid("a cluster with faults has a second election", |c| {
            c.history.bounds.is_calm = false;
            elect_again(c);
        }),
    ]
}

fn respond_after(c: &mut ModelCluster, request: Request, seconds: f64) {
    let op = c.send(request);
    c.wait(seconds);
    c.respond(op);
}

fn service() -> Vec<Steps> {
    vec![
        valid("a modest read takes a second", |c| respond_after(c, range("a"), 1.0)),
        refused("calm_service", "a modest read takes three seconds", |c| respond_after(c, range("a"), 3.0)),
        valid("a hash takes three seconds", |c| respond_after(c, Request::Hash, 3.0)),
        refused("calm_service", "a modest put is refused", |c| {
            c.refuse(put("a", "v"), Status::TooManyRequests);
        }),
        refused("calm_service", "a modest put times out", |c| c.refuse(put("a", "v"), Status::Timeout)),
    ]
}

/// A lease of the greedy client expires after its 10 s. A renewal that was sent so long before has no response.
fn expire_after_renewal(c: &mut ModelCluster, seconds: f64) {
    c.call(grant(LEASES.start, 10));
    let granted = c.history.log.len() as u64;
    c.wait(10.1 - seconds);
    c.send(keep_alive(LEASES.start));
    c.wait(seconds);
    c.entry(ModelCommand::Expire { id: LeaseId(LEASES.start), granted, term: 1 });
}

fn expiries() -> Vec<Steps> {
    vec![
        valid("a lease expires while a renewal is on its way", |c| expire_after_renewal(c, 0.5)),
        refused("calm_expiry", "a lease expires while its renewal waits", |c| expire_after_renewal(c, 5.0)),
    ]
}

/// Grants lease 5 for 30 s. Returns the index of the grant.
fn grant_long(c: &mut ModelCluster) -> u64 {
    c.history.bounds.is_calm = false;
    c.call(grant(5, 30));
    c.history.log.len() as u64
}

fn record(c: &mut ModelCluster, granted: u64, left_s: i64) {
    let items = vec![LeaseCheckpoint { id: LeaseId(5), granted: LogIndex(granted), left_s }];
    c.entry(ModelCommand::Checkpoint { term: c.term, items });
}

/// A leader records that a lease has 20 s left, and the next one records this time.
fn record_after_election(c: &mut ModelCluster, left_s: i64) {
    let granted = grant_long(c);
    c.wait(10.5);
    record(c, granted, 20);
    elect_again(c);
    record(c, granted, left_s);
}

/// A lease lives for its 30 s in a cluster that records remaining times every 5 s.
fn live(c: &mut ModelCluster, is_recorded: bool) {
    c.history.bounds.lease_checkpoint_ns = Some(5 * SECOND);
    let granted = grant_long(c);
    c.wait(10.5);
    if is_recorded {
        record(c, granted, 20);
    }
    c.wait(19.6);
    c.entry(ModelCommand::Expire { id: LeaseId(5), granted, term: 1 });
}

fn remaining_times() -> Vec<Steps> {
    vec![
        valid("a new leader adds an election timeout to a remaining time", |c| record_after_election(c, 21)),
        refused("lease_checkpoint", "a new leader ignores a remaining time", |c| {
            record_after_election(c, 29)
        }),
        valid("a leader records the remaining time of a long lease", |c| live(c, true)),
        refused("lease_checkpoint", "a leader never records a remaining time", |c| live(c, false)),
    ]
}
