//! Restarts of a member: earlier events are not reported again, and the size of the database stays the reported one.
//! Also the check of the quota when an entry is applied.

use super::*;
use crate::boundary::PastSize;
use crate::request::Alarm;
use crate::state::STATE_VERSION;

fn set_alarm(world: &mut World, activate: bool, alarm: Alarm) {
    let member = world.node.id();
    world.call(Request::AlarmSet { activate, member, alarm }).expect("alarms can be set");
}

/// A member that has written a key five times and compacted all revisions but the last, with one alarm that was
/// disarmed and one that is raised.
fn with_events() -> World {
    let mut world = World::new();
    let revision = (0..5).map(|_| world.put("k", &[7; 10_000])).max().expect("five");
    world.call(Request::Compact(CompactRequest { revision, physical: true })).expect("compacted");
    set_alarm(&mut world, true, Alarm::Corrupt);
    set_alarm(&mut world, false, Alarm::Corrupt);
    set_alarm(&mut world, true, Alarm::NoSpace);
    assert!(world.notes.iter().any(|note| matches!(note, Note::Compacted { .. })));
    world
}

#[test]
fn only_current_alarms_are_reported_after_a_restart() {
    let mut world = with_events().restart(Limits::default());
    world.run(vec![Input::Tick]);
    let member = world.node.id();
    let (alarms, others): (Vec<_>, Vec<_>) =
        world.notes.iter().partition(|note| matches!(note, Note::Alarm { .. }));
    assert_eq!(alarms, [&Note::Alarm { member, alarm: Alarm::NoSpace, is_raised: true }]);
    let is_old = |note: &&Note| matches!(note, Note::Compacted { .. } | Note::CompactionHash { .. });
    assert!(!others.iter().any(is_old), "{others:?}");
    assert!(!world.node.is_replaying());
    set_alarm(&mut world, false, Alarm::NoSpace);
    assert!(world.notes.contains(&Note::Alarm { member, alarm: Alarm::NoSpace, is_raised: false }));
}

#[test]
fn state_version_is_new_only_in_the_run_that_raises_it() {
    let replayed = |world: &World| {
        world.notes.iter().find_map(|note| match note {
            Note::StateVersion { version: STATE_VERSION, is_replayed } => Some(*is_replayed),
            _ => None,
        })
    };

    let world = with_events();
    assert_eq!(replayed(&world), Some(false));
    assert_eq!(replayed(&world.restart(Limits::default())), Some(true));
}

#[test]
fn database_size_continues_from_the_previous_run() {
    let mut world = with_events();
    let size = |world: &World| PastSize { epoch: world.node.epoch(), bytes: world.node.gauges().bytes };
    let reopen = |world: World, past_size: Option<PastSize>| {
        let mut world = World::open_with(
            world.disk,
            world.now,
            Limits::default(),
            &Options { past_size, ..Options::minimal() },
        );
        world.serve();
        world
    };
    let large = size(&world);
    assert!(large.bytes > 50_000);
    world = reopen(world, Some(large));
    assert_eq!(size(&world).bytes, large.bytes, "nothing was defragmented");
    let before = size(&world);
    world = reopen(world, None);
    assert!(size(&world).bytes < 20_000, "an unknown size is that of the current data");
    world = reopen(world, Some(before));
    assert!(size(&world).bytes < 20_000, "a run in between may have defragmented");
    world.call(Request::Defragment).expect("defragmented");
    let small = size(&world);
    world = reopen(world, Some(small));
    assert_eq!(size(&world).bytes, small.bytes);
}

#[test]
fn applied_entry_that_exceeds_the_quota_raises_the_alarm() {
    let mut world = World::new();
    world.node.config.admit.quota_bytes = Some(10_000);
    let put = |waiter: u64| {
        Input::client(
            WaiterId(waiter),
            Credentials::None,
            Request::Put(PutRequest {
                key: Bytes::from_static(b"k"),
                value: Bytes::from_static(&[7; 6000]),
                ..PutRequest::default()
            }),
        )
    };
    // Each of them is within the quota when it is admitted.
    world.run(vec![put(1000), put(1001)]);
    assert!(world.replies[&WaiterId(1000)].is_ok() && world.replies[&WaiterId(1001)].is_ok());
    assert!(world.node.state().has_alarm(Alarm::NoSpace));
    let mut world = world.restart(Limits::default());
    world.node.config.admit.quota_bytes = Some(10_000);
    set_alarm(&mut world, false, Alarm::NoSpace);
    world.run(vec![Input::Tick]);
    assert!(!world.node.state().has_alarm(Alarm::NoSpace), "only a further write raises it again");
}
