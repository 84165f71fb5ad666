//! The checks are told other settings than those with which the members have started. To a check, a member then looks
//! like one whose limit has a bug.

use holdfast_sim::plan::{MemberPlan, Plan, Profile};
use holdfast_sim::world::World;

/// Asserts that some seed breaks `rule` if its members have the first value, and its checks the second.
#[track_caller]
fn assert_noticed<T: Copy>(set: impl Fn(&mut MemberPlan, T), [real, told]: [T; 2], rule: &str) {
    let is_noticed = (0..100).any(|seed| {
        let mut plan = Plan::draw_for_scenario(seed, Profile::NoFaults, 3);
        plan.all_members_mut().for_each(|member| set(member, real));
        let mut world = World::new(plan, false);
        world.schedule_first_events();
        world.process_events_until(|world| world.env.counts.runs == 3);

        world.env.plan.all_members_mut().for_each(|member| set(member, told));
        world.process_events_until(|_| false);
        world.env.failed.is_some_and(|violation| violation.rule == rule)
    });
    assert!(is_noticed, "no seed breaks {rule}");
}

#[test]
fn wrong_limits_of_events_are_noticed() {
    assert_noticed(
        |member, bytes| member.limits.watch_credit_bytes = bytes,
        [2000, 1000],
        "events-within-credit",
    );
    assert_noticed(|member, count| member.limits.watch_revisions_max = count, [3, 2], "batch-of-events");
    assert_noticed(
        |member, bytes| member.client_memory_bytes = Some(bytes),
        [8000, 2000],
        "events-within-budget",
    );
}

#[test]
fn wrong_limits_of_the_log_are_noticed() {
    let set = |member: &mut MemberPlan, bytes| {
        member.limits.log_tail_bytes_max = bytes;
        member.limits.log_lag_bytes_max = 1 << 20;
    };
    assert_noticed(set, [2000, 1000], "log-of-follower");
    assert_noticed(|member, bytes| member.limits.append_bytes_max = bytes, [4000, 100], "append-size");
}

#[test]
fn wrong_refusals_and_reports_are_noticed() {
    let set = |member: &mut MemberPlan, bytes| member.request_bytes_max = bytes;
    assert_noticed(set, [101, 100], "large-request-refused");
    assert_noticed(set, [100, 101], "small-request-accepted");

    let set = |member: &mut MemberPlan, count| member.limits.proposals_max = count;
    assert_noticed(set, [1, 5000], "overload-needs-limit");
    assert_noticed(set, [5000, 1], "overload-refuses-writes");

    assert_noticed(
        |member, bytes| member.quota_bytes = Some(bytes),
        [1 << 40, 1 << 41],
        "status-matches-gauges",
    );
}
