//! Members that are forced or restored beside their cluster.

use crate::answers::{answer, assert_has, run, steps};

#[track_caller]
fn assert_answer(texts: &str, parts: &[&str]) {
    let (_, failure) = run(steps(texts));
    assert!(failure.is_none(), "{}", failure.expect("there is one"));
    assert_has(&answer(steps(texts)), parts);
}

#[test]
fn forced_start_beside_a_majority_is_refused_and_changes_nothing() {
    assert_answer(
        "put m0 k v; force m1; get m1 k expect=no_connection; start m1; after 2s get m1 k expect.value=v",
        &["m1 refuses to start: \"--force-new-cluster would create a second cluster"],
    );
}

#[test]
fn unused_forced_member_gives_way() {
    assert_answer(
        "isolate m1; force m1; after 4s heal; after 3s get m1 k expect=no_connection",
        &["split", "m1 stops"],
    );
}

#[test]
fn forced_member_that_has_lagged_loses_writes_and_stops_the_others() {
    assert_answer(
        "kill m1; put m0 k v expect=ok; kill m0,m2; force m1; get m1 k expect.count=0; put m1 k new; start m0;
        after 3s get m0 k expect=no_connection; restart m1; after 1s get m1 k expect.value=new",
        &["without the acknowledged writes up to revision 2", "m0 stops"],
    );
}

#[test]
fn member_that_is_restored_as_a_new_cluster_has_its_own_lock() {
    assert_answer(
        "backup m0 as=night; holder ann to=m0; after 1s restore apart m2 backup=night; holder bob to=m2 fenced=true",
        &["split", "ann and bob both believe", "m2 is restored from a backup, as a new cluster"],
    );
}

#[test]
fn restored_minority_stops_and_restored_majority_is_the_cluster() {
    let before = "put m0 k old; backup m0 as=night; put m0 k new";
    assert_answer(
        &format!(
            "{before}; restore apart m2 backup=night keeps_members=true; after 5s get m0 k expect.value=new"
        ),
        &["m2 stops"],
    );
    assert_answer(
        &format!(
            "{before}; restore apart m1,m2 backup=night keeps_members=true; after 9s get m1 k expect.value=old"
        ),
        &["without the acknowledged writes", "m0 stops"],
    );
}

#[test]
fn old_majority_that_starts_beside_a_used_fork_stops_before_it_elects() {
    assert_answer(
        "put m0 k old; after 2s kill m0,m1; force m2; after 4s put m2 k new; restart m0,m1;
        after 5s get m0 k expect=no_connection; get m1 k expect=no_connection",
        &["stops"],
    );
}
