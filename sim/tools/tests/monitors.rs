//! The monitors are told other settings than those with which the members have started. To a monitor, a member then
//! looks like one whose timer or limit has a bug.

use holdfast_core::node::AutoCompaction;
use holdfast_sim::plan::{MS, MemberPlan, Plan, Profile, SECOND};
use holdfast_sim::world::World;

/// Asserts that some seed fails with `text` if its members have the first value, and its checks the second.
#[track_caller]
fn assert_noticed<T: Copy>(profile: Profile, set: impl Fn(&mut Plan, T), values: [T; 2], text: &str) {
    let is_noticed = (0..100).any(|seed| {
        let mut plan = Plan::draw_for_scenario(seed, profile, 3);
        set(&mut plan, values[0]);
        let mut world = World::new(plan, false);
        world.schedule_first_events();
        world.process_events_until(|world| world.env.counts.runs == 3);
        set(&mut world.env.plan, values[1]);
        world.process_events_until(|_| false);
        world.env.failed.is_some_and(|violation| violation.what.contains(text))
    });
    assert!(is_noticed, "no seed fails with {text:?}");
}

fn of_members<T: Copy>(set: impl Fn(&mut MemberPlan, T) + Copy) -> impl Fn(&mut Plan, T) + Copy {
    move |plan, value| plan.all_members_mut().for_each(|member| set(member, value))
}

#[test]
fn checkpoints_that_are_early_or_late_are_noticed() {
    let set = of_members(|member, bytes| member.limits.checkpoint_log_bytes_min = bytes);
    assert_noticed(Profile::NoFaults, set, [100_000, 200_000], "writes a checkpoint after");
    assert_noticed(Profile::NoFaults, set, [200_000, 100_000], "writes no checkpoint");
}

#[test]
fn comparisons_that_are_early_or_late_are_noticed() {
    let set = |plan: &mut Plan, seconds| plan.settings.integrity.periodic_ns = Some(seconds * SECOND);
    assert_noticed(Profile::NoFaults, set, [2, 3], "comparison that is not due");
    assert_noticed(Profile::NoFaults, set, [3, 2], "does not begin a comparison");
}

#[test]
fn compactions_that_are_left_out_are_noticed() {
    let set = |plan: &mut Plan, policy| plan.settings.auto_compaction = policy;
    let periodic = Some(AutoCompaction::Periodic { retention_ns: SECOND });
    assert_noticed(Profile::NoFaults, set, [None, periodic], "for two periods");
    let keeping = |retention| Some(AutoCompaction::Revision { retention, every_ns: SECOND });
    assert_noticed(Profile::NoFaults, set, [keeping(3), keeping(2)], "compacts at");
}

#[test]
fn wrong_timers_of_leases_are_noticed() {
    let set = |plan: &mut Plan, interval_ns| plan.settings.lease_checkpoint_ns = interval_ns;
    assert_noticed(Profile::NoFaults, set, [None, Some(200 * MS)], "does not record the time");
    let set = of_members(|member, count| member.sizes.window_revokes_max = count);
    assert_noticed(Profile::NoFaults, set, [1, 500], "does not revoke");
    assert_noticed(Profile::NoFaults, set, [500, 1], "more leases than its limits allow");
    let set = of_members(|member, count| {
        member.sizes.spread_leases_min = 1;
        member.sizes.spread_leases_per_s = count;
    });
    assert_noticed(Profile::LeaderIsolation, set, [1, 2], "spreads deadlines wrongly");
    assert_noticed(Profile::LeaderIsolation, set, [2, 1], "spreads deadlines wrongly");
}

#[test]
fn wrong_limits_of_events_are_noticed() {
    let set = of_members(|member, bytes| member.limits.watch_credit_bytes = bytes);
    assert_noticed(Profile::NoFaults, set, [2000, 1000], "without credit");
    let set = of_members(|member, count| member.limits.watch_revisions_max = count);
    assert_noticed(Profile::NoFaults, set, [3, 2], "too large a batch");
    assert_noticed(Profile::NoFaults, set, [2, 3], "splits events");
    let set = of_members(|member, bytes| member.client_memory_bytes = Some(bytes));
    assert_noticed(Profile::NoFaults, set, [8000, 4000], "although memory is short");
}

#[test]
fn wrong_limits_of_replication_are_noticed() {
    let set = of_members(|member, count| member.sizes.transfer_chunks_max = count);
    assert_noticed(Profile::LaggingMembers, set, [1, 2], "chunks in flight");
    let set = of_members(|member, bytes| {
        member.limits.log_tail_bytes_max = bytes;
        member.limits.log_lag_bytes_max = 1 << 20;
    });
    assert_noticed(Profile::NoFaults, set, [2000, 1000], "bytes of log for no follower");
}

#[test]
fn wrong_refusals_and_reports_are_noticed() {
    let set = |plan: &mut Plan, is_strict| plan.membership.strict_reconfig = is_strict;
    assert_noticed(Profile::Membership, set, [true, false], "with MemberNotEnoughStarted");
    let set = of_members(|member, bytes| member.request_bytes_max = bytes);
    assert_noticed(Profile::NoFaults, set, [101, 100], "which is too large");
    assert_noticed(Profile::NoFaults, set, [100, 101], "Err(RequestTooLarge) without a reason");
    let set = of_members(|member, bytes| member.quota_bytes = Some(bytes));
    assert_noticed(Profile::NoFaults, set, [1 << 40, 1 << 41], "reports StatusResponse");
}
