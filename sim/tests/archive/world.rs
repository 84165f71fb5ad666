//! The time and the faults of a run. A calm phase follows the faults, in which the archive must catch up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use holdfast_archive::link::ArchivedMoment;
use holdfast_archive::names::Name;
use holdfast_archive::replay::Goal;
use holdfast_archive::restore::Restored;
use holdfast_archive::uploader::{UploadInput, UploadSettings, Uploader};
use holdfast_core::base::{KeyRange, Revision};
use holdfast_core::internal::lineage::revision_after_skip;
use holdfast_sim::rng::Rng;

use super::cluster::Cluster;
use super::process::{Process, Request};
use super::store::{Object, Store};

const TICK_MS: u64 = 100;
const START_UNIX_MS: i64 = 1_800_000_000_000;
const FAULT_PHASE_MS: u64 = 200_000;
const CALM_PHASE_MS: u64 = 150_000;

/// How far the clock of an uploader can be ahead.
pub const SKEW_MS_MAX: i64 = 500;

pub struct World {
    pub rng: Rng,
    /// Draws wrong clocks, wrong responses and restores.
    pub surroundings: Rng,
    pub wrong_clocks: Vec<WrongClock>,
    pub now_ms: u64,
    /// By time and by number.
    events: BTreeMap<(u64, u64), Event>,
    event_count: u64,
    pub settings: UploadSettings,
    pub processes: Vec<Process>,
    /// The last one is running.
    pub clusters: Vec<Cluster>,
    /// A copy of the disks, to which an operator may return.
    copy: Option<Cluster>,
    pub is_etcd: bool,
    pub store: Store,
    /// An object was cut, altered or removed, or the cluster is corrupt.
    pub is_damaged: bool,
    pub cluster_down_until_ms: u64,
    pub store_down_until_ms: u64,
    /// The probabilities of a write in each tick, and of the failure of a request.
    pub write_rate: f64,
    failure_rate: f64,
    pub marks: BTreeSet<&'static str>,
    is_traced: bool,
}

/// A time in which the clock of an uploader was wrong.
pub struct WrongClock {
    pub shown_ms: RangeInclusive<i64>,
    pub ahead_ms: i64,
    /// The uploader had not started yet, so it has seen no jump.
    pub is_unnoticed: bool,
}

impl WrongClock {
    /// The true time of a sample of this clock, if the archive takes the time until then for a pause.
    pub fn end_of_false_pause(&self, sample_ms: i64) -> Option<i64> {
        let is_behind = self.ahead_ms < 0;
        (self.is_unnoticed && is_behind && self.shown_ms.contains(&sample_ms))
            .then_some(sample_ms - self.ahead_ms)
    }
}

pub enum Event {
    Request(Request),
    /// For a process in a session.
    Response(usize, u64, UploadInput),
}

impl World {
    pub fn new(seed: u64, is_traced: bool) -> World {
        let mut rng = Rng::named(seed, "archive");
        let settings = UploadSettings {
            base_interval_ms: rng.log_between(3000, 40_000),
            delta_interval_ms: rng.log_between(500, 5000),
            keep: rng.weighted(&[1, 10, 5, 5]),
            delta_bytes_max: rng.log_between(2000, 100_000) as usize,
            waiting_deltas_max: rng.between(1, 4) as usize,
        };
        let processes = (0..rng.between(1, 3))
            .map(|_| Process::new(Uploader::new(settings), rng.below(SKEW_MS_MAX as u64) as i64));
        World {
            processes: processes.collect(),
            now_ms: 0,
            events: BTreeMap::new(),
            event_count: 0,
            settings,
            clusters: vec![Cluster::empty(1, START_UNIX_MS)],
            copy: None,
            is_etcd: rng.chance(0.3),
            store: Store::default(),
            is_damaged: false,
            cluster_down_until_ms: 0,
            store_down_until_ms: 0,
            write_rate: *rng.pick(&[0.02, 0.1, 0.4]),
            failure_rate: 0.0,
            marks: BTreeSet::new(),
            is_traced,
            rng,
            surroundings: Rng::named(seed, "surroundings"),
            wrong_clocks: Vec::new(),
        }
    }

    /// Returns the marks that the run has reached.
    pub fn run(mut self) -> BTreeSet<&'static str> {
        self.trace(|| format!("{:?}", self.settings));
        self.failure_rate = *self.rng.pick(&[0.0, 0.02, 0.2]);
        // Each run lacks some kinds of faults, which would hide what the others do.
        let mut weights =
            [0, 20, 10, 10, 10, 10, 5, 2].map(|weight| weight * u32::from(self.rng.chance(0.6)));
        weights[0] = 20;
        let step_rate = *self.surroundings.pick(&[0.0, 0.0, 0.05]);
        while self.now_ms < FAULT_PHASE_MS {
            let duration_ms = self.rng.log_between(100, 20_000);
            if self.surroundings.chance(step_rate) {
                self.run_with_wrong_clock(duration_ms);
            } else {
                self.run_calmly(duration_ms);
            }
            let kind = self.rng.weighted(&weights);
            self.strike(kind);
        }
        self.failure_rate = 0.0;
        self.run_calmly(CALM_PHASE_MS);
        self.write_rate = 0.0;
        self.run_calmly(self.settings.delta_interval_ms + 2000);
        self.check_caught_up();
        self.check_moments();
        self.check_retention();
        self.check_copy();
        self.marks
    }

    pub fn run_with_wrong_clock(&mut self, duration_ms: u64) {
        let p = self.surroundings.below(self.processes.len() as u64) as usize;
        let ahead_ms = self.surroundings.log_between(5000, 200_000) as i64 * self.surroundings.pick(&[-1, 1]);
        self.trace(|| format!("the clock of process {p} is {ahead_ms} ms ahead for {duration_ms} ms"));
        let first_ms = self.unix_ms() + ahead_ms;
        let is_unnoticed = !self.processes[p].has_read_clock;

        self.processes[p].clock_ahead_ms += ahead_ms;
        self.run_calmly(duration_ms);
        self.processes[p].clock_ahead_ms -= ahead_ms;

        let last_ms = self.unix_ms() + ahead_ms + SKEW_MS_MAX + ArchivedMoment::PRECISION_MS;
        self.wrong_clocks.push(WrongClock { shown_ms: first_ms..=last_ms, ahead_ms, is_unnoticed });
    }

    /// Lets time pass without a new fault.
    pub fn run_calmly(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms.div_ceil(TICK_MS) {
            let tick_ms = self.now_ms + TICK_MS;
            while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= tick_ms) {
                self.now_ms = entry.key().0;
                let event = entry.remove();
                self.on_event(event);
            }
            self.now_ms = tick_ms;
            let unix_ms = self.unix_ms();
            if self.rng.chance(self.write_rate) {
                self.clusters.last_mut().expect("there is a cluster").write(&mut self.rng, unix_ms);
            }
            for p in 0..self.processes.len() {
                if self.processes[p].sleeps_until_ms <= self.now_ms {
                    self.step(p, UploadInput::Tick);
                    while !self.fails() && self.deliver_events(p) {}
                }
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Request(request) => self.on_request(request),
            Event::Response(p, session, _) if session != self.processes[p].session => {}
            Event::Response(p, ..) if self.now_ms < self.processes[p].sleeps_until_ms => {
                self.schedule_at(self.processes[p].sleeps_until_ms, event);
            }
            Event::Response(p, _, input) => self.step(p, input),
        }
    }

    fn strike(&mut self, kind: usize) {
        let until_ms = self.now_ms + self.rng.log_between(300, 60_000);
        let p = self.rng.below(self.processes.len() as u64) as usize;
        self.trace(|| format!("fault {kind}, of process {p}, until {until_ms}"));
        match kind {
            0 => self.check_moments(),
            1 => {
                let cluster = self.clusters.last_mut().expect("there is a cluster");
                let revision = cluster.revision + 1 - self.rng.log_between(1, 100) as i64;
                cluster.compact_revision = cluster.compact_revision.max(revision);
            }
            2 => self.store_down_until_ms = until_ms,
            3 => {
                self.copy = self.clusters.last().cloned();
                self.disconnect(until_ms);
            }
            4 => self.processes[p].sleeps_until_ms = until_ms,
            5 => {
                self.processes[p].reset();
                self.processes[p].uploader = Uploader::new(self.settings);
                self.processes[p].has_read_clock = false;
                self.processes[p].sleeps_until_ms = until_ms;
            }
            6 => {
                let cluster = self.successor();
                self.clusters.push(cluster);
                self.disconnect(until_ms);
            }
            _ => self.damage(),
        }
    }

    /// The cluster still takes writes meanwhile.
    fn disconnect(&mut self, until_ms: u64) {
        self.cluster_down_until_ms = until_ms;
        self.processes.iter_mut().for_each(|process| process.is_connected = false);
    }

    /// A cluster that starts empty, from old disks, or from the archive. Mostly it has the id of the lost one.
    fn successor(&mut self) -> Cluster {
        let id = self.clusters[self.clusters.len() - 1].id + u64::from(self.rng.chance(0.2));
        let catalog = self.catalog();
        if let Some(copy) = self.copy.take_if(|_| self.rng.chance(0.4)) {
            return copy;
        }
        let goal = if self.rng.chance(0.5) {
            Goal::Latest
        } else {
            Goal::Time(self.unix_ms() - self.rng.below(20_000) as i64)
        };
        let generation = catalog.generations.last().filter(|_| self.rng.chance(0.7));
        let restored = generation
            .and_then(|generation| Restored::read(&self.store, generation, goal, &KeyRange::all()).ok());
        let Some(restored) = restored else { return Cluster::empty(id, self.unix_ms()) };
        self.marks.insert("restore");
        let mut revision = restored.moment.revision;
        if self.rng.chance(0.5) {
            revision = revision_after_skip(Revision(revision), self.unix_ms()).0;
            assert!(
                self.clusters.iter().all(|cluster| cluster.revision < revision),
                "{revision} was used before"
            );
        }
        Cluster::restored(id, self.unix_ms(), restored, revision)
    }

    fn damage(&mut self) {
        let before = self.catalog();
        let names: Vec<Name> = self.store.objects.keys().copied().collect();
        if names.is_empty() {
            return;
        }
        let name = *self.rng.pick(&names);
        self.trace(|| format!("{name} is damaged"));
        let mut bytes = match self.store.objects.remove(&name) {
            Some(Object::Bytes(bytes)) if !bytes.is_empty() => bytes.to_vec(),
            _ => vec![0],
        };
        let at = self.rng.below(bytes.len() as u64) as usize;
        if self.rng.chance(0.5) {
            bytes.truncate(at)
        } else {
            bytes[at] ^= 1 << self.rng.below(8)
        }
        if self.rng.chance(0.6) {
            self.store.objects.insert(name, Object::Bytes(bytes.into()));
        }
        if !std::mem::replace(&mut self.is_damaged, true) {
            self.check_named(&before, name);
        }
        self.check_moments();
    }

    pub fn unix_ms(&self) -> i64 {
        START_UNIX_MS + self.now_ms as i64
    }

    pub fn fails(&mut self) -> bool {
        self.rng.chance(self.failure_rate)
    }

    pub fn schedule(&mut self, within_ms: u64, event: Event) {
        let at_ms = self.now_ms + self.rng.log_between(within_ms / 100, within_ms);
        self.schedule_at(at_ms, event);
    }

    fn schedule_at(&mut self, at_ms: u64, event: Event) {
        self.event_count += 1;
        self.events.insert((at_ms, self.event_count), event);
    }

    pub fn trace(&self, line: impl FnOnce() -> String) {
        if self.is_traced {
            println!("{:7} {:.150}", self.now_ms, line());
        }
    }
}
