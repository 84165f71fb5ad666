//! A program that embeds the core. It uses only names of the first public version, and must always compile and work
//! unchanged.

use bytes::Bytes;
use holdfast_core::base::{Instant, WaiterId};
use holdfast_core::boundary::{Effect, Effects, Input, Limits};
use holdfast_core::internal::admit::AdmitConfig;
use holdfast_core::internal::check::RequestLimits;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::{Credentials, PutRequest, RangeRequest, Request, Response};
use holdfast_core::storage::wal::Identity;
use holdfast_core::{Boot, Config, IntegrityChecks, Node, Options, Start, Status};

const TURN_NS: u64 = 100_000_000;

/// A member without a disk: it confirms every write immediately.
struct Program {
    node: Node,
    now: Instant,
    effects: Effects,
    replies: Vec<(WaiterId, Result<Response, Status>)>,
}

fn bootstrap() -> Bootstrap {
    Bootstrap {
        token: "etcd-cluster".into(),
        members: vec![("default".into(), vec!["http://localhost:2380".into()])],
        name: "default".into(),
    }
}

fn config() -> Config {
    let bootstrap = bootstrap();
    Config {
        name: "default".into(),
        client_urls: vec!["http://localhost:2379".into()],
        heartbeat_ns: TURN_NS,
        election_ticks: 10,
        pre_vote: true,
        watch_progress_ns: 600_000_000_000,
        lease_checkpoint_ns: None,
        auto_compaction: None,
        auth_token_ttl_ns: 300_000_000_000,
        state_version_max: STATE_VERSION,
        cluster_version: ClusterVersion::OURS,
        downgrade_check_ns: None,
        integrity: IntegrityChecks::default(),
        admit: AdmitConfig {
            limits: RequestLimits::default(),
            request_bytes_max: 1_572_864,
            quota_bytes: None,
            lease_ttl_min_s: 2,
            learners_max: 1,
            strict_reconfig: true,
        },
        limits: Limits::default(),
        identity: Identity {
            cluster_id: bootstrap.cluster_id(),
            member_id: bootstrap.member_id().expect("the member is in its own cluster"),
        },
    }
}

impl Program {
    fn start() -> Program {
        let now = Instant(0);
        let node =
            Node::open_with(config(), &Options::minimal(), Boot::Fresh(Start::New(bootstrap())), 7, now)
                .expect("a valid start");
        Program { node, now, effects: Effects::default(), replies: Vec::new() }
    }

    /// Steps the node until it has nothing more to do.
    fn run(&mut self, input: Input) {
        let mut inputs = vec![input];
        loop {
            self.now = self.now.plus_ns(TURN_NS);
            self.node.step(self.now, &mut inputs, &mut self.effects);
            for effect in self.effects.list.drain(..) {
                match effect {
                    Effect::Append { through, .. } => inputs.push(Input::Persisted { through }),
                    Effect::Reply { waiter, result, .. } => self.replies.push((waiter, result)),
                    Effect::Halt(why) => panic!("the node halted: {why}"),
                    _ => {}
                }
            }
            if inputs.is_empty() && self.effects.wake_at.is_none() {
                return;
            }
        }
    }

    fn call(&mut self, waiter: u64, request: Request) -> Response {
        self.run(Input::client(WaiterId(waiter), Credentials::None, request));
        let (replied, result) = self.replies.pop().expect("every request has a reply");
        assert_eq!(replied, WaiterId(waiter));
        result.expect("the request is valid")
    }
}

#[test]
fn program_of_the_first_version_puts_and_gets() {
    let mut program = Program::start();
    for _ in 0..20 {
        program.run(Input::Tick);
    }
    let key = Bytes::from_static(b"greeting");
    let put = PutRequest { key: key.clone(), value: Bytes::from_static(b"hello"), ..PutRequest::default() };
    assert!(matches!(program.call(1, Request::Put(put)), Response::Put(_)));
    let get = RangeRequest { key, ..RangeRequest::default() };
    let Response::Range(range) = program.call(2, Request::Range(get)) else {
        panic!("a range has a range response")
    };
    assert_eq!(range.kvs.len(), 1);
    assert_eq!(&range.kvs[0].value[..], b"hello");
}
