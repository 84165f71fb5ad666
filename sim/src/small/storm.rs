//! The faults that all worlds share. They follow a world's script, and meet the settings and the data that it has left.
//!
//! They overlap, so no result is stated. The checks of every run judge them.

use holdfast_core::boundary::Note;
use holdfast_core::request::CompactRequest;
use holdfast_core::storage::checkpoint::CheckpointStep;
use holdfast_core::{Effect, Input, Request};
use holdfast_scenarios::{CrashTrigger, FlushFault, Occurrence};

use super::Outcome;
use super::calls::{NEVER, delete};
use super::cluster::{Cluster, HEARTBEAT_NS, LEDGER_NS, REQUEST_NS};
use super::load::PREFIX;
use super::network::Disorder;
use crate::plan::{MS, SECOND};
use crate::world::World;
use crate::world::faults::pauses::suspend;
use crate::world::machines::machine::PendingCrash;
use crate::world::stalls::Writes;

/// It outlasts the time limit of a request, and that of the ledger.
const FAULT_NS_MAX: u64 = LEDGER_NS + 2 * SECOND;

/// So many faults last longer than a request may wait.
const LONG_FAULT_CHANCE: f64 = 0.12;

/// The load is no heavier than this.
const INTERVAL_NS_MIN: u64 = 80 * MS;

/// Of a disk that is slow, and not stalled.
const FLUSH_NS_MAX: u64 = SECOND;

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
    clock_ahead_ms: i64,
}

pub fn run(cluster: &mut Cluster, weights: Weights) -> Outcome {
    cluster.log(|| "the storm begins".to_owned());
    let load = &mut cluster.load;
    load.interval_ns = Some(load.interval_ns.unwrap_or(0).max(INTERVAL_NS_MIN));
    load.key_count = load.key_count.max(5);
    load.value_len_max = load.value_len_max.max(100);

    let usual_of =
        |m: usize| Usual { m, flush_ns: cluster.flush_ns(m), clock_ahead_ms: cluster.clock_ahead_ms(m) };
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

    // A flush that fails may only have begun.
    storm.end_faults()?;
    storm.cluster.pass(FLUSH_NS_MAX)?;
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

        match cluster.rng.below(9) {
            0 => cluster.kill(m),
            1 => cluster.lose_power(m),
            2 => cluster.running().for_each(|m| cluster.lose_power(m)),
            3 if cluster.machine(m).process.is_some() => cluster.pause(m, duration_ns),
            4 => {
                let World { env, machines, checks, .. } = &mut cluster.world;
                suspend(env, machines, checks, m, duration_ns);
            }
            5 => {
                let crash = PendingCrash {
                    trigger: *cluster.rng.pick(&CrashTrigger::ALL),
                    occurrence: Occurrence::default(),
                    skip: cluster.rng.below(4),
                    power: cluster.rng.chance(0.5),
                };
                cluster.machine_mut(m).pending_crashes.push(crash);
            }
            6 => {
                cluster.log(|| "members may be paused or ended between two slices of a job".to_owned());
                let World { env, faults, .. } = &mut cluster.world;
                env.plan.timing.strike = 0.5;
                env.plan.timing.pause_ns = (MS, duration_ns);
                faults.crashes_left = 1;
            }
            _ => cluster.machine_mut(m).fatal_effect = Some(*cluster.rng.pick(&FATAL_EFFECTS)),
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
            self.cluster.pass_input(m, Input::RoundTrip { longest_ns });
        }
    }

    fn strike_disk(&mut self, m: usize, duration_ns: u64) {
        let cluster = &mut *self.cluster;
        let fault = match cluster.rng.below(7) {
            0 => {
                cluster.world.stall_disk(m, Writes::Checkpoint);
                "finishes no step of a checkpoint"
            }
            1 => {
                cluster.machine_mut(m).failing_step_count = 1;
                "fails the next step of a checkpoint"
            }
            2 => {
                cluster.world.stall_disk(m, Writes::Ledger);
                "finishes no write of the ledger"
            }
            3 => {
                cluster.set_flush_ns(m, duration_ns.min(FLUSH_NS_MAX));
                "is slow"
            }
            4 => {
                cluster.machine_mut(m).disk.plan_flush_fault(Occurrence::default(), FlushFault::Fail);
                "fails its next flush"
            }
            _ => {
                cluster.world.stall_disk(m, Writes::Log);
                "finishes no write of the log"
            }
        };
        cluster.log(|| format!("the disk of m{m} {fault}"));
    }

    fn strike_clock(&mut self, m: usize) {
        let cluster = &mut *self.cluster;
        let ahead_ms = if cluster.rng.chance(0.5) {
            self.wrong_since_ns.get_or_insert(cluster.now_ns());
            self.clock_error_ms
        } else {
            let skew_ms = cluster.rng.log_between(1, SKEW_MS_MAX).cast_signed();
            cluster.clocks.skew_ms = cluster.clocks.skew_ms.max(skew_ms);
            skew_ms * *cluster.rng.pick(&[1, -1])
        };

        cluster.set_clock(m, ahead_ms);
        let direction = if ahead_ms < 0 { "behind" } else { "ahead" };
        cluster.log(|| format!("the clock of m{m} is {} ms {direction}", ahead_ms.abs()));
    }

    fn strike_with_client(&mut self, m: usize) {
        let cluster = &mut *self.cluster;
        if !cluster.machine(m).is_serving() {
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
        self.cluster.world.env.plan.timing.strike = 0.0;

        for Usual { m, flush_ns, .. } in self.usual.clone() {
            self.cluster.set_flush_ns(m, flush_ns);
            self.cluster.world.release_disk(m);

            let machine = self.cluster.machine_mut(m);
            machine.disk.cancel_flush_faults();
            machine.pending_crashes.clear();
            machine.fatal_effect = None;
            if machine.process.is_none() {
                self.cluster.start(m)?;
            }
        }
        Ok(())
    }

    /// Waits until no pause and no late packet is left. Then a leader with a right clock writes an entry.
    fn correct_clocks(&mut self) -> Outcome {
        for Usual { m, clock_ahead_ms, .. } in self.usual.clone() {
            self.cluster.set_clock(m, clock_ahead_ms);
        }
        self.cluster.load.interval_ns = None;
        let world = &self.cluster.world;
        let calm_ns =
            world.machines.iter().map(|it| it.paused_until_ns).fold(world.network.busy_until_ns, u64::max);
        self.cluster.pass(calm_ns.saturating_sub(self.cluster.now_ns()))?;

        let leader = self.cluster.settle("a cluster after a storm")?;
        if let Some(since_ns) = self.wrong_since_ns {
            let deletion = Request::DeleteRange(delete(PREFIX));
            self.cluster.succeed(leader, deletion, "the storm is over")?;
            self.cluster.clocks.wrong_ns.push(since_ns..self.cluster.now_ns());
        }
        Ok(())
    }
}
