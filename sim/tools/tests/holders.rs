//! Holders of locks and elections, with their own faults and with random ones of the cluster.

use std::path::Path;

use holdfast_core::Request;
use holdfast_core::request::RequestOp;
use holdfast_sim::plan::Profile;
use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::world::holders::HolderRecord;
use holdfast_sim::world::{RunOutput, World};

use crate::answers::{answer, assert_has, steps};

#[test]
fn answers_tell_what_holders_believe() {
    let two = "holder ann ttl=4; after 1s holder bob ttl=4";
    let cases: [(&str, &[&str]); 6] = [
        (
            "after 1s suspend ann 8s",
            &["ann and bob both believe", "without the lock", "time stands still on ann"],
        ),
        ("after 1s clock ann 0.2", &["ann and bob both believe", "the clock of ann runs at 0.2"]),
        ("after 1s revoke lease a001; after 3s", &["`revoke lease a001` removes the key"]),
        ("isolate ann; after 1s heal ann; unlock ann", &["to the end, bob holds `lock`"]),
        ("after 1s kill leader", &["as the leader", "to the end, ann holds `lock`"]),
        ("after 1s drop quorum", &["ann gives up, since no renewal has succeeded", "the network is cut"]),
    ];
    for (fault, parts) in cases {
        assert_has(&answer(steps(&format!("{two}; {fault}"))), parts);
    }

    // The writes wait in a suspended follower until another holder has the lock.
    let delayed = "move leader m0; holder ann ttl=3 to=m1; after 1s holder bob to=m0; suspend m1 8s";
    assert_has(&answer(steps(delayed)), &["of ann begin to take effect without the lock", "must be fenced"]);

    let election = "holder ann election=boss ttl=2; after 1s holder bob election=boss; pause ann 5s";
    assert_has(&answer(steps(election)), &["both believe that they lead `boss`"]);
}

/// The revisions of the writes under a lock that have taken effect.
fn revisions(output: &RunOutput, holder: &HolderRecord) -> Vec<i64> {
    let ops = holder.ops.iter().map(|op| &output.history.ops[*op]);
    let written = ops.filter_map(|op| match (&op.request, op.response.as_ref()?.result.as_ref().ok()?) {
        (Request::Put(_), response) => response.header(),
        (Request::Txn(txn), response @ holdfast_core::Response::Txn(result)) if result.succeeded => response
            .header()
            .filter(|_| matches!(&txn.success[..], [RequestOp::Put(put)] if put.key == "lock-data")),
        _ => None,
    });
    written.map(|header| header.revision).collect()
}

/// Whether each holder's writes precede those of the next one.
fn has_one_writer_at_a_time(seed: u64, is_fenced: bool) -> bool {
    let profiles = [Profile::Standard, Profile::LeaderIsolation, Profile::LeaseClocks, Profile::PowerLoss];
    let holders =
        ["ann", "bob", "cat"].map(|name| format!("'after 1s holder {name} ttl=3 fenced={is_fenced}'"));
    let text = format!(
        "profile = '{}'\nstep = [{}, 'pause ann 7s', 'after 8s suspend bob 7s']",
        profiles[seed as usize % profiles.len()].name(),
        holders.join(", ")
    );
    let plan = Scenario::parse(Path::new("holders.toml"), text).expect("it is valid").plan(seed);
    let (result, output) = run_world(World::new(plan, false));
    result.unwrap_or_else(|failure| panic!("{failure}"));

    let mut by_holder: Vec<Vec<i64>> =
        output.holders.iter().map(|holder| revisions(&output, holder)).collect();
    by_holder.iter_mut().for_each(|revisions| revisions.sort_unstable());
    by_holder.sort();
    by_holder.concat().is_sorted()
}

#[test]
fn fence_keeps_writers_apart_under_random_faults() {
    for seed in 0..60 {
        assert!(has_one_writer_at_a_time(seed, true), "seed {seed}");
    }
    assert!((0..60).any(|seed| !has_one_writer_at_a_time(seed, false)), "these faults need a fence");
}
