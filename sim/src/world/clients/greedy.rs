//! The greedy client: it sends bursts of expensive requests without waiting for any response.

use holdfast_core::boundary::StreamOp;
use holdfast_core::request::Request;

use super::Clients;
use super::streams::accepts_streams;
use crate::checks::cluster::Checks;
use crate::plan::{Greed, GreedPlan, SECOND};
use crate::rng::Rng;
use crate::workload::greedy;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;

/// When it starts. Without faults, the first leader has been elected by then.
const START_NS: u64 = 3 * SECOND;

/// Time between two renewals of each lease, as with etcd's client.
const RENEWAL_NS: u64 = greedy::TTL_S as u64 * SECOND / 3;

/// The streams that it opens in a run. They stay open.
const STREAMS_MAX: u32 = 6;

/// The state of the greedy client.
#[derive(Debug)]
pub struct GreedyClient {
    rng: Rng,
    /// The member that has its stream of renewals.
    renewed_at: usize,
    stream_count: u32,
}

impl GreedyClient {
    pub fn new(seed: u64) -> GreedyClient {
        GreedyClient { rng: Rng::named(seed, "greedy client"), renewed_at: 0, stream_count: 0 }
    }
}

impl Clients {
    pub fn start_greed(&mut self, env: &mut Environment, machines: &mut Machines) {
        let Some(plan) = greed(env) else { return };
        let m = self.pick_greedy_member(machines);
        self.greedy.renewed_at = m;
        let fill = greedy::fill(&plan, &mut self.greedy.rng);
        self.send_without_waiting(
            env,
            machines,
            m,
            fill.into_iter().chain((0..plan.leases).map(greedy::grant)),
        );
        env.clock.schedule_after(RENEWAL_NS, Event::GreedyRenewals);
        env.clock.schedule_after(SECOND, Event::Greed);
    }

    pub fn renew_greedily(&mut self, env: &mut Environment, machines: &mut Machines) {
        let Some(plan) = greed(env) else { return };
        self.send_without_waiting(
            env,
            machines,
            self.greedy.renewed_at,
            (0..plan.leases).map(greedy::renewal),
        );
        env.clock.schedule_after(RENEWAL_NS, Event::GreedyRenewals);
    }

    pub fn on_greed(&mut self, env: &mut Environment, machines: &mut Machines, checks: &Checks) {
        let Some(plan) = greed(env) else { return };
        let m = self.pick_greedy_member(machines);
        let rng = &mut self.greedy.rng;
        let count = rng.between(1, plan.burst_max);
        let pause_ns = rng.between(1, 2 * plan.every_ns);
        let requests = match *rng.pick(&plan.kinds) {
            Greed::Lists => (0..count).map(|_| Request::Range(greedy::list(rng))).collect(),
            Greed::Hashes => vec![Request::Hash; count.div_ceil(4) as usize],
            Greed::RangesInWrite => vec![greedy::write_with_lists(rng)],
            Greed::Rewrite => [vec![greedy::delete_all(rng)], greedy::fill(&plan, rng)].concat(),
            kind @ (Greed::StuckStream | Greed::ResumedWatchers) => {
                self.watch_greedily(env, machines, checks, m, count, kind == Greed::ResumedWatchers);
                Vec::new()
            }
        };
        self.send_without_waiting(env, machines, m, requests);
        env.clock.schedule_after(pause_ns, Event::Greed);
    }

    fn pick_greedy_member(&mut self, machines: &Machines) -> usize {
        let serving = machines.serving();
        *self.greedy.rng.pick(&serving)
    }

    /// Opens a stream with watchers that start at the oldest revision.
    fn watch_greedily(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        checks: &Checks,
        m: usize,
        count: u64,
        reads: bool,
    ) {
        if self.greedy.stream_count == STREAMS_MAX || !accepts_streams(machines, checks, m) {
            return;
        }
        self.greedy.stream_count += 1;
        let oldest = self.workload.compacted().max(1);
        let mut create = || StreamOp::Create(greedy::watch(oldest, &mut self.greedy.rng));
        let first = create();
        let others = (1..count).map(|_| create()).collect::<Vec<_>>();
        let credentials = self.own_credentials();
        let slot = self
            .open_scripted(env, machines, None, m, (credentials, first), reads)
            .expect("the member is running");
        others.into_iter().for_each(|op| self.perform_stream_op(env, machines, slot, op));
    }
}

pub fn schedule_greed(env: &mut Environment) {
    if env.plan.leak.is_some() {
        env.clock.schedule_at(SECOND, Event::Leak);
    }
    if env.plan.greed.is_some() {
        env.clock.schedule_at(START_NS, Event::GreedyStart);
    }
}

/// Its plan, until the faults end.
fn greed(env: &Environment) -> Option<GreedPlan> {
    env.plan.greed.clone().filter(|_| env.phase == Phase::Faults)
}
