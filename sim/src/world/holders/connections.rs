//! The connections of a holder: which member it uses, and what the network does to its messages.
//!
//! Source: etcd 3.7.4 `client/v3/lease.go`. All renewals share one stream, which has no timeout. So they stay at a
//! member that is frozen or cut off, although the client has other endpoints.

use std::collections::BTreeMap;

use holdfast_scenarios::LinkFault;

use crate::plan::{MS, SECOND};
use crate::rng::Rng;

/// With pings, gRPC sends one after this much silence, and etcdctl closes the connection if it has no response in time.
const PING_AFTER_NS: u64 = 10 * SECOND;
const PING_TIMEOUT_NS: u64 = 6 * SECOND;

/// TCP sends a lost segment again after this time, and doubles it with each attempt.
const RETRANSMISSION_NS: u64 = 200 * MS;
const ATTEMPTS_MAX: u32 = 8;

/// gRPC connects again after this pause. Each failure lengthens it by the factor, and it varies by the jitter.
/// Source: grpc-go `backoff.DefaultConfig`.
const BACKOFF_NS: u64 = SECOND;
const BACKOFF_NS_MAX: u64 = 120 * SECOND;
const BACKOFF_FACTOR: f64 = 1.6;
const BACKOFF_JITTER: f64 = 0.2;

pub struct Connections {
    endpoints: Vec<usize>,
    /// The member that has the stream of renewals. `None`: it is about to be opened.
    pub stream: Option<usize>,
    /// Positions in `endpoints`: that of the stream, and that for all other requests.
    stream_position: usize,
    call_position: usize,
    /// When it has last received something from the member of the stream.
    heard_ns: u64,
    /// The members that were down at the last attempt to connect.
    backoffs: BTreeMap<usize, Backoff>,
    pub faults: Vec<ConnectionFault>,
    rng: Rng,
}

struct Backoff {
    pause_ns: u64,
    attempt_at_ns: u64,
}

#[derive(Clone)]
pub struct ConnectionFault {
    /// The number of the step that has begun it.
    pub step: usize,
    /// `None`: all, including those that are added later.
    pub members: Option<Vec<usize>>,
    pub strikes_requests: bool,
    pub strikes_responses: bool,
    pub fault: LinkFault,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Request,
    Response,
}

/// What a member looks like from outside.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Responsive,
    /// It is frozen or out of reach. Its connections stay open.
    Silent,
    Down,
}

impl Connections {
    pub fn new(endpoints: Vec<usize>, rng: Rng) -> Connections {
        Connections {
            endpoints,
            stream: None,
            stream_position: 0,
            call_position: 0,
            heard_ns: 0,
            backoffs: BTreeMap::new(),
            faults: Vec::new(),
            rng,
        }
    }

    /// Those of the next process on the same machine.
    pub fn reopened(&self) -> Connections {
        Connections {
            faults: self.faults.clone(),
            ..Connections::new(self.endpoints.clone(), self.rng.clone())
        }
    }

    fn faults_of(&self, m: usize, direction: Direction) -> impl Iterator<Item = LinkFault> {
        let strikes = move |it: &&ConnectionFault| {
            let has_direction =
                if direction == Direction::Request { it.strikes_requests } else { it.strikes_responses };
            has_direction && it.members.as_ref().is_none_or(|members| members.contains(&m))
        };
        self.faults.iter().filter(strikes).map(|it| it.fault)
    }

    fn is_cut_from(&self, m: usize) -> bool {
        let mut both = self.faults_of(m, Direction::Request).chain(self.faults_of(m, Direction::Response));
        both.any(|fault| fault == LinkFault::CUT)
    }

    /// The additional time that a message takes. `None`: it never arrives.
    pub fn passage_ns(&mut self, m: usize, direction: Direction) -> Option<u64> {
        let mut passage_ns = 0;
        for fault in self.faults_of(m, direction).collect::<Vec<_>>() {
            passage_ns += match fault {
                LinkFault::Delay(adds_ns) => adds_ns,
                LinkFault::Loss(share) => {
                    let losses = (0..ATTEMPTS_MAX).find(|_| !self.rng.chance(share))?;
                    RETRANSMISSION_NS * (2_u64.pow(losses) - 1)
                }
            };
        }
        Some(passage_ns)
    }

    /// Tries to connect to the members that were down, less and less often.
    pub fn reconnect(&mut self, now_ns: u64, presence: &dyn Fn(usize) -> Presence) {
        for &m in &self.endpoints {
            let last = self.backoffs.get(&m);
            if last.is_some_and(|last| now_ns < last.attempt_at_ns) {
                continue;
            }
            if presence(m) != Presence::Down {
                self.backoffs.remove(&m);
                continue;
            }

            let pause_ns = last.map_or(BACKOFF_NS, |last| (last.pause_ns as f64 * BACKOFF_FACTOR) as u64);
            let pause_ns = pause_ns.min(BACKOFF_NS_MAX);
            let jitter = 1.0 + BACKOFF_JITTER * (2.0 * self.rng.unit() - 1.0);
            self.backoffs
                .insert(m, Backoff { pause_ns, attempt_at_ns: now_ns + (pause_ns as f64 * jitter) as u64 });
        }
    }

    /// Notices that the member of the stream is gone.
    pub fn watch_stream(&mut self, now_ns: u64, pings: bool, presence: &dyn Fn(usize) -> Presence) {
        let Some(m) = self.stream else { return };
        let silence_ns = now_ns - self.heard_ns;
        let presence = if self.is_cut_from(m) { Presence::Silent } else { presence(m) };

        match presence {
            Presence::Down => self.end_stream(),
            Presence::Silent if pings && silence_ns >= PING_AFTER_NS + PING_TIMEOUT_NS => self.end_stream(),
            Presence::Responsive if silence_ns >= PING_AFTER_NS => self.heard_ns = now_ns,
            Presence::Silent | Presence::Responsive => {}
        }
    }

    /// The member for a renewal. A new stream needs a connection that works.
    pub fn renewal_member(&mut self, now_ns: u64, presence: &dyn Fn(usize) -> Presence) -> Option<usize> {
        if self.stream.is_none() {
            let count = self.endpoints.len();
            let works = |m: usize| {
                presence(m) == Presence::Responsive && !self.is_cut_from(m) && !self.backoffs.contains_key(&m)
            };
            let mut positions = (0..count).map(|offset| (self.stream_position + offset) % count);

            self.stream_position = positions.find(|position| works(self.endpoints[*position]))?;
            self.stream = Some(self.endpoints[self.stream_position]);
            self.heard_ns = now_ns;
        }
        self.stream
    }

    pub fn end_stream(&mut self) {
        self.stream = None;
        self.stream_position = (self.stream_position + 1) % self.endpoints.len();
    }

    pub fn call_member(&self) -> usize {
        self.endpoints[self.call_position]
    }

    pub fn on_response(&mut self, now_ns: u64, m: usize) {
        if self.stream == Some(m) {
            self.heard_ns = now_ns;
        }
    }

    pub fn on_failed_call(&mut self, m: usize) {
        if self.call_member() == m {
            self.call_position = (self.call_position + 1) % self.endpoints.len();
        }
    }
}
