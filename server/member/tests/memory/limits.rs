//! Under a limit, a member refuses what grows, and serves what frees memory.

use holdfast_core::internal::auth::Secret;
use holdfast_core::internal::memory::{ProgramMemory, Shares};
use holdfast_core::internal::read::READ_WITHOUT_MEMORY;
use holdfast_core::internal::watch::WATCHER_WITHOUT_MEMORY;
use holdfast_core::request::{Alarm, AuthResponse, PutRequest};
use holdfast_core::{Input, Options, Request, Response, Status};

use crate::member::{MIB, Member, add_user, delete_before, grant, key, list, log_in, put};

const LIMIT_BYTES: u64 = 32 * MIB;

fn is_full(member: &Member) -> bool {
    member.node.state().has_alarm(Alarm::NoSpace)
}

fn fill_with_small_keys(member: &mut Member) {
    assert_eq!(member.call_each(1_000_000, |n| put(key(n, 100), 10, 0)), Err(Status::NoSpace));
}

#[test]
fn leaked_leases_raise_the_alarm() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    assert_eq!(member.call_each(1_000_000, |_| grant(0)), Err(Status::NoSpace));
    assert!(is_full(&member));
}

#[test]
fn leaked_users_and_watchers_are_refused_without_an_alarm() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    assert_eq!(member.call_each(100_000, |n| add_user(format!("user{n}"))), Err(Status::NoSpace));
    (0..20_000).for_each(|n| member.watch(key(n, 30), Vec::new()));
    assert_eq!(member.delivered.first().map(|refusal| refusal.cancel_reason), Some(WATCHER_WITHOUT_MEMORY));
    member.fill(1000, |n| put(key(n, 20), 1000, 0));
    assert!(!is_full(&member));
}

#[test]
fn oldest_tokens_give_way_to_new_ones() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    member.enable_auth();
    let token = |member: &mut Member| -> Secret {
        let Ok(Response::Auth { answer: AuthResponse::Token { token, .. }, .. }) = member.call(log_in())
        else {
            panic!("the password is right")
        };
        token
    };
    let oldest = token(&mut member);
    member.fill(30_000, |_| log_in());
    let newest = token(&mut member);
    assert!(member.node.memory().token_bytes < 3 * MIB);
    assert_eq!([oldest, newest].map(|token| member.node.user_of_token(&token)), [None, Some("root")]);
}

#[test]
fn short_requests_that_copy_a_long_value_are_counted_in_advance() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    member.fill(1, |_| put("k".into(), MIB as usize, 0));
    let again = Request::Put(PutRequest { key: "k".into(), ignore_value: true, ..PutRequest::default() });
    assert!(member.send(std::iter::repeat_n(again, 100)).contains(&Err(Status::TooManyRequests)));
    assert!(member.node.memory().used_bytes() < LIMIT_BYTES * 3 / 4);
}

#[test]
fn list_and_revision_beyond_the_spare_memory_are_refused() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    fill_with_small_keys(&mut member);
    assert_eq!(member.call(list()), Err(READ_WITHOUT_MEMORY));
    member.watch("k".into(), "l".into());
    member.call(delete_before("l".into())).expect("its tombstones have their reserve");
    let [canceled] = &member.delivered[..] else { panic!("{} responses", member.delivered.len()) };
    assert_eq!((canceled.canceled, canceled.compact_revision), (true, member.node.gauges().revision + 1));
}

#[test]
fn list_of_long_values_needs_no_spare_memory() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    assert_eq!(member.call_each(100_000, |n| put(key(n, 20), 8000, 0)), Err(Status::NoSpace));
    member.call(list()).expect("it shares the values");
}

#[test]
fn data_without_a_reserve_is_deleted_in_parts() {
    let mut member = Member::with_limit(4 * LIMIT_BYTES);
    member.fill(130_000, |n| put(key(n, 100), 10, 0));

    // The rest of the process leaves the node only what it would have under a quarter of the limit.
    let other_bytes = Shares::at_start(4 * LIMIT_BYTES).peak_bytes - Shares::at_start(LIMIT_BYTES).peak_bytes;
    member.run(vec![Input::ProgramMemory(ProgramMemory { other_bytes, ..ProgramMemory::default() })]);
    assert_eq!(member.call(delete_before("l".into())), Err(Status::NoSpace));
    for end in (26_000..=130_000).step_by(26_000) {
        member.call(delete_before(key(end, 100))).expect("a fifth fits");
        assert!(member.node.memory().used_bytes() - other_bytes < LIMIT_BYTES);
        member.compact();
    }
    assert_eq!(member.node.gauges().keys, 0);
}

#[test]
fn memory_that_nothing_explains_leaves_less_for_the_data() {
    let mut member = Member::with_limit(LIMIT_BYTES);
    let program = ProgramMemory { other_bytes: LIMIT_BYTES / 2, ..ProgramMemory::default() };
    member.run(vec![Input::ProgramMemory(program)]);
    fill_with_small_keys(&mut member);
    assert!(member.node.memory().data_bytes() < LIMIT_BYTES * 3 / 8);
}

#[test]
fn store_that_frees_space_runs_on_and_keeps_a_minute_of_history() {
    let mut member = Member::with_options(Options {
        memory_limit_bytes: Some(LIMIT_BYTES),
        free_space_retention_ns: Some(60_000_000_000),
        ..Options::minimal()
    });
    for _ in 0..100 {
        member.fill(40, |n| put(key(n, 20), 24_000, 0));
        member.wait(5);
        let gauges = member.node.gauges();
        assert!(gauges.compact_revision <= (gauges.revision - 11 * 40).max(0));
    }
    // A burst fills it faster than its history ages.
    assert_eq!(member.call_each(1000, |_| put(key(0, 20), 24_000, 0)), Err(Status::NoSpace));
    member.wait(65);
    assert!(!is_full(&member));

    // No compaction helps against keys that exist.
    fill_with_small_keys(&mut member);
    member.wait(65);
    member.call_each(1_000_000, |n| put(key(n, 101), 10, 0)).expect_err("it is full again");
    let compact_revision = member.node.gauges().compact_revision;
    member.wait(130);
    assert!(is_full(&member));
    assert_eq!(member.node.gauges().compact_revision, compact_revision);
}
