//! Tests a member with thousands of invalid messages. It must not panic, and must work once they stop.
//!
//! One member in one role runs on a disk without faults, and the test plays the others. First they send whatever
//! `Forger` draws; then they cooperate, grant every vote and acknowledge every entry. The member must then become
//! leader and accept a write. It may accept a later term or entries of a false leader, since Raft assumes that members
//! follow the protocol.

mod forger;

use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use forger::Forger;
use holdfast_core::Status;
use holdfast_core::base::{Instant, LeaseId, MemberId, WaiterId};
use holdfast_core::boundary::{Effect, Halt, Input, Note};
use holdfast_core::internal::conf::ConfCommand;
use holdfast_core::internal::driver::{Driver, Setup};
use holdfast_core::peer::{PeerMessage, PeerResponse};
use holdfast_core::request::{
    Credentials, LeaseGrantRequest, Member, PutRequest, RangeRequest, Request, Response,
};
use holdfast_core::storage::wal::Identity;
use holdfast_sim::disk::{DiskFaults, SimDisk};
use holdfast_sim::plan::{Plan, Profile};
use holdfast_sim::rng::{Rng, derive};
use holdfast_sim::threads::panic_message;
use holdfast_sim::world::boot;
use holdfast_sim::world::wipes::reports_data_loss;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

/// State of the member when the invalid messages begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Its boot record is not on disk yet.
    Fresh,
    Follower,
    Candidate,
    Leader,
    Learner,
    /// It has been restarted.
    Restarted,
    Single,
}

impl Role {
    const ALL: [Role; 7] = [
        Role::Fresh,
        Role::Follower,
        Role::Candidate,
        Role::Leader,
        Role::Learner,
        Role::Restarted,
        Role::Single,
    ];
}

/// Results of many tests.
#[derive(Clone, Copy, Debug, Default)]
struct InvalidMessageReport {
    tests: u64,
    messages: u64,
    /// Messages with flipped bits that could still be decoded.
    flipped: u64,
    refused: u64,
    /// Snapshots that were installed from invalid senders.
    installed: u64,
    /// Members that stopped with a clear message. They must do so when a message shows that they lost entries, or when
    /// a leader commits an entry that cannot be decoded.
    halted: u64,
}

/// Invalid messages in one test, and turns in which the member must recover afterwards.
const MESSAGES: u64 = 200;
const TURNS_MAX: u64 = 20_000;

/// Tests members in every role until `messages` invalid messages were sent. Errors: the seed, and what went wrong.
fn test_members(base: u64, messages: u64) -> Result<InvalidMessageReport, (u64, String)> {
    let mut report = InvalidMessageReport::default();
    while report.messages < messages {
        let seed = derive(base, report.tests);
        let role = Role::ALL[report.tests as usize % Role::ALL.len()];
        report.tests += 1;
        let result = catch_unwind(AssertUnwindSafe(|| test_member(seed, role, &mut report)));
        let result = result.unwrap_or_else(|panic| Err(format!("panics: {}", panic_message(&*panic))));
        result.map_err(|what| (seed, format!("{role:?}: {what}")))?;
    }
    Ok(report)
}

/// Runs one test of one member.
fn test_member(seed: u64, role: Role, report: &mut InvalidMessageReport) -> Result<(), String> {
    let mut member = MemberUnderTest::in_role(seed, role);
    let mut forger = member.forger();
    for _ in 0..MESSAGES {
        forger.gauges = member.driver.node.gauges();
        forger.epoch = member.driver.node.epoch();
        let drawn = if forger.rng.chance(0.25) {
            let drawn = forger.draw_flipped();
            report.flipped += u64::from(drawn.is_some());
            drawn
        } else {
            Some(forger.draw())
        };
        report.messages += 1;
        member.driver.inputs.extend(drawn.map(|(from, message)| Input::Peer { from, message }));
        if forger.rng.chance(0.2) {
            member.driver.inputs.push(Input::Tick);
        }
        if forger.rng.chance(0.1) {
            member.send_random_request(&mut forger.rng);
        }
        if forger.rng.chance(0.7) {
            member.cooperates = forger.rng.chance(0.5);
            member.turn();
        }
    }
    report.refused += member.refused;
    report.installed += member.installed;
    if let Some(why) = &member.halted {
        report.halted += 1;
        let is_expected =
            reports_data_loss(why) || matches!(why, Halt::UnreadableEntry { .. } | Halt::NewerState);
        return if is_expected { Ok(()) } else { Err(format!("stopped: {why}")) };
    }
    member.check_member_works(role)
}

/// The member under test, with its disk and the state of the other members.
struct MemberUnderTest {
    setup: Setup,
    seed: u64,
    driver: Driver,
    disk: SimDisk,
    others: Vec<MemberId>,
    now: Instant,
    /// Whether appends become durable at once.
    flushes: bool,
    /// Whether the other members grant votes and acknowledge entries.
    cooperates: bool,
    waiter: u64,
    reply: Option<Result<Response, Status>>,
    refused: u64,
    installed: u64,
    halted: Option<Halt>,
}

impl MemberUnderTest {
    fn in_role(seed: u64, role: Role) -> MemberUnderTest {
        let size = if role == Role::Single { 1 } else { 3 };
        let plan = Plan::draw_sized(derive(seed, 1), Profile::Standard, size);
        let config = boot::config(&plan, 0, boot::ids(size)[0]);
        let others: Vec<MemberId> = match role {
            // Unknown members that have its address.
            Role::Single => vec![MemberId(2), MemberId(3)],
            _ => boot::ids(size)[1..].to_vec(),
        };
        let disk = SimDisk::new(seed, DiskFaults::default());
        let bootstrap = Some(boot::bootstrap(0, size)).filter(|_| role != Role::Learner);
        let layout = plan.members[0].layout;
        let setup = Setup { config, layout, bootstrap, ..Setup::new(boot::bootstrap(0, size)) };
        let mut member = MemberUnderTest::open(setup, disk, seed, others);
        match role {
            Role::Fresh => {
                member.flushes = false;
                member.turn();
            }
            Role::Follower => member.become_follower(),
            Role::Candidate => {
                for _ in 0..30 {
                    member.tick();
                }
            }
            Role::Leader | Role::Single => member.become_leader().expect("the other members cooperate"),
            Role::Learner => member.become_learner(),
            Role::Restarted => {
                member.become_leader().expect("the other members cooperate");
                let MemberUnderTest { setup, mut disk, others, .. } = member;
                disk.lose_power();
                member = MemberUnderTest::open(setup, disk, seed, others);
            }
        }
        member
    }

    fn open(setup: Setup, disk: SimDisk, seed: u64, others: Vec<MemberId>) -> MemberUnderTest {
        MemberUnderTest {
            driver: Driver::start(&disk, &setup, seed, Instant(0)).expect("the disk has no faults"),
            setup,
            seed,
            disk,
            others,
            now: Instant(0),
            flushes: true,
            cooperates: false,
            waiter: 0,
            reply: None,
            refused: 0,
            installed: 0,
            halted: None,
        }
    }

    fn forger(&self) -> Forger {
        let rng = Rng::named(self.seed, "forger");
        Forger::new(rng, self.setup.config.identity, self.others.clone(), self.driver.node.gauges())
    }

    fn tick(&mut self) {
        self.driver.inputs.push(Input::Tick);
        self.turn();
    }

    /// Performs turn number `turn`. Each turn takes a quarter of a tick.
    fn nth_turn(&mut self, turn: u64) {
        if turn.is_multiple_of(4) { self.tick() } else { self.turn() }
    }

    /// Performs a turn and its effects.
    fn turn(&mut self) {
        self.now = self.now.plus_ns(self.setup.config.heartbeat_ns / 4);
        self.driver.take_turn(&mut self.disk, self.now, false);
        if self.flushes {
            self.driver.finish_writes(&mut self.disk);
        }

        for effect in std::mem::take(&mut self.driver.effects.list) {
            match effect {
                Effect::Reply { waiter, result, .. } if waiter.0 == self.waiter => self.reply = Some(result),
                Effect::Send { to, message } if self.cooperates => {
                    let response = response_of_peer(to, self.setup.config.identity, message);
                    self.driver.inputs.extend(response.map(|message| Input::Peer { from: to, message }));
                }
                Effect::Note(Note::PeerRefused { .. }) => self.refused += 1,
                Effect::Note(Note::SnapshotInstalled { .. }) => self.installed += 1,
                Effect::Halt(why) => self.halted = Some(why),
                _ => {}
            }
        }
    }

    /// Makes the member a follower of the first of the others.
    fn become_follower(&mut self) {
        self.turn();
        let mut beat = self.message(MessageType::MsgHeartbeat);
        beat.term = 2;
        self.receive(beat);
        self.turn();
    }

    fn become_learner(&mut self) {
        self.turn();
        let bootstrap = boot::bootstrap(0, 3);
        let mut members = bootstrap.members();
        members.retain(|member| self.others.contains(&member.id));
        let id = self.setup.config.identity.member_id;
        members.push(Member { id, is_learner: true, ..Member::default() });
        let mut append = self.message(MessageType::MsgAppend);
        (append.term, append.commit) = (1, members.len() as u64);
        let entries = (1..).zip(members).map(|(index, member)| Entry {
            entry_type: EntryType::EntryConfChange,
            index,
            term: 1,
            data: ConfCommand::bootstrap(member).encode(),
            ..Entry::default()
        });
        append.set_entries(entries.collect::<Vec<_>>().into());
        self.receive(append);
        for _ in 0..10 {
            self.turn();
        }
        assert!(self.driver.node.gauges().is_learner, "the leader added it as a learner");
    }

    fn message(&self, kind: MessageType) -> Message {
        let mut m = Message::default();
        m.set_msg_type(kind);
        (m.from, m.to) = (self.others[0].0, self.setup.config.identity.member_id.0);
        m
    }

    fn receive(&mut self, message: Message) {
        let from = self.others[0];
        self.driver.inputs.push(Input::Peer { from, message: PeerMessage::Raft(Box::new(message)) });
    }

    /// Ticks until the member leads and has applied its whole log.
    fn become_leader(&mut self) -> Result<(), String> {
        self.cooperates = true;
        for turn in 0..TURNS_MAX {
            self.nth_turn(turn);
            let gauges = self.driver.node.gauges();
            if gauges.is_leader && gauges.applied == gauges.last_index {
                return Ok(());
            }
        }
        Err(format!("it does not become leader: {:?}", self.driver.node.gauges()))
    }

    fn send_request(&mut self, request: Request) {
        self.waiter += 1;
        self.driver.inputs.push(Input::client(WaiterId(self.waiter), Credentials::None, request));
    }

    fn send_random_request(&mut self, rng: &mut Rng) {
        let key = Bytes::from_static(b"a");
        self.send_request(match rng.below(4) {
            0 => Request::Put(PutRequest { key, ..PutRequest::default() }),
            1 => Request::LeaseKeepAlive { id: LeaseId(1) },
            2 => Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(1), ttl: 9 }),
            _ => Request::Range(RangeRequest { key, ..RangeRequest::default() }),
        });
    }

    /// Checks that the member works without invalid messages: a learner must report its status, any other must become
    /// leader and commit a write.
    fn check_member_works(&mut self, role: Role) -> Result<(), String> {
        self.flushes = true;
        if role == Role::Learner && self.driver.node.gauges().is_learner {
            self.send_request(Request::Status);
            return self.await_reply().and_then(|result| match result {
                Ok(Response::Status(_)) => Ok(()),
                other => Err(format!("the response to a status request is {other:?}")),
            });
        }
        self.become_leader()?;
        self.send_request(Request::Put(PutRequest {
            key: Bytes::from_static(b"works"),
            ..PutRequest::default()
        }));
        match self.await_reply()? {
            Ok(Response::Put(_)) => Ok(()),
            other => Err(format!("the response to a put is {other:?}")),
        }
    }

    fn await_reply(&mut self) -> Result<Result<Response, Status>, String> {
        self.reply = None;
        for turn in 0..TURNS_MAX {
            self.nth_turn(turn);
            if let Some(result) = self.reply.take() {
                return Ok(result);
            }
        }
        Err(format!("no response: {:?}", self.driver.node.gauges()))
    }
}

/// The response of a cooperating member to a message.
fn response_of_peer(to: MemberId, identity: Identity, message: PeerMessage) -> Option<PeerMessage> {
    let request = match message {
        PeerMessage::Raft(request) => request,
        PeerMessage::SnapshotChunk(chunk) => {
            return Some(PeerMessage::SnapshotAck { transfer: chunk.transfer, next: chunk.number + 1 });
        }
        PeerMessage::Request { epoch, number, .. } => {
            return Some(PeerMessage::Response { epoch, number, response: PeerResponse::NotLeader });
        }
        _ => return None,
    };
    let mut reply = Message::default();
    reply.set_msg_type(match request.get_msg_type() {
        MessageType::MsgRequestPreVote => MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgRequestVote => MessageType::MsgRequestVoteResponse,
        MessageType::MsgAppend => MessageType::MsgAppendResponse,
        MessageType::MsgHeartbeat => MessageType::MsgHeartbeatResponse,
        _ => return None,
    });
    (reply.from, reply.to, reply.term) = (to.0, identity.member_id.0, request.term);
    reply.index = request.index + request.get_entries().len() as u64;
    reply.context = request.context.clone();
    Some(PeerMessage::Raft(Box::new(reply)))
}

#[test]
fn forty_thousand_invalid_messages_stop_no_member() {
    let report = test_members(1, 40_000).unwrap_or_else(|(seed, what)| panic!("seed {seed:#x}: {what}"));
    std::io::stdout()
        .write_all(format!("hostile: {report:?}\n").as_bytes())
        .expect("standard output is open");
    assert!(report.refused > 5_000, "{report:?}");
    assert!(report.flipped > 1_000, "{report:?}");
    assert!(report.halted < report.tests / 10, "{report:?}");
}
