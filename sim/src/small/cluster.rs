//! The simulated cluster on which all small worlds run, and what their scripts can wait for.

use std::collections::BTreeMap;

use holdfast_core::Node;
use holdfast_core::base::MemberId;
use holdfast_core::boundary::Note;
use holdfast_core::internal::driver::{Driver, Setup};

use super::agenda::Agenda;
use super::calls::Calls;
use super::connections::Meeting;
use super::histories::Past;
use super::load::Load;
use super::member::Member;
use super::network::Network;
use super::schedule::{Schedule, Task};
use super::times::Clocks;
use super::watchers::Watcher;
use super::{Outcome, Transcript, ms, require};
use crate::disk::{DiskFaults, SimDisk};
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::world::boot::bootstrap;

/// The defaults of `--heartbeat-interval` and `--election-timeout`, which all small worlds use.
pub const HEARTBEAT_NS: u64 = 100 * MS;
pub const ELECTION_NS: u64 = SECOND;

/// How long a request may wait in a member. Source: docs/reference/clients.md.
pub const REQUEST_NS: u64 = 5 * SECOND + 2 * ELECTION_NS;

/// The time within which members that can work must do so, where a script states no closer bound.
pub const RECOVERY_NS: u64 = 30 * SECOND;

/// "Members tell each other their positions once a second, and store them within ten seconds" (guarantees.md).
pub const LEDGER_NS: u64 = 11 * SECOND;

pub struct Cluster {
    pub rng: Rng,
    pub now_ns: u64,
    pub members: Vec<Member>,
    pub network: Network,
    pub calls: Calls,
    pub watchers: Vec<Watcher>,
    pub load: Load,
    /// What the members have reported, in order.
    pub reports: Vec<TimedNote>,
    /// When the last pause ends, and the last packet that has been sent arrives.
    pub disturbed_until_ns: u64,
    pub meetings: Vec<Meeting>,
    pub clocks: Clocks,
    pub past: Past,
    pub(super) schedule: Schedule,
    agenda: Agenda<Due>,
    /// The intact member that has led in each term.
    pub(super) leaders: BTreeMap<u64, usize>,
    /// The hash of the state after each entry at which a checkpoint or a snapshot has begun.
    pub(super) state_hashes: BTreeMap<u64, u64>,
    pub(super) transcript: Transcript,
}

/// Something that happens at a given time, outside of the members.
pub(super) enum Due {
    /// The pause of a process ends.
    Resumption {
        m: usize,
        run: u64,
    },
    Load,
    ResponseRead {
        call: usize,
    },
    EventsRead {
        watcher: usize,
        bytes: u64,
    },
}

pub struct TimedNote {
    pub at_ns: u64,
    pub member: usize,
    pub note: Note,
}

impl Cluster {
    /// A cluster without machines.
    pub fn new(seed: u64, transcript: Transcript) -> Cluster {
        let mut cluster = Cluster::without_tasks(seed, transcript);
        cluster.add_to_agenda(0, Due::Load);
        cluster.schedule.spawn(Task::Clients);
        cluster
    }

    pub(super) fn without_tasks(seed: u64, transcript: Transcript) -> Cluster {
        let mut rng = Rng::named(seed, "small world");
        Cluster {
            network: Network::new(rng.log_between(MS / 10, 5 * MS)),
            rng,
            now_ns: 0,
            members: Vec::new(),
            calls: Calls::default(),
            watchers: Vec::new(),
            load: Load::default(),
            reports: Vec::new(),
            disturbed_until_ns: 0,
            meetings: Vec::new(),
            clocks: Clocks::default(),
            past: Past::default(),
            schedule: Schedule::new(seed),
            agenda: Agenda::default(),
            leaders: BTreeMap::new(),
            state_hashes: BTreeMap::new(),
            transcript,
        }
    }

    /// Starts a new cluster, and waits until all members serve. `configure` changes the server's settings.
    pub fn found(&mut self, size: usize, mut configure: impl FnMut(&mut Member, &mut Rng)) -> Outcome {
        let flush_ns = self.rng.log_between(MS / 5, 4 * MS);
        for m in 0..size {
            self.add_member(Setup::new(bootstrap(m, size)), flush_ns);
            configure(&mut self.members[m], &mut self.rng);
        }

        (0..size).try_for_each(|m| self.start(m))?;
        self.settle("a new cluster")?;

        // The members agree on their versions.
        self.pass(SECOND)
    }

    /// Adds a machine, which does not run yet. Returns its number.
    pub fn add_member(&mut self, mut setup: Setup, flush_ns: u64) -> usize {
        setup.options.round_trip_ns = self.network.round_trip_ns();
        let disk = SimDisk::new(self.rng.next(), DiskFaults::default());
        self.members.push(Member::new(setup, disk, flush_ns));
        self.members.len() - 1
    }

    pub fn id(&self, m: usize) -> MemberId {
        self.members[m].setup.config.identity.member_id
    }

    pub fn driver(&mut self, m: usize) -> &mut Driver {
        self.members[m].driver.as_mut().expect("the script knows that it runs")
    }

    pub fn node(&self, m: usize) -> &Node {
        self.members[m].node().expect("the script knows that it runs")
    }

    pub fn running(&self) -> impl Iterator<Item = usize> + use<> {
        let running = self.members.iter().enumerate().filter(|(_, member)| member.driver.is_some());
        Vec::from_iter(running.map(|(m, _)| m)).into_iter()
    }

    /// The member that leads in the highest term.
    pub fn leader(&self) -> Option<usize> {
        let (_, &m) = self.leaders.last_key_value()?;
        self.members[m].driver.as_ref()?.node.gauges().is_leader.then_some(m)
    }

    /// The number of terms that have had a leader.
    pub fn election_count(&self) -> usize {
        self.leaders.len()
    }

    /// A running member that is none of these.
    pub fn other_than(&mut self, excluded: &[usize]) -> usize {
        let others: Vec<usize> = self.running().filter(|m| !excluded.contains(m)).collect();
        *self.rng.pick(&others)
    }

    /// The time that a write takes at most if nothing is in its way: a round trip, and a flush at each end.
    pub fn round_ns(&self) -> u64 {
        let flush_ns = self.members.iter().map(|member| member.flush_ns + member.turn_ns).min().unwrap_or(0);
        self.network.round_trip_ns() + 2 * flush_ns
    }

    /// The notes of all members since a time.
    pub fn notes(&self, since_ns: u64) -> impl Iterator<Item = (&TimedNote, &Note)> {
        let first = self.reports.partition_point(|report| report.at_ns < since_ns);
        self.reports[first..].iter().map(|report| (report, &report.note))
    }

    /// Waits until all running members serve, and follow one leader. Returns that leader.
    pub fn settle(&mut self, what: &str) -> Outcome<usize> {
        let is_settled = |cluster: &Cluster| {
            let Some(leader) = cluster.leader() else { return false };
            let follows = |driver: &Driver| {
                driver.is_serving
                    && !driver.node.is_in_doubt()
                    && driver.node.election_status().leader == Some(cluster.id(leader))
            };
            cluster.members.iter().filter_map(|member| member.driver.as_ref()).all(follows)
        };
        let has_settled = self.pass_until(RECOVERY_NS, is_settled)?;

        require!(
            "no_progress",
            "small-settles",
            has_settled,
            "{what} does not serve after {}",
            ms(RECOVERY_NS)
        );
        Ok(self.leader().expect("the members follow it"))
    }

    pub(super) fn add_to_agenda(&mut self, after_ns: u64, due: Due) {
        self.agenda.add(self.now_ns + after_ns, due);
    }

    pub fn pass(&mut self, ns: u64) -> Outcome {
        self.pass_until(ns, |_| false).map(drop)
    }

    /// Lets a random time pass.
    pub fn pass_up_to(&mut self, ns_max: u64) -> Outcome {
        let ns = self.rng.below(ns_max);
        self.pass(ns)
    }

    /// Lets time pass until the condition holds. Returns false if it does not within `ns_max`.
    pub fn pass_until(&mut self, ns_max: u64, condition: impl FnMut(&Cluster) -> bool) -> Outcome<bool> {
        self.tell_network();
        Schedule::run(self, self.now_ns + ns_max, condition)
    }

    /// When a task next has something to do.
    pub(super) fn next_ns(&self, task: Task) -> Option<u64> {
        match task {
            Task::Clients => self.agenda.next_ns(),
            Task::Member(m) => self.members[m].next_ns(),
        }
    }

    /// Does the next thing of a task that is due.
    pub(super) fn advance(&mut self, task: Task) -> Outcome {
        match task {
            Task::Member(m) => return self.advance_member(m),
            Task::Clients => match self.agenda.take_due(self.now_ns).expect("the task is due") {
                Due::Resumption { m, run } if run == self.members[m].run_count => {
                    self.schedule.resume(Task::Member(m));
                }
                Due::Resumption { .. } => {}
                Due::Load => {
                    self.check_time_limit()?;
                    self.send_load();
                }
                Due::ResponseRead { call } => self.release_response(call),
                Due::EventsRead { watcher, bytes } => self.return_credit(watcher, bytes),
            },
        }
        Ok(())
    }

    pub(super) fn describe_members(&self) {
        for (m, member) in self.members.iter().enumerate() {
            self.transcript.describe_member(self.now_ns, m, member.node());
        }
    }
}
