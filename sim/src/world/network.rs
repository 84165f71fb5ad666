//! The network between members. Each directed link delays, loses, repeats and reorders messages independently.
//!
//! A partition blocks what is sent while it lasts. Messages in flight still arrive. A message is addressed to a
//! machine, not to a run of its process: it is lost if the machine is down, and a late copy may reach the next run.

mod filter;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::MemberId;
use holdfast_core::introduction::Introduction;
use holdfast_core::peer::PeerMessage;
use holdfast_scenarios::{FilterAction, LinkFault};

use super::connections::HandshakeInFlight;
use super::environment::Environment;
use super::event::{Event, ProcessEvent};
use super::machines::Machines;
use crate::describe;
use crate::marks::Mark;
use crate::plan::NetworkPlan;
use crate::record::{DeliveryResult, MessageKind};
use crate::rng::{Rng, derive};
use filter::{ActiveFilter, FilteredMessage};

/// All links, and the messages on them.
#[derive(Debug)]
pub struct Network {
    pub plan: NetworkPlan,
    size: usize,
    /// Sorted by sender, then by receiver.
    links: Vec<Link>,
    sent_messages: Vec<Option<MessageInFlight>>,
    free: Vec<u32>,
    /// For each link, when the newest message that has arrived was sent.
    arrived_sent_ns: Vec<u64>,
    /// The last snapshot transfer on each link.
    transfers: BTreeMap<(usize, usize), u64>,
    /// The copies of introductions that were delayed.
    pub late_introductions: Vec<Introduction>,
    /// The message filters of a script.
    pub filters: Vec<ActiveFilter>,
    /// The handshakes in flight, by their numbers.
    pub handshakes: BTreeMap<u64, HandshakeInFlight>,
    handshake_count: u64,
    /// The members whose connections are broken. Senders learn that their messages are lost.
    pub broken: BTreeSet<usize>,
    /// The next message of this kind vanishes.
    pub lost: Option<fn(&PeerMessage) -> bool>,
    /// The messages that this member receives are also kept in `copies`, each with its sender.
    pub tapped: Option<usize>,
    pub copies: Vec<(MemberId, PeerMessage)>,
    pub sent: Sent,
    /// When the last packet that has been sent arrives.
    pub busy_until_ns: u64,
}

/// What all members have sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct Sent {
    pub forwarded_count: u64,
    /// In appends, and in snapshots.
    pub entry_count: u64,
    pub chunk_bytes: u64,
}

impl Sent {
    pub fn count(&mut self, message: &PeerMessage) {
        match message {
            PeerMessage::Forward { commands } => self.forwarded_count += commands.len() as u64,
            PeerMessage::Raft(message) => self.entry_count += message.get_entries().len() as u64,
            PeerMessage::SnapshotChunk(chunk) => self.chunk_bytes += chunk.bytes.len() as u64,
            _ => {}
        }
    }
}

/// How a packet that is not lost arrives. A delay of 0 means the usual time of its link.
struct Fate {
    delay_ns: u64,
    repeats: bool,
    /// The delay of a late copy.
    copy_ns: Option<u64>,
}

/// One direction between two members.
#[derive(Clone, Debug)]
struct Link {
    base_ns: u64,
    /// Random generators for its delays, and for lost and repeated messages.
    delay_rng: Rng,
    fault_rng: Rng,
    /// When the last message arrives. Large transfers have a separate stream.
    last_ns: u64,
    last_bulk_ns: u64,
    clogged_until_ns: u64,
    /// Number of partitions that block it.
    cuts: u32,
}

/// A message in flight.
#[derive(Debug)]
pub struct MessageInFlight {
    pub from: usize,
    pub to: usize,
    pub message: PeerMessage,
    /// Process runs of sender and receiver when it was sent.
    pub from_run: usize,
    to_run: Option<usize>,
    pub sent_ns: u64,
    is_late: bool,
    /// Whether it is dropped: a late copy at the end of the faults, or any message in a disaster.
    pub is_ended: bool,
    /// Its number in the record of the run, if there is one.
    pub recorded: Option<usize>,
}

impl Network {
    pub fn new(seed: u64, plan: &NetworkPlan, size: usize) -> Network {
        let (low, high) = plan.base_ns;
        // The random values of a link depend only on its two ends, so a smaller cluster has the same links as a larger
        // one.
        let link = |from: usize, to: usize| {
            let seed = derive(derive(seed, from as u64), to as u64);
            let mut delay_rng = Rng::named(seed, "link");
            Link {
                base_ns: delay_rng.log_between(low, high),
                delay_rng,
                fault_rng: Rng::named(seed, "link fate"),
                last_ns: 0,
                last_bulk_ns: 0,
                clogged_until_ns: 0,
                cuts: 0,
            }
        };
        let links = (0..size * size).map(|number| link(number / size, number % size)).collect();
        Network {
            plan: plan.clone(),
            size,
            links,
            sent_messages: Vec::new(),
            free: Vec::new(),
            arrived_sent_ns: vec![0; size * size],
            transfers: BTreeMap::new(),
            late_introductions: Vec::new(),
            filters: Vec::new(),
            handshakes: BTreeMap::new(),
            handshake_count: 0,
            broken: BTreeSet::new(),
            lost: None,
            tapped: None,
            copies: Vec::new(),
            sent: Sent::default(),
            busy_until_ns: 0,
        }
    }

    /// Begins or ends a partition of one direction.
    pub fn cut(&mut self, from: usize, to: usize, on: bool) {
        let cuts = &mut self.links[from * self.size + to].cuts;
        *cuts = if on { *cuts + 1 } else { *cuts - 1 };
    }

    /// Without the random part of the delays.
    pub fn round_trip_ns(&self, one: usize, other: usize) -> u64 {
        self.links[one * self.size + other].base_ns + self.links[other * self.size + one].base_ns
    }

    pub fn reaches(&self, from: usize, to: usize) -> bool {
        self.links[from * self.size + to].cuts == 0
    }

    /// Whether a partition keeps two members from connecting.
    pub fn is_silent(&self, one: usize, other: usize) -> bool {
        !self.reaches(one, other) || !self.reaches(other, one)
    }

    pub fn is_broken(&self, one: usize, other: usize) -> bool {
        self.broken.contains(&one) || self.broken.contains(&other)
    }

    /// Delays everything that is sent on a link until a certain time.
    pub fn clog(&mut self, from: usize, to: usize, until_ns: u64) {
        self.links[from * self.size + to].clogged_until_ns = until_ns;
    }

    /// Ends all faults of the network. Messages in flight still arrive, except for late copies. Those could arrive for
    /// as long as a fault phase may last, and messages of a former leader delay the next election.
    pub fn heal(&mut self) {
        let plan = &mut self.plan;
        (plan.loss, plan.duplicate, plan.late, plan.late_chunks) = (0.0, 0.0, 0.0, 0.0);
        plan.keeps_order = true;
        for message in self.sent_messages.iter_mut().flatten().filter(|message| message.is_late) {
            message.is_ended = true;
        }
        for link in &mut self.links {
            link.base_ns = link.base_ns.min(1_000_000);
            link.clogged_until_ns = 0;
        }
    }

    /// Drops all messages that are in flight.
    pub fn end_messages(&mut self) {
        self.sent_messages.iter_mut().flatten().for_each(|message| message.is_ended = true);
    }

    /// When the last message that was sent on a link arrives, except for late copies and large transfers.
    pub fn last_arrival_ns(&self, from: usize, to: usize) -> u64 {
        self.links[from * self.size + to].last_ns
    }

    /// When a packet that is sent now arrives.
    fn arrival(
        &mut self,
        env: &Environment,
        (from, to): (usize, usize),
        is_bulk: bool,
        delay_ns: u64,
    ) -> u64 {
        let at_ns = if delay_ns > 0 {
            env.clock.now_ns + delay_ns
        } else {
            self.usual_arrival(env, from, to, is_bulk)
        };
        self.busy_until_ns = self.busy_until_ns.max(at_ns);
        at_ns
    }

    fn usual_arrival(&mut self, env: &Environment, from: usize, to: usize, is_bulk: bool) -> u64 {
        let now_ns = env.clock.now_ns;
        let link = &mut self.links[from * self.size + to];
        let tail_ns = -(1.0 - link.delay_rng.unit()).ln() * self.plan.tail * link.base_ns as f64;
        let mut at_ns = now_ns.max(link.clogged_until_ns) + link.base_ns + tail_ns as u64;
        at_ns += env.plan.network.slowness_ns(from, to);
        let last_ns = if is_bulk { &mut link.last_bulk_ns } else { &mut link.last_ns };
        if self.plan.keeps_order {
            at_ns = at_ns.max(*last_ns);
            *last_ns = at_ns;
        }
        at_ns
    }

    fn put(&mut self, message: MessageInFlight) -> u32 {
        match self.free.pop() {
            Some(index) => {
                self.sent_messages[index as usize] = Some(message);
                index
            }
            None => {
                self.sent_messages.push(Some(message));
                self.sent_messages.len() as u32 - 1
            }
        }
    }

    pub fn take(&mut self, index: u32) -> MessageInFlight {
        self.free.push(index);
        self.sent_messages[index as usize].take().expect("a message arrives once")
    }

    /// Sends a message from one member to another.
    pub fn send(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        from: usize,
        to: usize,
        message: PeerMessage,
    ) {
        env.counts.messages += 1;
        if let PeerMessage::SnapshotChunk(chunk) = &message
            && let Some(before) = self.transfers.insert((from, to), chunk.transfer)
            && before != chunk.transfer
        {
            env.marks.hit(Mark::SnapshotRepeated);
        }
        let receiver = machines[to].id;
        if machines[from].process.as_ref().is_some_and(|process| process.has_disconnected(receiver)) {
            env.record_unsent((from, to), &message, DeliveryResult::Disconnected);
            return self.lose(env, machines, from, to, &message);
        }
        let fate = match self.draw_fate(env, from, to, message.is_bulk()) {
            Ok(fate) => fate,
            Err(result) => {
                env.record_unsent((from, to), &message, result);
                return self.lose(env, machines, from, to, &message);
            }
        };
        let from_run = machines[from].run_number().expect("it sends");
        let sent = FilteredMessage { from, to, from_run, message };
        if self.has_filters() {
            match self.apply_filters(&sent) {
                Some(FilterAction::Hold) => {
                    return env.record_unsent((from, to), &sent.message, DeliveryResult::Held);
                }
                Some(FilterAction::Drop) => {
                    env.record_unsent((from, to), &sent.message, DeliveryResult::Lost);
                    return self.lose(env, machines, from, to, &sent.message);
                }
                Some(FilterAction::Copy) | None => {}
            }
        }
        if fate.repeats {
            env.counts.messages_repeated += 1;
            self.dispatch(env, machines, sent.clone(), 0);
            env.record_copy();
        }
        if let Some(copy_ns) = fate.copy_ns {
            env.counts.messages_repeated += 1;
            self.dispatch(env, machines, sent.clone(), copy_ns);
        }
        self.dispatch(env, machines, sent, fate.delay_ns);
    }

    /// Handshakes share the links with messages, and meet the same faults.
    pub fn send_handshake(&mut self, env: &mut Environment, sent: HandshakeInFlight) {
        let link = (sent.from.m, sent.to);
        let describe = || (MessageKind::Other, sent.handshake.name().to_owned());
        let Fate { delay_ns, repeats, copy_ns } = match self.draw_fate(env, link.0, link.1, false) {
            Ok(fate) => fate,
            Err(result) => {
                let recorded = env.record_packet(link, false, describe);
                return env.record_end(recorded, result);
            }
        };

        for delay_ns in [Some(delay_ns), repeats.then_some(0), copy_ns].into_iter().flatten() {
            let recorded = env.record_packet(link, delay_ns > 0, describe);
            self.handshake_count += 1;
            self.handshakes.insert(self.handshake_count, HandshakeInFlight { recorded, ..sent.clone() });

            let at_ns = self.arrival(env, link, false, delay_ns);
            env.clock.schedule_at(at_ns, Event::Handshake { number: self.handshake_count });
        }
    }

    /// Errors: why the packet is lost.
    fn draw_fate(
        &mut self,
        env: &Environment,
        from: usize,
        to: usize,
        is_bulk: bool,
    ) -> Result<Fate, DeliveryResult> {
        let Network { plan, links, size, .. } = self;
        let Link { cuts, fault_rng: rng, .. } = &mut links[from * *size + to];

        let loses = |fault| matches!(fault, LinkFault::Loss(share) if rng.chance(share));
        let is_impaired = env.plan.network.faults_of(from, to).any(loses);
        if *cuts > 0 {
            return Err(DeliveryResult::Cut);
        }
        if is_impaired || rng.chance(plan.loss) {
            return Err(DeliveryResult::Lost);
        }

        let repeats = rng.chance(plan.duplicate);
        let late = if is_bulk { plan.late.max(plan.late_chunks) } else { plan.late };
        let mut draw_delay =
            |chance| rng.chance(chance).then(|| rng.log_between(plan.late_ns.0, plan.late_ns.1));
        let copy_ns = draw_delay(late);
        let delay_ns = draw_delay(plan.overtaken).unwrap_or(0);
        Ok(Fate { delay_ns, repeats, copy_ns })
    }

    fn dispatch(&mut self, env: &mut Environment, machines: &Machines, sent: FilteredMessage, late_ns: u64) {
        let now_ns = env.clock.now_ns;
        let FilteredMessage { from, to, from_run, message } = sent;
        let to_run = machines[to].run_number();
        let at_ns = self.arrival(env, (from, to), message.is_bulk(), late_ns);
        let recorded = env.record_sent((from, to), &message, late_ns > 0);
        let index = self.put(MessageInFlight {
            from,
            to,
            message,
            from_run,
            to_run,
            sent_ns: now_ns,
            is_late: late_ns > 0,
            is_ended: false,
            recorded,
        });
        env.clock.schedule_at(at_ns, Event::Message { index });
    }

    /// Loses a message. Its sender may be notified.
    pub fn lose(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        from: usize,
        to: usize,
        message: &PeerMessage,
    ) {
        env.counts.messages_lost += 1;
        if matches!(message, PeerMessage::Forward { .. }) {
            env.marks.hit(Mark::ForwardLost);
        }
        env.trace.line(env.clock.now_ns, || {
            format!("m{from} => m{to} is lost: {}", describe::peer_message(message))
        });
        let reports = self.plan.reports_loss;
        let link = &mut self.links[from * self.size + to];
        if let Some(run) = machines[from].run_number()
            && link.fault_rng.chance(reports)
        {
            let pause_ns = link.fault_rng.between(100_000, 10_000_000);
            env.clock.schedule_after(pause_ns, ProcessEvent::Lost(machines[to].id).of(run));
        }
    }

    pub fn mark_arrival(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        message: &MessageInFlight,
        to_run: usize,
    ) {
        if message.is_late {
            env.marks.hit(Mark::LateMessage);
        }
        if message.to_run.is_some_and(|run| run != to_run) {
            env.marks.hit(Mark::MessageToNextRun);
        }
        if machines[message.from].run_number() != Some(message.from_run) {
            env.marks.hit(Mark::MessageOfEarlierRun);
        }
        let newest = &mut self.arrived_sent_ns[message.from * self.size + message.to];
        if message.sent_ns < *newest && !message.is_late {
            env.marks.hit(Mark::MessageOvertaken);
        }
        *newest = message.sent_ns.max(*newest);
    }
}
