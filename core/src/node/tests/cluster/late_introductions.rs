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

#[test]
fn member_is_outvoted_by_earlier_runs_only_if_these_go_on() {
    let mut cluster = TestCluster::new(3, Limits::default());
    cluster.converge();
    let (stayer, introductions) = restart_others(&mut cluster);

    // Each has had two connections.
    for _ in 0..2 {
        deliver(&mut cluster, stayer, &introductions);
        cluster.rounds(2_500);
        assert!(cluster.machines.contains_key(&stayer), "late introductions stop no member");
    }

    deliver(&mut cluster, stayer, &introductions);
    cluster.rounds(100);
    assert!(!cluster.machines.contains_key(&stayer), "it gives way to a majority with another history");
}
