//! What the checks follow from turn to turn: waiting requests, deadlines of leases, and what is left over.

use holdfast_core::Status;
use holdfast_core::base::{Instant, LeaseId, WaiterId};
use holdfast_core::boundary::{Effect, Effects, Input, StreamOp};
use holdfast_core::request::{Credentials, LeaseGrantRequest, RangeRequest, Request, Response};
use holdfast_sim::checks::cluster::leftovers::LEFTOVER_NS_MAX;
use holdfast_sim::checks::cluster::liveness::check_first_election;
use holdfast_sim::plan::SECOND;
use holdfast_sim::world::World;

use super::{WorldExample, leader, refused, valid};

pub fn examples() -> Vec<WorldExample> {
    [leftovers(), timeouts(), deadlines(), wake_ups()].concat()
}

const LEASE: LeaseId = LeaseId(7777);

fn effects(list: Vec<Effect>) -> Effects {
    Effects { list, wake_at: None }
}

fn clock(w: &World, m: usize) -> Instant {
    w.machines[m].process.as_ref().expect("it is running").clock.at(w.env.clock.now_ns)
}

/// The random clients send no further requests.
fn silence_clients(w: &mut World) {
    w.env.plan.clients.ops_max = u64::MAX;
    w.env.plan.clients.think_ns = (1000 * SECOND, 1000 * SECOND);
}

fn run_for(w: &mut World, ns: u64) {
    let end_ns = w.env.clock.now_ns + ns;
    w.process_events_until(|w| w.env.clock.now_ns >= end_ns);
}

/// The checks see a request arrive that the node never receives. It replaces the first one of the history.
fn arrive(w: &mut World, m: usize, request: Request) {
    let call = w.env.moment();
    let op = &mut w.env.history.ops[0];
    op.member = m;
    op.call = call;
    op.request = request.clone();
    let input = Input::client(WaiterId(0), Credentials::None, request);
    w.checks.follow_inputs(&w.env, &w.machines, m, &[input]);
}

/// Lists the holdings, and examines them again when the time for them is over.
fn wait_in_vain(w: &mut World) {
    w.checks.is_nothing_left(&mut w.env, &w.machines);
    w.env.clock.now_ns += LEFTOVER_NS_MAX + 1;
    w.checks.is_nothing_left(&mut w.env, &w.machines);
}

fn leave(w: &mut World) {
    silence_clients(w);
    run_for(w, 3 * SECOND);
    w.clients.close_served_streams(&mut w.env, &mut w.machines);
    let is_idle = |w: &World, m: usize| {
        let process = w.machines[m].process.as_ref().expect("it is running");
        process.node.holdings(clock(w, m)).0.is_empty()
    };
    w.process_events_until(|w| (0..3).all(|m| is_idle(w, m)));
}

fn leftovers() -> Vec<WorldExample> {
    vec![
        valid("the clients have gone", |w| {
            leave(w);
            wait_in_vain(w);
        }),
        refused("leftover", "a member keeps a stream", |w| {
            leave(w);
            w.clients.open_stream(
                &mut w.env,
                &mut w.machines,
                0,
                0,
                (Credentials::None, StreamOp::Progress),
                true,
            );
            w.process_events_until(|w| {
                w.machines[0].process.as_ref().is_some_and(|it| it.node.watch_counts().0 > 0)
            });
            wait_in_vain(w);
        }),
        refused("leftover", "a member forgets a request", |w| {
            leave(w);
            arrive(w, 0, Request::Status);
            wait_in_vain(w);
        }),
    ]
}

/// A read times out on the leader after this time.
fn time_out(w: &mut World, after_ns: u64, has_faults: bool) {
    silence_clients(w);
    w.env.is_good = !has_faults;
    let m = leader(w);
    arrive(w, m, Request::Range(RangeRequest::default()));
    run_for(w, after_ns);

    let effects = effects(vec![Effect::Reply {
        waiter: WaiterId(0),
        result: Err(Status::Timeout),
        is_held: false,
        full_group: None,
    }]);
    let turn = w.checks.turn(&w.env, &w.machines, m, &effects);
    w.checks.check_reply_times(&mut w.env, &turn);
}

fn elect_again(w: &mut World, has_faults: bool) {
    w.env.is_good = !has_faults;
    check_first_election(&mut w.env, 0, 9);
}

fn timeouts() -> Vec<WorldExample> {
    vec![
        valid("a read times out during faults", |w| time_out(w, 8 * SECOND, true)),
        refused("timeout", "a read times out without a fault", |w| time_out(w, 8 * SECOND, false)),
        refused("timeout", "a read times out too early", |w| time_out(w, 2 * SECOND, true)),
        valid("a second leader is elected during faults", |w| elect_again(w, true)),
        refused("calm_election", "a second leader is elected without a fault", |w| elect_again(w, false)),
    ]
}

/// Grants the lease, and lets a second pass. Returns the leader.
fn grant(w: &mut World) -> usize {
    silence_clients(w);
    let m = leader(w);
    let client = w.clients.add_scripted_client();
    let request = Request::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl: 8 });
    w.clients.send_request(&mut w.env, &mut w.machines, client, m, (request, Credentials::None));
    run_for(w, 2 * SECOND);
    m
}

/// The leader responds to a renewal. `has_moved`: the deadline is a second later than the checks have seen it.
fn renew(w: &mut World, result: Option<Result<i64, Status>>, has_moved: bool) {
    let m = grant(w);
    let allowed = w.checks.runs[m].deadlines.allowed.get_mut(&LEASE).expect("the lease has a deadline");
    allowed.earliest.0 -= u64::from(has_moved) * SECOND;
    allowed.latest = allowed.earliest;
    arrive(w, m, Request::LeaseKeepAlive { id: LEASE });
    w.checks.runs[m].has_tick = true;
    let response = |ttl| Response::LeaseKeepAlive { header: Default::default(), id: LEASE, ttl };
    let reply = result.map(|result| Effect::Reply {
        waiter: WaiterId(0),
        result: result.map(response),
        is_held: false,
        full_group: None,
    });
    let effects = effects(reply.into_iter().collect());
    let turn = w.checks.turn(&w.env, &w.machines, m, &effects);
    w.checks.check_deadlines(&mut w.env, &turn);
}

fn deadlines() -> Vec<WorldExample> {
    const DENIED: Option<Result<i64, Status>> = Some(Err(Status::PermissionDenied));
    vec![
        valid("a refused renewal changes nothing", |w| renew(w, DENIED, false)),
        refused("lease_deadline", "a refused renewal moves a deadline", |w| renew(w, DENIED, true)),
        valid("a renewal that times out moves a deadline", |w| renew(w, Some(Err(Status::Timeout)), true)),
        refused("lease_deadline", "a confirmed renewal changes nothing", |w| renew(w, Some(Ok(8)), false)),
        refused("lease_deadline", "a waiting renewal changes nothing", |w| renew(w, None, false)),
    ]
}

/// The first member has taken a turn without a reason, in which it has applied so much.
fn work_unasked(w: &mut World, applying: u64) {
    let run = &mut w.checks.runs[0];
    run.is_needless = true;
    run.last_turn.work = Default::default();
    run.last_turn.work.applying = applying;
    let effects = Effects::default();
    let turn = w.checks.turn(&w.env, &w.machines, 0, &effects);
    w.checks.check_wake_up(&mut w.env, &turn);
}

fn wake_ups() -> Vec<WorldExample> {
    vec![
        valid("a needless turn does nothing", |w| work_unasked(w, 0)),
        refused("no_progress", "a node has work, but has not asked for a turn", |w| work_unasked(w, 1)),
    ]
}
