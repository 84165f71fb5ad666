//! Introductions of runs that have ended.

use super::*;
use crate::introduction::Introduction;

/// Restarts both other members. Returns the member that has kept running, and what they told it before.
fn restart_others(cluster: &mut TestCluster) -> (MemberId, Vec<Introduction>) {
    let stayer = cluster.leader();
    let mut introductions = Vec::new();
    for other in cluster.others(stayer) {
        introductions.push(cluster.machines[&other].driver.node.introduction(stayer));

        let disk = cluster.machines.remove(&other).expect("it is running").disk;
        let machine = cluster.open(disk, other, Start::Join, 7);
        cluster.machines.insert(other, machine);
        cluster.until("it serves clients", |cluster| cluster.machines[&other].driver.is_serving);
    }
    (stayer, introductions)
}

fn deliver(cluster: &mut TestCluster, to: MemberId, introductions: &[Introduction]) {
    let inputs = introductions.iter().map(|introduction| Input::Introduced(Box::new(introduction.clone())));
    cluster.machines.get_mut(&to).expect("it is running").driver.inputs.extend(inputs);
}

/// The same runs have received the latest introduction of `to`, so they have gone on.
fn echo(cluster: &TestCluster, to: MemberId, introductions: &mut [Introduction]) {
    for introduction in introductions {
        let told = cluster.machines[&to].driver.node.introduction(introduction.from);
        let echoes = vec![(told.runs.current(), told.exchange.expect("it is of this release").number)];
        introduction.exchange.as_mut().expect("it is of this release").echoes = echoes;
    }
}

#[test]
fn member_is_outvoted_by_earlier_runs_only_if_these_go_on() {
    let mut cluster = TestCluster::new(3, Limits::default());
    cluster.converge();
    let (stayer, mut introductions) = restart_others(&mut cluster);

    // The later runs are silent meanwhile.
    cluster.disconnected.insert(stayer);
    for _ in 0..4 {
        deliver(&mut cluster, stayer, &introductions);
        cluster.rounds(2_500);
        assert!(cluster.machines.contains_key(&stayer), "late introductions stop no member");
    }

    echo(&cluster, stayer, &mut introductions);
    deliver(&mut cluster, stayer, &introductions);
    cluster.rounds(100);
    assert!(!cluster.machines.contains_key(&stayer), "it gives way to a majority with another history");
}

#[test]
fn member_that_starts_only_waits_for_earlier_runs_until_these_go_on() {
    for do_they_go_on in [false, true] {
        let mut cluster = TestCluster::new(3, Limits::default());
        cluster.converge();
        let (starter, mut introductions) = restart_others(&mut cluster);
        cluster.put(starter, "k", b"v");

        let disk = lose_power(&mut cluster, starter);
        let machine = cluster.open(disk, starter, Start::Join, 8);
        cluster.machines.insert(starter, machine);
        cluster.disconnected.insert(starter);
        cluster.rounds(100);

        deliver(&mut cluster, starter, &introductions);
        cluster.rounds(2_500);
        let node = &cluster.machines[&starter].driver.node;
        assert!(node.consensus.is_absent());
        assert!(matches!(node.verdict(), crate::verdict::Verdict::Wait(_)));

        if do_they_go_on {
            echo(&cluster, starter, &mut introductions);
            deliver(&mut cluster, starter, &introductions);
            cluster.rounds(100);
            assert!(!cluster.machines.contains_key(&starter));
        } else {
            cluster.disconnected.clear();
            cluster.until("it serves clients", |cluster| cluster.machines[&starter].driver.is_serving);
        }
    }
}
