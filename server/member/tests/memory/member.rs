//! The only voter of a cluster, without a disk.

use holdfast_core::base::{LeaseId, StreamId};
use holdfast_core::boundary::{StreamOp, WatchCreate, WatchResponse};
use holdfast_core::request::{
    AuthRequest, CompactRequest, DeleteRangeRequest, LeaseGrantRequest, PutRequest, RangeRequest, Secret,
};
use holdfast_core::{
    Boot, Bootstrap, Config, Credentials, Effect, Effects, Input, Instant, Node, Options, Request, Response,
    Start, Status, WaiterId,
};

pub const MIB: u64 = 1 << 20;

pub struct Member {
    pub node: Node,
    pub delivered: Vec<WatchResponse>,
    now: Instant,
    waiter_count: u64,
}

impl Member {
    pub fn start() -> Member {
        Member::with_options(Options::minimal())
    }

    pub fn with_options(options: Options) -> Member {
        let options = Options { response_budget_bytes: Some(MIB), event_budget_bytes: Some(MIB), ..options };
        let members = vec![("m0".into(), vec!["http://m0:2380".into()])];
        let bootstrap = Bootstrap { name: "m0".into(), members, token: "memory".into() };
        let config = Config::new(&bootstrap).expect("it is a member");
        let node = Node::open_with(config, &options, Boot::Fresh(Start::New(bootstrap)), 1, Instant(0))
            .expect("it is new");
        let mut member = Member { node, delivered: Vec::new(), now: Instant(0), waiter_count: 0 };
        member.wait(1);
        member
    }

    pub fn with_limit(limit_bytes: u64) -> Member {
        Member::with_options(Options { memory_limit_bytes: Some(limit_bytes), ..Options::minimal() })
    }

    /// Takes turns until the node has nothing to do, and returns its replies.
    pub fn run(&mut self, mut inputs: Vec<Input>) -> Vec<Result<Response, Status>> {
        let mut replies = Vec::new();
        let mut effects = Effects::default();
        while !inputs.is_empty() || effects.wake_at.is_some() {
            self.now = self.now.plus_ns(1000);
            self.node.step(self.now, &mut inputs, &mut effects);
            for effect in effects.list.drain(..) {
                match effect {
                    Effect::Append { through, .. } => inputs.push(Input::Persisted { through }),
                    Effect::Checkpoint(_) => inputs.push(Input::Checkpointed { ok: true }),
                    Effect::HashPassword { job, password } => {
                        inputs.push(Input::PasswordHashed { job, hash: password })
                    }
                    Effect::CheckPassword { job, .. } => {
                        inputs.push(Input::PasswordChecked { job, fits: true, entropy: job.into() })
                    }
                    Effect::Reply { result, .. } => replies.push(result),
                    Effect::Deliver { response, .. } if response.canceled || !response.created => {
                        self.delivered.push(response)
                    }
                    Effect::Halt(why) => panic!("{why}"),
                    _ => {}
                }
            }
        }
        replies
    }

    pub fn wait(&mut self, seconds: u64) {
        for _ in 0..10 * seconds {
            self.now = self.now.plus_ns(100_000_000);
            self.run(vec![Input::Tick]);
        }
    }

    /// Sends requests in one turn.
    pub fn send(&mut self, requests: impl Iterator<Item = Request>) -> Vec<Result<Response, Status>> {
        let input = |request| {
            self.waiter_count += 1;
            Input::client(WaiterId(self.waiter_count), Credentials::None, request)
        };
        let inputs = requests.map(input).collect();
        self.run(inputs)
    }

    pub fn call(&mut self, request: Request) -> Result<Response, Status> {
        self.send([request].into_iter()).pop().expect("it responds")
    }

    /// Sends the requests with the numbers below `count`, until one is refused.
    pub fn call_each(&mut self, count: usize, request: impl Fn(usize) -> Request) -> Result<(), Status> {
        let batch = count.div_ceil(100).min(100);
        (0..count).step_by(batch).try_for_each(|first| {
            self.send((first..count.min(first + batch)).map(&request))
                .into_iter()
                .try_for_each(|reply| reply.map(drop))
        })
    }

    pub fn fill(&mut self, count: usize, request: impl Fn(usize) -> Request) {
        self.call_each(count, request).expect("there is space");
    }

    pub fn compact(&mut self) {
        let revision = self.node.gauges().revision;
        self.call(Request::Compact(CompactRequest { revision, physical: true })).expect("it needs no space");
    }

    pub fn watch(&mut self, key: Vec<u8>, range_end: Vec<u8>) {
        let create = WatchCreate { key: key.into(), range_end: range_end.into(), ..WatchCreate::default() };
        self.run(vec![Input::Stream { stream: StreamId(1), op: StreamOp::Create(create) }]);
    }

    pub fn enable_auth(&mut self) {
        let root = || "root".to_owned();
        let grant = AuthRequest::UserGrantRole { name: root(), role: root() };
        for request in [add_user(root()), Request::Auth(grant), Request::Auth(AuthRequest::Enable)] {
            self.call(request).expect("auth is disabled");
        }
    }
}

pub fn key(number: usize, len: usize) -> Vec<u8> {
    let mut key = format!("k{number:09}").into_bytes();
    key.resize(len, b'.');
    key
}

pub fn put(key: Vec<u8>, value_len: usize, lease: usize) -> Request {
    let value = vec![b'v'; value_len].into();
    Request::Put(PutRequest { key: key.into(), value, lease: LeaseId(lease as i64), ..PutRequest::default() })
}

pub fn grant(id: usize) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(id as i64), ttl: 86_400 })
}

pub fn delete_before(end: Vec<u8>) -> Request {
    Request::DeleteRange(DeleteRangeRequest { key: "k".into(), range_end: end.into(), prev_kv: false })
}

pub fn list() -> Request {
    Request::Range(RangeRequest { key: "k".into(), range_end: "l".into(), ..RangeRequest::default() })
}

pub fn add_user(name: String) -> Request {
    Request::Auth(AuthRequest::UserAdd { name, password: Secret::new(vec![b'p'; 60]), no_password: false })
}

pub fn log_in() -> Request {
    Request::Auth(AuthRequest::Authenticate { name: "root".to_owned(), password: Secret::default() })
}
