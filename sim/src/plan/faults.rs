//! The faults of a plan: crashes, timing of turns, network and partitions.

use holdfast_scenarios::{LinkFault, named_enum};

use super::{MS, Profile, SECOND};
use crate::disk::DiskFaults;
use crate::rng::Rng;

/// How processes end and start.
#[derive(Clone, Debug)]
pub struct Crashes {
    /// Mean time between crashes of a random member; 0: none.
    pub every_ns: u64,
    /// Mean time between power losses of all members at once; 0: none.
    pub blackout_every_ns: u64,
    /// Probability that the leader, if there is one, is chosen to crash.
    pub prefers_leader: f64,
    /// Probability of a crash after each performed effect.
    pub at_effect: f64,
    /// Probability of a crash after each performed disk operation.
    pub at_disk_op: f64,
    /// Probability of a crash at the end of a turn while the disk has unsynced bytes.
    pub while_dirty: f64,
    /// Probability of a crash just after a granted vote was sent.
    pub after_vote: f64,
    /// Probability of a crash after a received snapshot is complete on disk, but before the log refers to it.
    pub after_received: f64,
    /// Probability that a crash is a power loss. Otherwise the process is killed and the page cache survives.
    pub power: f64,
    /// Shortest and longest time before the process restarts.
    pub restart_ns: (u64, u64),
    pub max: u32,
    /// One crash at a given point instead of a random one.
    pub exactly: Option<CrashPoint>,
    /// Largest number of bits flipped in stored files before a restart. Only a minority of the members is damaged, or
    /// the only one.
    pub flips_max: u64,
    /// Probability that the damage is in the newest checkpoint, or in the last bytes of a segment.
    pub flips_targeted: f64,
    /// Probability that a write is lost or misplaced, instead of a flipped bit.
    pub writes_lost: f64,
}

/// A point at which a member can crash: after an effect or disk operation that it performs in the fault phase, or in
/// the middle of a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    pub member: usize,
    /// Number of such points that the member passes first.
    pub index: u64,
    pub is_power: bool,
}

/// When inputs reach the nodes, and how they are split into turns.
#[derive(Clone, Debug)]
pub struct Timing {
    /// Shortest and longest delay between an input and the turn that takes it. The shortest is also the duration of
    /// each turn.
    pub turn_ns: (u64, u64),
    /// The time for a unit of work. The next turn of a member waits for the work of the previous one.
    pub work_unit_ns: u64,
    /// Probability that a turn takes only some of the waiting inputs.
    pub split: f64,
    /// Shortest and longest delay between a client and the node.
    pub client_delay_ns: (u64, u64),
    /// Shortest and longest delay of a completion.
    pub completion_ns: (u64, u64),
    /// Probability that a pause of the process delays a turn, and the shortest and longest pause.
    pub pause: f64,
    pub pause_ns: (u64, u64),
    /// Probability that a turn is followed by an unnecessary one.
    pub needless_turns: f64,
    /// Mean time between pauses of a random member, preferably the leader; 0: none.
    pub pause_every_ns: u64,
    /// Probability that a process is paused or ended between two slices of a job.
    pub strike: f64,
}

/// Behaviour of the network between members.
#[derive(Clone, Debug)]
pub struct NetworkPlan {
    /// Shortest and longest base delay; each directed link draws its own.
    pub base_ns: (u64, u64),
    /// Mean of the additional, exponentially distributed delay, as a multiple of the base delay.
    pub tail: f64,
    /// Messages of one link arrive in the order in which they were sent, except for late copies.
    pub keeps_order: bool,
    /// Probability that a message is lost.
    pub loss: f64,
    /// Probability that a message is delivered twice.
    pub duplicate: f64,
    /// Probability that another copy is delivered very late, and the shortest and longest delay of it.
    pub late: f64,
    pub late_ns: (u64, u64),
    /// Probability that the message itself is so late, and later ones overtake it.
    pub overtaken: f64,
    /// Whether processes keep connections. Otherwise they exchange introductions when a message passes between them.
    pub has_connections: bool,
    /// Probability of a late copy for snapshot chunks.
    pub late_chunks: f64,
    /// Probability that the sender is notified of a lost message.
    pub reports_loss: f64,
    /// Probability that a tick notifies a member of a loss that did not happen.
    pub false_losses: f64,
    /// Probability that a member learns of the end of a process late or never.
    pub missed_evidence: f64,
    /// Probability that a tick tells a member that its leader has ended, whether it has or not.
    pub false_evidence: f64,
    /// Mean time between clogs of a random link, and the shortest and longest clog. Messages wait until a clog ends; 0:
    /// none.
    pub clog_every_ns: u64,
    pub clog_ns: (u64, u64),
    /// Probability that a message is followed by one that no correct member sends, or by damaged bytes.
    pub hostile: f64,
    /// Whether every message is encoded and decoded on its way.
    pub passes_bytes: bool,
    /// Those that steps have begun and not ended yet.
    pub impairments: Vec<Impairment>,
}

/// A fault of some links.
#[derive(Clone, Debug)]
pub struct Impairment {
    /// The number of the step that has begun it.
    pub step: usize,
    /// Senders and receivers.
    pub links: Vec<(usize, usize)>,
    pub fault: LinkFault,
}

impl NetworkPlan {
    /// The additional delay of a message that is sent now.
    pub fn slowness_ns(&self, from: usize, to: usize) -> u64 {
        let delays_ns = self.faults_of(from, to).map(|fault| match fault {
            LinkFault::Delay(adds_ns) => adds_ns,
            LinkFault::Loss(_) => 0,
        });
        delays_ns.sum()
    }

    pub fn faults_of(&self, from: usize, to: usize) -> impl Iterator<Item = LinkFault> {
        self.impairments.iter().filter(move |it| it.links.contains(&(from, to))).map(|it| it.fault)
    }
}

named_enum! {
    /// A partition of the network between members, or between a member and its clients.
    pub enum Shape {
        /// Two groups that cannot reach each other.
        Halves = "halves",
        /// One group receives messages of the other but cannot reach it.
        OneWay = "one_way",
        /// The leader is isolated.
        IsolateLeader = "isolate_leader",
        /// A random minority is isolated.
        IsolateMinority = "isolate_minority",
        /// The members form a ring, and each reaches only its neighbours. So each sees a majority, but a different one.
        Ring = "ring",
        /// Two groups, and one member that reaches both.
        Bridge = "bridge",
        /// The leader reaches the others but receives nothing.
        DeafLeader = "deaf_leader",
        /// A member is cut off only from its clients.
        ClientsOnly = "clients_only",
    }
}

/// Which partitions there are, and how often.
#[derive(Clone, Debug)]
pub struct PartitionPlan {
    /// Mean time between two partitions; 0: none.
    pub every_ns: u64,
    /// Shortest and longest partition.
    pub lasts_ns: (u64, u64),
    /// The shapes to draw from. Never empty.
    pub shapes: Vec<Shape>,
    /// Probability that a partition heals and returns a few times.
    pub flaps: f64,
}

/// Draws faults. Each class is switched on or off separately, so that none always hides another.
pub(super) struct Draw<'a> {
    pub rng: &'a mut Rng,
    pub profile: Profile,
    pub is_single: bool,
    pub election_ns: u64,
}

impl Draw<'_> {
    fn has_no_faults(&self) -> bool {
        self.profile == Profile::NoFaults
    }

    pub fn timing(&mut self) -> Timing {
        let rng = &mut *self.rng;
        let mut timing = Timing {
            turn_ns: (0, *rng.pick(&[1, 200_000, 2 * MS, 20 * MS, 150 * MS])),
            work_unit_ns: 0,
            split: *rng.pick(&[0.0, 0.1, 0.5]),
            client_delay_ns: (10_000, rng.log_between(20_000, 20 * MS)),
            completion_ns: (0, *rng.pick(&[1, MS, 30 * MS])),
            pause: *rng.pick(&[0.0, 0.0, 0.0001, 0.001]),
            pause_ns: (100 * MS, 5 * SECOND),
            needless_turns: 0.0,
            strike: 0.0,
            pause_every_ns: *rng.pick(&[0, 0, 8 * SECOND]),
        };
        match self.profile {
            Profile::NoFaults => (timing.pause, timing.pause_every_ns) = (0.0, 0),
            Profile::StaleReads => {
                timing.turn_ns.1 = timing.turn_ns.1.min(20 * MS);
                timing.pause_every_ns = *self.rng.pick(&[0, 4 * SECOND]);
            }
            Profile::LeaseClocks => timing.pause_every_ns = *self.rng.pick(&[0, 6 * SECOND]),
            _ => {}
        }
        // If turns were so slow that no leader could send its heartbeats in time, runs would test nothing else.
        timing.turn_ns.1 = timing.turn_ns.1.min(self.election_ns / 10);
        timing
    }

    pub fn crashes(&mut self) -> Crashes {
        let rng = &mut *self.rng;
        let mut crashes = Crashes {
            every_ns: *rng.pick(&[0, 3 * SECOND, 10 * SECOND]),
            blackout_every_ns: *rng.pick(&[0, 0, 0, 15 * SECOND]),
            prefers_leader: *rng.pick(&[0.0, 0.3, 0.8]),
            at_effect: 0.0,
            at_disk_op: 0.0,
            while_dirty: 0.0,
            after_vote: 0.0,
            after_received: 0.0,
            power: *rng.pick(&[0.0, 0.5, 1.0]),
            restart_ns: (MS, rng.log_between(2 * MS, 500 * MS)),
            max: 12,
            exactly: None,
            flips_max: 0,
            flips_targeted: 0.0,
            writes_lost: 0.0,
        };
        if !self.is_single && rng.chance(0.2) {
            crashes.restart_ns.1 = 10 * SECOND;
        }
        match self.profile {
            Profile::NoFaults => (crashes.every_ns, crashes.blackout_every_ns) = (0, 0),
            Profile::TargetedCrashes => {
                crashes.at_effect = *rng.pick(&[0.0, 0.002, 0.02]);
                crashes.at_disk_op = *rng.pick(&[0.0, 0.01, 0.05]);
                crashes.while_dirty = *rng.pick(&[0.01, 0.04]);
                crashes.restart_ns = (MS, 60 * MS);
                crashes.max = 40;
            }
            Profile::Votes => {
                crashes.after_vote = *rng.pick(&[0.05, 0.3]);
                crashes.while_dirty = *rng.pick(&[0.0, 0.01]);
                crashes.power = *rng.pick(&[0.5, 1.0]);
                crashes.restart_ns = (MS, 60 * MS);
                crashes.max = 40;
            }
            Profile::BitRot => {
                crashes.every_ns = 5 * SECOND;
                crashes.flips_max = 3;
            }
            Profile::PowerLoss => {
                crashes.blackout_every_ns = *rng.pick(&[2 * SECOND, 5 * SECOND]);
                crashes.max = 60;
            }
            Profile::LeaseClocks => {
                crashes.every_ns = *rng.pick(&[0, 4 * SECOND]);
                crashes.prefers_leader = 0.9;
            }
            Profile::LaggingMembers => {
                crashes.every_ns = *rng.pick(&[0, 5 * SECOND]);
                crashes.restart_ns = (SECOND, 8 * SECOND);
                crashes.prefers_leader = 0.0;
            }
            _ => {}
        }
        crashes
    }

    pub fn disk(&mut self) -> DiskFaults {
        let rng = &mut *self.rng;
        let mut faults = DiskFaults {
            sync_ns: (50_000, rng.log_between(100_000, 10 * MS)),
            torn: *rng.pick(&[0.0, 0.1, 0.5]),
            ..DiskFaults::default()
        };
        match self.profile {
            Profile::NoFaults => {}
            Profile::SlowDisk => {
                faults.sync_ns = (2 * MS, rng.log_between(10 * MS, 400 * MS));
                faults.stall = *rng.pick(&[0.0, 0.01, 0.1]);
                faults.stall_ns = (100 * MS, 10 * SECOND);
            }
            Profile::TargetedCrashes | Profile::Votes => faults.sync_ns = (2 * MS, 150 * MS),
            Profile::FullDisk => {
                faults.capacity_bytes = rng.log_between(512 << 10, 4 << 20);
                faults.sync_fails = *rng.pick(&[0.0, 0.002]);
            }
            _ => faults.sync_fails = *rng.pick(&[0.0, 0.0, 0.0005]),
        }
        faults
    }

    pub fn network(&mut self) -> NetworkPlan {
        let election_ns = self.election_ns;
        let has_no_faults = self.has_no_faults();
        let rng = &mut *self.rng;
        let most = (election_ns / 20).clamp(200_000, 50 * MS);
        let base = rng.log_between(100_000, most);
        let draw_if_enabled = |rng: &mut Rng, low: u64, high: u64| {
            if rng.chance(0.5) && !has_no_faults { rng.log_between(low, high) as f64 / 1e6 } else { 0.0 }
        };
        let mut network = NetworkPlan {
            base_ns: (100_000.min(base), base),
            tail: *rng.pick(&[0.1, 0.5, 2.0]),
            keeps_order: rng.chance(0.7),
            loss: draw_if_enabled(rng, 1_000, 200_000),
            duplicate: draw_if_enabled(rng, 1_000, 300_000),
            late: draw_if_enabled(rng, 100, 10_000),
            late_ns: (election_ns, 100 * election_ns),
            overtaken: 0.0,
            has_connections: false,
            late_chunks: 0.0,
            reports_loss: *rng.pick(&[0.0, 0.5, 1.0]),
            clog_every_ns: if has_no_faults { 0 } else { *rng.pick(&[0, 0, 4 * SECOND]) },
            clog_ns: (10 * MS, 3 * election_ns),
            hostile: 0.0,
            false_losses: 0.0,
            missed_evidence: 0.0,
            false_evidence: 0.0,
            passes_bytes: rng.chance(0.125),
            impairments: Vec::new(),
        };
        if self.profile == Profile::StaleReads {
            network.late = 0.02;
            network.late_ns = (election_ns / 10, 10 * election_ns);
            network.duplicate = 0.1;
        }
        network
    }

    pub fn partitions(&mut self) -> PartitionPlan {
        let election_ns = self.election_ns;
        let rng = &mut *self.rng;
        let mut shapes: Vec<Shape> = Shape::ALL.into_iter().filter(|_| rng.chance(0.5)).collect();
        if shapes.is_empty() {
            shapes = Shape::ALL.to_vec();
        }
        let mut plan = PartitionPlan {
            every_ns: *rng.pick(&[0, 4 * SECOND, 10 * SECOND]),
            lasts_ns: (election_ns / 10, rng.log_between(election_ns, 20 * election_ns)),
            shapes,
            flaps: *rng.pick(&[0.0, 0.3]),
        };
        match self.profile {
            Profile::NoFaults => plan.every_ns = 0,
            Profile::StaleReads => {
                plan.every_ns = 2 * election_ns;
                plan.lasts_ns = (election_ns, 4 * election_ns);
                plan.shapes = vec![Shape::IsolateLeader, Shape::DeafLeader, Shape::OneWay];
            }
            Profile::LeaderIsolation => {
                plan.every_ns = 3 * SECOND;
                plan.lasts_ns = (election_ns, 6 * election_ns);
                plan.shapes = vec![Shape::IsolateLeader, Shape::DeafLeader, Shape::Bridge, Shape::Ring];
            }
            Profile::WatchPartitions | Profile::LaggingMembers => {
                plan.every_ns = 4 * SECOND;
                plan.lasts_ns = (election_ns, 10 * election_ns);
                plan.shapes = vec![Shape::IsolateMinority, Shape::Halves, Shape::OneWay];
            }
            _ => {}
        }
        plan
    }
}
