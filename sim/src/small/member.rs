//! A machine with its disk, and the process that runs on it.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::{Eviction, Halt, Note};
use holdfast_core::internal::driver::{Append, Driver, Setup};
use holdfast_core::verdict::Verdict;
use holdfast_core::{Effect, Input, Instant, Node};

use super::calls::number_of;
use super::cluster::{Cluster, Due, HEARTBEAT_NS, LEDGER_NS, TimedNote};
use super::connections::Connections;
use super::ports::Ports;
use super::schedule::Task;
use super::{Outcome, require};
use crate::describe::member_id;
use crate::disk::SimDisk;
use crate::plan::MS;
use crate::record::Class;
use crate::world::true_ms;

/// A member that asks for so many turns in a row, and does nothing in them, is in a loop.
const VAIN_TURNS_MAX: u32 = 100;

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
    /// That for a write of the ledger, if it differs from a flush.
    pub ledger_ns: Option<u64>,
    /// The next steps of checkpoints that fail.
    pub failing_step_count: u32,
    /// It loses power before it performs the next effect of this kind.
    pub fatal_effect: Option<fn(&Effect) -> bool>,
    /// How far its wall clock is ahead of the true time.
    pub clock_ahead_ms: i64,
    /// Whether an operator has requested its removal.
    pub is_removed: bool,
    /// Whether its directory has had a mishap, so that it may belong to any history.
    pub(super) is_bad: bool,
    /// Why its last process has ended by itself, or has not started.
    pub exit: Option<Exit>,
    /// Whether its last process has received an introduction.
    pub has_met_another: bool,
    /// The last append that any of its processes has flushed.
    pub last_append: Option<Append>,
    pub written: Written,
    pub run_count: u64,
    pub started_ns: u64,
    /// When its last pause ends.
    pub resumes_ns: u64,
    pub(super) connections: Connections,
    timers: Timers,
}

pub enum Exit {
    Stopped(Verdict),
    Removed,
    /// It does not start, because its own data shows its removal.
    RemovedInOwnData,
    Unreadable,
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

impl Member {
    /// A machine that does not run yet.
    pub fn new(setup: Setup, disk: SimDisk, flush_ns: u64) -> Member {
        Member {
            setup,
            disk,
            driver: None,
            ports: None,
            flush_ns,
            step_ns: flush_ns,
            turn_ns: MS / 20,
            ledger_ns: None,
            failing_step_count: 0,
            fatal_effect: None,
            clock_ahead_ms: 0,
            is_removed: false,
            is_bad: false,
            exit: None,
            has_met_another: false,
            last_append: None,
            written: Written::default(),
            run_count: 0,
            started_ns: 0,
            resumes_ns: 0,
            connections: Connections::default(),
            timers: Timers::default(),
        }
    }

    pub fn node(&self) -> Option<&Node> {
        self.driver.as_ref().map(|driver| &driver.node)
    }

    pub fn is_serving(&self) -> bool {
        self.driver.as_ref().is_some_and(|driver| driver.is_serving)
    }

    /// Whether it may stop by itself, or refuse to start.
    pub(super) fn may_stop(&self) -> bool {
        self.is_removed || self.is_bad
    }

    /// When its process next has something to do.
    pub(super) fn next_ns(&self) -> Option<u64> {
        let driver = self.driver.as_ref()?;
        let Timers { tick_ns, idle_ns, flush, step, ledger, .. } = self.timers;

        let wake_ns = if driver.inputs.is_empty() { driver.effects.wake_at.map(|at| at.0) } else { Some(0) };
        let reasons_ns = [wake_ns, self.connections.arrivals.next_ns(), Some(self.connections.upkeep_ns)];
        let turn_ns = reasons_ns.into_iter().flatten().fold(tick_ns, u64::min).max(idle_ns);

        let writes =
            [(flush, self.flush_ns), (step, self.step_ns), (ledger, self.ledger_ns.unwrap_or(self.flush_ns))];
        let ends_ns = writes.into_iter().filter_map(|(write, longest_ns)| Some(write?.end_ns(longest_ns)));
        Some(ends_ns.fold(turn_ns, u64::min))
    }

    /// Finishes the writes that have ended by this time.
    pub fn finish_writes(&mut self, now_ns: u64) {
        let Member { driver: Some(driver), timers, disk, .. } = self else { return };
        let has_ended = |write: &mut Option<Write>, longest_ns| {
            write.take_if(|write| write.end_ns(longest_ns) <= now_ns).is_some()
        };

        if has_ended(&mut timers.ledger, self.ledger_ns.unwrap_or(self.flush_ns)) {
            driver.store_ledger(disk);
        }
        if has_ended(&mut timers.flush, self.flush_ns) {
            driver.flush_log(disk);
            self.last_append = driver.flushed.clone();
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
    /// Starts a process. Only one that may stop may also refuse to start.
    pub fn start(&mut self, m: usize) -> Outcome {
        assert!(self.members[m].driver.is_none(), "m{m} is running");
        let Setup { config, options, .. } = &self.members[m].setup;
        let (id, quota_bytes) = (member_id(self.id(m)), config.admit.quota_bytes);
        self.trace(|| {
            format!(
                "m{m} ({id}) starts; quota: {quota_bytes:?}, memory limit: {:?}",
                options.memory_limit_bytes
            )
        });

        self.members[m].exit = None;
        self.members[m].has_met_another = false;
        self.members[m].started_ns = self.now_ns;
        let driver = match self.open(m) {
            Ok(driver) => driver,
            Err(why) => {
                self.log_as(Some(m), Class::Start, || format!("m{m} refuses to start: {why}"));
                let may_refuse = self.members[m].may_stop();
                require!("recovery", "small-start", may_refuse, "m{m} refuses its directory: {why}");
                return Ok(());
            }
        };

        let member = &mut self.members[m];
        member.driver = Some(driver);
        member.ports = member.setup.options.memory_limit_bytes.map(|_| Ports::new());
        member.run_count += 1;
        member.connections = Connections::default();
        member.timers = Timers { tick_ns: self.now_ns + self.rng.below(HEARTBEAT_NS), ..Timers::default() };
        self.schedule.spawn(Task::Member(m));
        self.record_start(m);
        Ok(())
    }

    /// Errors: why the start is refused.
    fn open(&mut self, m: usize) -> Result<Driver, String> {
        let member = &mut self.members[m];
        let started = Driver::start(&member.disk, &member.setup, self.rng.next(), Instant(self.now_ns));
        let driver = started.inspect_err(|why| {
            let is_removed = why.contains("permanently removed");
            member.exit = Some(if is_removed { Exit::RemovedInOwnData } else { Exit::Unreadable });
        })?;

        // Before it forces a new cluster, a member asks the others whether they run.
        let node = &driver.node;
        let others = self.running().filter(|other| !self.network.is_silent(m, *other));
        let running = others.map(|other| self.node(other));
        let running = running.filter(|other| node.counts_as_running(&other.introduction(node.id())));
        let running: Vec<MemberId> = running.map(Node::id).collect();
        node.check_forced_start(&running).map_err(|refusal| refusal.to_string())?;
        Ok(driver)
    }

    /// Ends a process as a signal does, after it has finished its writes.
    pub fn stop(&mut self, m: usize) {
        self.members[m].finish_writes(u64::MAX);
        self.kill(m);
    }

    /// Ends a process. Its machine closes its connections, so the others notice.
    pub fn kill(&mut self, m: usize) {
        if self.members[m].driver.is_some() {
            self.log_as(Some(m), Class::Crash, || format!("m{m} ends"));
            self.end_process(m);
            self.announce_end(m);
        }
    }

    /// Ends a process and its machine, without a sign for the others.
    pub fn lose_power(&mut self, m: usize) {
        self.log_as(Some(m), Class::Crash, || format!("m{m} loses power"));
        self.end_process(m);
        self.members[m].disk.lose_power();
    }

    fn end_process(&mut self, m: usize) {
        if self.members[m].driver.take().is_none() {
            return;
        }
        self.members[m].ports = None;
        self.schedule.kill(Task::Member(m));
        self.record_end(m);
        self.lose_arrivals(m);
        self.calls.on_process_ended(m);
        for watcher in self.watchers.iter_mut().filter(|watcher| watcher.member == m) {
            watcher.on_disconnected();
        }

        // What it has learned about the others in its last seconds may not be on its disk.
        let stored_ns = self.now_ns.saturating_sub(LEDGER_NS);
        self.meetings.retain(|meeting| meeting.to != m || meeting.at_ns <= stored_ns);
    }

    /// Freezes a running process for this time.
    pub fn pause(&mut self, m: usize, duration_ns: u64) {
        self.record_pause(m, duration_ns);
        self.disturbed_until_ns = self.disturbed_until_ns.max(self.now_ns + duration_ns);
        self.members[m].resumes_ns = self.members[m].resumes_ns.max(self.now_ns + duration_ns);
        self.schedule.pause(Task::Member(m));
        self.add_to_agenda(duration_ns, Due::Resumption { m, run: self.members[m].run_count });
    }

    pub(super) fn advance_member(&mut self, m: usize) -> Outcome {
        let now = Instant(self.now_ns);
        self.members[m].finish_writes(now.0);
        if now.0 < self.members[m].timers.idle_ns {
            return Ok(());
        }

        self.receive(m);
        if self.members[m].connections.upkeep_ns <= now.0 {
            self.keep_connected(m)?;
        }

        let Member { driver: Some(driver), timers, .. } = &mut self.members[m] else { return Ok(()) };
        let has_tick = timers.tick_ns <= now.0;
        if has_tick {
            timers.tick_ns = now.0 + HEARTBEAT_NS;
        } else if !driver.has_work(now) {
            return Ok(());
        }

        self.take_turn(m, has_tick)?;
        self.record_member(m);
        self.check_memory(m)?;
        self.perform_turn(m)?;
        if has_tick {
            self.update_account(m, None);
        }
        self.follow_account(m)
    }

    fn take_turn(&mut self, m: usize, has_tick: bool) -> Outcome {
        let now = Instant(self.now_ns);
        let member = &mut self.members[m];
        let Member { driver: Some(driver), timers, disk, .. } = member else { return Ok(()) };

        let has_inputs = has_tick || !driver.inputs.is_empty();
        driver.inputs.push(Input::WallClock(true_ms(now.0) + member.clock_ahead_ms));
        self.transcript.cover(&driver.inputs);
        driver.take_turn(disk, now, has_tick);
        self.transcript.cover(&driver.effects.list);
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
        Ok(())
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
            if self.members[m].fatal_effect.take_if(|is_fatal| is_fatal(&effect)).is_some() {
                self.lose_power(m);
                return Ok(());
            }

            match effect {
                Effect::Append { frames, .. } => {
                    self.members[m].written.log_bytes +=
                        holdfast_core::storage::disk::round_up(frames.len() as u64);
                    self.record_append(m, frames);
                }
                Effect::Checkpoint(step) => self.on_checkpoint_step(m, &step)?,
                Effect::Reply { waiter, result, .. } => self.on_reply(m, waiter, result)?,
                Effect::Deliver { stream, response } => self.on_watch_response(stream, &response)?,
                Effect::Send { to, message } => self.send_message(m, to, message),
                Effect::Connect { member, peer_urls } => self.on_connect(m, member, &peer_urls),
                Effect::Disconnect { member } => self.on_disconnect(m, member),
                Effect::Evict(eviction) => self.evict(m, eviction)?,
                Effect::Note(Note::EntryApplied(_)) => {}
                Effect::Note(note) => self.on_note(m, note)?,
                Effect::Halt(why) => return self.on_halt(m, &why),
                // The driver has performed these.
                Effect::Reclaim { .. }
                | Effect::ReadCheckpoint { .. }
                | Effect::StoreLedger(_)
                | Effect::HashPassword { .. }
                | Effect::CheckPassword { .. } => {}
            }
        }
        Ok(())
    }

    fn on_note(&mut self, m: usize, note: Note) -> Outcome {
        self.record_note(m, &note);
        match note {
            _ if self.members[m].is_bad => {}
            Note::BecameLeader { term } => {
                let earlier = self.leaders.insert(term, m);

                // The only voter needs no stored vote to lead, so a power failure may make it begin its term again.
                let is_alone = self.node(m).state().members.voters().count() <= 1;
                require!(
                    "election",
                    "small-one-leader",
                    earlier.is_none_or(|earlier| earlier == m && is_alone),
                    "term {term} has a second leader"
                );
            }
            Note::SnapshotSending { index, .. } => self.compare_state(m, index.0)?,
            Note::CheckpointWritten { index } => self.check_written(m, index)?,
            Note::LogRepaired => self.check_repaired_log(m)?,
            Note::DataDiffers { .. } | Note::PeerRefused { .. } => {
                let has_cause = !self.past.bad_disks.is_empty();
                require!("corruption", "small-false-accusation", has_cause, "m{m} reports {note:?}");
            }
            _ => {}
        }
        self.reports.push(TimedNote { at_ns: self.now_ns, member: m, note });
        Ok(())
    }

    fn evict(&mut self, m: usize, eviction: Eviction) -> Outcome {
        self.trace(|| format!("m{m}: {eviction:?}"));
        match eviction {
            Eviction::UnreadResponse(waiter) => self.on_unread_response(m, waiter)?,
            Eviction::ObstructingResponse(waiter) => self.drop_response(number_of(waiter)),
            Eviction::UnreadStream(stream) => self.on_unread_stream(m, stream)?,
            Eviction::MemoryWanted(bytes) => self.update_account(m, Some(bytes)),
        }
        Ok(())
    }

    fn on_halt(&mut self, m: usize, why: &Halt) -> Outcome {
        self.log(|| format!("m{m} stops: {why}"));
        require!("halt", "small-halt", self.members[m].may_stop(), "m{m} stops: {why}");

        self.members[m].exit = Some(match self.node(m).verdict() {
            verdict @ Verdict::Stop(_) => Exit::Stopped(verdict.clone()),
            _ => Exit::Removed,
        });
        self.kill(m);
        Ok(())
    }
}
