//! Each structure that can grow is counted at about its real cost.

use std::ops::RangeInclusive;

use holdfast_core::Request;
use holdfast_core::base::MemberId;
use holdfast_core::internal::auth::{Permission, PermissionKind};
use holdfast_core::request::{Alarm, AuthRequest};

use crate::allocator::held_bytes;
use crate::member::{Member, add_user, delete_before, grant, key, list, log_in, put};

/// The account against the allocations. Trees are counted as half empty, and lists as if they were just growing.
const EXACT: RangeInclusive<f64> = 0.95..=1.05;
const GENEROUS: RangeInclusive<f64> = 0.95..=1.5;

/// Asserts how the account grows with the allocations. What `grow` returns is still held.
#[track_caller]
fn assert_counted<T>(
    what: &str,
    member: &mut Member,
    ratios: RangeInclusive<f64>,
    grow: impl FnOnce(&mut Member) -> T,
) {
    let counted_before = member.node.memory().used_bytes() as f64;
    let held_before = held_bytes();
    let _kept = grow(member);
    let counted = member.node.memory().used_bytes() as f64 - counted_before;
    let held = held_bytes() - held_before;
    println!("{what}: {:.2}", counted / held);
    assert!(ratios.contains(&(counted / held)), "{what}: {counted} bytes are counted, and {held} allocated");
}

#[test]
fn keys_history_and_tombstones_are_counted_and_fit_their_reserve() {
    let shapes =
        [(10, 0), (100, 10), (35, 256), (35, 513), (20, 8193), (20, 300_000), (1000, 0), (33_000, 0)];
    for (key_len, value_len) in shapes {
        let what = |part| format!("{part} with keys of {key_len} and values of {value_len} bytes");
        let count = 8_000_000 / (key_len + value_len + 100);
        let scattered = |n: usize| put(key(n * 7919 % count, key_len), value_len, 0);
        let member = &mut Member::start();
        assert_counted(&what("keys"), member, EXACT, |member| member.fill(count, scattered));
        assert_counted(&what("history"), member, EXACT, |member| member.fill(count / 2, scattered));
        let account = member.node.memory();
        assert!((45..55).contains(&(100 * account.history_bytes / account.key_bytes)), "{account:?}");

        let before = held_bytes();
        member.call(delete_before("l".into())).expect("it needs no space");
        assert!(held_bytes() - before <= account.reserve_bytes as f64 + 70_000.0, "{}", what("tombstones"));
        member.fill(1, |_| put("a".into(), 0, 0));
        assert_counted(&what("a compaction"), member, EXACT, Member::compact);
        assert!(member.node.memory().data_bytes() < 100_000, "{:?}", member.node.memory());
    }
}

#[test]
fn leases_and_their_keys_are_counted() {
    let member = &mut Member::start();
    assert_counted("leases in order", member, GENEROUS, |member| member.fill(20_000, |n| grant(n + 1)));
    assert_counted("leases with random ids", member, GENEROUS, |member| member.fill(20_000, |_| grant(0)));
    assert_counted("first keys", member, EXACT, |member| member.fill(20_000, |n| put(key(n, 50), 10, n + 1)));
    assert_counted("keys of one lease", member, EXACT, |member| {
        member.fill(20_000, |n| put(key(n, 60), 10, 1))
    });
}

#[test]
fn users_roles_alarms_and_tokens_are_counted() {
    let member = &mut Member::start();
    let role = || "role".to_owned();
    let permit = |n| {
        let permission =
            Permission { kind: PermissionKind::ReadWrite, key: key(n, 40).into(), range_end: "".into() };
        Request::Auth(AuthRequest::RoleGrantPermission { role: role(), permission: Some(permission) })
    };
    member.fill(1, |_| Request::Auth(AuthRequest::RoleAdd { role: role() }));
    member.fill(1, permit);
    assert_counted("users", member, GENEROUS, |member| {
        member.fill(1000, |n| add_user(format!("user{n}")));
        member.fill(1000, |n| {
            Request::Auth(AuthRequest::UserGrantRole { name: format!("user{n}"), role: role() })
        });
    });
    assert_counted("permissions", member, GENEROUS, |member| member.fill(100, permit));
    let add_role = |n| Request::Auth(AuthRequest::RoleAdd { role: format!("{n:0100}") });
    assert_counted("roles", member, GENEROUS, |member| member.fill(5000, add_role));
    let raise = |n| Request::AlarmSet { activate: true, member: MemberId(n as u64), alarm: Alarm::NoSpace };
    assert_counted("alarms", member, GENEROUS, |member| member.fill(40_000, raise));
    member.enable_auth();
    assert_counted("tokens", member, GENEROUS, |member| member.fill(20_000, |_| log_in()));
}

#[test]
fn watchers_events_and_responses_are_counted() {
    let member = &mut Member::start();
    assert_counted("watchers of keys", member, GENEROUS, |member| {
        (0..10_000).for_each(|n| member.watch(key(n, 30), Vec::new()))
    });
    assert_counted("watchers of ranges", member, GENEROUS, |member| {
        (0..10_000).for_each(|n| member.watch(key(n, 30), key(n, 31)))
    });
    member.fill(40_000, |n| put(key(n, 100), 200, 0));
    assert_counted("a list", member, GENEROUS, |member| member.call(list()));
    member.watch("k".into(), "l".into());
    assert_counted("events", member, GENEROUS, |member| member.call(delete_before("l".into())));
}

#[test]
fn log_is_counted_and_stays_short_while_the_data_is_small() {
    let member = &mut Member::start();
    let learner =
        Request::MemberAdd { peer_urls: vec!["http://m1:2380".into()], is_learner: true, unix_s: 1 };
    member.call(learner).expect("a learner needs no quorum");
    // The learner no longer counts as connected.
    member.wait(3);
    assert_counted("the log", member, GENEROUS, |member| member.fill(200_000, |_| delete_before("l".into())));
    assert!(member.node.queues().tail_bytes <= 8 << 20);
}
