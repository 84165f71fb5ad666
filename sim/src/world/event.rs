//! Events of the simulation, and the function that each one calls.

use holdfast_core::Input;
use holdfast_core::base::MemberId;

use super::World;
use super::faults::damage::on_flip_due;
use super::faults::partitions::on_clog_due;
use super::faults::pauses::{on_pause_due, on_suspend_due, pause_at_random};
use super::machines::storage::DiskQueueKind;
use super::observations::Observation;
use crate::script::Stage;

/// An event that is due at some time. It is small, as the heap moves events often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Process {
        run: u32,
        event: ProcessEvent,
    },
    /// A client sends its next request.
    Think {
        client: u32,
    },
    /// The greedy client writes its keys, does one of the things that it does, or renews its leases.
    GreedyStart,
    Greed,
    GreedyRenewals,
    /// The leaking client, or its operator, sends the next request.
    Leak,
    /// The lease that this request has granted or renewed is about to expire, or has just expired.
    Deadline {
        op: u32,
    },
    /// A holder takes its results, and runs its timers.
    HolderTurn {
        number: u32,
    },
    /// All forked members take a turn.
    ForkTurn,
    /// The client of the final reads sends its next request.
    FinalRequest,
    /// A request arrives at its member.
    Arrive {
        op: u32,
    },
    /// A member has sent a response that counts against its budget for memory.
    ResponseSent {
        op: u32,
    },
    /// A client's request times out.
    RequestTimeout {
        op: u32,
    },
    /// A client performs the next operation on a watch stream.
    StreamOp {
        slot: u32,
    },
    /// A watch client opens a stream for the final reads, unless it has one.
    ResumeStream {
        slot: u32,
    },
    /// A random stream requests progress.
    Progress,
    /// A watch client has read its responses and grants new credit.
    Credit {
        slot: u32,
    },
    /// A watch client with a pace of its own has read one response.
    EventsRead {
        slot: u32,
        bytes: u64,
    },
    Cue(Cue),
    /// The copy of an introduction arrives at last. Its sender may have ended.
    LateIntroduction {
        run: u32,
        number: usize,
    },
    /// A message arrives at its receiver.
    Message {
        /// Index into `Network::sent_messages`.
        index: u32,
    },
    /// A packet of a connection, other than a message, arrives at its receiver.
    Handshake {
        number: u64,
    },
    /// A process starts.
    Start {
        member: u32,
    },
    /// An operator starts the machine of a new member.
    Join {
        member: u32,
    },
    /// A bit flips in the log or the newest checkpoint of this process run.
    FlipBit {
        run: u32,
    },
    /// A random process ends.
    Crash,
    /// All members lose power.
    Blackout,
    /// A random process is paused.
    Pause,
    /// This process is paused before its next turn.
    PauseBeforeTurn {
        run: u32,
    },
    /// A random link is clogged.
    Clog,
    /// A partition begins. `SwitchCut` switches it on and off.
    Partition,
    /// A random disk is lost.
    Wipe,
    /// All members are restored from the backup of a random one.
    Restore,
    /// A random member starts with `--force-new-cluster`.
    ForcedStart,
    /// A random member's program changes to another release.
    Release,
    /// A random machine is suspended. `Resume` continues it; its clock stood still for `lost_ns`.
    Suspend,
    Resume {
        run: u32,
        lost_ns: u64,
    },
    SwitchCut {
        cut: u32,
    },
    /// The time of a script's step has come.
    Step {
        number: u32,
    },
    /// The script continues with this step.
    NextStep {
        number: u32,
    },
    /// A process is paused or ended between two slices of a job.
    Strike {
        run: u32,
    },
    /// The fault phase ends, unless a script continues it.
    Recovery,
    /// The requests to the healed majority are judged, and sent again.
    MajorityRound,
    /// A leader must exist by now.
    LeaderDue,
    /// The recovery phase ends, and all members lose power once more.
    FinalPowerLoss,
    /// Checks whether all members are ready for the final reads.
    Probe,
    /// The run ends.
    End,
}

/// What happens inside a process, unless that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessEvent {
    Turn,
    /// A heartbeat interval of its clock has passed.
    Tick,
    /// The later time has come for which its node has asked.
    Wake,
    /// A disk operation has finished.
    DiskQueue(DiskQueueKind),
    /// A completion arrives at the node.
    Complete(Completion),
    LedgerStored,
    /// It opens the connections that it lacks, before its next tick.
    Connect,
    /// It learns that a message to this member was lost.
    Lost(MemberId),
    /// It learns that this member refuses connections.
    Evidence {
        ended: u32,
    },
}

impl ProcessEvent {
    pub fn of(self, run: usize) -> Event {
        Event::Process { run: run as u32, event: self }
    }
}

/// What a small world does at a time that it has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cue {
    /// The load sends its next request.
    Load,
    /// The pause of a member ends.
    Resumption(usize),
}

impl Event {
    /// Whether the event only chooses or performs actions on the cluster. A recorded plan has steps instead of such
    /// events. All others are events of the cluster, and happen again when the plan runs.
    pub fn is_external(self) -> bool {
        matches!(
            self,
            Event::Think { .. }
                | Event::Deadline { .. }
                | Event::GreedyStart
                | Event::Greed
                | Event::GreedyRenewals
                | Event::Leak
                | Event::StreamOp { .. }
                | Event::Progress
                | Event::Join { .. }
                | Event::FlipBit { .. }
                | Event::Crash
                | Event::Blackout
                | Event::Pause
                | Event::Strike { .. }
                | Event::PauseBeforeTurn { .. }
                | Event::Clog
                | Event::Partition
                | Event::Wipe
                | Event::Restore
                | Event::ForcedStart
                | Event::Release
                | Event::Suspend
                | Event::SwitchCut { .. }
                | Event::Step { .. }
                | Event::NextStep { .. }
                | Event::Recovery
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completion {
    Persisted(u64),
    Checkpointed(bool),
    /// An index into `Process::passwords`.
    Password(u32),
}

impl World {
    pub(super) fn on_event(&mut self, event: Event) {
        let World { env, machines, .. } = self;
        match event {
            Event::Process { run, event } => {
                self.if_running(run, |world, m| world.on_process_event(m, event))
            }
            Event::Think { client } => self.on_think(client),
            Event::GreedyStart => self.clients.start_greed(env, machines),
            Event::Greed => self.clients.on_greed(env, machines, &self.checks),
            Event::GreedyRenewals => self.clients.renew_greedily(env, machines),
            Event::Leak => self.clients.on_leak(env, machines),
            Event::Deadline { op } => self.clients.on_deadline(env, machines, op),
            Event::HolderTurn { number } => self.on_holder_turn(number),
            Event::ForkTurn => self.on_fork_turn(),
            Event::FinalRequest => self.clients.send_final_request(env, machines),
            Event::Arrive { op } => self.on_arrive(op),
            Event::ResponseSent { op } => machines.on_response_sent(env, op),
            Event::RequestTimeout { op } => self.on_request_timeout(op),
            Event::StreamOp { slot } => self.clients.on_stream_op(env, machines, &self.checks, slot),
            Event::ResumeStream { slot } => self.clients.resume_stream(env, machines, &self.checks, slot),
            Event::Progress => self.clients.request_progress(env, machines),
            Event::Credit { slot } => self.clients.on_credit(env, machines, slot),
            Event::EventsRead { slot, bytes } => self.clients.grant_credit(env, machines, slot, bytes),
            Event::Cue(cue) => env.observe(0, || Observation::Cue(cue)),
            Event::Handshake { number } => self.on_handshake(number),
            Event::LateIntroduction { run, number } => self.on_late_introduction(run, number),
            Event::Message { index } => self.on_message(index),
            Event::Start { member } => self.start_beside_forks(member as usize),
            Event::Join { member } => machines.on_join_due(env, member as usize),
            Event::FlipBit { run } => {
                self.if_running(run, |world, m| on_flip_due(&mut world.env, &mut world.machines, m))
            }
            Event::Crash => self.on_crash_due(),
            Event::Blackout => self.on_blackout_due(),
            Event::Pause => on_pause_due(env, machines, &self.checks),
            Event::PauseBeforeTurn { run } => self.if_running(run, |world, m| {
                pause_at_random(&mut world.env, &mut world.machines, &world.checks, m)
            }),
            Event::Strike { run } => self.if_running(run, World::strike),
            Event::Clog => on_clog_due(env, machines, &mut self.network),
            Event::Partition => self.faults.on_partition_due(env, machines, &mut self.network, &self.checks),
            Event::Wipe => self.on_wipe_due(),
            Event::Restore => self.on_restore_due(),
            Event::ForcedStart => self.on_forced_start_due(),
            Event::Release => self.on_release_due(),
            Event::Suspend => on_suspend_due(env, machines, &self.checks),
            Event::Resume { run, lost_ns } => {
                self.if_running(run, |world, m| world.machines.on_resume(&mut world.env, m, lost_ns))
            }
            Event::SwitchCut { cut } => {
                self.faults.switch_cut(env, machines, &mut self.network, &self.checks, cut)
            }
            Event::Step { number } => self.on_step(number),
            Event::NextStep { number } => self.on_next_step(number),
            Event::Recovery => self.begin_recovery(),
            Event::MajorityRound => self.on_majority_round(),
            Event::LeaderDue => self.checks.check_leader(env),
            Event::FinalPowerLoss => self.begin_final_power_loss(),
            Event::Probe => self.on_probe(),
            Event::End => self.on_end(),
        }
    }

    fn on_process_event(&mut self, m: usize, event: ProcessEvent) {
        let World { env, machines, .. } = self;
        match event {
            ProcessEvent::Turn => self.on_turn(m),
            ProcessEvent::Tick => self.on_tick(m),
            ProcessEvent::Wake => machines.schedule_turn_now(env, m),
            ProcessEvent::DiskQueue(kind) => self.run_queue(m, kind),
            ProcessEvent::Complete(completion) => machines.on_complete(env, m, completion),
            ProcessEvent::LedgerStored => self.on_ledger_stored(m),
            ProcessEvent::Connect => self.keep_connected(m),
            ProcessEvent::Lost(member) => machines.add_input(env, m, Input::Unreachable { member }),
            ProcessEvent::Evidence { ended } => self.on_evidence(m, ended as usize),
        }
    }

    /// Calls `handle` with the member, if this run of its process has not ended.
    pub(super) fn if_running(&mut self, run: u32, handle: impl FnOnce(&mut World, usize)) {
        let m = self.env.history.runs[run as usize].member;
        if self.machines[m].run_number() == Some(run as usize) {
            handle(self, m);
        }
    }
}
