//! Lost disks and power losses.

use super::*;

#[test]
fn member_that_lost_its_disk_halts() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    for n in 0..20u8 {
        cluster.put(leader, "k", &[n]);
    }
    cluster.converge();
    let wiped = cluster.others(leader)[0];
    let n = (0..3).find(|n| cluster.bootstrap_of(*n).member_id() == Some(wiped)).expect("one of the members");
    let machine = cluster.open(MemoryDisk::default(), wiped, Start::New(cluster.bootstrap_of(n)), 50);
    cluster.machines.insert(wiped, machine);
    cluster.rounds(3_000);
    assert!(!cluster.machines.contains_key(&wiped), "the member has halted");
}

#[test]
fn acknowledged_writes_survive_a_power_loss() {
    let mut cluster = TestCluster::new(3, tight());
    let leader = cluster.leader();
    for n in 0..150u32 {
        cluster.put(leader, &format!("key-{}", n % 7), &n.to_le_bytes().repeat(20));
    }
    let disks: Vec<_> = cluster.machines.iter().map(|(id, machine)| (*id, machine.disk.clone())).collect();
    for (id, disk) in disks {
        let machine = cluster.open(disk, id, Start::Join, 1000 + id.0 % 7);
        cluster.machines.insert(id, machine);
    }
    let leader = cluster.leader();
    assert_eq!(cluster.get(leader, "key-2"), Some(149u32.to_le_bytes().repeat(20)));
    assert_eq!(cluster.put(leader, "key-2", b""), 152);
    cluster.converge();
}
