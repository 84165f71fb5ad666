//! The members of a small world, and the passing of time.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Eviction, Note};
use holdfast_core::internal::driver::{Driver, Setup};
use holdfast_core::{Effect, Input, Instant, Node};

use super::calls::{Calls, number_of};
use super::load::Load;
use super::network::Network;
use super::ports::Ports;
use super::watchers::Watcher;
use super::{Outcome, Transcript, ms, require};
use crate::describe::member_id;
use crate::disk::{DiskFaults, SimDisk};
use crate::plan::{MS, SECOND};
use crate::rng::Rng;
use crate::world::boot::bootstrap;
use crate::world::true_ms;

/// The defaults of `--heartbeat-interval` and `--election-timeout`, which all small worlds use.
pub const HEARTBEAT_NS: u64 = 100 * MS;
pub const ELECTION_NS: u64 = SECOND;

/// How long a request may wait in a member. Source: docs/reference/clients.md.
pub const REQUEST_NS: u64 = 5 * SECOND + 2 * ELECTION_NS;

/// The time within which members that can work must do so, where a script states no closer bound.
pub const RECOVERY_NS: u64 = 30 * SECOND;

/// A member that asks for so many turns in a row, and does nothing in them, is in a loop.
const VAIN_TURNS_MAX: u32 = 100;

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
    /// By time, and then in the order in which they were added.
    pub(super) agenda: BTreeMap<(u64, u64), Due>,
    added_count: u64,
    leaders: BTreeMap<u64, usize>,
    /// The hash of the state after each entry at which a checkpoint or a snapshot has begun.
    pub(super) state_hashes: BTreeMap<u64, u64>,
    transcript: Transcript,
}

pub struct Member {
    pub setup: Setup,
    pub disk: SimDisk,
    pub driver: Option<Driver>,
    /// `None`: it has no memory limit, and all calls go straight to its node.
    pub ports: Option<Ports>,
    /// The longest time for a flush of the log, for a step of a checkpoint, and for a turn.
    pub flush_ns: u64,
    pub step_ns: u64,
    pub turn_ns: u64,
    /// The next steps of checkpoints that fail.
    pub failing_step_count: u32,
    pub paused_until_ns: u64,
    /// How far its wall clock is ahead of the true time.
    pub clock_ahead_ms: i64,
    /// Whether the script expects it to stop by itself, and why it has.
    pub may_stop: bool,
    pub exit: Option<String>,
    /// The members whose connections its process has closed for good.
    pub disconnected: BTreeSet<MemberId>,
    pub written: Written,
    pub run_count: u64,
    timers: Timers,
}

/// What all processes of a member have written to its disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Written {
    /// In whole blocks.
    pub log_bytes: u64,
    pub checkpoint_count: u64,
}

/// What the current process of a member waits for.
#[derive(Default)]
struct Timers {
    tick_ns: u64,
    /// Its next turn cannot begin earlier.
    idle_ns: u64,
    flush: Option<Write>,
    step: Option<Write>,
    ledger: Option<Write>,
    vain_turn_count: u32,
}

/// A write in progress. Its end follows the speed of the disk, which a script may change meanwhile.
#[derive(Clone, Copy)]
struct Write {
    began_ns: u64,
    /// Of the longest time.
    share: f64,
}

/// Something that happens at a given time, outside of the members.
pub(super) enum Due {
    Message {
        from: usize,
        to: usize,
        message: holdfast_core::peer::PeerMessage,
    },
    /// A process learns that its messages to a member were lost, and perhaps that this member has ended.
    Loss {
        m: usize,
        of: MemberId,
        has_ended: bool,
    },
    Introductions {
        repeats: bool,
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

impl Member {
    fn next_ns(&self) -> Option<u64> {
        let driver = self.driver.as_ref()?;
        let Timers { tick_ns, idle_ns, flush, step, ledger, .. } = self.timers;

        let wake_ns = if driver.inputs.is_empty() { driver.effects.wake_at.map(|at| at.0) } else { Some(0) };
        let turn_ns = wake_ns.map_or(tick_ns, |wake_ns| wake_ns.min(tick_ns)).max(idle_ns);
        let writes = [(flush, self.flush_ns), (step, self.step_ns), (ledger, self.flush_ns)];
        let ends_ns = writes.into_iter().filter_map(|(write, longest_ns)| Some(write?.end_ns(longest_ns)));
        Some(ends_ns.fold(turn_ns, u64::min).max(self.paused_until_ns))
    }

    fn finish_writes(&mut self, now_ns: u64) {
        let Member { driver: Some(driver), timers, disk, .. } = self else { return };
        let has_ended = |write: &mut Option<Write>, longest_ns| {
            write.take_if(|write| write.end_ns(longest_ns) <= now_ns).is_some()
        };

        if has_ended(&mut timers.ledger, self.flush_ns) {
            driver.store_ledger(disk);
        }
        if has_ended(&mut timers.flush, self.flush_ns) {
            driver.flush_log(disk);
        }
        if has_ended(&mut timers.step, self.step_ns) {
            if self.failing_step_count > 0 {
                self.failing_step_count -= 1;
                driver.fail_checkpoint_step(disk);
            } else {
                driver.finish_checkpoint_step(disk);
            }
        }
    }
}

impl Write {
    fn end_ns(self, longest_ns: u64) -> u64 {
        self.began_ns + (longest_ns as f64 * self.share) as u64
    }
}

impl Cluster {
    pub fn new(seed: u64, transcript: Transcript) -> Cluster {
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
            agenda: BTreeMap::new(),
            added_count: 0,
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
        self.schedule(0, Due::Introductions { repeats: true });
        self.schedule(0, Due::Load);
        self.settle("a new cluster")?;

        // The members agree on their versions.
        self.pass(SECOND)
    }

    /// Adds a machine, which does not run yet. Returns its number.
    pub fn add_member(&mut self, mut setup: Setup, flush_ns: u64) -> usize {
        setup.options.round_trip_ns = self.network.round_trip_ns();
        self.members.push(Member {
            setup,
            disk: SimDisk::new(self.rng.next(), DiskFaults::default()),
            driver: None,
            ports: None,
            flush_ns,
            step_ns: flush_ns,
            turn_ns: MS / 20,
            failing_step_count: 0,
            paused_until_ns: 0,
            clock_ahead_ms: 0,
            may_stop: false,
            exit: None,
            disconnected: BTreeSet::new(),
            written: Written::default(),
            run_count: 0,
            timers: Timers::default(),
        });
        self.members.len() - 1
    }

    pub fn start(&mut self, m: usize) -> Outcome {
        let Setup { config, options, .. } = &self.members[m].setup;
        let (id, quota_bytes) = (member_id(self.id(m)), config.admit.quota_bytes);
        self.log(|| {
            format!(
                "m{m} ({id}) starts; quota: {quota_bytes:?}, memory limit: {:?}",
                options.memory_limit_bytes
            )
        });

        let member = &mut self.members[m];
        let started = Driver::start(&member.disk, &member.setup, self.rng.next(), Instant(self.now_ns));
        let refusal = started.as_ref().err();
        require!("recovery", "small-start", refusal.is_none(), "m{m} refuses its directory: {refusal:?}");

        member.driver = started.ok();
        member.ports = member.setup.options.memory_limit_bytes.map(|_| Ports::new());
        member.run_count += 1;
        member.disconnected.clear();
        member.timers = Timers { tick_ns: self.now_ns + self.rng.below(HEARTBEAT_NS), ..Timers::default() };
        self.schedule(self.network.round_trip_ns(), Due::Introductions { repeats: false });
        Ok(())
    }

    /// Ends a process. Its machine closes its connections, so the others notice.
    pub fn kill(&mut self, m: usize) {
        self.log(|| format!("m{m} ends"));
        self.end_process(m);
        self.announce_end(m);
    }

    /// Ends a process and its machine, without a sign for the others.
    pub fn lose_power(&mut self, m: usize) {
        self.log(|| format!("m{m} loses power"));
        self.end_process(m);
        self.members[m].disk.lose_power();
    }

    fn end_process(&mut self, m: usize) {
        self.members[m].driver = None;
        self.members[m].ports = None;
        self.network.forget(m);
        self.calls.on_process_ended(m);
        self.watchers.iter_mut().filter(|watcher| watcher.member == m).for_each(Watcher::on_disconnected);
        self.agenda.retain(|_, due| !matches!(due, Due::Message { to, .. } if *to == m));
    }

    pub fn id(&self, m: usize) -> MemberId {
        self.members[m].setup.config.identity.member_id
    }

    pub fn driver(&mut self, m: usize) -> &mut Driver {
        self.members[m].driver.as_mut().expect("the script knows that it runs")
    }

    pub fn node(&self, m: usize) -> &Node {
        &self.members[m].driver.as_ref().expect("the script knows that it runs").node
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

    pub(super) fn schedule(&mut self, after_ns: u64, due: Due) {
        self.added_count += 1;
        self.agenda.insert((self.now_ns + after_ns, self.added_count), due);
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
    pub fn pass_until(&mut self, ns_max: u64, mut condition: impl FnMut(&Cluster) -> bool) -> Outcome<bool> {
        let end_ns = self.now_ns + ns_max;
        while !condition(self) {
            let members = self.members.iter().enumerate();
            let member = members.filter_map(|(m, member)| Some((member.next_ns()?, m))).min();
            let member_ns = member.map_or(u64::MAX, |(at_ns, _)| at_ns);
            let agenda_ns = self.agenda.first_key_value().map_or(u64::MAX, |((at_ns, _), _)| *at_ns);

            self.now_ns = member_ns.min(agenda_ns).clamp(self.now_ns, end_ns);
            if agenda_ns <= self.now_ns {
                let (_, due) = self.agenda.pop_first().expect("it has a time");
                self.on_due(due);
            } else if let Some((_, m)) = member.filter(|_| member_ns <= self.now_ns) {
                self.advance_member(m)?;
            } else {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn on_due(&mut self, due: Due) {
        match due {
            Due::Message { from, to, message } => self.deliver(from, to, message),
            Due::Loss { m, of, has_ended } => self.report_loss(m, of, has_ended),
            Due::Introductions { repeats } => self.introduce_all(repeats),
            Due::Load => self.send_load(),
            Due::ResponseRead { call } => self.release_response(call),
            Due::EventsRead { watcher, bytes } => self.return_credit(watcher, bytes),
        }
    }

    fn advance_member(&mut self, m: usize) -> Outcome {
        let now = Instant(self.now_ns);
        let member = &mut self.members[m];
        member.finish_writes(now.0);

        let Member { driver: Some(driver), timers, disk, .. } = member else { return Ok(()) };
        let has_tick = timers.tick_ns <= now.0;
        if now.0 < timers.idle_ns || !(has_tick || driver.has_work(now)) {
            return Ok(());
        }
        if has_tick {
            timers.tick_ns = now.0 + HEARTBEAT_NS;
        }

        let has_inputs = has_tick || !driver.inputs.is_empty();
        driver.inputs.push(Input::WallClock(true_ms(now.0) + member.clock_ahead_ms));
        driver.take_turn(disk, now, has_tick);
        self.transcript.on_turn(now.0, driver.effects.list.len());

        timers.idle_ns = now.0 + self.rng.between(member.turn_ns / 2, member.turn_ns);
        let writes = [
            (driver.is_flushing(), &mut timers.flush),
            (driver.is_writing_checkpoint(), &mut timers.step),
            (driver.is_storing_ledger(), &mut timers.ledger),
        ];
        for (_, write) in writes.into_iter().filter(|(is_writing, _)| *is_writing) {
            write.get_or_insert_with(|| Write { began_ns: now.0, share: 0.5 + self.rng.unit() / 2.0 });
        }

        let is_vain = !has_inputs && driver.effects.list.is_empty() && driver.node.turn_work().total() == 0;
        timers.vain_turn_count = if is_vain { timers.vain_turn_count + 1 } else { 0 };
        let vain_count = timers.vain_turn_count;
        require!(
            "busy",
            "small-vain-turns",
            vain_count <= VAIN_TURNS_MAX,
            "m{m} idles for {vain_count} turns"
        );

        self.check_memory(m)?;
        self.perform_turn(m)?;
        if has_tick {
            self.update_account(m, None);
        }
        self.follow_account(m)
    }

    /// Checks the account of a member against the smallest limit that is at least its own. The manual demands equal
    /// limits, since a member has to receive all the data that the others have accepted.
    fn check_memory(&self, m: usize) -> Outcome {
        let Some(limit_bytes) = self.members[m].setup.options.memory_limit_bytes else { return Ok(()) };
        let account = self.node(m).memory();
        let used_bytes = account.used_bytes();
        require!(
            "memory",
            "small-memory-limit",
            used_bytes <= limit_bytes,
            "m{m} uses {used_bytes} bytes, with a limit of {limit_bytes}: {account:?}"
        );
        Ok(())
    }

    fn perform_turn(&mut self, m: usize) -> Outcome {
        for effect in std::mem::take(&mut self.driver(m).effects.list) {
            match effect {
                Effect::Append { frames, .. } => {
                    self.members[m].written.log_bytes +=
                        holdfast_core::storage::disk::round_up(frames.len() as u64);
                }
                Effect::Checkpoint(step) => self.on_checkpoint_step(m, &step)?,
                Effect::Reply { waiter, result, .. } => self.on_reply(m, waiter, result)?,
                Effect::Deliver { stream, response } => self.on_watch_response(stream, &response)?,
                Effect::Send { to, message } => self.send_message(m, to, message),
                Effect::Disconnect { member } => self.members[m].disconnected.extend([member]),
                Effect::Evict(eviction) => self.evict(m, eviction)?,
                Effect::Note(Note::EntryApplied(_)) => {}
                Effect::Note(note) => self.on_note(m, note)?,
                Effect::Halt(why) => return self.on_halt(m, why.to_string()),
                _ => {}
            }
        }
        Ok(())
    }

    fn on_note(&mut self, m: usize, note: Note) -> Outcome {
        self.log(|| format!("m{m}: {note:?}"));
        match note {
            Note::BecameLeader { term } => {
                let earlier = self.leaders.insert(term, m);
                require!(
                    "election",
                    "small-one-leader",
                    earlier.is_none(),
                    "term {term} has a second leader"
                );
            }
            Note::SnapshotSending { index, .. } => self.compare_state(m, index.0)?,
            Note::CheckpointWritten { index } => self.check_written(m, index)?,
            Note::LogRepaired => self.check_repaired_log(m)?,
            Note::DataDiffers { .. } | Note::PeerRefused { .. } => {
                require!("corruption", "small-false-accusation", false, "m{m} reports {note:?}");
            }
            _ => {}
        }
        self.reports.push(TimedNote { at_ns: self.now_ns, member: m, note });
        Ok(())
    }

    fn evict(&mut self, m: usize, eviction: Eviction) -> Outcome {
        self.log(|| format!("m{m}: {eviction:?}"));
        match eviction {
            Eviction::UnreadResponse(waiter) => self.on_unread_response(m, waiter)?,
            Eviction::ObstructingResponse(waiter) => self.drop_response(number_of(waiter)),
            Eviction::UnreadStream(stream) => self.on_unread_stream(m, stream)?,
            Eviction::MemoryWanted(bytes) => self.update_account(m, Some(bytes)),
        }
        Ok(())
    }

    pub(super) fn on_halt(&mut self, m: usize, why: String) -> Outcome {
        require!("halt", "small-halt", self.members[m].may_stop, "m{m} stops: {why}");
        self.members[m].exit = Some(why);
        self.kill(m);
        Ok(())
    }

    pub fn log(&self, text: impl FnOnce() -> String) {
        self.transcript.line(self.now_ns, text);
    }

    pub(super) fn describe_members(&self) {
        for (m, member) in self.members.iter().enumerate() {
            self.transcript.describe_member(
                self.now_ns,
                m,
                member.driver.as_ref().map(|driver| &driver.node),
            );
        }
    }
}
