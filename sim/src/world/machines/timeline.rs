//! The timelines of members, which the same observer writes as in the server.

use holdfast_core::base::Instant;
use holdfast_core::{Config, Effect, Input, Node};
use holdfast_incident::event::{Run, TimelineEntry};
use holdfast_incident::{Incident, Missing, Observer};

use super::Machines;
use super::machine::Machine;
use crate::plan::{MS, SECOND};
use crate::world::boot::config;
use crate::world::environment::Environment;

/// One of so many runs has timelines even if nobody reads them, so that they are checked.
const RUNS_PER_TIMELINE: u64 = 4;

/// The timeline on a machine.
#[derive(Debug, Default)]
pub struct Timeline {
    /// That of the latest process; `None` in a run without timelines.
    observer: Option<Observer>,
    /// How long that process has worked.
    busy_ns: u64,
    lines: String,
    /// The clocks when it began: the one of the process, and the wall clock.
    pub began: Option<(Instant, i64)>,
    /// The entries of the last turn.
    pub entries: Vec<TimelineEntry>,
    /// When that process sends its next probes, and those whose responses have not arrived.
    probe_at_ns: u64,
    probes: Vec<Probe>,
}

/// The measurement of a round trip, which the connections of a real member make every second.
#[derive(Debug)]
struct Probe {
    member: u64,
    sent_ns: u64,
    took_ns: u64,
}

impl Timeline {
    pub fn before_turn(
        &mut self,
        env: &Environment,
        node: &Node,
        now: Instant,
        wall_ms: i64,
        inputs: &[Input],
    ) {
        let Some(observer) = &mut self.observer else { return };
        if matches!(inputs.last(), Some(Input::Tick)) {
            observer.on_tick(now, wall_ms, self.busy_ns);
            for probe in self.probes.extract_if(.., |probe| probe.sent_ns + probe.took_ns <= env.clock.now_ns)
            {
                observer.on_round_trip(probe.member, (probe.took_ns / MS).cast_signed());
            }
        }
        observer.before_turn(node, now, inputs, |_| None);
    }

    /// `work_ns`: the time that the turn takes.
    pub fn after_turn(&mut self, node: &Node, effects: &[Effect], work_ns: u64) {
        let Some(observer) = &mut self.observer else { return };
        self.busy_ns += work_ns;
        observer.after_turn(node, effects, |_| None);
        self.entries = observer.take_entries();
        self.lines.extend(self.entries.iter().map(|entry| entry.to_line() + "\n"));
    }
}

/// The true time in timelines, which is the one that the steps of the scenario have.
fn true_ms(env: &Environment) -> i64 {
    (env.clock.now_ns / MS).cast_signed() - (env.plan.duration.lead_in_ns / MS).cast_signed()
}

impl Machine {
    /// The time of the machine's wall clock in timelines.
    pub fn wall_ms(&self, env: &Environment) -> i64 {
        true_ms(env) + self.journal.ahead_ms
    }

    /// Begins to observe the process that has just started with this configuration.
    pub fn begin_timeline(&mut self, env: &Environment, config: &Config) {
        let wall_ms = self.wall_ms(env);
        let process = self.process.as_mut().expect("it has just started");
        let now = process.clock.at(env.clock.now_ns);
        self.timeline.observer = Some(Observer::new(Run::of(config), now, wall_ms));
        self.timeline.began = Some((now, wall_ms));
        self.timeline.busy_ns = 0;
        self.timeline.probes.clear();
    }

    /// Before the first turn of the process of member `m`: some seeds have a timeline although none was requested.
    pub fn begin_sampled_timeline(&mut self, env: &Environment, m: usize) {
        if !env.has_timelines && env.plan.seed.is_multiple_of(RUNS_PER_TIMELINE) {
            self.begin_timeline(env, &config(&env.plan, m, self.id));
        }
    }
}

impl Machines {
    /// Sends the probes of a member if they are due. They are no messages, and only slow links delay them.
    pub fn probe(&mut self, env: &Environment, m: usize) {
        let network = &env.plan.network;
        let sent_ns = env.clock.now_ns;
        if (network.impairments.is_empty() && self[m].timeline.probe_at_ns == 0)
            || self[m].timeline.observer.is_none()
            || sent_ns < self[m].timeline.probe_at_ns
        {
            return;
        }
        let others =
            self.iter().enumerate().filter(|(other, machine)| *other != m && machine.process.is_some());
        let probes = others.map(|(other, machine)| {
            let there_ns = network.slowness_ns(m, other);
            let arrival_ns = sent_ns + there_ns + network.slowness_ns(other, m);
            // A connection keeps the order of its probes.
            let earlier = self[m].timeline.probes.iter().filter(|probe| probe.member == machine.id.0);
            let arrival_ns = earlier.map(|probe| probe.sent_ns + probe.took_ns).fold(arrival_ns, u64::max);
            Probe { member: machine.id.0, sent_ns, took_ns: arrival_ns - sent_ns }
        });
        let probes: Vec<Probe> = probes.collect();
        self[m].timeline.probes.extend(probes);
        self[m].timeline.probe_at_ns = sent_ns + SECOND;
    }

    /// The timelines that `holdfastctl why` would receive now.
    pub fn incident(&self, env: &Environment) -> Incident {
        let mut timelines = Vec::new();
        let mut missing = Vec::new();
        for (m, machine) in self.iter().enumerate() {
            let Machine { id, timeline, journal, .. } = machine;
            if machine.process.is_some() && machine.paused_until_ns <= env.clock.now_ns {
                timelines.push(holdfast_incident::Timeline::read(
                    id.0,
                    &timeline.lines,
                    Some(journal.ahead_ms),
                ));
            } else {
                missing.push(Missing::new(id.0, env.plan.names.of(m), "does not respond".to_owned()));
            }
        }
        Incident::new(true_ms(env), timelines, missing)
    }
}
