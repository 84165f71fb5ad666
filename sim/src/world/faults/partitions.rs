//! Partitions of the network, and clogged links.

use holdfast_scenarios::{Action, MemberGroup, MemberRef};

use super::{Faults, pick_member};
use crate::checks::cluster::Checks;
use crate::marks::Mark;
use crate::plan::Shape;
use crate::record::SpanKind;
use crate::world::environment::{Environment, Phase};
use crate::world::event::Event;
use crate::world::machines::Machines;
use crate::world::network::Network;

/// A partition of the network.
#[derive(Clone, Debug)]
pub struct Cut {
    /// Blocked links, as sender and receiver.
    links: Vec<(usize, usize)>,
    /// Members that are cut off from their clients.
    clients: Vec<usize>,
    pub is_on: bool,
    /// How often it is still switched on or off, and the time between two switches.
    switches_left: u64,
    lasts_ns: u64,
}

impl Faults {
    pub fn on_partition_due(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        network: &mut Network,
        checks: &Checks,
    ) {
        if env.phase != Phase::Faults {
            return;
        }
        let shape = *env.random.faults.pick(&env.plan.partitions.shapes);
        let (low, high) = env.plan.partitions.lasts_ns;
        let lasts_ns = env.random.faults.log_between(low, high);
        let is_unstable = env.random.faults.chance(env.plan.partitions.flaps);
        let switches_left = if is_unstable { 2 * env.random.faults.between(1, 5) + 1 } else { 1 };
        let (links, clients) = draw_cut(env, machines, checks, shape);
        if !links.is_empty() || !clients.is_empty() {
            let lasts_ns = if is_unstable { lasts_ns.min(2 * env.plan.election_ns()) } else { lasts_ns };
            self.add_cut(
                env,
                machines,
                network,
                checks,
                Cut { links, clients, is_on: false, switches_left: switches_left + 1, lasts_ns },
            );
        }
        env.schedule_fault(env.plan.partitions.every_ns, Event::Partition);
    }

    /// Begins a partition; returns its number.
    fn add_cut(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        network: &mut Network,
        checks: &Checks,
        cut: Cut,
    ) -> u32 {
        env.counts.partitions += 1;
        let number = self.next_cut;
        self.next_cut += 1;
        env.trace.line(env.clock.now_ns, || {
            format!("cut {number}: {:?}, from their clients {:?}", cut.links, cut.clients)
        });
        self.cuts.insert(number, cut);
        self.switch_cut(env, machines, network, checks, number);
        number
    }

    /// Begins a partition that lasts until `end_cut` or `heal_cuts`; returns its number.
    pub fn begin_cut(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        network: &mut Network,
        checks: &Checks,
        links: Vec<(usize, usize)>,
        clients: Vec<usize>,
    ) -> u32 {
        self.add_cut(
            env,
            machines,
            network,
            checks,
            Cut { links, clients, is_on: false, switches_left: u64::MAX, lasts_ns: u64::MAX / 2 },
        )
    }

    /// Ends a partition, if it still exists.
    pub fn end_cut(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        network: &mut Network,
        checks: &Checks,
        number: u32,
    ) {
        if let Some(cut) = self.cuts.get_mut(&number) {
            cut.switches_left = 1;
            self.switch_cut(env, machines, network, checks, number);
        }
    }

    /// Switches a partition on or off.
    pub fn switch_cut(
        &mut self,
        env: &mut Environment,
        machines: &mut Machines,
        network: &mut Network,
        checks: &Checks,
        number: u32,
    ) {
        let Some(cut) = self.cuts.get_mut(&number) else { return };
        cut.is_on = !cut.is_on;
        cut.switches_left -= 1;
        for (from, to) in &cut.links {
            network.cut(*from, *to, cut.is_on);
        }
        for member in &cut.clients {
            machines[*member].cut_clients(cut.is_on);
        }
        let Cut { links, clients, is_on, switches_left, lasts_ns } = cut.clone();
        let name = format!("cut{number}");
        env.record_cut(machines.len(), number, is_on, (&links, &clients));
        if is_on && links.is_empty() {
            let members = MemberGroup::Of(clients.iter().map(|m| MemberRef::Number(*m)).collect());
            env.record_action(Some(name), Action::CutClients(members));
        } else if is_on {
            env.record_action(Some(name), Action::CutLinks(links));
        } else {
            env.record_action(None, Action::Heal(Some(name)));
        }
        env.trace
            .line(env.clock.now_ns, || format!("cut {number} {}", if is_on { "begins" } else { "ends" }));
        if let Some(leader) = checks.leader()
            && is_on
            && (0..machines.len()).any(|m| m != leader && !network.reaches(leader, m))
        {
            env.marks.hit(Mark::LeaderCutOff);
        }
        match switches_left {
            0 => drop(self.cuts.remove(&number)),
            _ => env.clock.schedule_after(lasts_ns, Event::SwitchCut { cut: number }),
        }
    }

    /// Ends all partitions.
    pub fn heal_cuts(&mut self, env: &mut Environment, machines: &mut Machines, network: &mut Network) {
        for (number, cut) in std::mem::take(&mut self.cuts) {
            if cut.is_on {
                env.record_cut(machines.len(), number, false, (&cut.links, &cut.clients));
                cut.links.iter().for_each(|(from, to)| network.cut(*from, *to, false));
                cut.clients.iter().for_each(|member| machines[*member].cut_clients(false));
            }
        }
    }
}

pub fn on_clog_due(env: &mut Environment, machines: &Machines, network: &mut Network) {
    if env.phase != Phase::Faults {
        return;
    }
    let size = machines.len() as u64;
    if size == 1 {
        return env.schedule_fault(env.plan.network.clog_every_ns, Event::Clog);
    }
    let from = env.random.faults.below(size) as usize;
    let to = (from + 1 + env.random.faults.below(size - 1) as usize) % size as usize;
    let lasts_ns = env.random.draw_pause(env.plan.network.clog_ns);
    clog(env, network, from, to, lasts_ns);
    env.schedule_fault(env.plan.network.clog_every_ns, Event::Clog);
}

pub fn clog(env: &mut Environment, network: &mut Network, from: usize, to: usize, lasts_ns: u64) {
    env.counts.clogs += 1;
    env.record_action(
        None,
        Action::Clog { from: MemberRef::Number(from), to: MemberRef::Number(to), lasts_ns },
    );
    network.clog(from, to, env.clock.now_ns + lasts_ns);
    env.record_stop(SpanKind::Clog, from, Some(to), env.clock.now_ns + lasts_ns);
    env.trace.line(env.clock.now_ns, || format!("m{from} => m{to} clogs for {:.3} s", lasts_ns as f64 / 1e9));
}

/// Draws the blocked links of a partition of this shape, and the members that are cut off from their clients.
fn draw_cut(
    env: &mut Environment,
    machines: &Machines,
    checks: &Checks,
    shape: Shape,
) -> (Vec<(usize, usize)>, Vec<usize>) {
    let size = machines.len();
    let mut order: Vec<usize> = (0..size).collect();
    for index in (1..size).rev() {
        order.swap(index, env.random.faults.below(index as u64 + 1) as usize);
    }
    let pairs = || (0..size).flat_map(move |a| (0..size).map(move |b| (a, b))).filter(|(a, b)| a != b);
    let mut clients = Vec::new();
    let links: Vec<(usize, usize)> = match shape {
        Shape::Halves | Shape::OneWay | Shape::IsolateMinority => {
            let size_max = if shape == Shape::IsolateMinority { (size - 1) / 2 } else { size - 1 };
            let count =
                if size_max == 0 { 0 } else { env.random.faults.between(1, size_max as u64) as usize };
            let group = &order[..count];
            let leaves = |a: &usize, b: &usize| group.contains(a) && !group.contains(b);
            let is_one_way = shape == Shape::OneWay;
            pairs().filter(|(a, b)| leaves(a, b) || (!is_one_way && leaves(b, a))).collect()
        }
        Shape::IsolateLeader | Shape::DeafLeader => {
            let isolated = pick_member(env, machines, checks, 1.0);
            let is_deaf = shape == Shape::DeafLeader;
            pairs().filter(|(a, b)| *b == isolated || (!is_deaf && *a == isolated)).collect()
        }
        Shape::Ring => {
            let at =
                |m: usize| order.iter().position(|other| *other == m).expect("each member is in the order");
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
            clients.push(pick_member(env, machines, checks, 0.5));
            Vec::new()
        }
    };
    (links, clients)
}
