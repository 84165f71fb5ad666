//! Starts and ends processes.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::admit::AdmitConfig;
use holdfast_core::base::{Instant, LogIndex, MemberId};
use holdfast_core::check::RequestLimits;
use holdfast_core::checkpoint;
use holdfast_core::cluster_version::ClusterVersion;
use holdfast_core::members::Bootstrap;
use holdfast_core::node::{Boot, BootError, Config, Node, Start};
use holdfast_core::recover::{
    self, EarlierRuns, Found, Listed, Loss, ReadWith, RecoverError, Recovered, Source,
};
use holdfast_core::wal::Identity;
use holdfast_scenarios::{Action, CrashTrigger, Down, MemberGroup, MemberRef};

use super::event::Event;
use super::machine::{Directory, DiskQueueKind, Done, Machine, Process};
use super::members::is_quorum;
use super::{Phase, World};
use crate::disk::SimDisk;
use crate::history::ProcessRun;
use crate::marks::Mark;
use crate::plan::{Plan, SECOND};
use crate::record::Class;
use crate::rng::{Rng, derive};

pub const TTL_MIN_S: i64 = 2;
/// etcd's default of `--max-request-bytes`.
pub const REQUEST_BYTES_MAX: usize = 1_572_864;

/// Largest time that a clock shows when a process starts.
const CLOCK_OFFSET_NS_MAX: u64 = 1000 * SECOND;

fn name(m: usize) -> String {
    format!("m{m}")
}

/// The initial cluster with which member `m` of `size` starts.
pub fn bootstrap(m: usize, size: usize) -> Bootstrap {
    let members = (0..size).map(|m| (name(m), vec![format!("http://m{m}:2380")]));
    Bootstrap { token: "sim".to_owned(), members: members.collect(), name: name(m) }
}

/// Ids of the members, by number.
pub fn ids(size: usize) -> Vec<MemberId> {
    (0..size).map(|m| bootstrap(m, size).member_id().expect("the name is in the list")).collect()
}

pub fn config(plan: &Plan, m: usize, member_id: MemberId) -> Config {
    let bootstrap = bootstrap(0, plan.members.len());
    let member = plan.member(m);
    Config {
        name: name(m),
        client_urls: vec![format!("http://m{m}:2379")],
        heartbeat_ns: plan.settings.heartbeat_ns,
        lease_checkpoint_ns: plan.settings.lease_checkpoint_ns,
        auto_compaction: plan.settings.auto_compaction,
        election_ticks: plan.settings.election_ticks,
        pre_vote: true,
        watch_progress_ns: plan.settings.watch_progress_ns,
        auth_token_ttl_ns: plan.settings.auth_token_ttl_ns,
        state_version_max: member.state_version,
        cluster_version: ClusterVersion::OURS,
        downgrade_check_ns: Some(SECOND),
        integrity: plan.settings.integrity,
        admit: AdmitConfig {
            limits: RequestLimits::default(),
            request_bytes_max: REQUEST_BYTES_MAX,
            quota_bytes: member.quota_bytes,
            lease_ttl_min_s: TTL_MIN_S,
            learners_max: plan.membership.learners_max,
            strict_reconfig: plan.membership.strict_reconfig,
        },
        limits: member.limits.clone(),
        identity: Identity { cluster_id: bootstrap.cluster_id(), member_id },
    }
}

/// Reads a member directory, and returns all entries after the checkpoint.
pub fn recover_disk(disk: &SimDisk, version_max: u32) -> Result<Recovered, RecoverError<&'static str>> {
    Recovered::read_from(&listing(disk), version_max, &mut source(disk))
}

/// Compares what recovery has found on a disk with the contents of its watermark.
pub fn check_not_older(
    disk: &SimDisk,
    found: Option<&Found>,
    watermark: Option<Vec<u8>>,
) -> Result<(), Loss> {
    recover::check_not_older(found, EarlierRuns::new(watermark.as_deref(), None), &mut source(disk))
}

fn listing(disk: &SimDisk) -> Vec<Listed> {
    disk.names()
        .map(|path| Listed { path: path.to_owned(), len: disk.length(path).expect("listed") })
        .collect()
}

fn source(disk: &SimDisk) -> impl Source<Error = &'static str> {
    let mut files = BTreeMap::<String, Bytes>::new();
    ReadWith(move |path: &str, offset, len| {
        if !files.contains_key(path) {
            files.insert(path.to_owned(), disk.read(path).ok_or("no such file")?.into());
        }
        Ok(files[path].slice(offset as usize..(offset + len) as usize))
    })
}

impl World {
    /// Starts a process: it recovers the directory, and creates a node.
    pub(super) fn start(&mut self, m: usize) {
        let machine = &self.machines[m];
        if machine.directory.is_refused || machine.is_off || machine.stays_down {
            return;
        }
        // Two events may have requested this start: the loss of the disk and a crash, or an early start and the
        // recovery phase.
        if (self.machines[m].directory.is_wiped || self.machines[m].joins)
            && self.machines[m].process.is_some()
        {
            return;
        }
        assert!(self.machines[m].process.is_none(), "one process at a time");
        let joins = self.machines[m].joins;
        self.machines[m].is_known &= !joins;
        let is_member = self.checker.configs.member_table().get(self.ids[m]).is_some();
        self.marks.hit_if(Mark::JoinedBeforeAdded, joins && !is_member);
        self.damage_at_rest(m);
        let recovered = match recover_disk(&self.machines[m].disk, self.plan.member(m).state_version) {
            Ok(recovered) => recovered,
            Err(RecoverError::NewerState { path }) => return self.on_newer_state(m, &path),
            Err(error) => return self.refuse(m, error.to_string()),
        };
        let found = recovered.found.as_ref();
        let Machine { disk, directory, .. } = &self.machines[m];
        if let Err(loss) = check_not_older(disk, found, directory.watermark.map(|mark| mark.encode())) {
            return self.refuse(m, loss.to_string());
        }
        self.copy_disk(m);
        match self.checker.logs[m].restart(found) {
            Ok(lost) => self.counts.entries_lost += lost,
            Err(error) => return self.fail("recovery", format!("m{m}: {error}")),
        }
        self.checker.forget_terms_above(m, found.map_or(0, |found| found.log.hard.term.0));
        if found.is_some_and(|found| found.dropped().is_some()) {
            self.counts.dropped_tails += 1;
            self.marks.hit(Mark::TornTailDropped);
        }
        if found.is_some_and(|found| found.checkpoint.is_some()) {
            self.counts.restored_checkpoints += 1;
            self.marks.hit(Mark::CheckpointRestored);
        }
        // Half of the starts leave the whole log to the node. The others apply a long one first, as the server does.
        if !self.rng_for("catch up", m as u64, self.machines[m].run_count).chance(0.5) {
            return self.open(m, recovered);
        }
        let (disk, member) = (&self.machines[m].disk, self.plan.member(m));
        let caught_up = Recovered::read_and_apply(
            &listing(disk),
            member.state_version,
            &member.limits,
            &mut source(disk),
        );
        match caught_up {
            Ok(recovered) => self.open(m, recovered),
            Err(error) => self.fail("recovery", format!("m{m} cannot apply a log that it can read: {error}")),
        }
    }

    fn open(&mut self, m: usize, recovered: Recovered) {
        let release = self.choose_release(m);
        let config = Config { cluster_version: release, ..config(&self.plan, m, self.ids[m]) };
        let found = recovered.found.as_ref();
        let layout = recover::layout(config.identity, self.plan.member(m).layout, found);
        let checkpoint_index = found.map_or(LogIndex(0), |found| found.checkpoint_index());
        let boot = match recovered.found {
            Some(found) => Boot::Existing(Box::new(found), self.start_config(m)),
            None => Boot::Fresh(self.start_config(m)),
        };
        let run = self.history.runs.len();
        let from = self.moment();
        self.history.runs.push(ProcessRun { member: m, from, until: None });
        self.counts.runs += 1;
        let seed = derive(derive(self.plan.seed, m as u64), self.machines[m].run_count);
        self.machines[m].run_count += 1;
        let clock_offset_ns = Rng::named(seed, "clock").below(CLOCK_OFFSET_NS_MAX);
        let mut node = match Node::open(config, boot, seed, Instant(clock_offset_ns)) {
            Ok(node) => node,
            Err(BootError::Removed { .. }) if self.checker.configs.is_removed(self.ids[m]) => {
                self.marks.hit(Mark::RemovedMemberRefused);
                return self.switch_off(m, "because it was removed");
            }
            Err(error) => return self.refuse(m, error.to_string()),
        };
        self.limit_memory(m, &mut node);
        node.set_sizes(self.plan.member(m).sizes);
        let applied = node.state().applied;
        self.trace.fold(applied.0);
        self.log(Some(m), Class::Start, || {
            format!("m{m} starts process run {run} with the state at entry {applied}")
        });
        let clock = (self.now_ns, clock_offset_ns, self.plan.member(m).clock_rate);
        self.machines[m].process =
            Some(Process::new(node, release, (layout, recovered.checkpoints), run, clock));
        self.observe_release(m);
        self.observe_first_state(m, checkpoint_index, applied);
        self.restore_past_revisions(m);
        self.clean_up(m);
        self.schedule_flip(m, run);
        self.schedule_tick(m);
        self.schedule_turn(m, self.now_ns);
    }

    /// Checks the state with which a node starts: a checkpoint, and the entries that recovery has applied after it.
    fn observe_first_state(&mut self, m: usize, checkpoint_index: LogIndex, applied: LogIndex) {
        self.checker.begin_run(m, applied.0);
        self.marks.hit_if(Mark::AppliedDuringRecovery, applied > checkpoint_index);
        for index in checkpoint_index.0 + 1..=applied.0 {
            self.observe_applied(m, index);
        }
        self.record_member_state(m);
        if applied > LogIndex(0) {
            self.take_digest(m);
        }
    }

    fn observe_release(&mut self, m: usize) {
        let version = self.plan.member(m).state_version;
        let newest = &mut self.machines[m].supported_version_max;
        self.marks.hit_if(Mark::MemberDowngraded, version < *newest);
        *newest = version.max(*newest);
    }

    /// Removes incomplete files of the previous run of the process.
    fn clean_up(&mut self, m: usize) {
        let process = self.machines[m].process.as_mut().expect("it has just started");
        let log = process.layout.clean_up();
        let checkpoints = process.checkpoints.clean_up();
        process.log_queue.start(log, Done::Nothing);
        process.checkpoint_queue.start(checkpoints, Done::Nothing);
        self.run_queue(m, DiskQueueKind::Log);
        self.run_queue(m, DiskQueueKind::Checkpoint);
    }

    /// Handles a refused directory. This is correct only if files were damaged. With a single member it ends the run.
    fn refuse(&mut self, m: usize, why: String) {
        self.log(Some(m), Class::Start, || format!("m{m} refuses its data directory: {why}"));
        if self.machines[m].disk.counts.damaged == 0 && !self.machines[m].directory.is_mishandled {
            return self.fail("recovery", format!("m{m} refuses a data directory without damage: {why}"));
        }
        if !self.may_refuse(m) {
            let what =
                format!("m{m} refuses its data directory because of one damaged checkpoint of two: {why}");
            return self.fail("recovery", what);
        }
        self.counts.refused_damage += 1;
        self.marks.hit(Mark::DamageRefused);
        self.machines[m].directory.is_refused = true;
        if self.announced_count == 1 {
            self.phase = Phase::Over;
        }
    }

    /// Whether the damage is more than a member must tolerate. It must tolerate one damaged checkpoint of its own,
    /// since it can start from the previous one, or from the whole log. A received snapshot has no previous one.
    fn may_refuse(&self, m: usize) -> bool {
        let Machine { disk, directory: Directory { damaged, has_received, is_mishandled, .. }, .. } =
            &self.machines[m];
        let damaged: Vec<&str> = disk.names().filter(|name| damaged.contains(*name)).collect();
        let has_log_damage = damaged.iter().any(|name| !name.starts_with(checkpoint::files::DIR));
        *has_received || *is_mishandled || has_log_damage || damaged.len() > 1
    }

    /// Kills the member's process, or cuts its power.
    pub(super) fn crash(&mut self, m: usize, why: &str) {
        let mut rng = self.rng_for("end", m as u64, self.now_ns);
        let power = self.phase != Phase::Faults || rng.chance(self.plan.crashes.power);
        self.end_run(m, power, why);
    }

    /// The process may crash after an event. Returns whether it has crashed.
    pub(super) fn crash_after(
        &mut self,
        m: usize,
        trigger: CrashTrigger,
        probability: f64,
        why: &str,
    ) -> bool {
        let machine = &mut self.machines[m];
        let occurrence = machine.event_counters[trigger as usize].next(self.now_ns);
        let power = match machine.take_pending_crash(trigger, occurrence) {
            Some(power) => power,
            None if self.faults.crashes_left > 0
                && self.fault_rng.chance(probability)
                && !self.is_leaving(m) =>
            {
                self.phase != Phase::Faults || self.fault_rng.chance(self.plan.crashes.power)
            }
            None => return false,
        };
        let member = MemberRef::Number(m);
        self.record_action(None, Action::CrashAfter { member, trigger, occurrence, skip: 0, power });
        self.end_run(m, power, why);
        true
    }

    pub(super) fn end_run(&mut self, m: usize, power: bool, why: &str) {
        if !self.stop_process(m, power, why) {
            return;
        }
        let pause_ns = match self.phase {
            Phase::Faults => self.draw_restart(m),
            _ => 1,
        };
        self.schedule_after(pause_ns, Event::Start { member: m as u32 });
    }

    /// The pause before the process of the member restarts.
    pub(super) fn draw_restart(&self, m: usize) -> u64 {
        let (low, high) = self.plan.crashes.restart_ns;
        self.rng_for("restart", m as u64, self.machines[m].run_count).between(low, high)
    }

    /// Ends a process for a script.
    pub(super) fn crash_for(&mut self, m: usize, power: bool, down: Down) {
        let was_running = self.stop_process(m, power, "by the script");
        let pause_ns = match down {
            Down::UntilStarted => {
                self.machines[m].stays_down = true;
                return;
            }
            Down::Random => self.draw_restart(m),
            Down::For(down_ns) => down_ns,
        };
        if was_running {
            self.schedule_after(pause_ns, Event::Start { member: m as u32 });
        }
    }

    /// Starts a machine that an earlier step stopped, that is switched off, or whose member has just been added.
    pub(super) fn start_machine(&mut self, m: usize) {
        self.record_action(None, Action::Start(MemberGroup::one(m)));
        self.restart_machine(m);
        if std::mem::take(&mut self.machines[m].is_off) {
            self.machines[m].has_started = false;
        }
        self.schedule_first_start(m, 0);
    }

    /// Starts the machine of a new member. After the fault phase, `settle_members` decides which machines run.
    pub(super) fn on_join_due(&mut self, m: usize) {
        if self.phase == Phase::Faults && !self.machines[m].has_started && !self.machines[m].is_off {
            self.start_machine(m);
        }
    }

    /// Starts a machine again that a step of the script stopped.
    pub(super) fn restart_machine(&mut self, m: usize) {
        if std::mem::take(&mut self.machines[m].stays_down) {
            self.schedule_at(self.now_ns, Event::Start { member: m as u32 });
        }
    }

    pub(super) fn restart_machines(&mut self) {
        (0..self.machines.len()).for_each(|m| self.restart_machine(m));
    }

    /// Changes the rate of a member's clock, for this run of the process and all later ones.
    pub(super) fn set_clock_rate(&mut self, m: usize, rate: f64) {
        self.plan.member_mut(m).clock_rate = rate;
        self.record_action(None, Action::Clock { member: MemberRef::Number(m), rate });
        let now_ns = self.now_ns;
        if let Some(process) = &mut self.machines[m].process {
            process.set_clock_rate(now_ns, rate);
        }
    }

    /// Ends a process. False if there is none. The caller records the reason.
    fn stop_process(&mut self, m: usize, power: bool, why: &str) -> bool {
        let Some(process) = self.machines[m].process.take() else { return false };
        self.faults.crashes_left = self.faults.crashes_left.saturating_sub(1);
        self.counts.crashes += 1;
        let kind = if power { "loses power" } else { "is killed" };
        self.log(Some(m), Class::Crash, || format!("m{m} {kind} {why}"));
        self.trace.fold(2 * m as u64 + u64::from(power));
        if self.checker.statuses[m].leads {
            self.marks.hit(Mark::LeaderCrashed);
        }
        if power {
            self.counts.power_losses += 1;
            let seed = derive(derive(self.plan.seed, m as u64), self.now_ns);
            self.machines[m].disk.reseed(seed);
            self.machines[m].disk.lose_power();
            self.machines[m].journal.reboot(self.now_ns);
        }
        let voters = self.checker.configs.voters();
        if voters.len() > 1 && !is_quorum(voters, |m| self.machines[m].process.is_some()) {
            self.marks.hit(Mark::QuorumDown);
        }
        self.close_run(m, process.run);
        true
    }

    /// Ends everything that depends on a run of the process.
    pub(super) fn close_run(&mut self, m: usize, run: usize) {
        let at = self.moment();
        self.history.runs[run].until = Some(at);
        self.checker.end_run(m);
        self.machines[m].paused_until_ns = 0;
        self.end_connections(m, run);
    }

    /// The initial state of the member's first run.
    fn start_config(&self, m: usize) -> Start {
        match self.machines[m].joins {
            true => Start::Join,
            false => Start::New(bootstrap(m, self.plan.members.len())),
        }
    }
}
