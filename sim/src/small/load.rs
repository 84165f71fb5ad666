//! The ordinary workload of a small world: modest clients that send requests at random times, whatever happens.

use holdfast_core::base::LeaseId;
use holdfast_core::request::{DeleteRangeRequest, LeaseGrantRequest, RequestOp, TxnRequest};
use holdfast_core::{Request, Response};

use super::calls::{Call, Calls, bytes, get, list};
use super::cluster::{Cluster, HEARTBEAT_NS, REQUEST_NS};
use super::{Outcome, ms, require};
use crate::world::event::{Cue, Event};

/// All keys of the load begin with it.
pub const PREFIX: &str = "load/";

/// The clients renew one lease, which outlasts every outage.
pub const LEASE: LeaseId = LeaseId(1);
const LEASE_TTL_S: i64 = 600;

#[derive(Clone, Default)]
pub struct Load {
    /// The mean time between two requests. `None`: there are none.
    pub interval_ns: Option<u64>,
    pub key_count: u64,
    pub value_len_max: u64,
    /// The members that it leaves alone.
    pub spared: Vec<usize>,
}

impl Cluster {
    pub fn begin_load(&mut self, interval_ns: u64, key_count: u64, value_len_max: u64) -> Outcome {
        let grant = LeaseGrantRequest { id: LEASE, ttl: LEASE_TTL_S };
        self.succeed(0, Request::LeaseGrant(grant), "the cluster is new")?;

        self.load = Load { interval_ns: Some(interval_ns), key_count, value_len_max, spared: Vec::new() };
        Ok(())
    }

    pub(super) fn send_load(&mut self) {
        let Some(interval_ns) = self.load.interval_ns else {
            return self.world.env.clock.schedule_after(HEARTBEAT_NS, Event::Cue(Cue::Load));
        };
        let after_ns = self.rng.below(2 * interval_ns);
        self.world.env.clock.schedule_after(after_ns, Event::Cue(Cue::Load));

        let m = self.rng.below(self.members.len() as u64) as usize;
        if self.machine(m).is_serving() && !self.load.spared.contains(&m) {
            let request = self.draw_request();
            self.send_for(true, m, request);
        }
    }

    /// Whatever the faults are, a member that runs answers each call of the load when its time is over.
    pub(super) fn check_time_limit(&mut self) -> Outcome {
        let Calls { list, first_open, .. } = &mut self.calls;
        while list.get(*first_open).is_some_and(|call| !call.is_open() || !call.is_of_load) {
            *first_open += 1;
        }

        let Some(call) = self.calls.list.get(self.calls.first_open) else { return Ok(()) };
        let since_ns = call.sent_ns.max(self.machine(call.member).paused_until_ns);
        let is_in_time = self.now_ns() <= since_ns + REQUEST_NS + 3 * HEARTBEAT_NS;
        require!("timeout", "small-call-ends", is_in_time, "{}", call.describe(self.now_ns()));
        Ok(())
    }

    fn draw_request(&mut self) -> Request {
        let Load { key_count, value_len_max, .. } = self.load;
        let number = self.rng.below(key_count);
        let key = format!("{PREFIX}{number}");
        let value_len = self.rng.log_between(8, value_len_max);

        match self.rng.weighted(&[10, 4, 1, 1, 1, 2]) {
            0 => {
                let put = self.calls.put(&key, value_len);
                self.in_any_form(put)
            }
            1 => Request::Range(get(&key)),
            2 => Request::DeleteRange(DeleteRangeRequest { key: bytes(&key), ..Default::default() }),
            3 => {
                let keys = [format!("{key}/spec"), format!("{key}/status")];
                let success = keys.map(|key| RequestOp::Put(self.calls.put(&key, value_len / 2))).to_vec();
                Request::Txn(TxnRequest { success, ..TxnRequest::default() })
            }
            4 => Request::Range(list(&format!("{key}/"))),
            _ => Request::LeaseKeepAlive { id: LEASE },
        }
    }

    /// The calls of the load since a time.
    pub fn load_since(&self, since_ns: u64) -> impl Iterator<Item = &Call> {
        let first = self.calls.list.partition_point(|call| call.sent_ns < since_ns);
        self.calls.list[first..].iter().filter(|call| call.is_of_load)
    }

    /// Checks that each call of the load since a time has succeeded in time, except at these members.
    pub fn check_load(&self, since_ns: u64, excused: &[usize], within_ns: u64, because: &str) -> Outcome {
        for call in self.load_since(since_ns).filter(|call| !excused.contains(&call.member)) {
            let has_lost_lease = matches!(call.response(), Some(Response::LeaseKeepAlive { ttl: 0, .. }));
            let what = || format!("{}; {because}", call.describe(self.now_ns()));
            require!("refusal", "small-load-served", call.error().is_none() && !has_lost_lease, "{}", what());

            let is_in_time = call.is_given_up || call.took_ns(self.now_ns()) <= within_ns;
            require!(
                "timeout",
                "small-load-in-time",
                is_in_time,
                "{}, so {} are allowed",
                what(),
                ms(within_ns)
            );
        }
        Ok(())
    }
}
