//! Flags whose effect takes minutes, or is hard to observe from outside. The tests pass them to a node in this process,
//! with the code that the server uses, and control its time.

use holdfast_core::base::{Instant, LeaseId, WaiterId};
use holdfast_core::boundary::{Effect, Effects, Input, Limits};
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::request::{Credentials, LeaseGrantRequest, PutRequest, RangeRequest, Request, Response};
use holdfast_core::storage::wal::Identity;
use holdfast_core::{Boot, Config, Node, Options, Start, Status};
use holdfast_member::config::{FlagContext, StartAction, parse};
use holdfast_member::member::boot::node_config;

const SECOND_NS: u64 = 1_000_000_000;

/// A new cluster in which the node is the first member.
fn bootstrap(size: usize) -> Bootstrap {
    let members = (1..=size).map(|number| (format!("m{number}"), vec![format!("http://localhost:{number}")]));
    Bootstrap { token: "token".to_owned(), members: members.collect(), name: "m1".to_owned() }
}

fn config(flags: &[&str], limits: Limits, cluster: &Bootstrap) -> Config {
    let flags: Vec<String> = flags.iter().chain(&["--name=m1"]).map(|flag| (*flag).to_owned()).collect();
    let Ok(StartAction::Run(config)) = parse(&flags, &FlagContext::EMPTY) else {
        panic!("{flags:?} are invalid")
    };
    let member_id = cluster.member_id().expect("the member is in its own cluster");
    node_config(&config, limits, Identity { cluster_id: cluster.cluster_id(), member_id })
}

/// A member without a disk or a network: every write is confirmed in the next step, and every message is lost.
struct Member {
    node: Node,
    now: Instant,
    inputs: Vec<Input>,
    effects: Effects,
    replies: Vec<(WaiterId, Result<Response, Status>)>,
    sent_count: u64,
}

impl Member {
    fn start(flags: &[&str], limits: Limits) -> Member {
        Member::start_in(bootstrap(1), flags, limits)
    }

    fn start_in(cluster: Bootstrap, flags: &[&str], limits: Limits) -> Member {
        let config = config(flags, limits, &cluster);
        let now = Instant(0);
        let node = Node::open_with(config, &Options::minimal(), Boot::Fresh(Start::New(cluster)), 7, now)
            .expect("the start is valid");
        let (inputs, effects, replies) = Default::default();
        let mut member = Member { node, now, inputs, effects, replies, sent_count: 0 };
        member.advance(10);
        member
    }

    fn step(&mut self) {
        self.node.step(self.now, &mut self.inputs, &mut self.effects);
        for effect in self.effects.list.drain(..) {
            match effect {
                Effect::Append { through, .. } => self.inputs.push(Input::Persisted { through }),
                Effect::Reply { waiter, result, .. } => self.replies.push((waiter, result)),
                Effect::Halt(why) => panic!("the node halted: {why}"),
                _ => {}
            }
        }
    }

    /// Steps the node until it has nothing more to do at the current time.
    fn settle(&mut self) {
        while !self.inputs.is_empty() || self.effects.wake_at.is_some_and(|at| at <= self.now) {
            self.step();
        }
    }

    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now = self.now.plus_ns(SECOND_NS);
            self.inputs.push(Input::Tick);
            self.settle();
        }
    }

    fn send(&mut self, request: Request) -> WaiterId {
        self.sent_count += 1;
        let waiter = WaiterId(self.sent_count);
        self.inputs.push(Input::client(waiter, Credentials::None, request));
        waiter
    }

    fn call(&mut self, request: Request) -> Result<Response, Status> {
        let waiter = self.send(request);
        self.settle();
        let reply = self.replies.drain(..).find(|(replied, _)| *replied == waiter);
        reply.expect("every request has a reply").1
    }

    fn grant(&mut self, id: LeaseId, ttl: i64) {
        self.call(Request::LeaseGrant(LeaseGrantRequest { id, ttl })).expect("the ID is free");
    }
}

fn put(key: String) -> Request {
    Request::Put(PutRequest { key: key.into(), ..PutRequest::default() })
}

#[test]
fn isolated_member_raises_its_term_only_without_pre_vote() {
    for (flag, is_raised) in [("--pre-vote=true", false), ("--pre-vote=false", true)] {
        let mut member = Member::start_in(bootstrap(3), &[flag], Limits::default());
        let first = member.node.gauges().term;
        member.advance(100);
        assert_eq!(member.node.gauges().term > first, is_raised, "{flag}");
    }
}

#[test]
fn retention_is_a_number_of_revisions_or_of_hours() {
    let modes = [("--auto-compaction-mode=revision", true), ("--auto-compaction-mode=periodic", false)];
    for (mode, is_compacted) in modes {
        let mut member = Member::start(&[mode, "--auto-compaction-retention=2"], Limits::default());
        for _ in 2..=10 {
            member.call(put("k".to_owned())).expect("it serves");
        }
        member.advance(700);
        let mut read = |revision| {
            member.call(Request::Range(RangeRequest { key: "k".into(), revision, ..RangeRequest::default() }))
        };
        assert!(read(8).is_ok(), "{mode}");
        assert_eq!(read(7).err(), is_compacted.then_some(Status::Compacted), "{mode}");
    }
}

#[test]
fn remaining_ttl_is_recorded_only_with_lease_checkpoints() {
    for (flag, is_recorded) in [
        ("--feature-gates=", false),
        ("--feature-gates=LeaseCheckpoint=true", true),
        ("--feature-gates=AllAlpha=true", true),
    ] {
        let mut member = Member::start(&[flag], Limits::default());
        member.grant(LeaseId(7), 900);
        member.advance(400);
        let recorded = member.node.state().leases.remaining_at_checkpoint(LeaseId(7));
        assert_eq!(recorded, Some(if is_recorded { 600 } else { 0 }), "{flag}");
    }
}

#[test]
fn overloaded_member_accepts_revocations_only_with_priority() {
    for (flag, is_accepted) in [("--feature-gates=", false), ("--feature-gates=PriorityRequest=true", true)] {
        let mut member =
            Member::start(&[flag], Limits { work_max: 10, proposals_max: 2, ..Limits::default() });
        member.grant(LeaseId(7), 900);
        let lease = LeaseId(8);
        member.grant(lease, 900);
        for number in 0..100 {
            let put = PutRequest { key: format!("k{number}").into(), lease, ..PutRequest::default() };
            member.call(Request::Put(put)).expect("it serves");
        }
        // This revocation takes many steps, so that three committed entries wait to be applied.
        member.send(Request::LeaseRevoke { id: lease });
        member.send(put("a".to_owned()));
        member.send(put("b".to_owned()));
        member.step();
        member.step();
        let refusal = member.call(Request::LeaseRevoke { id: LeaseId(7) }).err();
        assert_eq!(refusal, (!is_accepted).then_some(Status::TooManyRequests), "{flag}");
    }
}

/// A downgrade ends only with members of an older release, which the tests of the core simulate.
#[test]
fn interval_of_downgrade_checks_reaches_the_node() {
    let interval = |flag| config(&[flag], Limits::default(), &bootstrap(1)).downgrade_check_ns;
    assert_eq!(interval("--downgrade-check-time=7s"), Some(7 * SECOND_NS));
    assert_eq!(interval("--downgrade-check-time=0"), None);
}
