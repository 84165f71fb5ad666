//! A client that takes a lock and works under it, with the timers of a session of etcd's Go client.
//!
//! Source: etcd 3.7.4 `client/v3/lease.go` and `client/v3/concurrency/mutex.go`. While it waits for the lock, this
//! client reads the keys repeatedly instead of watching them.

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::LeaseId;
use holdfast_core::request::{
    Compare, CompareResult, CompareTarget, CompareUnion, LeaseGrantRequest, PutRequest, RangeRequest,
    Request, RequestOp, Response, TxnRequest,
};
use holdfast_scenarios::HolderStep;

use crate::plan::{MS, SECOND};

/// How often the client looks whether a renewal is due, and whether its TTL has passed.
const RENEWAL_CHECK_NS: u64 = 500 * MS;
const DEADLINE_CHECK_NS: u64 = SECOND;
/// The time that the first renewal may take, whatever the TTL. A client with a `DialTimeout` has that plus a second.
const FIRST_DEADLINE_NS: u64 = 5 * SECOND;
const RENEWALS_PER_TTL: u64 = 3;
/// The pause before another attempt to get the lock.
const RETRY_NS: u64 = 100 * MS;

/// All times are those of the client's own clock.
pub struct Session {
    pub holder: HolderStep,
    pub lease: LeaseId,
    pub stage: Stage,
    /// When it takes the next step towards the lock. `None`: it waits for the result of one.
    attempt_at_ns: Option<u64>,
    renew_at_ns: u64,
    deadline_ns: u64,
    renewal_check: Timer,
    deadline_check: Timer,
    work: Timer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    WithoutLease,
    WithoutKey,
    Waiting,
    /// `token`: the revision at which its key was created.
    Holding {
        token: i64,
    },
    Ended(Ending),
}

/// Why a client no longer holds its lock, or waits for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Unlocked,
    Killed,
    NoFirstRenewal,
    NoRenewal,
    LeaseGone,
    KeyGone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Attempt,
    Renewal,
    Write,
    Unlock,
}

#[derive(Default)]
struct Timer {
    due_ns: u64,
}

impl Session {
    pub fn new(holder: HolderStep, lease: LeaseId) -> Session {
        Session {
            holder,
            lease,
            stage: Stage::WithoutLease,
            attempt_at_ns: Some(0),
            renew_at_ns: 0,
            deadline_ns: u64::MAX,
            renewal_check: Timer::default(),
            deadline_check: Timer::default(),
            work: Timer::default(),
        }
    }

    pub fn end(&mut self, ending: Ending) {
        if !matches!(self.stage, Stage::Ended(_)) {
            self.stage = Stage::Ended(ending);
        }
    }

    /// Runs the timers. A write that is due comes first, as if a pause had begun just after the program's own check.
    pub fn due_requests(&mut self, now_ns: u64) -> Vec<(Purpose, Request)> {
        let mut requests = Vec::new();
        if let Stage::Holding { token } = self.stage
            && self.work.fires(now_ns, self.holder.writes_ns)
        {
            requests.push((Purpose::Write, self.write(token)));
        }

        if self.deadline_check.fires(now_ns, DEADLINE_CHECK_NS) && self.deadline_ns < now_ns {
            let has_renewed = self.renew_at_ns > 0;
            self.end(if has_renewed { Ending::NoRenewal } else { Ending::NoFirstRenewal });
        }
        let has_lease = !matches!(self.stage, Stage::WithoutLease | Stage::Ended(_));
        if has_lease && self.renewal_check.fires(now_ns, RENEWAL_CHECK_NS) && self.renew_at_ns < now_ns {
            requests.push((Purpose::Renewal, Request::LeaseKeepAlive { id: self.lease }));
        }

        if self.attempt_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            requests.extend(self.attempt().map(|request| (Purpose::Attempt, request)));
        }
        requests
    }

    /// `result`: `None` if there is no response.
    pub fn on_result(&mut self, now_ns: u64, purpose: Purpose, result: Option<&Result<Response, Status>>) {
        match (purpose, result) {
            (Purpose::Attempt, _) => {
                let before = self.stage;
                self.stage = result.map_or(before, |result| self.stage_after(result));
                self.attempt_at_ns = Some(if self.stage == before { now_ns + RETRY_NS } else { now_ns });
                if before == Stage::WithoutLease && self.stage != before {
                    self.deadline_ns = now_ns + FIRST_DEADLINE_NS;
                }
            }
            (_, Some(Ok(Response::LeaseKeepAlive { ttl: ..=0, .. }))) => self.end(Ending::LeaseGone),
            (_, Some(Ok(Response::LeaseKeepAlive { ttl, .. }))) => {
                let ttl_ns = ttl.unsigned_abs() * SECOND;
                self.renew_at_ns = now_ns + ttl_ns / RENEWALS_PER_TTL;
                self.deadline_ns = now_ns + ttl_ns;
            }
            (_, Some(Ok(Response::Txn(txn)))) if !txn.succeeded => self.end(Ending::KeyGone),
            _ => {}
        }
    }

    fn attempt(&self) -> Option<Request> {
        let HolderStep { name, lock, ttl_s, is_election, .. } = &self.holder;
        Some(match self.stage {
            Stage::WithoutLease => {
                Request::LeaseGrant(LeaseGrantRequest { id: self.lease, ttl: ttl_s.cast_signed() })
            }
            Stage::WithoutKey => {
                let value = if *is_election { name.clone().into() } else { Bytes::new() };
                self.if_created_at(
                    0,
                    PutRequest { key: self.key(), value, lease: self.lease, ..PutRequest::default() },
                )
            }
            Stage::Waiting => Request::Range(RangeRequest {
                key: format!("{lock}/").into(),
                range_end: format!("{lock}0").into(),
                ..RangeRequest::default()
            }),
            Stage::Holding { .. } | Stage::Ended(_) => return None,
        })
    }

    fn stage_after(&self, result: &Result<Response, Status>) -> Stage {
        match (self.stage, result) {
            (Stage::WithoutLease, Ok(_) | Err(Status::LeaseExist)) => Stage::WithoutKey,
            (Stage::WithoutKey, Ok(_)) => Stage::Waiting,
            (Stage::WithoutKey, Err(Status::LeaseNotFound)) => Stage::Ended(Ending::LeaseGone),
            (Stage::Waiting, Ok(Response::Range(queue))) => {
                match queue.kvs.iter().find(|kv| *kv.key == *self.key()) {
                    Some(own) if queue.kvs.iter().any(|kv| kv.create_revision < own.create_revision) => {
                        Stage::Waiting
                    }
                    Some(own) => Stage::Holding { token: own.create_revision },
                    None => Stage::Ended(Ending::KeyGone),
                }
            }
            (stage, _) => stage,
        }
    }

    fn write(&self, token: i64) -> Request {
        let put = self.holder.write();
        if self.holder.is_fenced { self.if_created_at(token, put) } else { Request::Put(put) }
    }

    /// A put on the condition that the client's key was created at this revision. 0: it does not exist.
    fn if_created_at(&self, revision: i64, put: PutRequest) -> Request {
        let compare = Compare {
            result: CompareResult::Equal,
            target: CompareTarget::Create,
            key: self.key(),
            range_end: Bytes::new(),
            union: CompareUnion::Create(revision),
        };
        Request::Txn(TxnRequest {
            compare: vec![compare],
            success: vec![RequestOp::Put(put)],
            failure: Vec::new(),
        })
    }

    pub fn key(&self) -> Bytes {
        format!("{}/{:x}", self.holder.lock, self.lease.0).into()
    }
}

impl Ending {
    /// Whether the client's own timer has ended the session, whatever has become of the lease.
    pub fn is_timeout(self) -> bool {
        matches!(self, Ending::NoFirstRenewal | Ending::NoRenewal)
    }

    /// The rest of a sentence that begins with the client's name.
    pub fn text(self) -> &'static str {
        match self {
            Ending::Unlocked => "unlocks",
            Ending::Killed => "has ended",
            Ending::NoFirstRenewal => {
                "gives up, since the first renewal must succeed within 5 s, whatever the TTL"
            }
            Ending::NoRenewal => "gives up, since no renewal has succeeded in time",
            Ending::LeaseGone => "learns that the lease is gone, and gives up",
            Ending::KeyGone => "learns that the key is gone, and gives up",
        }
    }
}

impl Timer {
    fn fires(&mut self, now_ns: u64, period_ns: u64) -> bool {
        let is_due = self.due_ns <= now_ns;
        if is_due {
            self.due_ns = now_ns.saturating_add(period_ns);
        }
        is_due
    }
}
