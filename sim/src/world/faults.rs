//! Random faults: crashes, pauses, partitions and clogged links.

use std::collections::BTreeMap;

use holdfast_scenarios::{Action, Down, MemberGroup, MemberRef};

use super::event::Event;
use super::{Phase, World};
use crate::marks::Mark;
use crate::plan::{Plan, Shape};
use crate::record::SpanKind;

/// The number of crashes that may still happen, and the current partitions.
#[derive(Debug)]
pub struct Faults {
    pub crashes_left: u32,
    cuts: BTreeMap<u32, Cut>,
    next_cut: u32,
    /// The number of writes whose clients receive no response.
    pub replies_to_lose: u64,
}

/// A partition of the network.
#[derive(Debug)]
struct Cut {
    /// Blocked links, as sender and receiver.
    links: Vec<(usize, usize)>,
    /// Members that are cut off from their clients.
    clients: Vec<usize>,
    is_on: bool,
    /// How often it is still switched on or off, and the time between two switches.
    switches_left: u64,
    lasts_ns: u64,
}

impl Faults {
    pub fn new(plan: &Plan) -> Faults {
        Faults { crashes_left: plan.crashes.max, cuts: BTreeMap::new(), next_cut: 0, replies_to_lose: 0 }
    }

    /// Whether any partition is active.
    pub fn is_cut(&self) -> bool {
        self.cuts.values().any(|cut| cut.is_on)
    }
}

impl World {
    /// Schedules the first fault of each kind.
    pub(super) fn schedule_faults(&mut self) {
        self.schedule_fault(self.plan.crashes.every_ns, Event::Crash);
        self.schedule_fault(self.plan.crashes.blackout_every_ns, Event::Blackout);
        self.schedule_fault(self.plan.timing.pause_every_ns, Event::Pause);
        if self.plan.members_max() > 1 {
            self.schedule_fault(self.plan.network.clog_every_ns, Event::Clog);
        }
        self.schedule_fault(self.plan.partitions.every_ns, Event::Partition);
        self.schedule_fault(self.plan.wipes.every_ns, Event::Wipe);
        self.schedule_fault(self.plan.releases.every_ns, Event::Release);
        self.schedule_fault(self.plan.clocks.suspend_every_ns, Event::Suspend);
    }

    pub(super) fn schedule_fault(&mut self, mean_ns: u64, event: Event) {
        if mean_ns > 0 && self.phase == Phase::Faults {
            let pause_ns = self.fault_rng.between((mean_ns / 10).max(1), 2 * mean_ns);
            self.schedule_after(pause_ns, event);
        }
    }

    /// Picks the leader with this probability, if there is one; otherwise a random member.
    pub(super) fn pick_member(&mut self, prefers_leader: f64) -> usize {
        match self.checker.leader() {
            Some(leader) if self.fault_rng.chance(prefers_leader) => leader,
            _ => {
                let in_use = self.in_use();
                *self.fault_rng.pick(&in_use)
            }
        }
    }

    pub(super) fn on_crash_due(&mut self) {
        if self.phase == Phase::Faults && self.faults.crashes_left > 0 {
            let m = self.pick_member(self.plan.crashes.prefers_leader);
            if !self.is_leaving(m) {
                let power = self.fault_rng.chance(self.plan.crashes.power);
                self.record_action(
                    None,
                    Action::Crash { members: MemberGroup::one(m), power, down: Down::Random },
                );
                self.end_run(m, power, "at a random moment");
            }
            self.schedule_fault(self.plan.crashes.every_ns, Event::Crash);
        }
    }

    pub(super) fn on_blackout_due(&mut self) {
        if self.phase == Phase::Faults && self.faults.crashes_left > 0 {
            self.record_action(
                None,
                Action::Crash { members: MemberGroup::All, power: true, down: Down::Random },
            );
            self.black_out("with all other members");
            self.schedule_fault(self.plan.crashes.blackout_every_ns, Event::Blackout);
        }
    }

    /// Makes all members lose power at once.
    pub(super) fn black_out(&mut self, why: &str) {
        self.note_blackout();
        for m in 0..self.machines.len() {
            if !self.is_leaving(m) {
                self.end_run(m, true, why);
            }
        }
    }

    pub(super) fn note_blackout(&mut self) {
        self.counts.blackouts += 1;
        if self.in_use().iter().all(|m| self.machines[*m].process.is_some()) {
            self.marks.hit(Mark::Blackout);
        }
    }

    pub(super) fn on_pause_due(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }
        let m = self.pick_member(0.7);
        self.pause_at_random(m);
        self.schedule_fault(self.plan.timing.pause_every_ns, Event::Pause);
    }

    /// Pauses a process for a random time, unless the fault phase has ended.
    pub(super) fn pause_at_random(&mut self, m: usize) {
        if self.phase == Phase::Faults {
            let pause_ns = self.draw_pause(self.plan.timing.pause_ns);
            self.pause(m, pause_ns);
        }
    }

    /// Pauses a process. Its clock keeps running.
    pub(super) fn pause(&mut self, m: usize, pause_ns: u64) {
        self.counts.pauses += 1;
        self.record_action(None, Action::Pause { members: MemberGroup::one(m), lasts_ns: pause_ns });
        let paused_until_ns = &mut self.machines[m].paused_until_ns;
        *paused_until_ns = (*paused_until_ns).max(self.now_ns + pause_ns);
        if self.checker.statuses[m].leads {
            self.marks.hit(Mark::LeaderPaused);
        }
        self.trace.line(self.now_ns, || format!("m{m} pauses for {:.3} s", pause_ns as f64 / 1e9));
        self.record_stop(SpanKind::Pause, m, None, self.now_ns + pause_ns);
    }

    pub(super) fn on_clog_due(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }
        let size = self.machines.len() as u64;
        if size == 1 {
            return self.schedule_fault(self.plan.network.clog_every_ns, Event::Clog);
        }
        let from = self.fault_rng.below(size) as usize;
        let to = (from + 1 + self.fault_rng.below(size - 1) as usize) % size as usize;
        let clog = self.draw_pause(self.plan.network.clog_ns);
        self.clog(from, to, clog);
        self.schedule_fault(self.plan.network.clog_every_ns, Event::Clog);
    }

    pub(super) fn clog(&mut self, from: usize, to: usize, lasts_ns: u64) {
        self.counts.clogs += 1;
        self.record_action(
            None,
            Action::Clog { from: MemberRef::Number(from), to: MemberRef::Number(to), lasts_ns },
        );
        self.network.clog(from, to, self.now_ns + lasts_ns);
        self.record_stop(SpanKind::Clog, from, Some(to), self.now_ns + lasts_ns);
        self.trace.line(self.now_ns, || format!("m{from} => m{to} clogs for {:.3} s", lasts_ns as f64 / 1e9));
    }

    pub(super) fn on_partition_due(&mut self) {
        if self.phase != Phase::Faults {
            return;
        }
        let shape = *self.fault_rng.pick(&self.plan.partitions.shapes);
        let (low, high) = self.plan.partitions.lasts_ns;
        let lasts_ns = self.fault_rng.log_between(low, high);
        let is_unstable = self.fault_rng.chance(self.plan.partitions.flaps);
        let switches_left = if is_unstable { 2 * self.fault_rng.between(1, 5) + 1 } else { 1 };
        let (links, clients) = self.draw_cut(shape);
        if !links.is_empty() || !clients.is_empty() {
            let lasts_ns = if is_unstable { lasts_ns.min(2 * self.plan.election_ns()) } else { lasts_ns };
            self.add_cut(Cut { links, clients, is_on: false, switches_left: switches_left + 1, lasts_ns });
        }
        self.schedule_fault(self.plan.partitions.every_ns, Event::Partition);
    }

    /// Begins a partition; returns its number.
    fn add_cut(&mut self, cut: Cut) -> u32 {
        self.counts.partitions += 1;
        let number = self.faults.next_cut;
        self.faults.next_cut += 1;
        self.trace.line(self.now_ns, || {
            format!("cut {number}: {:?}, from their clients {:?}", cut.links, cut.clients)
        });
        self.faults.cuts.insert(number, cut);
        self.switch_cut(number);
        number
    }

    /// Begins a partition that lasts until `end_cut` or `heal_cuts`; returns its number.
    pub(super) fn begin_cut(&mut self, links: Vec<(usize, usize)>, clients: Vec<usize>) -> u32 {
        self.add_cut(Cut { links, clients, is_on: false, switches_left: u64::MAX, lasts_ns: u64::MAX / 2 })
    }

    /// Ends a partition, if it still exists.
    pub(super) fn end_cut(&mut self, number: u32) {
        if let Some(cut) = self.faults.cuts.get_mut(&number) {
            cut.switches_left = 1;
            self.switch_cut(number);
        }
    }

    /// Switches a partition on or off.
    pub(super) fn switch_cut(&mut self, number: u32) {
        let Some(cut) = self.faults.cuts.get_mut(&number) else { return };
        cut.is_on = !cut.is_on;
        cut.switches_left -= 1;
        for (from, to) in &cut.links {
            self.network.cut(*from, *to, cut.is_on);
        }
        for member in &cut.clients {
            self.network.cut_clients(*member, cut.is_on);
        }
        let (is_on, lasts_ns, switches_left) = (cut.is_on, cut.lasts_ns, cut.switches_left);
        let name = format!("cut{number}");
        let (links, clients) = (cut.links.clone(), cut.clients.clone());
        self.record_cut(number, is_on, &links, &clients);
        if is_on && links.is_empty() {
            let members = MemberGroup::Of(clients.iter().map(|m| MemberRef::Number(*m)).collect());
            self.record_action(Some(name), Action::CutClients(members));
        } else if is_on {
            self.record_action(Some(name), Action::CutLinks(links));
        } else {
            self.record_action(None, Action::Heal(Some(name)));
        }
        self.trace.line(self.now_ns, || format!("cut {number} {}", if is_on { "begins" } else { "ends" }));
        if let Some(leader) = self.checker.leader()
            && is_on
            && (0..self.machines.len()).any(|m| m != leader && !self.network.reaches(leader, m))
        {
            self.marks.hit(Mark::LeaderCutOff);
        }
        match switches_left {
            0 => drop(self.faults.cuts.remove(&number)),
            _ => self.schedule_after(lasts_ns, Event::SwitchCut { cut: number }),
        }
    }

    /// Ends all partitions.
    pub(super) fn heal_cuts(&mut self) {
        for (number, cut) in std::mem::take(&mut self.faults.cuts) {
            if cut.is_on {
                self.record_cut(number, false, &cut.links, &cut.clients);
                cut.links.iter().for_each(|(from, to)| self.network.cut(*from, *to, false));
                cut.clients.iter().for_each(|member| self.network.cut_clients(*member, false));
            }
        }
    }

    /// Draws the blocked links of a partition of this shape, and the members that are cut off from their clients.
    fn draw_cut(&mut self, shape: Shape) -> (Vec<(usize, usize)>, Vec<usize>) {
        let size = self.machines.len();
        let mut order: Vec<usize> = (0..size).collect();
        for index in (1..size).rev() {
            order.swap(index, self.fault_rng.below(index as u64 + 1) as usize);
        }
        let pairs = || (0..size).flat_map(move |a| (0..size).map(move |b| (a, b))).filter(|(a, b)| a != b);
        let mut clients = Vec::new();
        let links: Vec<(usize, usize)> = match shape {
            Shape::Halves | Shape::OneWay | Shape::IsolateMinority => {
                let size_max = if shape == Shape::IsolateMinority { (size - 1) / 2 } else { size - 1 };
                let count =
                    if size_max == 0 { 0 } else { self.fault_rng.between(1, size_max as u64) as usize };
                let group = &order[..count];
                let leaves = |a: &usize, b: &usize| group.contains(a) && !group.contains(b);
                let is_one_way = shape == Shape::OneWay;
                pairs().filter(|(a, b)| leaves(a, b) || (!is_one_way && leaves(b, a))).collect()
            }
            Shape::IsolateLeader | Shape::DeafLeader => {
                let isolated = self.pick_member(1.0);
                let is_deaf = shape == Shape::DeafLeader;
                pairs().filter(|(a, b)| *b == isolated || (!is_deaf && *a == isolated)).collect()
            }
            Shape::Ring => {
                let at = |m: usize| {
                    order.iter().position(|other| *other == m).expect("each member is in the order")
                };
                let are_neighbours = |a: usize, b: usize| {
                    let distance = at(a).abs_diff(at(b));
                    distance.min(size - distance) <= 1
                };
                pairs().filter(|(a, b)| !are_neighbours(*a, *b)).collect()
            }
            Shape::Bridge => {
                let (left, right) = order[1..].split_at((size - 1) / 2);
                let crosses = |a: &usize, b: &usize| left.contains(a) && right.contains(b);
                pairs().filter(|(a, b)| crosses(a, b) || crosses(b, a)).collect()
            }
            Shape::ClientsOnly => {
                clients.push(self.pick_member(0.5));
                Vec::new()
            }
        };
        (links, clients)
    }
}
