//! The processes of holders: their clocks, their faults, and their connections to members.
//!
//! What a holder does follows from the step that starts it, so a recorded plan has that step instead of its requests.

mod session;

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::base::LeaseId;
use holdfast_core::{Request, Response};
use holdfast_scenarios::{Action, Holder, HolderFault, RequestOutcome, is_unknown};

use super::World;
use super::environment::Phase;
use super::event::Event;
use super::forks::history_op;
use crate::plan::{MS, SECOND};
pub use session::Ending;
use session::{Purpose, Session, Stage};

/// A holder acts once in this time.
const TURN_NS: u64 = 10 * MS;
const TIMEOUT_NS: u64 = 10 * SECOND;

/// The lease of the first holder. Steps usually choose small ids.
const FIRST_LEASE: i64 = 0xa001;

/// What a holder has done and believed, in true time.
#[derive(Clone, Debug)]
pub struct HolderRecord {
    pub holder: Holder,
    pub lease: LeaseId,
    pub key: Bytes,
    pub started_ns: u64,
    pub acquired_ns: Option<u64>,
    pub ended: Option<(u64, Ending)>,
    /// Its requests: indexes into `History::ops`, ascending.
    pub ops: Vec<usize>,
    /// When it has tried to renew its lease, whether or not it has reached a member.
    pub renewals_ns: Vec<u64>,
    /// When it has sent the writes that the fence has refused.
    pub refused_ns: Vec<u64>,
}

pub(super) struct HolderProcess {
    pub record: HolderRecord,
    pub is_isolated: bool,
    pub paused_until_ns: u64,
    suspended_until_ns: u64,
    clock_ns: u64,
    clock_rate: f64,
    wants_to_unlock: bool,
    session: Session,
    /// It uses the first one.
    endpoints: Vec<usize>,
    open: BTreeMap<u32, Sent>,
    results: Vec<(Sent, RequestOutcome)>,
}

#[derive(Clone, Copy)]
struct Sent {
    purpose: Purpose,
    member: usize,
    at_ns: u64,
}

impl HolderProcess {
    pub fn strike(&mut self, now_ns: u64, fault: HolderFault) {
        match fault {
            HolderFault::Pause { lasts_ns } => {
                self.paused_until_ns = self.paused_until_ns.max(now_ns + lasts_ns)
            }
            HolderFault::Suspend { lasts_ns } => {
                self.suspended_until_ns = self.suspended_until_ns.max(now_ns + lasts_ns);
            }
            HolderFault::Clock { rate } => self.clock_rate = rate,
            HolderFault::Isolate => self.is_isolated = true,
            HolderFault::Kill => {
                self.session.end(Ending::Killed);
                self.record_stage(now_ns);
            }
        }
    }

    /// Keeps the outcome for its next turn, if the request is its own.
    pub fn on_outcome(&mut self, request: u32, outcome: &RequestOutcome) {
        if let Some(sent) = self.open.remove(&request) {
            self.results
                .push((sent, if self.is_isolated { RequestOutcome::NoConnection } else { outcome.clone() }));
        }
    }

    /// Returns the requests that it sends.
    fn take_turn(&mut self, now_ns: u64) -> Vec<(Purpose, Request)> {
        if now_ns >= self.suspended_until_ns {
            self.clock_ns += (TURN_NS as f64 * self.clock_rate) as u64;
        }
        if now_ns < self.paused_until_ns.max(self.suspended_until_ns) {
            return Vec::new();
        }

        let requests = if self.wants_to_unlock && self.record.ended.is_none() {
            self.session.end(Ending::Unlocked);
            vec![(Purpose::Unlock, Request::LeaseRevoke { id: self.record.lease })]
        } else {
            self.session.due_requests(self.clock_ns)
        };

        for (sent, outcome) in std::mem::take(&mut self.results) {
            self.take_result(sent, &outcome);
        }
        self.record_stage(now_ns);
        requests
    }

    fn take_result(&mut self, sent: Sent, outcome: &RequestOutcome) {
        let result = if let RequestOutcome::Responded(result) = outcome { Some(result) } else { None };
        self.session.on_result(self.clock_ns, sent.purpose, result);

        let has_failed = result.is_none_or(|result| result.as_ref().is_err_and(|status| is_unknown(*status)));
        if has_failed && self.endpoints[0] == sent.member {
            self.endpoints.rotate_left(1);
        }
        if sent.purpose == Purpose::Write && matches!(result, Some(Ok(Response::Txn(txn))) if !txn.succeeded)
        {
            self.record.refused_ns.push(sent.at_ns);
        }
    }

    fn record_stage(&mut self, now_ns: u64) {
        let record = &mut self.record;
        match self.session.stage {
            Stage::Holding { .. } => record.acquired_ns = record.acquired_ns.or(Some(now_ns)),
            Stage::Ended(ending) => record.ended = record.ended.or(Some((now_ns, ending))),
            Stage::WithoutLease | Stage::WithoutKey | Stage::Waiting => {}
        }
    }
}

impl World {
    pub(super) fn holder_named(&self, name: &str) -> Option<usize> {
        self.holders.iter().position(|process| process.record.holder.name == name)
    }

    pub(super) fn start_holder(&mut self, holder: Holder) -> Result<(), String> {
        if self.holder_named(&holder.name).is_some() {
            return Err(format!("the holder `{}` has already been started", holder.name));
        }
        self.env.record_action(None, Action::Holder(holder.clone()));

        let number = self.holders.len() as u32;
        let lease = LeaseId(FIRST_LEASE + i64::from(number));
        let session = Session::new(holder.clone(), lease);

        // With the default seed, 1, it begins with its first member.
        let mut endpoints = holder.to.numbers();
        let first = self.env.plan.seed.wrapping_sub(1) % endpoints.len() as u64;
        endpoints.rotate_left(first as usize);

        self.holders.push(HolderProcess {
            endpoints,
            record: HolderRecord {
                holder,
                lease,
                key: session.key(),
                started_ns: self.env.clock.now_ns,
                acquired_ns: None,
                ended: None,
                ops: Vec::new(),
                renewals_ns: Vec::new(),
                refused_ns: Vec::new(),
            },
            is_isolated: false,
            paused_until_ns: 0,
            suspended_until_ns: 0,
            clock_ns: 0,
            clock_rate: 1.0,
            wants_to_unlock: false,
            session,
            open: BTreeMap::new(),
            results: Vec::new(),
        });
        self.env.clock.schedule_after(1, Event::HolderTurn { number });
        Ok(())
    }

    pub(super) fn unlock(&mut self, name: String) -> Result<(), String> {
        let number = self.holder_named(&name).ok_or_else(|| format!("`{name}` is not a holder"))?;
        self.holders[number].wants_to_unlock = true;
        self.env.record_action(None, Action::Unlock(name));
        Ok(())
    }

    /// Holders end with the script.
    pub(super) fn on_holder_turn(&mut self, number: u32) {
        if self.env.phase != Phase::Faults {
            return;
        }
        self.env.clock.schedule_after(TURN_NS, Event::HolderTurn { number });

        for (purpose, request) in self.holders[number as usize].take_turn(self.env.clock.now_ns) {
            self.send_for_holder(number as usize, purpose, request);
        }
    }

    fn send_for_holder(&mut self, number: usize, purpose: Purpose, request: Request) {
        let process = &self.holders[number];
        let sent = Sent { purpose, member: process.endpoints[0], at_ns: self.env.clock.now_ns };
        let credentials = self.clients.own_credentials();
        let request = if process.is_isolated {
            None
        } else {
            self.send_alone(sent.member, (request, credentials), TIMEOUT_NS)
        };

        let process = &mut self.holders[number];
        if purpose == Purpose::Renewal {
            process.record.renewals_ns.push(sent.at_ns);
        }
        match request {
            Some(request) => {
                process.open.insert(request, sent);
                process.record.ops.extend(history_op(request));
            }
            None => process.results.push((sent, RequestOutcome::NoConnection)),
        }
    }
}
