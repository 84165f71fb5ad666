//! A node replaces the checkpoints that a scrub reports as damaged.

use super::*;
use crate::base::LogIndex;
use crate::checkpoint::files::checkpoint_file;

fn limits() -> Limits {
    Limits { checkpoint_log_bytes_min: 200_000, ..Limits::default() }
}

/// A node that has written three checkpoints, and applied nothing since.
fn world_with_checkpoints() -> World {
    let mut world = World::open(MemoryDisk::default(), Instant(0), limits());
    world.serve();
    while written_count(&world) < 3 {
        world.put("key", b"value");
        world.run(vec![Input::Tick]);
    }
    world.notes.clear();
    world
}

fn written_count(world: &World) -> usize {
    world.notes.iter().filter(|note| matches!(note, Note::CheckpointWritten { .. })).count()
}

/// The older and the newer checkpoint.
fn kept(world: &World) -> [LogIndex; 2] {
    world.checkpoints.indexes().collect::<Vec<_>>().try_into().expect("two checkpoints are kept")
}

fn flip_bit(world: &mut World, index: LogIndex) {
    world.disk.0.get_mut(&checkpoint_file(index)).expect("the checkpoint exists")[70] ^= 1;
}

fn report_damage(world: &mut World, index: LogIndex) {
    flip_bit(world, index);
    world.checkpoints.on_damaged(index);
    world.run(vec![Input::DamagedCheckpoint(index)]);
    world.run(Vec::new());
}

/// Checks that the disk has only the two kept checkpoints, and that the member can start if either is damaged.
fn check_redundancy(world: &mut World) {
    assert_eq!(world.disk.0.keys().filter(|file| file.ends_with(".ckpt")).count(), 2);
    for damaged in kept(world) {
        flip_bit(world, damaged);
        let mut copy = World::open(world.disk.clone(), world.now, limits());
        copy.serve();
        assert_eq!(copy.node.state().kv.revision(), world.node.state().kv.revision());
        flip_bit(world, damaged);
    }
}

#[test]
fn one_new_checkpoint_replaces_the_damaged_one() {
    for position in [0, 1] {
        let mut world = world_with_checkpoints();
        let damaged = kept(&world)[position];
        let intact = kept(&world)[1 - position];
        world.put("key", b"newer");
        report_damage(&mut world, damaged);
        assert_eq!(kept(&world), [intact, world.node.state().applied]);
        world.put("key", b"newest");
        assert_eq!(written_count(&world), 1);
        check_redundancy(&mut world);
    }
}

#[test]
fn idle_member_writes_its_newest_checkpoint_again() {
    let mut world = world_with_checkpoints();
    let [older, newer] = kept(&world);
    report_damage(&mut world, newer);
    assert_eq!((written_count(&world), kept(&world)), (1, [older, newer]));
    check_redundancy(&mut world);
}

#[test]
fn idle_member_replaces_its_older_checkpoint_after_the_next_entry() {
    let mut world = world_with_checkpoints();
    let [older, newer] = kept(&world);
    report_damage(&mut world, older);
    assert_eq!(written_count(&world), 0);
    world.put("key", b"newer");
    assert_eq!(kept(&world), [newer, world.node.state().applied]);
}
