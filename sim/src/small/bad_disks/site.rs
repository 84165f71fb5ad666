//! A cluster, with what only its operator and the simulator know about its machines.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::{Lsn, MemberId};
use holdfast_core::{Node, Request};

use super::volume::Lineage;
use crate::describe;
use crate::disk::{DiskFaults, SimDisk};
use crate::plan::{MS, SECOND};
use crate::small::cluster::{Cluster, HEARTBEAT_NS};
use crate::small::load::Load;
use crate::small::{Keep, Outcome, require};
use crate::world::boot::bootstrap;
use crate::world::machines::machine::Flags;

/// The scripts look at the cluster so often.
pub const STEP_NS: u64 = 50 * MS;

/// The time within which members that can work must do so.
pub const RECOVERY_NS: u64 = 60 * SECOND;

/// How long a member without other voters waits for objections: the default of `Options::objection_wait_ns`.
const OBJECTION_NS: u64 = SECOND;

/// The values of an earlier cluster have numbers from this one on, which the present one never reaches.
const FIRST_EARLIER_VALUE: u64 = 50_000_000;

/// It has run a day before.
const EARLIER_MS: i64 = 24 * 3600 * 1000;

pub struct Site<'a> {
    pub cluster: &'a mut Cluster,
    /// By machine.
    pub hosts: Vec<Host>,
    /// The number of voters.
    pub size: usize,
    /// The machines that have lost frames without a trace, each with its last frame. Until one has met a witness of
    /// that loss, no protocol could notice it, so it meets no other member.
    pub unaware: BTreeMap<usize, Lsn>,
    /// The machines that count as witnesses because they have the last writes, and stay reachable.
    pub holders: BTreeSet<usize>,
    /// The machines whose directories wrongly have no other voter. No protocol could tell one from a cluster of one
    /// unless another member connects to it, so it starts only if an intact one can.
    pub alone: BTreeSet<usize>,
    pub has_members_file: bool,
    /// The number of steps that have passed.
    pub step_count: u64,
    /// Whether its cluster has ended before that of the world began.
    is_earlier: bool,
}

#[derive(Clone, Copy, Default)]
pub struct Host {
    pub lineage: Lineage,
    /// The machine whose member it runs a second time. The other members do not know its address.
    pub copy_of: Option<usize>,
    /// Whether it is a copy whose original was down at its last start. Such a copy may take its place.
    pub is_lone_copy: bool,
    /// Only an operator starts it.
    pub is_switched_off: bool,
    /// It has no data, and waits until a cluster has added it.
    pub awaits_admission: bool,
    pub has_no_clients: bool,
}

impl Site<'_> {
    /// Adds machines that can found a cluster of this size. They do not run yet.
    pub fn new(cluster: &mut Cluster, size: usize) -> Site<'_> {
        // With few keys, reads meet recent writes. With many, no write hides the loss of an earlier one.
        let key_count = *cluster.rng.pick(&[30, u64::MAX]);
        let interval_ns = Some(SECOND / size as u64);
        cluster.load = Load { interval_ns, key_count, value_len_max: 6000, spared: Vec::new() };

        let mut plan = cluster.draw_plan(size);
        plan.membership.learners_max = 8;
        for member in plan.all_members_mut() {
            let rng = &mut cluster.rng;
            member.limits.checkpoint_log_bytes_min = *rng.pick(&[32 << 10, 256 << 10, 128 << 20]);
            member.limits.log_tail_bytes_max = *rng.pick(&[1 << 10, 64 << 20]);

            let flush_ns = rng.log_between(MS / 5, 10 * MS);
            member.disk.sync_ns = (flush_ns / 2, flush_ns);
        }
        cluster.equip(plan);

        Site {
            cluster,
            hosts: vec![Host::default(); size],
            size,
            unaware: BTreeMap::new(),
            holders: BTreeSet::new(),
            alone: BTreeSet::new(),
            has_members_file: false,
            step_count: 0,
            is_earlier: false,
        }
    }

    /// Lets an earlier cluster with the same ids run its course. Returns the directory of its machine `m`.
    pub fn of_earlier_cluster(
        seed: u64,
        size: usize,
        m: usize,
        course: impl FnOnce(&mut Site<'_>) -> Outcome,
    ) -> Outcome<SimDisk> {
        let mut earlier = Cluster::new(seed, Keep::Nothing);
        earlier.calls.value_count = FIRST_EARLIER_VALUE;
        course(&mut Site { is_earlier: true, ..Site::new(&mut earlier, size) })?;
        Ok(earlier.machine(m).copy_files())
    }

    /// Before the first start: only so many machines found the cluster, and the others wait for an operator.
    pub fn limit_founders(&mut self, founder_count: usize) {
        let mut plan = self.cluster.world.plan().clone();
        let later = plan.members.split_off(founder_count);
        plan.membership.joining.splice(..0, later);
        self.cluster.equip(plan);

        for m in founder_count..self.hosts.len() {
            self.cluster.add_machine(founder_id(m));
        }
    }

    /// Adds a machine that can join the cluster. Returns its number.
    pub fn add_machine(&mut self) -> usize {
        self.hosts.push(Host::default());
        self.cluster.add_machine(founder_id(self.cluster.size()))
    }

    /// Adds a machine with the flags of `original` but another address, and with this copy of its disk.
    pub fn add_copy_of(&mut self, original: usize, disk: SimDisk) {
        let copy = self.add_machine();
        self.cluster.mark_bad(copy);
        self.hosts[copy].copy_of = Some(original);

        let [original, machine] =
            self.cluster.world.machines.get_disjoint_mut([original, copy]).expect("it is new");
        machine.id = original.id;
        machine.joins = original.joins;
        machine.flags = Flags { client_url_of: copy, ..original.flags };
        machine.replace_files(disk);
    }

    /// Gives a machine the flags with which it founds a cluster of this size.
    pub fn prepare_founder(&mut self, m: usize, size: usize) {
        let machine = self.cluster.machine_mut(m);
        machine.id = founder_id(m);
        machine.joins = false;
        machine.flags = Flags::new(m, size);
    }

    /// Gives a machine the flags with which it joins under this id.
    pub fn prepare_newcomer(&mut self, m: usize, id: MemberId) {
        let machine = self.cluster.machine_mut(m);
        machine.id = id;
        machine.joins = true;
        machine.flags.is_forced = false;
    }

    /// `what` describes the new one.
    pub fn exchange_directory(&mut self, m: usize, disk: SimDisk, what: &str) {
        self.log(|| format!("m{m} gets {what}"));
        self.cluster.machine_mut(m).replace_files(disk);
    }

    pub fn empty_disk(&mut self, m: usize) {
        self.cluster.machine_mut(m).replace_files(SimDisk::new(0, DiskFaults::default()));
    }

    /// From now on, any member may stop, and serve any data.
    pub fn give_up_guarantee(&mut self) -> Outcome {
        self.machines().for_each(|m| self.cluster.mark_bad(m));
        self.cluster.give_up_history()
    }

    pub fn machines(&self) -> std::ops::Range<usize> {
        0..self.hosts.len()
    }

    /// The machines that are no copies.
    pub fn originals(&self) -> Vec<usize> {
        self.machines().filter(|m| self.hosts[*m].copy_of.is_none()).collect()
    }

    pub fn is_bad(&self, m: usize) -> bool {
        self.cluster.members[m].is_bad
    }

    pub fn intact(&self) -> impl Iterator<Item = usize> {
        self.machines().filter(|m| !self.is_bad(*m))
    }

    pub fn node(&self, m: usize) -> Option<&Node> {
        self.cluster.machine(m).node()
    }

    pub fn is_serving(&self, m: usize) -> bool {
        self.cluster.machine(m).is_serving()
    }

    pub fn leads(&self, m: usize) -> bool {
        self.node(m).is_some_and(|node| node.gauges().is_leader)
    }

    pub fn follows(&self, m: usize) -> bool {
        self.is_serving(m) && self.node(m).is_some_and(|node| node.gauges().has_leader && !node.is_in_doubt())
    }

    pub fn log(&mut self, text: impl FnOnce() -> String) {
        self.cluster.log(text);
    }

    /// Sends the request of an operator, who looks at the members instead of the response.
    pub fn request(&mut self, m: usize, request: Request) {
        self.log(|| format!("the operator sends m{m} `{}`", describe::request(&request)));
        self.cluster.send(m, request);
    }

    /// Starts a machine, unless it runs or must wait for a witness.
    pub fn start(&mut self, m: usize) -> Outcome {
        let responds = |other: &usize| {
            let cut_off = &self.cluster.network.cut_off;
            self.node(*other).is_some() && cut_off.contains(&m) == cut_off.contains(other)
        };
        let witnesses: Vec<usize> = self.intact().filter(responds).collect();
        if self.node(m).is_some() || (self.alone.contains(&m) && witnesses.is_empty()) {
            return Ok(());
        }

        if self.is_earlier {
            self.cluster.set_clock(m, -EARLIER_MS);
        }
        self.cluster.start(m)?;
        self.hosts[m].is_lone_copy = self.hosts[m].copy_of.is_some_and(|it| self.node(it).is_none());
        self.check_force(m, &witnesses)?;

        if self.alone.contains(&m) {
            let delay_ns = self.cluster.rng.below(OBJECTION_NS - 2 * HEARTBEAT_NS);
            self.pass(delay_ns)?;
            self.alone.remove(&m);
            witnesses.into_iter().for_each(|witness| self.cluster.world.connect_now(witness));
            self.pass(STEP_NS)?;
        }
        Ok(())
    }

    pub fn start_all(&mut self, machines: impl IntoIterator<Item = usize>) -> Outcome {
        machines.into_iter().try_for_each(|m| self.start(m))
    }

    fn check_force(&self, m: usize, witnesses: &[usize]) -> Outcome {
        let former = self.node(m).map_or(&[][..], |node| node.former_members());
        let voter_count = former.iter().filter(|member| !member.is_learner).count();
        let is_voter = |other: &&usize| self.node(**other).is_some_and(|node| !node.gauges().is_learner);
        require!(
            "identity",
            "no-force-beside-majority",
            former.is_empty() || 2 * witnesses.iter().filter(is_voter).count() <= voter_count,
            "m{m} is forced beside a majority"
        );
        Ok(())
    }

    pub fn pass(&mut self, ns: u64) -> Outcome {
        (0..ns / STEP_NS).try_for_each(|_| self.take_step())
    }

    /// Lets time pass until the condition holds. Returns false if it does not within `ns_max`.
    pub fn pass_until(&mut self, ns_max: u64, condition: impl Fn(&Site<'_>) -> bool) -> Outcome<bool> {
        for _ in 0..ns_max / STEP_NS {
            self.take_step()?;
            if condition(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn take_step(&mut self) -> Outcome {
        let pairs = self.machines().flat_map(|m| self.machines().map(move |other| [m, other]));
        self.cluster.network.severed = pairs.filter(|[m, other]| !self.may_meet(*m, *other)).collect();

        // An operator who forces a new cluster gives up writes, so that one has no clients here.
        let is_spared = |m: &usize| self.cluster.machine(*m).flags.is_forced || self.hosts[*m].has_no_clients;
        self.cluster.load.spared = self.machines().filter(is_spared).collect();

        self.step_count += 1;
        self.cluster.pass(STEP_NS)?;
        self.unaware.retain(|m, _| !self.cluster.members[*m].has_met_another);
        Ok(())
    }

    fn may_meet(&self, m: usize, other: usize) -> bool {
        if self.alone.contains(&m) {
            return false;
        }
        let Some(last_frame) = self.unaware.get(&m) else { return true };

        let mut meetings = self.cluster.meetings.iter().filter(|it| it.from == m && it.to == other);
        !self.is_bad(other) && (self.holders.contains(&other) || meetings.any(|it| it.frame > *last_frame))
    }
}

fn founder_id(m: usize) -> MemberId {
    bootstrap(m, m + 1).member_id().expect("the name is in the list")
}
