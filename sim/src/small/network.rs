//! The faults of the network, as a script sets them. The links of the world follow before time passes.

use std::collections::BTreeSet;

use holdfast_scenarios::LinkFault;

use super::cluster::Cluster;
use super::ms;
use crate::plan::{Impairment, MS};

/// By default, it keeps the order of packets, and loses none.
#[derive(Default)]
pub struct Network {
    /// The longest usual time of a packet.
    pub one_way_ns: u64,
    /// The members whose packets vanish in both directions, without an error.
    pub silenced: BTreeSet<usize>,
    /// Pairs of members between which they vanish.
    pub severed: BTreeSet<[usize; 2]>,
    /// The members that reach each other, but not the rest.
    pub cut_off: BTreeSet<usize>,
    /// The members whose connections are broken. Senders learn that their messages are lost.
    pub broken: BTreeSet<usize>,
    /// A member whose packets take this much longer in both directions.
    pub distant: Option<(usize, u64)>,
    pub disorder: Disorder,
    /// The faults that the links have.
    told_faults: Vec<String>,
}

/// The chances that a packet is lost, that later ones overtake it, and that it also arrives a second time.
#[derive(Clone, Copy, Default)]
pub struct Disorder {
    pub loss: f64,
    pub lateness: f64,
    pub repetition: f64,
    /// The longest delay of a late or repeated packet.
    pub delay_ns_max: u64,
}

impl Network {
    pub fn new(one_way_ns: u64) -> Network {
        Network { one_way_ns, ..Network::default() }
    }

    pub fn round_trip_ns(&self) -> u64 {
        2 * self.one_way_ns
    }

    fn is_silent(&self, one: usize, other: usize) -> bool {
        self.silenced.contains(&one)
            || self.silenced.contains(&other)
            || self.severed.contains(&[one, other])
            || self.severed.contains(&[other, one])
            || self.cut_off.contains(&one) != self.cut_off.contains(&other)
    }

    /// Each in a few words.
    fn faults(&self) -> Vec<String> {
        let mut faults: Vec<String> = self.silenced.iter().map(|m| format!("m{m} reaches nobody")).collect();
        let links = self.severed.iter().filter(|[one, other]| one != other);
        faults.extend(links.map(|[one, other]| format!("m{one} and m{other} do not reach each other")));
        if !self.cut_off.is_empty() {
            let names: Vec<String> = self.cut_off.iter().map(|m| format!("m{m}")).collect();
            faults.push(format!("a partition cuts off {}", names.join(" and ")));
        }
        faults.extend(self.broken.iter().map(|m| format!("the connections of m{m} are broken")));
        faults
            .extend(self.distant.map(|(m, delay_ns)| format!("packets of m{m} take {} more", ms(delay_ns))));

        let Disorder { loss, lateness, repetition, delay_ns_max } = self.disorder;
        let chances = [(loss, "lost"), (lateness, "late"), (repetition, "repeated")];
        let chances = chances.into_iter().filter(|(chance, _)| *chance > 0.0);
        faults.extend(chances.map(|(chance, fate)| format!("{:.0} % of packets are {fate}", 100.0 * chance)));
        if lateness + repetition > 0.0 {
            faults.push(format!("they take up to {}", ms(delay_ns_max)));
        }
        faults
    }
}

impl Cluster {
    /// Gives the links the faults that the script has set, and tells that.
    pub(super) fn change_links(&mut self) {
        let faults = self.network.faults();
        if faults == self.network.told_faults {
            return;
        }
        if faults.is_empty() {
            self.log(|| "the network heals".to_owned());
        } else {
            self.log(|| format!("the network: {}", faults.join("; ")));
        }
        self.network.told_faults = faults;

        let size = self.world.plan().members_max();
        let links = (0..size).flat_map(|from| (0..size).map(move |to| (from, to)));
        let Cluster { world, network, .. } = self;
        for (from, to) in links.clone().filter(|(from, to)| from != to) {
            let is_cut = network.is_silent(from, to);
            if is_cut == world.network.reaches(from, to) {
                world.network.cut(from, to, is_cut);
            }
        }
        world.network.broken.clone_from(&network.broken);

        let delay = network.distant.map(|(m, delay_ns)| Impairment {
            step: 0,
            links: links.filter(|(from, to)| *from == m || *to == m).collect(),
            fault: LinkFault::Delay(delay_ns),
        });
        world.env.plan.network.impairments = delay.into_iter().collect();

        let Disorder { loss, lateness, repetition, delay_ns_max } = network.disorder;
        let plan = &mut world.network.plan;
        plan.loss = loss;
        plan.overtaken = lateness;
        plan.late = repetition;
        plan.late_ns = (MS, delay_ns_max);

        // From now on, the checks allow for the entries that a leader sends again.
        world.env.plan.network.keeps_order &= loss + lateness + repetition == 0.0;
    }

    /// Ends all faults of the network. Packets that are on their way still arrive.
    pub fn heal(&mut self) {
        let told_faults = std::mem::take(&mut self.network.told_faults);
        self.network = Network { told_faults, ..Network::new(self.network.one_way_ns) };
        self.world.network.lost = None;
        self.running().for_each(|m| self.world.connect_now(m));
    }
}
