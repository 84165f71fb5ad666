//! Members with high latency between them, for an hour: with etcd's default timeouts only the first leader is ever
//! elected, and everything is acknowledged.

use holdfast_sim::plan::{MS, Plan, Profile, SECOND};
use holdfast_sim::run::run_world;
use holdfast_sim::world::World;

const HOUR_NS: u64 = 3600 * SECOND;

/// An hour with a delay of `apart_ns` between members, and half as much again for one message in twelve.
fn an_hour(apart_ns: u64) -> Plan {
    let mut plan = Plan::draw_sized(apart_ns, Profile::NoFaults, 3);
    (plan.settings.heartbeat_ns, plan.settings.election_ticks) = (100 * MS, 10);
    (plan.network.base_ns, plan.network.tail) = ((apart_ns, apart_ns), 0.2);
    (plan.duration.fault_phase_ns, plan.clients.ops_max, plan.streams.count) = (HOUR_NS, 10_000_000, 0);
    // Each client sends a request about every ten seconds.
    (plan.clients.count, plan.clients.think_ns) = (3, (5 * SECOND, 15 * SECOND));
    plan
}

#[test]
fn cluster_with_high_latency_elects_one_leader_in_an_hour() {
    for apart_ms in [20, 80] {
        let (result, outcome) = run_world(World::new(an_hour(apart_ms * MS), false));
        result.unwrap_or_else(|failure| panic!("{apart_ms} ms: {failure}"));
        let fault_phase_end_ns = outcome.history.recovery_since.at_ns;
        assert!(fault_phase_end_ns >= HOUR_NS, "{apart_ms} ms: it ended after {fault_phase_end_ns} ns");
        // After the recovery phase all members are restarted for the final reads.
        let leaderships = outcome.history.leaderships.iter();
        let leaders: Vec<_> =
            leaderships.filter(|leadership| leadership.at.at_ns <= fault_phase_end_ns).collect();
        assert_eq!(leaders.len(), 1, "{apart_ms} ms: {leaders:?}");
        assert!(outcome.counts.acknowledged > 500, "{apart_ms} ms: too few requests were acknowledged");
    }
}
