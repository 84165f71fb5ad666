//! Machines, the connections between their processes, and the passing of time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_core::base::{Lsn, MemberId};
use holdfast_core::boundary::Note;
use holdfast_core::introduction::Introduction;
use holdfast_core::verdict::Verdict;
use holdfast_core::{Effect, Input, Instant, Node};

use super::clients::Clients;
use super::machine::{Exit, Machine, OBJECTION_NS};
use super::require;
use crate::disk::SimDisk;
use crate::rng::Rng;
use crate::small::{Outcome, Transcript};
use crate::world::boot::bootstrap;
use crate::world::true_ms;

/// Time passes in steps, in each of which every process takes a turn.
const STEP_NS: u64 = 50_000_000;
const TICK: u64 = 2;
pub const SECOND: u64 = 20;

/// The time within which members that can work must do so.
pub const RECOVERY_STEPS: u64 = 60 * SECOND;

/// What a member has seen of another one is on its disk after this time.
pub const LEDGER_STEPS: u64 = 11 * SECOND;

/// A sender and a receiver.
type Link = (usize, usize);

/// The wall clocks of the machines.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Clocks {
    Right,
    /// The members record no times and authors, as in a program that passes no clock to the core.
    Missing,
}

pub struct World {
    pub rng: Rng,
    pub machines: Vec<Machine>,
    pub clients: Clients,
    /// The chance that a member receives a put in a step, and also that of a read.
    pub load: f64,
    /// The machines that reach each other, but not the rest.
    pub cut_off: BTreeSet<usize>,
    /// The machines whose directories have had a mishap. No other may be refused or stop.
    pub bad: BTreeSet<usize>,
    /// The machines that have lost frames without a trace, each with its last frame. Until one has met a witness of
    /// that loss, no protocol could notice it, so it meets no other member.
    pub unaware: BTreeMap<usize, Lsn>,
    /// The machines that count as witnesses because they have the last writes, and stay reachable.
    pub holders: BTreeSet<usize>,
    /// The machines whose directories wrongly have no other voter. No protocol could tell one from a cluster of one
    /// unless another member connects to it, so it starts only if an intact one can.
    pub alone: BTreeSet<usize>,
    pub has_members_file: bool,
    pub clocks: Clocks,
    pub step: u64,
    /// The step at which each machine was last started.
    pub started_at: BTreeMap<usize, u64>,
    /// The copies whose original was down at their last start. Such a copy may take its place.
    pub lone_copies: BTreeSet<usize>,
    transcript: Transcript,
    /// The messages on their way. Both directions are open, or neither.
    connections: BTreeMap<Link, VecDeque<Input>>,
    /// The frames that a sender has had when it met a receiver, by the step of the meeting.
    sightings: BTreeMap<Link, BTreeMap<u64, Lsn>>,
}

impl World {
    /// Runs a course in a new world with `size` machines.
    pub fn run<T>(
        size: usize,
        rng: Rng,
        transcript: &Transcript,
        course: impl FnOnce(&mut World) -> T,
    ) -> Outcome<T> {
        let mut world = World::new(size, rng, transcript.clone());
        let outcome = transcript.judge(|| Ok(course(&mut world)));

        for m in 0..world.machines.len() {
            transcript.describe_member(world.step * STEP_NS, m, world.node(m));
        }
        outcome
    }

    pub fn new(size: usize, mut rng: Rng, transcript: Transcript) -> World {
        World {
            machines: (0..size).map(|m| Machine::new(bootstrap(m, size), &mut rng)).collect(),
            rng,
            clients: Clients::default(),
            load: 0.03,
            cut_off: BTreeSet::new(),
            bad: BTreeSet::new(),
            unaware: BTreeMap::new(),
            holders: BTreeSet::new(),
            alone: BTreeSet::new(),
            has_members_file: false,
            clocks: Clocks::Right,
            step: 0,
            started_at: BTreeMap::new(),
            lone_copies: BTreeSet::new(),
            transcript,
            connections: BTreeMap::new(),
            sightings: BTreeMap::new(),
        }
    }

    /// Adds a machine that can join the cluster. Returns its number.
    pub fn add_machine(&mut self) -> usize {
        let m = self.machines.len();
        let mut machine = Machine::new(bootstrap(m, m + 1), &mut self.rng);
        machine.config.identity.cluster_id = self.machines[0].identity().cluster_id;
        machine.config.admit = self.machines[0].config.admit.clone();
        self.machines.push(machine);
        m
    }

    /// Adds a machine with the flags of `original` but another address, and with this copy of its disk.
    pub fn add_copy_of(&mut self, original: usize, disk: SimDisk) {
        let mut machine = Machine::new(self.machines[original].bootstrap.clone(), &mut self.rng);
        machine.config.client_urls = vec![format!("http://copy-of-m{original}:2379")];
        machine.disk = disk;
        machine.copy_of = Some(original);
        self.bad.insert(self.machines.len());
        self.machines.push(machine);
    }

    /// From now on, any member may stop, and serve any data.
    pub fn give_up_guarantee(&mut self) {
        self.bad.extend(0..self.machines.len());
        self.clients.stop_checking();
    }

    pub fn are_connected(&self, one: usize, other: usize) -> bool {
        self.connections.contains_key(&(one, other))
    }

    pub fn log(&self, text: impl FnOnce() -> String) {
        self.transcript.line(self.step * STEP_NS, text);
    }

    pub fn node(&self, m: usize) -> Option<&Node> {
        self.machines[m].process.as_ref().map(|process| &process.node)
    }

    pub fn intact(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|m| !self.bad.contains(m))
    }

    fn is_reachable(&self, one: usize, other: usize) -> bool {
        self.cut_off.contains(&one) == self.cut_off.contains(&other)
    }

    pub fn start(&mut self, m: usize) {
        let responds = |other: &usize| self.node(*other).is_some() && self.is_reachable(m, *other);
        let witnesses: Vec<usize> = self.intact().filter(responds).collect();
        if self.node(m).is_some() || (self.alone.contains(&m) && witnesses.is_empty()) {
            return;
        }

        let started = self.machines[m].start(self.rng.next(), Instant(self.step * STEP_NS), &[]);
        self.started_at.insert(m, self.step);
        if self.machines[m].copy_of.is_some_and(|original| self.node(original).is_none()) {
            self.lone_copies.insert(m);
        } else {
            self.lone_copies.remove(&m);
        }

        self.machines[m].exit = started.as_ref().err().map(|why| match why.contains("permanently removed") {
            true => Exit::RemovedInOwnData,
            false => Exit::Unreadable,
        });
        let started = started.and_then(|()| self.check_forced_start(m));
        self.log(|| format!("m{m} starts: {started:?}"));
        require!(
            "recovery",
            "intact-volume-starts",
            started.is_ok() || self.bad.contains(&m),
            "m{m} refuses an intact directory: {started:?}"
        );

        let is_forcing = self.node(m).is_some_and(|node| !node.former_members().is_empty());
        let is_voter = |other: &&usize| self.node(**other).is_some_and(|node| !node.gauges().is_learner);
        let voter_count =
            self.node(m).map_or(0, |node| node.former_members().iter().filter(|it| !it.is_learner).count());
        require!(
            "identity",
            "no-force-beside-majority",
            !is_forcing || 2 * witnesses.iter().filter(is_voter).count() <= voter_count,
            "m{m} is forced beside a majority"
        );

        if self.alone.contains(&m) {
            let delay = self.rng.below(OBJECTION_NS / STEP_NS - TICK);
            self.pass(delay);
            self.alone.remove(&m);
            let witness = *self.rng.pick(&witnesses);
            self.introduce(m, witness);
        }
    }

    /// Ends a process that has not taken a turn, if it may not force a new cluster beside those that run.
    fn check_forced_start(&mut self, m: usize) -> Result<(), String> {
        let node = self.node(m).expect("it has started");
        let others = (0..self.machines.len()).filter(|other| *other != m && self.is_reachable(m, *other));
        let running = others.filter_map(|other| self.node(other));
        let running = running.filter(|other| node.counts_as_running(&other.introduction(node.id())));

        let checked = node.check_forced_start(&running.map(Node::id).collect::<Vec<MemberId>>());
        checked.map_err(|refusal| {
            self.machines[m].process = None;
            refusal.to_string()
        })
    }

    /// Ends the process as a signal does.
    pub fn stop(&mut self, m: usize) {
        self.machines[m].finish_writes();
        self.end_process(m);
    }

    pub fn lose_power(&mut self, m: usize) {
        self.log(|| format!("m{m} loses power"));
        self.end_process(m);
        self.machines[m].disk.lose_power();
    }

    fn end_process(&mut self, m: usize) {
        if self.machines[m].process.take().is_none() {
            return;
        }
        self.connections.retain(|(from, to), _| *from != m && *to != m);
        for (_, seen) in self.sightings.iter_mut().filter(|((_, to), _)| *to == m) {
            seen.retain(|step, _| step + LEDGER_STEPS <= self.step);
        }
    }

    pub fn pass(&mut self, steps: u64) {
        (0..steps).for_each(|_| self.take_step());
    }

    /// Lets time pass until the condition holds. Returns false after `steps_max`.
    pub fn pass_until(&mut self, steps_max: u64, condition: impl Fn(&World) -> bool) -> bool {
        (0..steps_max).any(|_| {
            self.take_step();
            condition(self)
        })
    }

    fn take_step(&mut self) {
        self.step += 1;
        for m in 0..self.machines.len() {
            (0..m).for_each(|other| self.keep_connected(m, other));
        }
        for ((_, to), messages) in &mut self.connections {
            if !messages.is_empty() && self.rng.chance(0.8) {
                self.machines[*to]
                    .process
                    .as_mut()
                    .expect("it is connected")
                    .inputs
                    .extend(messages.drain(..));
            }
        }

        for m in 0..self.machines.len() {
            self.call(m);
            let now = Instant(self.step * STEP_NS);
            if let Some(process) = &mut self.machines[m].process
                && self.clocks == Clocks::Right
            {
                process.inputs.push(Input::WallClock(true_ms(now.0)));
            }

            let effects = self.machines[m].take_turn(now, self.step.is_multiple_of(TICK));
            self.transcript.on_turn(now.0, effects.len());
            effects.into_iter().for_each(|effect| self.perform(m, effect));
        }
    }

    /// An operator who forces a new cluster gives up writes, so that one has no clients here.
    fn call(&mut self, m: usize) {
        let machine = &mut self.machines[m];
        let Some(process) = machine
            .process
            .as_mut()
            .filter(|process| process.is_serving && !machine.is_forced && !machine.has_no_clients)
        else {
            return;
        };
        if self.rng.chance(self.load) {
            process.inputs.push(self.clients.put(&mut self.rng));
        }
        if self.rng.chance(self.load) {
            process.inputs.extend(self.clients.read_last());
        }
    }

    fn perform(&mut self, m: usize, effect: Effect) {
        match effect {
            Effect::Send { to, message } => {
                let Some(from) = self.node(m).map(Node::id) else { return };
                // A copy comes after its original, so it receives only what that one cannot.
                let is_receiver = |other: &usize| self.node(*other).is_some_and(|node| node.id() == to);
                let receiver = (0..self.machines.len()).find(is_receiver);
                if let Some(messages) = receiver.and_then(|receiver| self.connections.get_mut(&(m, receiver)))
                {
                    messages.push_back(Input::Peer { from, message });
                }
            }
            Effect::Reply { waiter, result: Ok(response), .. } => {
                self.clients.on_response(m, waiter, response)
            }
            Effect::Note(Note::BecameLeader { term }) => self.log(|| format!("m{m} leads in term {term}")),
            Effect::Halt(why) => {
                self.log(|| format!("m{m} stops: {why}"));
                require!(
                    "halt",
                    "intact-member-goes-on",
                    self.bad.contains(&m),
                    "m{m} is intact, but stops: {why}"
                );
                self.machines[m].exit = self.node(m).map(|node| match node.verdict() {
                    verdict @ Verdict::Stop(_) => Exit::Stopped(verdict.clone()),
                    _ => Exit::Removed,
                });
                self.end_process(m);
            }
            _ => {}
        }
    }

    fn keep_connected(&mut self, one: usize, other: usize) {
        let was_open = self.connections.contains_key(&(one, other));
        let is_due = if was_open { self.step.is_multiple_of(SECOND) } else { self.rng.chance(0.2) };
        let is_open =
            self.is_reachable(one, other) && if is_due { self.introduce(one, other) } else { was_open };
        if is_open == was_open {
            return;
        }

        self.log(|| format!("m{one} and m{other} are connected: {is_open}"));
        for link in [(one, other), (other, one)] {
            if is_open {
                self.connections.insert(link, VecDeque::new())
            } else {
                self.connections.remove(&link)
            };
        }
    }

    /// Returns whether two processes run and accept each other.
    fn introduce(&mut self, one: usize, other: usize) -> bool {
        let (Some(first), Some(second)) = (self.node(one), self.node(other)) else { return false };
        let are_copies = self.machines[one].copy_of.and(self.machines[other].copy_of).is_some();
        if first.id() == second.id() || are_copies || !self.may_meet(one, other) || !self.may_meet(other, one)
        {
            return false;
        }

        let is_replaced = |node: &Node| self.machines.iter().all(|machine| machine.listed_id != node.id());
        if is_replaced(first) || is_replaced(second) {
            let (from, to) = if is_replaced(first) { (other, one) } else { (one, other) };
            self.mistake_for_successor(from, to);
            return false;
        }

        // A member connects only to those that it lists.
        let ignores = |node: &Node, other: &Node| {
            let members = &node.state().members;
            members.get(node.id()).is_some() && members.get(other.id()).is_none()
        };
        if ignores(first, second) && ignores(second, first) {
            return false;
        }

        let send = |from: &Node, to: &Node| {
            Introduction::decode(from.introduction(to.id()).encode()).expect("it is valid")
        };
        let (to_second, to_first) = (send(first, second), send(second, first));
        let is_accepted = second.judge(&to_second).and(first.judge(&to_first)).is_ok();

        // A member that has applied its own removal stops by itself.
        let is_dismissed = |node: &Node, witness: &Node, introduction: &Introduction| {
            witness.confirms_removal(introduction) && !node.state().members.is_removed(node.id())
        };
        let dismissed =
            [(one, is_dismissed(first, second, &to_second)), (other, is_dismissed(second, first, &to_first))];
        if let Some((m, _)) = dismissed
            .into_iter()
            .find(|(m, is_dismissed)| *is_dismissed && !self.are_connected(*m, one + other - m))
        {
            self.log(|| format!("m{m} is told that it was removed"));
            require!(
                "members",
                "intact-member-stays",
                self.bad.contains(&m),
                "m{m} is intact, but is told that it was removed"
            );
            self.machines[m].exit = Some(Exit::Removed);
            self.end_process(m);
            return false;
        }

        for (from, to, introduction) in [(one, other, to_second), (other, one, to_first)] {
            let receiver_id = self.node(to).expect("it is running").id();
            let is_repeated = self.node(from).expect("it is running").acquaintances().contains(&receiver_id);
            if self.are_connected(from, to) && !is_repeated {
                continue;
            }

            self.unaware.remove(&from);
            if self.machines[from].is_serving() && self.machines[to].is_serving() {
                let frame = self.machines[from].last_append.as_ref().expect("it serves").through;
                self.sightings.entry((from, to)).or_default().insert(self.step, frame);
            }
            let receiver = self.machines[to].process.as_mut().expect("it is running");
            receiver.inputs.push(Input::Introduced(Box::new(introduction)));
        }
        is_accepted
    }

    fn mistake_for_successor(&mut self, from: usize, to: usize) {
        let introduction = self.node(from).expect("it is running").introduction(self.machines[to].listed_id);
        let receiver = self.machines[to].process.as_mut().expect("it is running");
        receiver.inputs.push(Input::MistakenForAnother(Box::new(introduction)));
    }

    fn may_meet(&self, m: usize, other: usize) -> bool {
        if self.alone.contains(&m) {
            return false;
        }
        let Some(last_frame) = self.unaware.get(&m) else { return true };
        let seen = self.sightings.get(&(m, other)).and_then(|seen| seen.values().max());
        !self.bad.contains(&other) && (seen > Some(last_frame) || self.holders.contains(&other))
    }
}
