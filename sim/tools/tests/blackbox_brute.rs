//! Compares the checks with each other: on small histories, both correct and corrupted ones, the log-directed checks,
//! the black-box checker and the brute-force search must agree.

mod search;

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::{LeaseId, MemberId, WaiterId, WatchId};
use holdfast_core::boundary::{StreamOp, WatchCreate, WatchEvent, WatchResponse};
use holdfast_core::internal::command::RequestId;
use holdfast_core::internal::raft::Payload;
use holdfast_core::request::{
    CompactRequest, Compare, CompareResult, CompareTarget, CompareUnion, DeleteRangeRequest,
    LeaseGrantRequest, PutRequest, RangeRequest, Request, RequestOp, Response, TxnRequest,
};
use holdfast_report::Group::Ring1;
use holdfast_sim::blackbox::history::ClientHistory;
use holdfast_sim::blackbox::{self, Judgement};
use holdfast_sim::checks;
use holdfast_sim::checks::history::matching::goes_through_log;
use holdfast_sim::history::{
    History, LogEntry, Moment, Op, ProcessRun, RecordedResponse, RunBounds, Stream, StreamMessage,
};
use holdfast_sim::oracle::model::{Model, ModelCommand};
use holdfast_sim::rng::{Rng, derive};
use search::is_explained;

/// Number of correct histories. Each is also corrupted in every way.
const HISTORIES: u64 = 3000;

const CALLS: (u64, u64) = (4, 9);
const SECOND_NS: u64 = 1_000_000_000;
/// Distance between two moments, so that others fit between them.
const STRIDE: u64 = 16;

/// A database without faults, and its clients.
struct TinyDatabase {
    rng: Rng,
    history: History,
    model: Model,
    now: Moment,
    /// Requests in flight: their index, and the response if they have taken effect.
    in_flight: Vec<(usize, Option<Result<Response, Status>>)>,
    /// For each lease, when it was granted and when it may end.
    leases: BTreeMap<LeaseId, (u64, u64)>,
    written: u64,
    watched: i64,
}

impl TinyDatabase {
    fn new(seed: u64) -> TinyDatabase {
        let bounds = RunBounds {
            ttl_min_s: 2,
            txn_ops_max: 128,
            expiry_slack_ns: 1 << 60,
            election_ns: SECOND_NS,
            progress_ns: u64::MAX / 4,
            token_ttl_ns: u64::MAX / 4,
            strict_reconfig: true,
            learners_max: 1,
            ..RunBounds::default()
        };
        let runs = vec![ProcessRun { member: 0, from: Moment::default(), until: None }];
        let history = History { runs, ..History::new(bounds) };
        TinyDatabase {
            rng: Rng::new(seed),
            history,
            model: Model::default(),
            now: Moment::default(),
            in_flight: Vec::new(),
            leases: BTreeMap::new(),
            written: 0,
            watched: 0,
        }
    }

    fn moment(&mut self) -> Moment {
        self.now.seq += STRIDE;
        self.now.at_ns += self.rng.between(1, SECOND_NS);
        self.now
    }

    fn run(mut self) -> History {
        let calls = self.rng.between(CALLS.0, CALLS.1) as usize;
        if self.rng.chance(0.7) {
            self.open_stream();
        }
        while self.history.ops.len() < calls || !self.in_flight.is_empty() {
            match self.rng.weighted(&[4, 5, 4, 2, 2]) {
                0 if self.history.ops.len() < calls && self.in_flight.len() < 3 => self.call(),
                1 => self.take_effect(),
                2 => self.respond(),
                3 => self.expire(),
                4 => self.deliver(),
                _ => {}
            }
        }
        self.deliver();
        self.history.end = self.moment();
        self.history.recovery_since = self.history.end;
        self.history
    }

    fn call(&mut self) {
        let request = self.request();
        let call = self.moment();
        self.in_flight.push((self.history.ops.len(), None));
        self.history.ops.push(Op {
            waiter: WaiterId(self.history.ops.len() as u64),
            client: 0,
            member: 0,
            run: 0,
            credentials: Default::default(),
            request,
            call,
            arrived: None,
            response: None,
        });
    }

    fn request(&mut self) -> Request {
        let key = Bytes::from_static(if self.rng.chance(0.5) { b"a" } else { b"b" });
        let lease = *self.rng.pick(&[LeaseId(1), LeaseId(2)]);
        self.written += 1;
        let value = Bytes::from(format!("v{}", self.written));
        let attach = if self.rng.chance(0.5) { lease } else { LeaseId(0) };
        let put =
            PutRequest { key: key.clone(), value, lease: attach, prev_kv: true, ..PutRequest::default() };
        let range = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let all = RangeRequest {
            key: Bytes::from_static(b"a"),
            range_end: Bytes::from_static(b"\0"),
            ..RangeRequest::default()
        };
        let revision = self.model.now().revision();
        match self.rng.weighted(&[8, 3, 3, 5, 2, 2, 3, 1, 2, 1]) {
            0 => Request::Put(put),
            1 => Request::DeleteRange(DeleteRangeRequest {
                key,
                range_end: Bytes::new(),
                prev_kv: self.rng.chance(0.5),
            }),
            2 => Request::Txn(TxnRequest {
                compare: vec![Compare {
                    result: CompareResult::Less,
                    target: CompareTarget::Mod,
                    key,
                    range_end: Bytes::new(),
                    union: CompareUnion::Mod(self.rng.between(1, revision as u64 + 1) as i64),
                }],
                success: vec![RequestOp::Put(put)],
                failure: vec![RequestOp::Range(range)],
            }),
            3 => Request::Range(all),
            4 => Request::Range(RangeRequest { serializable: true, ..all }),
            5 => Request::Compact(CompactRequest {
                revision: self.rng.between(1, revision as u64 + 1) as i64,
                physical: false,
            }),
            6 => Request::LeaseGrant(LeaseGrantRequest { id: lease, ttl: 2 }),
            7 => Request::LeaseRevoke { id: lease },
            8 => Request::LeaseKeepAlive { id: lease },
            _ => Request::Range(RangeRequest {
                revision: self.rng.between(1, revision as u64 + 1) as i64,
                ..all
            }),
        }
    }

    fn take_effect(&mut self) {
        let waiting: Vec<usize> =
            (0..self.in_flight.len()).filter(|f| self.in_flight[*f].1.is_none()).collect();
        if waiting.is_empty() {
            return;
        }
        let in_flight = *self.rng.pick(&waiting);
        let op = self.in_flight[in_flight].0;
        let at = self.moment();
        self.history.ops[op].arrived = Some(at);
        let request = self.history.ops[op].request.clone();
        let result = match &request {
            request if goes_through_log(request) => {
                self.history.proposals.insert((0, self.history.log.len() as u64 + 1), op);
                self.write(request, at)
            }
            Request::Range(range) => self.model.now().range(range).result,
            Request::LeaseKeepAlive { id } => {
                let now = self.model.now();
                let ttl = now.lease(*id).unwrap_or(0);
                if let Some((_, until_ns)) = self.leases.get_mut(id).filter(|_| ttl > 0) {
                    *until_ns = at.at_ns + ttl as u64 * SECOND_NS;
                }
                Ok(Response::LeaseKeepAlive { header: now.header(), id: *id, ttl })
            }
            other => unreachable!("{other:?} is never requested"),
        };
        self.in_flight[in_flight].1 = Some(result);
    }

    fn write(&mut self, request: &Request, at: Moment) -> Result<Response, Status> {
        let expected =
            self.commit_entry(ModelCommand::Request(request.clone()), at).expect("a request has a response");
        let granted = self.history.log.len() as u64;
        if let Ok(Response::LeaseGrant { id, ttl, .. }) = &expected {
            self.leases.insert(*id, (granted, at.at_ns + *ttl as u64 * SECOND_NS));
        }
        expected
    }

    fn commit_entry(&mut self, command: ModelCommand, seen: Moment) -> Option<Result<Response, Status>> {
        let counter = self.history.log.len() as u64 + 1;
        let id = Some(RequestId { member: MemberId(1), epoch: 1, counter });
        let expected = self.model.apply(1, &command);
        self.history.log.push(LogEntry {
            term: 1,
            id,
            command,
            by: Default::default(),
            payload: Payload::Empty,
            run: 0,
            seen,
            committed_in: 1,
            led_ns: None,
        });
        expected.map(|expected| expected.result)
    }

    fn respond(&mut self) {
        let done: Vec<usize> = (0..self.in_flight.len()).filter(|f| self.in_flight[*f].1.is_some()).collect();
        if done.is_empty() {
            // Some requests never take effect and never return.
            if !self.in_flight.is_empty() && self.rng.chance(0.05) {
                self.in_flight.remove(0);
            }
            return;
        }
        let (op, result) = self.in_flight.remove(*self.rng.pick(&done));
        if self.rng.chance(0.2) {
            return;
        }
        let at = self.moment();
        let applied = self.history.log.len() as u64;
        let committed = self.history.log.len() as u64;
        let result = result.expect("chosen for having taken effect");
        self.history.ops[op].response = Some(RecordedResponse { at, result, applied, committed });
    }

    fn expire(&mut self) {
        let ended = self.leases.iter().find(|(id, _)| self.model.now().lease(**id).is_some());
        let Some((id, (granted, until_ns))) = ended.map(|(id, lease)| (*id, *lease)) else { return };
        self.now.at_ns = self.now.at_ns.max(until_ns);
        let at = self.moment();
        self.commit_entry(ModelCommand::Expire { id, granted, term: 1 }, at);
    }

    fn open_stream(&mut self) {
        let create = WatchCreate {
            key: Bytes::from_static(b"a"),
            range_end: Bytes::from_static(b"\0"),
            prev_kv: true,
            ..WatchCreate::default()
        };
        let at = self.moment();
        let message = vec![(at, StreamMessage::Op(StreamOp::Create(create)))];
        self.history.streams.push(Stream { member: 0, run: 0, messages: message, stays_open: false });
        self.deliver_response(WatchResponse { created: true, ..self.response(Vec::new()) });
        self.watched = self.model.now().revision();
    }

    fn response(&self, events: Vec<WatchEvent>) -> WatchResponse {
        WatchResponse {
            revision: self.model.now().revision(),
            raft_term: u64::from(self.model.now().revision() > 1),
            watch_id: WatchId(0),
            created: false,
            canceled: false,
            compact_revision: 0,
            cancel_reason: "",
            fragment: false,
            events: Arc::new(events),
        }
    }

    fn deliver_response(&mut self, response: WatchResponse) {
        let at = self.moment();
        let applied = self.history.log.len() as u64;
        self.history.streams[0].messages.push((at, StreamMessage::Delivered(response, applied)));
    }

    fn deliver(&mut self) {
        let now = self.model.now().revision();
        if self.history.streams.is_empty() || self.watched == now {
            return;
        }
        let mut events = Vec::new();
        for revision in self.watched + 1..=now {
            for change in self.model.store.changes(revision) {
                let prev_kv = self.model.store.get(&change.kv.key, revision - 1).cloned();
                events.push(WatchEvent { kind: change.kind, kv: change.kv.clone(), prev_kv });
            }
        }
        self.watched = now;
        self.deliver_response(self.response(events));
    }
}

type Corruption = fn(&mut History, &mut Rng) -> bool;

/// Changes to correct histories. Some of them leave a history correct.
const CORRUPTIONS: [(&str, Corruption); 10] = [
    ("swap_two_revisions", swap_two_revisions),
    ("drop_an_event", |history, rng| change_events(history, rng, |events, at| drop(events.remove(at)))),
    ("repeat_an_event", |history, rng| {
        change_events(history, rng, |events, at| events.insert(at, events[at].clone()))
    }),
    ("change_an_event", |history, rng| change_events(history, rng, |events, at| events[at].kv.version += 1)),
    ("shift_a_call", shift_a_call),
    ("shift_a_response", shift_a_response),
    ("change_a_value", change_a_value),
    ("response_from_the_future", response_from_the_future),
    ("lose_an_acknowledged_write", lose_an_acknowledged_write),
    ("end_a_lease_early", end_a_lease_early),
];

fn pick_op(history: &History, rng: &mut Rng, test: impl Fn(&Op, &RecordedResponse) -> bool) -> Option<usize> {
    let is_match = |o: &usize| history.ops[*o].response.as_ref().is_some_and(|a| test(&history.ops[*o], a));
    let found: Vec<usize> = (0..history.ops.len()).filter(is_match).collect();
    (!found.is_empty()).then(|| *rng.pick(&found))
}

fn response(history: &mut History, op: usize) -> &mut Response {
    let response = history.ops[op].response.as_mut().expect("chosen for its response");
    response.result.as_mut().expect("chosen for its response")
}

fn swap_two_revisions(history: &mut History, rng: &mut Rng) -> bool {
    let is_put = |_: &Op, response: &RecordedResponse| matches!(response.result, Ok(Response::Put(_)));
    let (Some(first), Some(second)) = (pick_op(history, rng, is_put), pick_op(history, rng, is_put)) else {
        return false;
    };
    let revisions =
        [first, second].map(|op| response(history, op).header_mut().expect("a put has one").revision);
    for (op, revision) in [first, second].into_iter().zip(revisions.into_iter().rev()) {
        response(history, op).header_mut().expect("a put has one").revision = revision;
    }
    first != second
}

fn change_events(history: &mut History, rng: &mut Rng, change: impl Fn(&mut Vec<WatchEvent>, usize)) -> bool {
    let mut deliveries: Vec<&mut WatchResponse> = history
        .streams
        .iter_mut()
        .flat_map(|stream| &mut stream.messages)
        .filter_map(|(_, message)| match message {
            StreamMessage::Delivered(response, _) if !response.events.is_empty() => Some(response),
            _ => None,
        })
        .collect();
    if deliveries.is_empty() {
        return false;
    }
    let chosen = rng.below(deliveries.len() as u64) as usize;
    let mut events = deliveries[chosen].events.to_vec();
    let at = rng.below(events.len() as u64) as usize;
    change(&mut events, at);
    deliveries[chosen].events = Arc::new(events);
    true
}

/// A random moment between two others, with a time that fits its position.
fn between(history: &History, from: Moment, to: Moment, rng: &mut Rng) -> Moment {
    let seq = rng.between(from.seq + 1, to.seq.max(from.seq + 1)) | 1;
    let mut known: Vec<Moment> = history.log.iter().map(|entry| entry.seen).collect();
    known.extend(
        history.ops.iter().flat_map(|op| [Some(op.call), op.response.as_ref().map(|a| a.at)]).flatten(),
    );
    let at_ns = known.iter().filter(|moment| moment.seq < seq).map(|moment| moment.at_ns).max();
    Moment { seq, at_ns: at_ns.unwrap_or(0), turn: 0 }
}

/// Sends a request later, possibly after a response that came before it.
fn shift_a_call(history: &mut History, rng: &mut Rng) -> bool {
    let Some(op) = pick_op(history, rng, |_, _| true) else { return false };
    let to = history.ops[op].response.as_ref().expect("chosen for its response").at;
    let call = between(history, history.ops[op].call, to, rng);
    if call.seq >= to.seq {
        return false;
    }
    history.ops[op].call = call;
    history.ops[op].arrived = history.ops[op].arrived.max(Some(call));
    true
}

/// Moves a response earlier, possibly before what it shows.
fn shift_a_response(history: &mut History, rng: &mut Rng) -> bool {
    let Some(op) = pick_op(history, rng, |_, _| true) else { return false };
    let from = history.ops[op].call;
    let at = history.ops[op].response.as_ref().expect("chosen for its response").at;
    let shifted = between(history, from, at, rng);
    if shifted.seq >= at.seq {
        return false;
    }
    let applied = history.log.iter().filter(|entry| entry.seen.seq < shifted.seq).count() as u64;
    let response = history.ops[op].response.as_mut().expect("chosen for its response");
    (response.at, response.applied, response.committed) = (shifted, applied, applied);
    true
}

fn change_a_value(history: &mut History, rng: &mut Rng) -> bool {
    let has_keys = |_: &Op, a: &RecordedResponse| match &a.result {
        Ok(Response::Range(range)) => !range.kvs.is_empty(),
        _ => false,
    };
    let Some(op) = pick_op(history, rng, has_keys) else { return false };
    let Response::Range(range) = response(history, op) else { unreachable!("chosen as a range") };
    range.kvs[0].value = Bytes::from_static(b"never");
    true
}

fn response_from_the_future(history: &mut History, rng: &mut Rng) -> bool {
    let has_revision = |_: &Op, response: &RecordedResponse| response.revision().is_some();
    let Some(op) = pick_op(history, rng, has_revision) else { return false };
    let by = rng.between(1, 2) as i64;
    response(history, op).header_mut().expect("chosen for its revision").revision += by;
    true
}

/// Removes the effect of the last write from a read of all keys.
fn lose_an_acknowledged_write(history: &mut History, rng: &mut Rng) -> bool {
    let is_all = |op: &Op, a: &RecordedResponse| {
        matches!((&op.request, &a.result), (Request::Range(range), Ok(Response::Range(got)))
            if range.revision == 0 && got.header.revision > 1)
    };
    let Some(op) = pick_op(history, rng, is_all) else { return false };
    let applied_log = checks::history::AppliedLog::of(history);
    let Request::Range(request) = history.ops[op].request.clone() else { unreachable!("chosen as a range") };
    let revision =
        history.ops[op].response.as_ref().and_then(RecordedResponse::revision).expect("a range has one");
    let Some((position, _)) = applied_log.model.positions_of(revision - 1) else { return false };
    let old = applied_log.model.at(position).range(&request).result;
    history.ops[op].response.as_mut().expect("chosen for its response").result = old;
    true
}

/// Moves the end of a lease, and everything after it, to six seconds earlier.
fn end_a_lease_early(history: &mut History, _: &mut Rng) -> bool {
    let ends = |entry: &&LogEntry| matches!(entry.command, ModelCommand::Expire { .. });
    let Some(seen) = history.log.iter().find(ends).map(|entry| entry.seen) else { return false };
    let earlier = |moment: &mut Moment| {
        if moment.seq >= seen.seq {
            moment.at_ns = moment.at_ns.saturating_sub(6 * SECOND_NS);
        }
    };
    history.log.iter_mut().for_each(|entry| earlier(&mut entry.seen));
    for op in &mut history.ops {
        earlier(&mut op.call);
        op.arrived.as_mut().into_iter().for_each(earlier);
        op.response.iter_mut().for_each(|response| earlier(&mut response.at));
    }
    history.streams.iter_mut().flat_map(|stream| &mut stream.messages).for_each(|(at, _)| earlier(at));
    true
}

/// The results of the three checks, which must agree: whether brute force finds an order, and whether the log-directed
/// checks accept the history.
fn run_checks(name: &str, n: u64, history: &History) -> (bool, bool) {
    let clients = ClientHistory::from(history);
    let brute = is_explained(&clients);
    let verdict = blackbox::check(&clients);
    let is_ok = match &verdict {
        Judgement::Ok => true,
        Judgement::Violation(_) => false,
        Judgement::Undecided { why } => panic!("history {n} {name}: {why}"),
    };
    assert_eq!(is_ok, brute, "history {n} {name}: {verdict:?}\n{clients:?}");
    (brute, checks::history::check(history).is_ok())
}

#[test]
fn brute_force_black_box_and_log_agree() {
    let mut table: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    let base = holdfast_sim::seeds::base();
    for n in 0..Ring1.sample_or_full(HISTORIES / 10, HISTORIES) {
        let valid = TinyDatabase::new(derive(base, n)).run();
        assert_eq!(checks::history::check(&valid).map(|_| ()), Ok(()), "history {n}");
        assert_eq!(run_checks("as it is", n, &valid), (true, true), "history {n}");
        for (name, corrupt) in CORRUPTIONS {
            let mut corrupted = valid.clone();
            if !corrupt(&mut corrupted, &mut Rng::new(n)) {
                continue;
            }
            let (is_legal, log_checks_accept) = run_checks(name, n, &corrupted);
            assert!(
                is_legal || !log_checks_accept,
                "history {n} {name}: the log-directed checks accept it\n{corrupted:?}"
            );
            let (tried, illegal) = table.entry(name).or_default();
            *tried += 1;
            *illegal += u64::from(!is_legal);
        }
    }
    let lines = table.iter().map(|(name, (tried, illegal))| format!("  {name} {tried} {illegal}\n"));
    let text = format!("corruption, histories, found illegal by all three\n{}", lines.collect::<String>());
    std::io::stdout().write_all(text.as_bytes()).expect("standard output is open");
    // Some corruptions make only one history in a hundred invalid, so a sample may have none.
    let illegal_min = Ring1.sample_or_full(0, 11);
    for (name, _) in CORRUPTIONS {
        assert!(
            table.get(name).is_some_and(|(_, illegal)| *illegal >= illegal_min),
            "{name} made too few invalid histories: {table:?}"
        );
    }
}
