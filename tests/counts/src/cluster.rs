//! Three members in one process, whose disks and network take no time.

use holdfast_core::base::{MemberId, StreamId};
use holdfast_core::boundary::{Effect, Effects, Input, StreamOp};
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::request::{Credentials, Request, Response};
use holdfast_core::{Boot, ClientAddress, Config, Instant, Node, Options, Start, WaiterId};

const NAMES: [&str; 3] = ["m1", "m2", "m3"];

/// Enough for an election, and for the members to agree on their versions.
const TICKS_OF_THE_START: usize = 100;

/// No operation reaches it, but the members keep the same accounts as those of a server.
const MEMORY_BYTES: u64 = 16 << 30;

/// The requests come from so many ports in turn.
const CONNECTION_COUNT: u64 = 8;

/// All clients are connected to the leader. Time stands still after the start, so no timer adds work.
pub struct Cluster {
    members: Vec<Member>,
    now: Instant,
    /// It advances with each call.
    wall_ms: i64,
    request_count: u64,
    responses: Vec<Response>,
    /// The number of events that watchers have received.
    pub event_count: usize,
}

struct Member {
    node: Node,
    inputs: Vec<Input>,
    effects: Effects,
    /// The last reading of the wall clock that it has received.
    wall_ms: Option<i64>,
}

impl Cluster {
    pub fn start() -> Cluster {
        let mut cluster = Cluster {
            members: NAMES.into_iter().zip(1..).map(|(name, seed)| Member::open(name, seed)).collect(),
            now: Instant(0),
            wall_ms: 1_800_000_000_000,
            request_count: 0,
            responses: Vec::new(),
            event_count: 0,
        };

        let heartbeat_ns = config(NAMES[0]).heartbeat_ns;
        for _ in 0..TICKS_OF_THE_START {
            cluster.now = cluster.now.plus_ns(heartbeat_ns);
            cluster.members.iter_mut().for_each(|member| member.inputs.push(Input::Tick));
            cluster.run();
        }
        cluster
    }

    /// Passes the requests to the leader in one turn, and returns when no member has work left.
    pub fn call(&mut self, requests: impl IntoIterator<Item = Request>) -> Vec<Response> {
        let leader = self.leader();
        let count_before = self.request_count;
        self.wall_ms += 1;

        for request in requests {
            self.request_count += 1;
            let waiter = WaiterId(self.request_count);
            let port = (self.request_count % CONNECTION_COUNT) as u16;
            let address = Some(ClientAddress::Tcp(([10, 0, 0, 7], port).into()));
            self.members[leader].inputs.push(Input::Client {
                waiter,
                credentials: Credentials::None,
                address,
                request,
            });
        }

        self.run();
        assert_eq!(
            self.responses.len() as u64,
            self.request_count - count_before,
            "each request has a response"
        );
        std::mem::take(&mut self.responses)
    }

    pub fn send_on_stream(&mut self, stream: StreamId, op: StreamOp) {
        let leader = self.leader();
        self.members[leader].inputs.push(Input::Stream { stream, op });
        self.run();
    }

    pub fn pass(&mut self, input: &Input) {
        self.members.iter_mut().for_each(|member| member.inputs.push(input.clone()));
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.members.iter().map(|member| &member.node)
    }

    fn leader(&self) -> usize {
        self.nodes().position(|node| node.gauges().is_leader).expect("the start has elected a leader")
    }

    fn run(&mut self) {
        while let Some(member) = self.members.iter_mut().find(|member| member.has_work(self.now)) {
            if self.request_count > 0 && member.wall_ms.replace(self.wall_ms) != Some(self.wall_ms) {
                member.inputs.push(Input::WallClock(self.wall_ms));
            }
            member.node.step(self.now, &mut member.inputs, &mut member.effects);

            let id = member.node.id();
            let mut effects = std::mem::take(&mut member.effects.list);
            effects.drain(..).for_each(|effect| self.perform(id, effect));
            // A server reuses this list too.
            self.member(id).effects.list = effects;
        }
    }

    fn perform(&mut self, id: MemberId, effect: Effect) {
        match effect {
            Effect::Append { through, .. } => self.member(id).inputs.push(Input::Persisted { through }),
            Effect::Send { to, message } => self.member(to).inputs.push(Input::Peer { from: id, message }),
            Effect::Reply { result, .. } => self.responses.push(result.expect("all requests are valid")),
            Effect::Deliver { stream, response } => {
                self.event_count += response.events.len();
                let op = StreamOp::Credit { bytes: response.credit_bytes() };
                self.member(id).inputs.push(Input::Stream { stream, op });
            }
            Effect::Connect { .. } | Effect::Note(_) => {}
            other => panic!("no operation should cause {other:?}"),
        }
    }

    fn member(&mut self, id: MemberId) -> &mut Member {
        self.members.iter_mut().find(|member| member.node.id() == id).expect("the members never change")
    }
}

impl Member {
    fn open(name: &str, seed: u64) -> Member {
        let options = Options {
            memory_limit_bytes: Some(MEMORY_BYTES),
            // These members have neither files nor connections.
            keeps_ledger: false,
            reads_checkpoints: false,
            ..Options::default()
        };

        let boot = Boot::Fresh(Start::New(bootstrap(name)));
        let node =
            Node::open_with(config(name), &options, boot, seed, Instant(0)).expect("the start is valid");
        Member { node, inputs: Vec::new(), effects: Effects::default(), wall_ms: None }
    }

    fn has_work(&self, now: Instant) -> bool {
        !self.inputs.is_empty() || self.effects.wake_at.is_some_and(|at| at <= now)
    }
}

fn bootstrap(name: &str) -> Bootstrap {
    let members = NAMES.map(|name| (name.to_owned(), vec![format!("http://{name}:2380")]));
    Bootstrap { name: name.to_owned(), members: members.to_vec(), token: "counts".to_owned() }
}

fn config(name: &str) -> Config {
    Config::new(&bootstrap(name)).expect("it is one of the members")
}
