//! The faults that all worlds share. They follow a world's script, and meet the settings and the data that it has left.
//!
//! They overlap, so no result is stated. The checks of every run judge them.

use holdfast_core::boundary::Note;
use holdfast_core::request::CompactRequest;
use holdfast_core::storage::checkpoint::CheckpointStep;
use holdfast_core::{Effect, Input, Request};

use super::Outcome;
use super::calls::{NEVER, delete};
use super::cluster::{Cluster, HEARTBEAT_NS, LEDGER_NS, REQUEST_NS};
use super::load::PREFIX;
use super::network::Disorder;
use crate::plan::{MS, SECOND};

/// It outlasts the time limit of a request, and that of the ledger.
const FAULT_NS_MAX: u64 = LEDGER_NS + 2 * SECOND;

/// So many faults last longer than a request may wait.
const LONG_FAULT_CHANCE: f64 = 0.12;

/// The load is no heavier than this.
const INTERVAL_NS_MIN: u64 = 80 * MS;

const SKEW_MS_MAX: u64 = 2000;
const CLOCK_ERRORS_MS: [i64; 4] = [-86_400_000, -600_000, 600_000, 86_400_000];

/// How often a world draws each kind of fault.
#[derive(Clone, Copy)]
pub struct Weights {
    pub processes: u32,
    pub network: u32,
    pub disks: u32,
    pub clocks: u32,
    pub clients: u32,
}

impl Weights {
    pub const USUAL: Weights = Weights { processes: 3, network: 4, disks: 2, clocks: 1, clients: 2 };
}

struct Storm<'a> {
    cluster: &'a mut Cluster,
    /// The members that ran before it.
    usual: Vec<Usual>,
    /// How far a wrong clock is ahead, and since when one has been wrong.
    clock_error_ms: i64,
    wrong_since_ns: Option<u64>,
}

/// A member without faults.
#[derive(Clone, Copy)]
struct Usual {
    m: usize,
    flush_ns: u64,
    step_ns: u64,
    clock_ahead_ms: i64,
}

pub fn run(cluster: &mut Cluster, weights: Weights) -> Outcome {
    cluster.log(|| "the storm begins".to_owned());
    let load = &mut cluster.load;
    load.interval_ns = Some(load.interval_ns.unwrap_or(0).max(INTERVAL_NS_MIN));
    load.key_count = load.key_count.max(5);
    load.value_len_max = load.value_len_max.max(100);

    let usual_of = |m: usize| {
        let member = &cluster.members[m];
        Usual { m, flush_ns: member.flush_ns, step_ns: member.step_ns, clock_ahead_ms: member.clock_ahead_ms }
    };
    let usual = cluster.running().map(usual_of).collect();
    let clock_error_ms = *cluster.rng.pick(&CLOCK_ERRORS_MS);
    let mut storm = Storm { cluster, usual, clock_error_ms, wrong_since_ns: None };

    for _ in 0..storm.cluster.rng.between(2, 8) {
        let duration_ns = storm.draw_duration();
        storm.strike(weights, duration_ns);
        storm.cluster.pass(duration_ns)?;
        if storm.cluster.rng.chance(0.5) {
            storm.end_faults()?;
        }
    }

    storm.end_faults()?;
    storm.correct_clocks()
}

impl Storm<'_> {
    fn draw_duration(&mut self) -> u64 {
        let rng = &mut self.cluster.rng;
        if rng.chance(LONG_FAULT_CHANCE) {
            rng.between(REQUEST_NS + SECOND, FAULT_NS_MAX)
        } else {
            rng.log_between(HEARTBEAT_NS / 4, REQUEST_NS)
        }
    }

    fn strike(&mut self, Weights { processes, network, disks, clocks, clients }: Weights, duration_ns: u64) {
        let any = self.cluster.rng.pick(&self.usual).m;
        let m = self.cluster.leader().filter(|_| self.cluster.rng.chance(0.4)).unwrap_or(any);

        match self.cluster.rng.weighted(&[processes, network, disks, clocks, clients]) {
            0 => self.strike_process(m, duration_ns),
            1 => self.strike_network(m, duration_ns),
            2 => self.strike_disk(m, duration_ns),
            3 => self.strike_clock(m),
            _ => self.strike_with_client(m),
        }
    }

    fn strike_process(&mut self, m: usize, duration_ns: u64) {
        const FATAL_EFFECTS: [fn(&Effect) -> bool; 6] = [
            |effect| matches!(effect, Effect::Append { .. }),
            |effect| matches!(effect, Effect::Reply { .. }),
            |effect| matches!(effect, Effect::StoreLedger(_)),
            |effect| matches!(effect, Effect::Checkpoint(step) if !matches!(step, CheckpointStep::Begin { .. })),
            |effect| matches!(effect, Effect::Reclaim { .. }),
            |effect| matches!(effect, Effect::Note(note) if !matches!(note, Note::EntryApplied(_))),
        ];
        let cluster = &mut *self.cluster;

        match cluster.rng.below(6) {
            0 => cluster.kill(m),
            1 => cluster.lose_power(m),
            2 => cluster.running().for_each(|m| cluster.lose_power(m)),
            3 if cluster.members[m].driver.is_some() => cluster.pause(m, duration_ns),
            _ => cluster.members[m].fatal_effect = Some(*cluster.rng.pick(&FATAL_EFFECTS)),
        }
    }

    fn strike_network(&mut self, m: usize, duration_ns: u64) {
        let other = self.cluster.rng.pick(&self.usual).m;
        let Cluster { network, rng, .. } = self.cluster;

        match rng.below(8) {
            0 => network.silenced.extend([m]),
            1 => network.severed.extend([[m, other]]),
            2 => network.cut_off.extend([m, other]),
            3 => network.broken.extend([m]),
            4 => {
                network.distant = Some((m, duration_ns));
                self.report_round_trip(2 * duration_ns);
            }
            _ => {
                let [loss, lateness, repetition] = [(); 3].map(|()| *rng.pick(&[0.0, 0.03, 0.3]));
                network.disorder = Disorder { loss, lateness, repetition, delay_ns_max: duration_ns };
            }
        }
    }

    /// The members have measured that round trips take so much longer than usual.
    fn report_round_trip(&mut self, added_ns: u64) {
        let longest_ns = self.cluster.network.round_trip_ns() + added_ns;
        for m in self.cluster.running() {
            self.cluster.driver(m).inputs.push(Input::RoundTrip { longest_ns });
        }
    }

    fn strike_disk(&mut self, m: usize, duration_ns: u64) {
        const FAULTS: [&str; 5] = [
            "writes checkpoints slowly",
            "fails the next step of a checkpoint",
            "writes the ledger slowly",
            "writes the log slowly",
            "writes the log slowly",
        ];
        let Cluster { members, rng, .. } = self.cluster;
        let member = &mut members[m];

        // A write takes at least half of its longest time.
        let kind = rng.below(FAULTS.len() as u64) as usize;
        match kind {
            0 => member.step_ns = duration_ns,
            1 => member.failing_step_count = 1,
            2 => member.ledger_ns = Some(2 * duration_ns),
            _ => member.flush_ns = 2 * duration_ns,
        }
        self.cluster.log(|| format!("the disk of m{m} {}", FAULTS[kind]));
    }

    fn strike_clock(&mut self, m: usize) {
        let Cluster { members, rng, clocks, now_ns, .. } = self.cluster;
        let ahead_ms = if rng.chance(0.5) {
            self.wrong_since_ns.get_or_insert(*now_ns);
            self.clock_error_ms
        } else {
            let skew_ms = rng.log_between(1, SKEW_MS_MAX).cast_signed();
            clocks.skew_ms = clocks.skew_ms.max(skew_ms);
            skew_ms * *rng.pick(&[1, -1])
        };

        members[m].clock_ahead_ms = ahead_ms;
        let direction = if ahead_ms < 0 { "behind" } else { "ahead" };
        self.cluster.log(|| format!("the clock of m{m} is {} ms {direction}", ahead_ms.abs()));
    }

    fn strike_with_client(&mut self, m: usize) {
        let cluster = &mut *self.cluster;
        if !cluster.members[m].is_serving() {
            return;
        }

        match cluster.rng.below(6) {
            0 => (0..cluster.calls.list.len()).for_each(|number| cluster.abandon(number)),
            1 => (0..cluster.watchers.len()).for_each(|number| cluster.close_watcher(number)),
            2 => {
                let compaction = CompactRequest { revision: cluster.calls.revision, physical: false };
                cluster.send(m, Request::Compact(compaction));
            }
            3 => {
                let successor = cluster.rng.pick(&self.usual).m;
                let target = cluster.id(successor);
                cluster.send(m, Request::MoveLeader { target });
            }
            _ => {
                let reading_ns = *cluster.rng.pick(&[0, HEARTBEAT_NS, NEVER]);
                cluster.watch(m, PREFIX, reading_ns);
            }
        }
    }

    /// Wrong clocks stay wrong, and pauses last as long as was drawn.
    fn end_faults(&mut self) -> Outcome {
        self.cluster.heal();
        self.report_round_trip(0);
        for Usual { m, flush_ns, step_ns, .. } in self.usual.clone() {
            let member = &mut self.cluster.members[m];
            member.flush_ns = flush_ns;
            member.step_ns = step_ns;
            member.ledger_ns = None;
            member.fatal_effect = None;
            if member.driver.is_none() {
                self.cluster.start(m)?;
            }
        }
        Ok(())
    }

    /// Waits until no pause and no late packet is left. Then a leader with a right clock writes an entry.
    fn correct_clocks(&mut self) -> Outcome {
        for Usual { m, clock_ahead_ms, .. } in self.usual.clone() {
            self.cluster.members[m].clock_ahead_ms = clock_ahead_ms;
        }
        self.cluster.load.interval_ns = None;
        self.cluster.pass(self.cluster.disturbed_until_ns.saturating_sub(self.cluster.now_ns))?;

        let leader = self.cluster.settle("a cluster after a storm")?;
        if let Some(since_ns) = self.wrong_since_ns {
            let deletion = Request::DeleteRange(delete(PREFIX));
            self.cluster.succeed(leader, deletion, "the storm is over")?;
            self.cluster.clocks.wrong_ns.push(since_ns..self.cluster.now_ns);
        }
        Ok(())
    }
}
