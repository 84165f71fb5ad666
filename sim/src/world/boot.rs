//! Starts processes.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use bytes::Bytes;
use holdfast_core::base::{Instant, LogIndex, MemberId};
use holdfast_core::boundary::Input;
use holdfast_core::internal::TestOptions;
use holdfast_core::internal::admit::AdmitConfig;
use holdfast_core::internal::check::RequestLimits;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::driver::ReliableDisk;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::storage::recover;
use holdfast_core::storage::recover::{EarlierRuns, Found, Loss, ReadWith, RecoverError, Recovered, Source};
use holdfast_core::storage::wal::Identity;
use holdfast_core::storage::wal::seal::Tail;
use holdfast_core::{AutoCompaction, Boot, BootError, Config, Node, Options};

use super::World;
use super::environment::Phase;
use super::faults::accidents::copy_disk;
use super::faults::damage::{damage_at_rest, schedule_flip};
use super::machines::machine::Machine;
use super::machines::process::{Process, ProcessClock};
use super::machines::storage::{DiskQueueKind, Done, Storage};
use super::observations::Observation;
use crate::checks::cluster::downgrades::OLDER;
use crate::checks::cluster::recovery::check_skipped;
use crate::checks::cluster::to_etcd::check_conversion;
use crate::disk::SimDisk;
use crate::exceptions::Exception;
use crate::history::ProcessRun;
use crate::marks::Mark;
use crate::plan::{Plan, SECOND};
use crate::record::Class;
use crate::rng::{Rng, derive};

pub const TTL_MIN_S: i64 = 2;

/// Largest time that a clock shows when a process starts.
const CLOCK_OFFSET_NS_MAX: u64 = 1000 * SECOND;

pub fn name(m: usize) -> String {
    format!("m{m}")
}

pub fn peer_url(m: usize) -> String {
    format!("http://m{m}:2380")
}

fn client_url(m: usize) -> String {
    format!("http://m{m}:2379")
}

/// The initial cluster with which member `m` of `size` starts.
pub fn bootstrap(m: usize, size: usize) -> Bootstrap {
    let members = (0..size).map(|m| (name(m), vec![peer_url(m)]));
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
        name: plan.names.of(m),
        client_urls: vec![client_url(m)],
        heartbeat_ns: plan.settings.heartbeat_ns,
        lease_checkpoint_ns: plan.settings.lease_checkpoint_ns,
        auto_compaction: plan.settings.auto_compaction,
        election_ticks: plan.election_ticks_of(m),
        pre_vote: true,
        watch_progress_ns: plan.settings.watch_progress_ns,
        auth_token_ttl_ns: plan.settings.auth_token_ttl_ns,
        state_version_max: member.state_version,
        cluster_version: ClusterVersion::OURS,
        downgrade_check_ns: Some(SECOND),
        integrity: plan.settings.integrity,
        admit: AdmitConfig {
            limits: RequestLimits::default(),
            request_bytes_max: member.request_bytes_max,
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
    Recovered::read_from(&disk.files(), version_max, &mut source(disk))
}

/// Compares what recovery has found on a disk with its watermark, and with the last run that has served clients.
pub fn check_not_older(
    disk: &SimDisk,
    found: Option<&Found>,
    watermark: Option<&[u8]>,
    served_epoch: Option<u64>,
) -> Result<(), Loss> {
    recover::check_not_older(found, EarlierRuns::new(watermark, served_epoch), &mut source(disk))
}

fn source(disk: &SimDisk) -> impl Source<Error = &'static str> {
    observed_source(disk, |_| {})
}

/// `on_end` receives the path of each file whose last byte is read.
fn observed_source(disk: &SimDisk, mut on_end: impl FnMut(&str)) -> impl Source<Error = &'static str> {
    let mut files = BTreeMap::<String, Bytes>::new();
    ReadWith(move |path: &str, offset, len| {
        if !files.contains_key(path) {
            files.insert(path.to_owned(), disk.read(path).ok_or("no such file")?.into());
        }
        if offset + len == files[path].len() as u64 {
            on_end(path);
        }
        Ok(files[path].slice(offset as usize..(offset + len) as usize))
    })
}

impl World {
    /// Starts a process: it recovers the directory, and creates a node.
    pub fn start(&mut self, m: usize) {
        let machine = &self.machines[m];
        if machine.directory.is_refused || machine.is_off || machine.is_destroyed || machine.stays_down {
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
        // The rules for a move from etcd rely on the server, which serves clients only after the member has published.
        self.machines[m].is_known &= !joins && !self.env.plan.settings.begins_with_etcd;
        self.convert_directory(m);
        let is_member = self.checks.configs.member_table().get(self.machines[m].id).is_some();
        self.env.marks.hit_if(Mark::JoinedBeforeAdded, joins && !is_member);
        if self.checks.is_forced(m) {
            // It would apply unflushed entries, which the checks take as committed although no client sees them.
            self.machines[m].disk.lose_power();
            // The operator wants the flag to act, also if it has been set since the last forced start.
            if self.options(m).ignores_force() {
                self.machines[m].directory.ledger = None;
            }
        }
        damage_at_rest(&mut self.env, &mut self.machines, m);
        let recovered = match recover_disk(&self.machines[m].disk, self.env.plan.member(m).state_version) {
            Ok(recovered) => recovered,
            Err(RecoverError::NewerState { path }) => return self.on_newer_state(m, &path),
            Err(error) => return self.refuse(m, error.to_string()),
        };
        let found = recovered.found.as_ref();
        let Machine { disk, directory, .. } = &self.machines[m];
        let served_epoch = directory.past_size.map(|past| past.epoch);
        if let Err(loss) = check_not_older(disk, found, directory.watermark.as_deref(), served_epoch) {
            return self.refuse(m, loss.to_string());
        }
        if self.env.is_attended()
            && let Some(record) = &mut self.env.record
        {
            record.logs.insert(m, found.map(|found| found.log.entries.clone()).unwrap_or_default());
        }
        if self.checks.have_ended || self.check_found(m, found) {
            self.catch_up_and_open(m, recovered);
        }
    }

    /// Compares what a start has found with what the member had written. Returns whether the start goes on.
    fn check_found(&mut self, m: usize, found: Option<&Found>) -> bool {
        if found.is_some_and(|found| !self.may_start_without_last_append(m, found)) {
            self.env.excuses.count(Exception::VanishedAppend);
            self.refuse(m, "it has lost its last append without a trace, so it is kept down".to_owned());
            return false;
        }
        check_conversion(&mut self.env, m, &self.machines[m].disk);
        copy_disk(&self.env, &mut self.machines, m);

        match self.checks.logs[m].restart(found) {
            Ok(lost) => self.env.counts.entries_lost += lost,
            Err(error) => {
                let what = format!("{m}: {error}", m = self.env.plan.names.of(m));
                self.env.fail("recovery", error.rule, what);
                return false;
            }
        }

        let term = found.map_or(0, |found| found.log.hard.term.0);
        if self.checks.is_forced(m) {
            self.checks.forget_elections_after(term.max(self.checks.logs[m].base().1));
        }
        self.checks.forget_terms_above(m, term);
        if found.is_some_and(|found| found.dropped().is_some()) {
            self.env.counts.dropped_tails += 1;
            self.env.marks.hit(Mark::TornTailDropped);
        }
        if found.is_some_and(|found| found.checkpoint.is_some()) {
            self.env.counts.restored_checkpoints += 1;
            self.env.marks.hit(Mark::CheckpointRestored);
        }
        true
    }

    /// In the full mix, half of the starts leave the whole log to the node. All others apply a long one first, as the
    /// server does.
    fn catch_up_and_open(&mut self, m: usize, recovered: Recovered) {
        let found = recovered.found.as_ref();
        let mut rng = self.env.random.rng_for("catch up", m as u64, self.machines[m].run_count);
        if !self.env.is_attended() && !rng.chance(0.5) {
            return self.open(m, recovered);
        }
        let disk = &self.machines[m].disk;
        let member = self.env.plan.member(m);
        let mut read = BTreeSet::new();
        let caught_up = Recovered::read_and_apply(
            &disk.files(),
            member.state_version,
            &member.limits,
            &mut observed_source(disk, |path| read.extend([path.to_owned()])),
        );
        check_skipped(&mut self.env, m, disk, &read, found.map_or(LogIndex(0), Found::checkpoint_index));
        match caught_up {
            Ok(recovered) => self.open(m, recovered),
            Err(error) if self.checks.have_ended => self.refuse(m, error.to_string()),
            Err(error) => self.env.fail(
                "recovery",
                "readable-log-applies",
                format!("{m} cannot apply a log that it can read: {error}", m = self.env.plan.names.of(m)),
            ),
        }
    }

    /// False if the disk has lost a flushed append in a way that looks like a power failure, and the cluster depends on
    /// it. Whether that is noticed depends on the order in which members meet, which the worlds of bad disks choose.
    fn may_start_without_last_append(&mut self, m: usize, found: &Found) -> bool {
        if !self.machines[m].directory.has_damaged_end
            || found.log.writer.last().0 >= self.checks.logs[m].durable
        {
            return true;
        }

        let is_needed = self.checks.needs_lost_append(m, found);
        self.checks.on_append_lost(m, found);
        found.log.tail() == Tail::Damaged || !is_needed
    }

    fn open(&mut self, m: usize, recovered: Recovered) {
        let release = self.choose_release(m);
        let found = recovered.found.as_ref();
        let config = Config { cluster_version: release, ..self.config_of_machine(m, found) };
        let layout = recover::layout(config.identity, self.env.plan.member(m).layout, found);
        let checkpoint_index = found.map_or(LogIndex(0), |found| found.checkpoint_index());
        let boot = self.boot(m, recovered.found);

        let run = self.env.history.runs.len();
        let from = self.env.moment();
        self.env.history.runs.push(ProcessRun { member: m, from, until: None });
        self.env.counts.runs += 1;
        let seed = derive(derive(self.env.plan.seed, m as u64), self.machines[m].run_count);
        self.machines[m].run_count += 1;
        let clock_offset_ns = Rng::named(seed, "clock").below(CLOCK_OFFSET_NS_MAX);
        let opened = Node::open_with(config.clone(), &self.options(m), boot, seed, Instant(clock_offset_ns));
        let is_removed = self.checks.configs.is_removed(self.machines[m].id) && !self.env.is_attended();
        let node = match opened {
            Ok(node) => node,
            Err(BootError::Removed { .. }) if is_removed => {
                self.env.marks.hit(Mark::RemovedMemberRefused);
                return self.switch_off(m, "because it was removed");
            }
            Err(error) => return self.refuse(m, error.to_string()),
        };
        if let Err(why) = self.check_start(m, &node) {
            return self.refuse(m, why);
        }

        if self.checks.is_forced(m) {
            self.checks.observe_forced_start(&mut self.env, m, node.gauges().committed);
        }
        let applied = node.state().applied;
        self.env.trace.fold(applied.0);
        self.env.log(Some(m), Class::Start, |names| {
            format!("{m} starts process run {run} with the state at entry {applied}", m = names.of(m))
        });
        let clock = ProcessClock::new(
            self.env.clock.now_ns,
            Instant(clock_offset_ns),
            self.env.plan.member(m).clock_rate,
        );
        let storage = Storage::new(layout, recovered.checkpoints);
        self.machines[m].process = Some(Process::new(node, release, run, clock, storage));
        if self.env.has_timelines {
            self.machines[m].begin_timeline(&self.env, &config);
        }
        self.check(|checks, env, machines| {
            checks.observe_release(env, m);
            checks.observe_first_state(env, machines, m, checkpoint_index, applied);
        });
        self.follow_member_changes();
        self.restore_past_revisions(m);
        self.compare_with_etcd(m);
        self.clean_up(m);
        schedule_flip(&mut self.env, &self.machines, m, run);
        self.machines.schedule_tick(&mut self.env, m);
        self.machines.schedule_turn_now(&mut self.env, m);
    }

    /// A directory with data has its own identity.
    fn config_of_machine(&self, m: usize, found: Option<&Found>) -> Config {
        let Machine { id, flags, .. } = &self.machines[m];
        let of_flags = Identity { cluster_id: flags.cluster_id, member_id: *id };
        Config {
            name: self.env.plan.names.of(flags.name_of),
            client_urls: vec![client_url(flags.client_url_of)],
            identity: found.map_or(of_flags, |found| found.identity),
            ..config(&self.env.plan, m, *id)
        }
    }

    fn boot(&self, m: usize, found: Option<Found>) -> Boot {
        let is_forced = self.checks.is_forced(m) || self.machines[m].flags.is_forced;
        match found {
            Some(found) if is_forced => Boot::ForceNewCluster(Box::new(found)),
            Some(found) => Boot::Existing(Box::new(found), self.machines.start_config(m)),
            None => Boot::Fresh(self.machines.start_config(m)),
        }
    }

    /// What the server checks after it has opened its node. Before it forces a new cluster, it asks the others whether
    /// they run. Errors: why the start is refused.
    fn check_start(&self, m: usize, node: &Node) -> Result<(), String> {
        node.check_owner().map_err(|loss| loss.to_string())?;
        if !self.machines[m].flags.is_forced {
            return Ok(());
        }

        let reached = (0..self.machines.len()).filter(|other| !self.network.is_silent(m, *other));
        let others = reached.filter_map(|other| self.machines[other].node());
        let running = others.filter(|other| node.counts_as_running(&other.introduction(node.id())));
        let running: Vec<MemberId> = running.map(Node::id).collect();
        node.check_forced_start(&running).map_err(|refusal| refusal.to_string())
    }

    /// Why a member would refuse to start from these files, if it would.
    pub fn refusal_of(&self, m: usize, disk: &SimDisk) -> Option<String> {
        let open = || -> Result<(), Box<dyn Error>> {
            let found = recover_disk(disk, self.env.plan.member(m).state_version)?.found;
            let directory = &self.machines[m].directory;
            check_not_older(disk, found.as_ref(), directory.watermark.as_deref(), None)?;

            let config = self.config_of_machine(m, found.as_ref());
            let node = Node::open_with(config, &self.options(m), self.boot(m, found), 0, Instant(0))?;
            Ok(node.check_owner()?)
        };
        open().err().map(|error| error.to_string())
    }

    /// Removes incomplete files of the previous run of the process.
    fn clean_up(&mut self, m: usize) {
        let process = self.machines[m].process.as_mut().expect("it has just started");
        let log = process.storage.layout.clean_up();
        let checkpoints = process.storage.checkpoints.clean_up();
        process.storage.log_queue.start(log, Done::Nothing);
        process.storage.checkpoint_queue.start(checkpoints, Done::Nothing);
        self.run_queue(m, DiskQueueKind::Log);
        self.run_queue(m, DiskQueueKind::Checkpoint);
    }

    /// Handles a refused directory. This is correct only if files were damaged. With a single member it ends the run.
    pub(super) fn refuse(&mut self, m: usize, why: String) {
        self.env.log(Some(m), Class::Start, |names| {
            format!("{m} refuses its data directory: {why}", m = names.of(m))
        });
        if self.env.is_attended() {
            return self.env.observe(m, || Observation::Refusal(why));
        }
        if self.machines[m].disk.counts.damaged == 0 && !self.machines[m].directory.is_mishandled {
            let what =
                format!("{m} refuses a data directory without damage: {why}", m = self.env.plan.names.of(m));
            return self.env.fail("recovery", "intact-directory-starts", what);
        }
        if self.env.phase == Phase::FinalRestart && !self.machines[m].directory.has_damaged_end {
            let what =
                format!("{m} has not repaired its damage while it ran: {why}", m = self.env.plan.names.of(m));
            return self.env.fail("scrub", "damage-repaired-while-running", what);
        }
        if !self.machines.may_refuse(m) {
            let what = format!(
                "{m} refuses its data directory because of one damaged checkpoint of two: {why}",
                m = self.env.plan.names.of(m)
            );
            return self.env.fail("recovery", "second-checkpoint-suffices", what);
        }
        self.env.counts.refused_damage += 1;
        self.env.marks.hit(Mark::DamageRefused);
        self.machines[m].directory.is_refused = true;
        if self.machines.announced_count == 1 {
            self.env.phase = Phase::Over;
        }
    }

    /// Passes the revisions of earlier runs to a process that starts: all of them, some, or none.
    fn restore_past_revisions(&mut self, m: usize) {
        let ages_ns =
            self.env.plan.settings.auto_compaction.map(AutoCompaction::ages_to_recall_ns).unwrap_or_default();
        let moments = if self.env.properties.has_journals {
            self.machines.recorded_past_revisions(&mut self.env, m, &ages_ns)
        } else {
            self.checks.true_past_revisions(&self.env, &self.machines, m)
        };
        if ages_ns.is_empty() {
            return;
        }
        self.checks.note_recalled(&self.env, &self.machines, m, &moments);
        let process = self.machines[m].process.as_mut().expect("it has just started");
        process.inbox.inputs.push(Input::Recalled { moments });
    }

    /// The release with which the next process of a member starts. Operators install the older one when the cluster has
    /// its version, and the newer one again some time after the downgrade.
    fn choose_release(&mut self, m: usize) -> ClusterVersion {
        let versions = self.checks.versions.at(u64::MAX);
        let probability = if versions.downgrade.is_some() { 0.9 } else { 0.2 };
        let may_be_older = versions.cluster == OLDER && self.env.phase == Phase::Faults;
        let is_older = may_be_older
            && self.env.random.rng_for("release", m as u64, self.env.clock.now_ns).chance(probability);
        self.checks.members[m].has_run_older_release |= is_older;
        if is_older { OLDER } else { ClusterVersion::OURS }
    }

    /// The options of the next process of a member. The plan varies most of the server's defaults.
    fn options(&self, m: usize) -> Options {
        let plan = &self.env.plan;
        let member = plan.member(m);
        let directory = &self.machines[m].directory;
        let round_trips_ns = (0..plan.members.len()).map(|other| self.network.round_trip_ns(m, other));
        Options {
            memory_limit_bytes: member.memory_limit_bytes,
            response_budget_bytes: member.client_memory_bytes,
            event_budget_bytes: member.event_budget_bytes(),
            free_space_retention_ns: member.free_space_ns,
            prefix_quotas: member.quota_rules.clone(),
            reads_checkpoints: member.reads_checkpoints,
            past_size: directory.past_size,

            orders_elections: plan.orders_elections(m),
            round_trip_ns: round_trips_ns.max().unwrap_or(0),

            keeps_ledger: !member.runs_etcd,
            ledger: directory.ledger.clone(),
            testing: TestOptions {
                sizes: member.sizes,
                omits_cautious_start: !plan.settings.cautious_starts,
                imitates_etcd: member.runs_etcd,
                records_proposals: true,
            },
            has_force_flag: self.machines[m].flags.is_forced,
            keeps_revisions: plan.operators.keeps_revisions,
            objection_wait_ns: plan.settings.objection_wait_ns,
            ..Options::default()
        }
    }
}
