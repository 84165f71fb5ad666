//! How an operator makes a fork: with `--force-new-cluster`, or by restoring only some members.

use holdfast_core::Instant;
use holdfast_core::base::MemberId;
use holdfast_core::internal::driver::{ReliableDisk, Setup};
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::Member;
use holdfast_core::storage::ledger;
use holdfast_scenarios::{Action, Down, MemberGroup, MemberRef};

use super::machine::Machine;
use super::{ForkStart, ForkedMember, TURN_NS};
use crate::disk::{DiskFaults, SimDisk};
use crate::record::Class;
use crate::rng::Rng;
use crate::world::World;
use crate::world::boot::{bootstrap, config, name, recover_disk};
use crate::world::disasters::{restored, restored_disk};
use crate::world::event::Event;

impl World {
    /// If the member refuses, it stays down in the old cluster, with its data unchanged.
    pub(in crate::world) fn force(&mut self, m: usize) {
        self.crash_for(m, false, Down::UntilStarted);
        self.env.record_action(None, Action::Force(MemberRef::Number(m)));

        let mut machine = self.new_machine(m);
        machine.setup.is_forced = true;
        machine.disk = self.machines[m].disk.clone();
        machine.disk.faults = DiskFaults::default();
        machine.disk.cancel_flush_faults();
        if let Some(contents) = self.machines[m].directory.ledger.clone() {
            machine.disk.perform(ledger::plan(contents));
        }

        match machine.start(self.fork_rng(m).next(), Instant(0), &self.members_reached_by(m)) {
            Ok(()) => self.leave_old_cluster(m, machine),
            Err(why) => self.record_stop(m, "refuses to start", &why),
        }
    }

    /// Keeps the state of a member for a later `restore_apart`.
    pub(in crate::world) fn keep_backup(&mut self, name: &str, m: usize) {
        if let Some(state) =
            self.node(m).map(|node| node.state()).filter(|state| state.members.voters().count() > 0)
        {
            let copy = restored(state, state.members.iter().cloned().collect(), Numbering::Skips);
            self.forks.backups.insert(name.to_owned(), copy);
        }
    }

    pub(in crate::world) fn restore_apart(
        &mut self,
        members: MemberGroup,
        backup: Option<String>,
        keeps_members: bool,
    ) -> Result<(), String> {
        let numbers = members.numbers();
        let source = match &backup {
            Some(name) => {
                self.forks.backups.get(name).ok_or_else(|| format!("`{name}` has taken no backup"))?
            }
            None => {
                let running = numbers.iter().find_map(|m| self.node(*m));
                running.ok_or("none of these members runs; name an earlier step with `backup`")?.state()
            }
        };

        let is_listed = |m: &usize| {
            numbers.contains(m) || (keeps_members && source.members.get(self.machines[*m].id).is_some())
        };
        let listed: Vec<usize> = (0..self.machines.len()).filter(is_listed).collect();
        let mut cluster = bootstrap(0, self.machines.len());
        cluster.members.retain(|(known, _)| listed.iter().any(|m| name(*m) == *known));

        let as_new = |(m, (_, peer_urls)): (&usize, &(String, Vec<String>))| Member {
            id: self.machines[*m].id,
            peer_urls: peer_urls.clone(),
            ..Member::default()
        };
        let state =
            restored(source, listed.iter().zip(&cluster.members).map(as_new).collect(), Numbering::Skips);

        numbers.iter().for_each(|m| self.crash_for(*m, false, Down::UntilStarted));
        self.env.record_action(None, Action::RestoreApart { members, backup, keeps_members });
        for m in numbers {
            let mut machine = self.new_machine(m);
            machine.setup.config.identity.cluster_id = cluster.cluster_id();
            machine.disk = restored_disk(machine.setup.config.identity, &state, &mut self.fork_rng(m));

            self.leave_old_cluster(m, machine);
            self.start_forked(m);
        }
        Ok(())
    }

    pub(in crate::world) fn start_forked(&mut self, m: usize) {
        if self.node(m).is_some() {
            return;
        }

        let seed = self.fork_rng(m).next();
        let running = self.members_reached_by(m);
        let forked = self.forked(m);
        match forked.machine.start(seed, forked.clock, &running) {
            Ok(()) => self.env.log(Some(m), Class::Fork, |names| format!("{m} starts", m = names.of(m))),
            Err(why) => self.record_stop(m, "refuses to start", &why),
        }
    }

    fn new_machine(&self, m: usize) -> Machine {
        let config = config(&self.env.plan, m, self.machines[m].id);
        let setup = Setup { config, ..Setup::new(bootstrap(m, self.machines.len())) };
        Machine { setup, disk: SimDisk::new(0, DiskFaults::default()), process: None }
    }

    fn leave_old_cluster(&mut self, m: usize, machine: Machine) {
        self.machines[m].is_off = true;
        self.machines[m].is_destroyed = true;
        if self.forks.members.is_empty() {
            self.env.clock.schedule_after(TURN_NS, Event::ForkTurn);
        }

        let responses = self.env.history.ops.iter().filter_map(|op| op.response.as_ref());
        let old_revision = responses.filter_map(|response| response.revision()).max().unwrap_or(1);
        self.forks.record.starts.push(ForkStart { member: m, old_revision, served: None });

        let old_cluster_id = bootstrap(0, self.env.plan.members.len()).cluster_id();
        let found = recover_disk(&machine.disk, STATE_VERSION).ok().and_then(|recovered| recovered.found);
        let forked = ForkedMember {
            log: found.map(|found| found.log.entries).unwrap_or_default(),
            has_old_cluster_id: machine.setup.config.identity.cluster_id == old_cluster_id,
            machine,
            clock: Instant(0),
            next_tick: Instant(0),
            starts_at_ns: None,
        };
        self.forks.members.insert(m, forked);
    }

    fn members_reached_by(&self, m: usize) -> Vec<MemberId> {
        let others =
            (0..self.machines.len()).filter(|other| !self.is_forked(*other) && self.can_connect(m, *other));
        others.map(|other| self.machines[other].id).collect()
    }

    fn fork_rng(&self, m: usize) -> Rng {
        self.env.random.rng_for("fork", m as u64, self.env.clock.now_ns)
    }
}
