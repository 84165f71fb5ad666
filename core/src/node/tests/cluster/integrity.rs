//! Different data on the members is detected, and the right member is reported. Upgrades and downgrades of the cluster
//! version.

use super::*;
use crate::boundary::IntegrityCheck;
use crate::cluster_version::{ClusterVersion, Versions};
use crate::mvcc::{Mvcc, RecordRef, ValueRef};
use crate::request::{Alarm, CompactRequest, DowngradeAction};

const SECOND: u64 = 1_000_000_000;

/// Three members with some history.
fn with_history() -> (TestCluster, MemberId) {
    let mut cluster = TestCluster::new(3, Limits { work_max: 3, ..Limits::default() });
    let leader = cluster.leader();
    for value in 0..9 {
        cluster.put(leader, "k", &[value]);
    }
    cluster.put(leader, "other", b"v");
    cluster.until("all members support hashes and downgrades", |cluster| {
        cluster
            .machines
            .values()
            .all(|machine| machine.driver.node.state().version == crate::state::STATE_VERSION)
    });
    cluster.converge();
    (cluster, leader)
}

/// Changes a value on one member only, which no correct member does.
fn alter(cluster: &mut TestCluster, member: MemberId) {
    let kv = &mut cluster.machines.get_mut(&member).expect("a running member").driver.node.machine.state.kv;
    let mut altered = Mvcc::restore(kv.revision(), kv.compact_revision());
    for record in kv.history(0, 0) {
        let value = if record.key == b"other" { ValueRef::Copied(b"w") } else { record.value };
        altered.restore_record(&RecordRef { value, ..record });
    }
    *kv = altered;
}

fn compare_each_second(cluster: &mut TestCluster, check: IntegrityCheck) {
    for machine in cluster.machines.values_mut() {
        let integrity = &mut machine.driver.node.config.integrity;
        match check {
            IntegrityCheck::Periodic => integrity.periodic_ns = Some(SECOND),
            IntegrityCheck::Compaction => integrity.compaction_ns = Some(SECOND),
            IntegrityCheck::Initial | IntegrityCheck::Routine => unreachable!("no setting has its interval"),
        }
        let node = &mut machine.driver.node;
        node.integrity = Integrity::new(node.config.integrity, false, cluster.now);
    }
}

fn expect_alarm(cluster: &mut TestCluster, member: MemberId) {
    let expected = BTreeSet::from([(member, Alarm::Corrupt)]);
    cluster.until("all members have the alarm", |cluster| {
        cluster.machines.values().all(|machine| machine.driver.node.state().alarms == expected)
    });
    let leader = cluster.leader();
    let refused = cluster.call(leader, Request::Put(PutRequest { key: "k".into(), ..PutRequest::default() }));
    assert_eq!(refused, Err(Status::Corrupt));
}

#[test]
fn member_with_different_data_is_reported_even_if_it_leads() {
    for is_leader in [false, true] {
        let (mut cluster, leader) = with_history();
        let altered = if is_leader { leader } else { cluster.others(leader)[0] };
        alter(&mut cluster, altered);
        compare_each_second(&mut cluster, IntegrityCheck::Periodic);
        expect_alarm(&mut cluster, altered);
    }
}

#[test]
fn equal_data_raises_no_alarm_during_writes_and_compactions() {
    let (mut cluster, leader) = with_history();
    compare_each_second(&mut cluster, IntegrityCheck::Periodic);
    compare_each_second(&mut cluster, IntegrityCheck::Compaction);
    for round in 0..40 {
        let revision = cluster.put(leader, "k", b"v");
        // With equal intervals, a compaction could come in the middle of each comparison.
        if round % 15 == 0 {
            let compact = CompactRequest { revision: revision - 1, physical: false };
            cluster.call(leader, Request::Compact(compact)).expect("it is not compacted yet");
        }
        cluster.rounds(100);
    }
    let compared = |cluster: &TestCluster, check| {
        let notes = &cluster.machines[&leader].notes;
        notes
            .iter()
            .filter(|note| matches!(note, Note::Compared { check: of, count: 1.. } if *of == check))
            .count()
    };
    assert!(compared(&cluster, IntegrityCheck::Periodic) >= 2);
    assert!(compared(&cluster, IntegrityCheck::Compaction) >= 2);
    assert_eq!(cluster.state(leader).alarms, BTreeSet::new());
    cluster.converge();
}

#[test]
fn compaction_hashes_also_reveal_a_corrupt_member() {
    let (mut cluster, leader) = with_history();
    let altered = cluster.others(leader)[1];
    alter(&mut cluster, altered);
    compare_each_second(&mut cluster, IntegrityCheck::Compaction);
    cluster.rounds(3_000);
    assert_eq!(cluster.state(leader).alarms, BTreeSet::new(), "nothing was compacted");
    let revision = cluster.state(leader).kv.revision();
    let compact = Request::Compact(CompactRequest { revision, physical: false });
    cluster.call(leader, compact).expect("it is not compacted yet");
    expect_alarm(&mut cluster, altered);
}

#[test]
fn restarted_member_with_other_data_halts_before_it_serves() {
    let (mut cluster, leader) = with_history();
    let [altered, correct] = cluster.others(leader)[..] else { panic!("three members") };
    alter(&mut cluster, altered);
    for member in [altered, correct] {
        let node = &mut cluster.machines.get_mut(&member).expect("a running member").driver.node;
        node.config.integrity.initial = true;
        node.integrity = Integrity::new(node.config.integrity, true, cluster.now);
        assert!(node.integrity.is_unchecked());
    }
    cluster.until("the corrupt member halts", |cluster| !cluster.machines.contains_key(&altered));
    cluster.until("the correct member may serve", |cluster| {
        !cluster.machines[&correct].driver.node.integrity.is_unchecked()
    });
}

/// Lets a member compare its keys as it does after a start.
fn compare_as_restarted(cluster: &mut TestCluster, member: MemberId) {
    let node = &mut cluster.machines.get_mut(&member).expect("a running member").driver.node;
    node.integrity.add_routine(node.config.integrity, true, cluster.now);
}

#[test]
fn member_with_other_keys_stops_by_default_and_the_others_go_on() {
    for (is_leader, is_restarted) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut cluster, leader) = with_history();
        let altered = if is_leader { leader } else { cluster.others(leader)[0] };
        let sound = cluster.others(altered)[0];
        alter(&mut cluster, altered);
        compare_as_restarted(&mut cluster, if is_restarted { altered } else { sound });

        cluster.until("the member stops", |cluster| !cluster.machines.contains_key(&altered));
        cluster.put(sound, "k", b"later");
        assert_eq!(cluster.get(sound, "other"), Some(b"v".to_vec()));
        assert_eq!(cluster.machines.len(), 2);
    }
}

#[test]
fn difference_is_found_by_default_after_a_compaction() {
    let (mut cluster, leader) = with_history();
    let altered = cluster.others(leader)[0];
    alter(&mut cluster, altered);
    let revision = cluster.state(leader).kv.revision();
    let compact = Request::Compact(CompactRequest { revision, physical: false });
    cluster.call(leader, compact).expect("it is not compacted yet");

    cluster.rounds(30_000);
    cluster.until("the member stops", |cluster| !cluster.machines.contains_key(&altered));
}

#[test]
fn two_members_with_other_keys_serve_none_until_a_third_decides() {
    let (mut cluster, altered) = with_history();
    let [sound, absent] = cluster.others(altered)[..] else { panic!("three members") };
    cluster.disconnected.insert(absent);
    cluster.rounds(3_000);
    alter(&mut cluster, altered);
    [altered, sound].into_iter().for_each(|member| compare_as_restarted(&mut cluster, member));

    cluster.rounds(1_000);
    for member in [altered, sound] {
        let read = Request::Range(RangeRequest { key: "other".into(), ..RangeRequest::default() });
        assert_eq!(cluster.call(member, read), Err(Status::Corrupt));
    }

    cluster.disconnected.clear();
    cluster.until("the member stops", |cluster| !cluster.machines.contains_key(&altered));
    cluster.until("the dispute ends", |cluster| !cluster.machines[&sound].driver.node.is_disputed());
    assert_eq!(cluster.get(sound, "other"), Some(b"v".to_vec()));
}

fn downgrade(
    cluster: &mut TestCluster,
    action: DowngradeAction,
    version: &str,
) -> Result<ClusterVersion, Status> {
    let member = *cluster.machines.keys().next().expect("three members");
    match cluster.call(member, Request::Downgrade { action, version: version.to_owned() })? {
        Response::Downgrade { version, .. } => Ok(version),
        other => panic!("{other:?}"),
    }
}

#[test]
fn downgrade_ends_when_all_members_run_the_older_release() {
    use DowngradeAction::{Cancel, Enable, Validate};
    let (mut cluster, _) = with_history();
    let ours = ClusterVersion::OURS;
    let before = ClusterVersion { minor: ours.minor - 1, ..ours };
    let target = before.to_string();
    assert_eq!(downgrade(&mut cluster, Validate, "x"), Err(Status::WrongDowngradeVersionFormat));
    assert_eq!(downgrade(&mut cluster, Enable, "3.1"), Err(Status::InvalidDowngradeTargetVersion));
    assert_eq!(downgrade(&mut cluster, Cancel, ""), Ok(ours));
    assert_eq!(downgrade(&mut cluster, Validate, &target), Ok(ours));
    assert_eq!(downgrade(&mut cluster, Enable, &target), Ok(ours));
    assert_eq!(downgrade(&mut cluster, Enable, &target), Err(Status::DowngradeInProcess));
    let all_are = |cluster: &mut TestCluster, versions: Versions| {
        cluster.until("versions", |cluster| {
            cluster.machines.values().all(|machine| machine.driver.node.state().versions == versions)
        });
    };
    all_are(&mut cluster, Versions { cluster: before, downgrade: Some(before) });
    // All members still have the same data.
    cluster.converge();
    for machine in cluster.machines.values_mut() {
        machine.driver.node.config.cluster_version = before;
    }
    all_are(&mut cluster, Versions { cluster: before, downgrade: None });
    for machine in cluster.machines.values_mut() {
        machine.driver.node.config.cluster_version = ours;
    }
    all_are(&mut cluster, Versions::default());
    let member = *cluster.machines.keys().next().expect("three members");
    cluster.machines.get_mut(&member).expect("a running member").driver.node.config.cluster_version = before;
    cluster.until("a member of an earlier release halts", |cluster| !cluster.machines.contains_key(&member));
}
