//! Starts and ends the processes of a small world, and judges what they report.

use holdfast_core::base::Lsn;
use holdfast_core::boundary::{Eviction, Halt, Note};
use holdfast_core::verdict::Verdict;

use super::cluster::{Cluster, LEDGER_NS, TimedNote};
use super::ports::Ports;
use super::{Outcome, require};
use crate::world::World;
use crate::world::environment::op_of;
use crate::world::event::{Cue, Event};
use crate::world::faults::pauses::pause;
use crate::world::machines::storage::Storage;
use crate::world::observations::Observation;

/// What a script knows about the member on a machine.
#[derive(Default)]
pub struct Member {
    /// `None`: it has no memory limit, and all calls go straight to its node.
    pub ports: Option<Ports>,
    /// Whether an operator has requested its removal.
    pub is_removed: bool,
    /// Whether its directory has had a mishap, so that it may belong to any history.
    pub(super) is_bad: bool,
    /// Why its last process has ended by itself, or has not started.
    pub exit: Option<Exit>,
    /// Whether its last process has received an introduction.
    pub has_met_another: bool,
    pub started_ns: u64,
    /// The checkpoints that all its processes have begun.
    pub checkpoint_count: u64,
    /// The calls that wait until it serves clients.
    pub(super) early_calls: Vec<usize>,
}

pub enum Exit {
    Stopped(Verdict),
    Removed,
    /// It does not start, because its own data shows its removal.
    RemovedInOwnData,
    Unreadable,
}

/// A process that serves clients has received the introduction of another one that does.
pub struct Meeting {
    pub at_ns: u64,
    pub from: usize,
    pub to: usize,
    /// The last durable frame of the sender when it introduced itself.
    pub frame: Lsn,
}

impl Member {
    /// Whether it may stop by itself, or refuse to start.
    fn may_stop(&self) -> bool {
        self.is_removed || self.is_bad
    }
}

impl Cluster {
    /// Starts a process. Only one that may stop may also refuse to start.
    pub fn start(&mut self, m: usize) -> Outcome {
        assert!(self.machine(m).process.is_none(), "m{m} is running");
        self.follow_world()?;
        self.change_links();

        let member = &mut self.members[m];
        member.exit = None;
        member.has_met_another = false;
        member.started_ns = self.world.env.clock.now_ns;

        self.world.start(m);
        if self.machine(m).process.is_some() {
            self.members[m].ports = self.plan(m).memory_limit_bytes.map(|_| Ports::new());
            self.schedule.spawn(m);
        }
        self.follow_world()
    }

    /// Ends a process as a signal does, after it has finished its writes.
    pub fn stop(&mut self, m: usize) {
        self.world.finish_writes(m);
        self.end_process(m, false, "by its operator");
    }

    /// Ends a process. Its machine closes its connections, so the others notice.
    pub fn kill(&mut self, m: usize) {
        self.end_process(m, false, "by the script");
    }

    /// Ends a process and its machine, without a sign for the others.
    pub fn lose_power(&mut self, m: usize) {
        if self.machine(m).process.is_none() {
            self.log(|| format!("m{m} loses power"));
            self.machine_mut(m).disk.lose_power();
        }
        self.end_process(m, true, "by the script");
    }

    fn end_process(&mut self, m: usize, is_power_loss: bool, why: &str) {
        self.change_links();
        self.world.end_run(m, is_power_loss, why);
        self.follow_observations().expect("each earlier event was followed, and an end breaks no rule");
    }

    /// Freezes a running process for this time.
    pub fn pause(&mut self, m: usize, duration_ns: u64) {
        let World { env, machines, checks, .. } = &mut self.world;
        pause(env, machines, checks, m, duration_ns);
        env.clock.schedule_after(duration_ns, Event::Cue(Cue::Resumption(m)));
        self.schedule.pause(m);
    }

    /// The longest time for a flush.
    pub fn flush_ns(&self, m: usize) -> u64 {
        self.plan(m).disk.sync_ns.1
    }

    /// Returns the earlier one.
    pub fn set_flush_ns(&mut self, m: usize, flush_ns: u64) -> u64 {
        self.machine_mut(m).disk.faults.sync_ns = (flush_ns / 2, flush_ns);
        std::mem::replace(&mut self.plan_mut(m).disk.sync_ns, (flush_ns / 2, flush_ns)).1
    }

    /// How far the wall clock of a machine is ahead of the true time.
    pub fn clock_ahead_ms(&self, m: usize) -> i64 {
        self.machine(m).journal.ahead_ms
    }

    pub fn set_clock(&mut self, m: usize, ahead_ms: i64) {
        self.machine_mut(m).journal.set_clock(ahead_ms);
    }

    pub fn storage(&self, m: usize) -> &Storage {
        &self.machine(m).process.as_ref().expect("the script knows that it runs").storage
    }

    pub fn is_flushing(&self, m: usize) -> bool {
        self.machine(m).process.as_ref().is_some_and(|process| !process.storage.log_queue.is_idle())
    }

    /// Reacts to all that has happened since the last call. Errors: the first broken rule, also one of the world.
    pub(super) fn follow_world(&mut self) -> Outcome {
        self.follow_observations()?;
        self.world.env.failed.clone().map_or(Ok(()), Err)
    }

    fn follow_observations(&mut self) -> Outcome {
        while let Some(observations) = self.world.env.observations.as_mut().filter(|it| !it.is_empty()) {
            for (m, observation) in std::mem::take(observations) {
                self.follow(m, observation)?;
            }
        }
        Ok(())
    }

    fn follow(&mut self, m: usize, observation: Observation) -> Outcome {
        match observation {
            Observation::Refusal(why) => return self.on_refusal(m, &why),
            Observation::Halt(why, verdict) => return self.on_halt(m, &why, *verdict),
            Observation::End => self.on_end(m),
            Observation::Turn { has_tick } => return self.on_turn(m, has_tick),
            Observation::Note(note) => return self.on_note(m, note),
            Observation::Reply(number) => self.on_reply(number),
            Observation::Delivery(stream, response) => self.on_watch_response(stream, &response),
            Observation::Eviction(eviction) => return self.on_eviction(m, eviction),
            Observation::CheckpointBegun(index) => {
                self.members[m].checkpoint_count += 1;
                return self.compare_state(m, index.0);
            }
            Observation::Meeting { from, frame } => {
                let at_ns = self.now_ns();
                self.members[m].has_met_another = true;
                self.meetings.extend(frame.map(|frame| Meeting { at_ns, from, to: m, frame }));
            }
            Observation::Cue(Cue::Load) => {
                self.check_time_limit()?;
                self.send_load();
            }
            Observation::Cue(Cue::Resumption(m)) => self.schedule.resume(m),
        }
        Ok(())
    }

    fn on_refusal(&mut self, m: usize, why: &str) -> Outcome {
        require!("recovery", "small-start", self.members[m].may_stop(), "m{m} refuses its directory: {why}");

        let is_removed = why.contains("permanently removed");
        self.members[m].exit = Some(if is_removed { Exit::RemovedInOwnData } else { Exit::Unreadable });
        Ok(())
    }

    fn on_halt(&mut self, m: usize, why: &Halt, verdict: Verdict) -> Outcome {
        require!("halt", "small-halt", self.members[m].may_stop(), "m{m} stops: {why}");

        self.members[m].exit = Some(match verdict {
            Verdict::Stop(_) => Exit::Stopped(verdict),
            _ => Exit::Removed,
        });
        Ok(())
    }

    fn on_end(&mut self, m: usize) {
        self.members[m].ports = None;
        self.members[m].early_calls.clear();
        self.schedule.kill(m);
        self.calls.on_process_ended(m);
        self.note_closed_streams();

        // What it has learned about the others in its last seconds may not be on its disk.
        let stored_ns = self.now_ns().saturating_sub(LEDGER_NS);
        self.meetings.retain(|meeting| meeting.to != m || meeting.at_ns <= stored_ns);
    }

    fn on_turn(&mut self, m: usize, has_tick: bool) -> Outcome {
        let (Some(node), Some(limit_bytes)) = (self.machine(m).node(), self.plan(m).memory_limit_bytes)
        else {
            return Ok(());
        };
        let account = node.memory();
        let used_bytes = account.used_bytes();
        require!(
            "memory",
            "small-memory-limit",
            used_bytes <= limit_bytes,
            "m{m} uses {used_bytes} bytes, with a limit of {limit_bytes}: {account:?}"
        );

        if has_tick {
            self.update_account(m, None);
        }
        self.follow_account(m)
    }

    fn on_note(&mut self, m: usize, note: Note) -> Outcome {
        match note {
            Note::Published { .. } => {
                for number in std::mem::take(&mut self.members[m].early_calls) {
                    self.world.on_arrive(number as u32);
                }
            }
            _ if self.members[m].is_bad => {}
            Note::BecameLeader { term } => {
                let earlier = self.leaders.insert(term, m);

                // The only voter needs no stored vote to lead, so a power failure may make it begin its term again.
                let is_alone =
                    self.machine(m).node().is_none_or(|it| it.state().members.voters().count() <= 1);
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
        self.reports.push(TimedNote { at_ns: self.now_ns(), member: m, note });
        Ok(())
    }

    fn on_eviction(&mut self, m: usize, eviction: Eviction) -> Outcome {
        match eviction {
            Eviction::UnreadResponse(waiter) => self.on_unread_response(m, op_of(waiter))?,
            Eviction::ObstructingResponse(waiter) => self.calls.list[op_of(waiter)].is_given_up = true,
            Eviction::UnreadStream(_) => self.note_closed_streams(),
            Eviction::MemoryWanted(bytes) => self.update_account(m, Some(bytes)),
        }
        Ok(())
    }
}
