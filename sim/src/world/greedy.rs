//! The greedy client: it sends bursts of expensive requests without waiting for any response.

use std::collections::VecDeque;

use holdfast_core::base::WaiterId;
use holdfast_core::boundary::StreamOp;
use holdfast_core::lease::STREAM_RENEWALS_MAX;
use holdfast_core::request::{Credentials, Request};
use holdfast_scenarios::StepRequest;

use super::event::Event;
use super::{Phase, World};
use crate::plan::{Greed, GreedPlan, SECOND};
use crate::rng::Rng;
use crate::workload::greedy;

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

/// The server's end of the greedy client's stream of renewals. Like the server, it passes on only so many at once.
#[derive(Debug, Default)]
pub struct RenewalStream {
    open_count: usize,
    unread: VecDeque<u32>,
}

/// The number of the request of a waiter: an index into `History::ops`.
pub(super) fn op_of(waiter: WaiterId) -> usize {
    waiter.0 as u32 as usize
}

impl World {
    /// The id under which a node knows a request. The greedy client is one client, and all others together are another.
    pub(super) fn waiter_of(&self, op: u32) -> WaiterId {
        WaiterId::of_client(greedy::is_greedy(&self.history.ops[op as usize].request).into(), op.into())
    }

    pub(super) fn schedule_greed(&mut self) {
        if self.plan.greed.is_some() {
            self.schedule_at(START_NS, Event::GreedyStart);
        }
    }

    /// Its plan, until the faults end.
    fn greed(&self) -> Option<GreedPlan> {
        self.plan.greed.clone().filter(|_| self.phase == Phase::Faults)
    }

    pub(super) fn start_greed(&mut self) {
        let Some(plan) = self.greed() else { return };
        let m = self.pick_greedy_member();
        self.greedy.renewed_at = m;
        let fill = greedy::fill(&plan, &mut self.greedy.rng);
        self.send_greedily(m, fill.into_iter().chain((0..plan.leases).map(greedy::grant)));
        self.schedule_after(RENEWAL_NS, Event::GreedyRenewals);
        self.schedule_after(SECOND, Event::Greed);
    }

    pub(super) fn renew_greedily(&mut self) {
        let Some(plan) = self.greed() else { return };
        self.send_greedily(self.greedy.renewed_at, (0..plan.leases).map(greedy::renewal));
        self.schedule_after(RENEWAL_NS, Event::GreedyRenewals);
    }

    pub(super) fn on_greed(&mut self) {
        let Some(plan) = self.greed() else { return };
        let (m, rng) = (self.pick_greedy_member(), &mut self.greedy.rng);
        let (count, pause_ns) = (rng.between(1, plan.burst_max), rng.between(1, 2 * plan.every_ns));
        let requests = match *rng.pick(&plan.kinds) {
            Greed::Lists => (0..count).map(|_| Request::Range(greedy::list(rng))).collect(),
            Greed::Hashes => vec![Request::Hash; count.div_ceil(4) as usize],
            Greed::RangesInWrite => vec![greedy::write_with_lists(rng)],
            Greed::Rewrite => [vec![greedy::delete_all(rng)], greedy::fill(&plan, rng)].concat(),
            kind @ (Greed::StuckStream | Greed::ResumedWatchers) => {
                self.watch_greedily(m, count, kind == Greed::ResumedWatchers);
                Vec::new()
            }
        };
        self.send_greedily(m, requests);
        self.schedule_after(pause_ns, Event::Greed);
    }

    fn pick_greedy_member(&mut self) -> usize {
        let serving = self.serving();
        *self.greedy.rng.pick(&serving)
    }

    fn send_greedily(&mut self, m: usize, requests: impl IntoIterator<Item = Request>) {
        let Some(run) = self.serving_run(m) else { return };
        let timeout_ns = self.plan.clients.timeout_ns;
        for request in requests {
            self.record_call(
                m,
                StepRequest { timeout_ns, ..StepRequest::new(request.clone()) },
                &Credentials::None,
            );
            let client = self.add_scripted_client();
            let op = self.send_request(client, m, run, (request, Credentials::None));
            self.schedule_after(timeout_ns, Event::RequestTimeout { op });
        }
    }

    /// Opens a stream with watchers that start at the oldest revision.
    fn watch_greedily(&mut self, m: usize, count: u64, reads: bool) {
        if self.greedy.stream_count == STREAMS_MAX || !self.accepts_streams(m) {
            return;
        }
        self.greedy.stream_count += 1;
        let oldest = self.workload.compacted().max(1);
        let mut create = || StreamOp::Create(greedy::watch(oldest, &mut self.greedy.rng));
        let (first, others) = (create(), (1..count).map(|_| create()).collect::<Vec<_>>());
        let slot =
            self.open_scripted(None, m, (Credentials::None, first), reads).expect("the member is running");
        others.into_iter().for_each(|op| self.perform_stream_op(slot, op));
    }

    fn renewal_stream(&mut self, op: u32) -> Option<&mut RenewalStream> {
        let op = &self.history.ops[op as usize];
        let is_renewal =
            matches!(op.request, Request::LeaseKeepAlive { .. }) && greedy::is_greedy(&op.request);
        self.machines[op.member].process.as_mut().filter(|_| is_renewal).map(|process| &mut process.renewals)
    }

    /// Whether a request that has arrived at its member has to wait for an earlier renewal of its stream.
    pub(super) fn waits_in_stream(&mut self, op: u32) -> bool {
        let Some(stream) = self.renewal_stream(op) else { return false };
        if stream.open_count == STREAM_RENEWALS_MAX {
            stream.unread.push_back(op);
            return true;
        }
        stream.open_count += 1;
        false
    }

    /// After the response to a renewal, the server reads the next one of the stream.
    pub(super) fn continue_stream(&mut self, op: u32) {
        let Some(stream) = self.renewal_stream(op) else { return };
        stream.open_count -= 1;
        if let Some(op) = stream.unread.pop_front() {
            self.schedule_at(self.now_ns, Event::Arrive { op });
        }
    }
}
