//! Events of the simulation: their order, and the function that each one calls.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use super::World;
use super::machine::DiskQueueKind;
use crate::script::Stage;

/// An event that is due at some time. It is small, as the heap moves events often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A client sends its next request.
    Think {
        client: u32,
    },
    /// A request arrives at its member.
    Arrive {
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
    /// A random stream requests progress.
    Progress,
    /// A watch client has read its responses and grants new credit.
    Credit {
        slot: u32,
    },
    /// The node of this process run takes a turn.
    Turn {
        run: u32,
    },
    /// A heartbeat interval of the process's clock has passed.
    Tick {
        run: u32,
    },
    /// A disk operation has finished.
    DiskQueue {
        run: u32,
        kind: DiskQueueKind,
    },
    /// A completion arrives at the node.
    Complete {
        run: u32,
        completion: Completion,
    },
    /// A message arrives at its receiver.
    Message {
        /// Index into `Network::sent_messages`.
        index: u32,
    },
    /// A sender is notified that a message to a member was lost.
    Lost {
        run: u32,
        to: u32,
    },
    /// A process starts.
    Start {
        member: u32,
    },
    /// A bit flips in the newest checkpoint of this process run.
    FlipBit {
        run: u32,
    },
    /// A random process ends.
    Crash,
    /// All members lose power.
    Blackout,
    /// A random process is paused.
    Pause,
    /// A random link is clogged.
    Clog,
    /// A partition begins. `SwitchCut` switches it on and off.
    Partition,
    /// A random disk is lost.
    Wipe,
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
    /// The fault phase ends, unless a script continues it.
    Recovery,
    /// A leader must exist by now.
    LeaderDue,
    /// The recovery phase ends, and all members lose power once more.
    FinalPowerLoss,
    /// Checks whether all members are ready for the final reads.
    Probe,
    /// The run ends.
    End,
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
        match event {
            Event::Think { client } => self.on_think(client),
            Event::Arrive { op } => self.on_arrive(op),
            Event::RequestTimeout { op } => self.on_request_timeout(op),
            Event::StreamOp { slot } => self.on_stream_op(slot),
            Event::Progress => self.request_progress(),
            Event::Credit { slot } => self.on_credit(slot),
            Event::Turn { run } => self.if_running(run, World::on_turn),
            Event::Tick { run } => self.if_running(run, World::on_tick),
            Event::DiskQueue { run, kind } => self.if_running(run, |world, m| world.run_queue(m, kind)),
            Event::Complete { run, completion } => {
                self.if_running(run, |world, m| world.on_complete(m, completion));
            }
            Event::Message { index } => self.on_message(index),
            Event::Lost { run, to } => self.if_running(run, |world, m| world.on_lost(m, to as usize)),
            Event::Start { member } => self.start(member as usize),
            Event::FlipBit { run } => self.if_running(run, World::on_flip_due),
            Event::Crash => self.on_crash_due(),
            Event::Blackout => self.on_blackout_due(),
            Event::Pause => self.on_pause_due(),
            Event::Clog => self.on_clog_due(),
            Event::Partition => self.on_partition_due(),
            Event::Wipe => self.on_wipe_due(),
            Event::Release => self.on_release_due(),
            Event::Suspend => self.on_suspend_due(),
            Event::Resume { run, lost_ns } => self.if_running(run, |world, m| world.on_resume(m, lost_ns)),
            Event::SwitchCut { cut } => self.switch_cut(cut),
            Event::Step { number } => self.on_step(number),
            Event::NextStep { number } => self.on_next_step(number),
            Event::Recovery => self.begin_recovery(),
            Event::LeaderDue => self.check_leader(),
            Event::FinalPowerLoss => self.begin_final_power_loss(),
            Event::Probe => self.on_probe(),
            Event::End => self.on_end(),
        }
    }

    /// Calls `handle` with the member, if this run of its process has not ended.
    fn if_running(&mut self, run: u32, handle: impl FnOnce(&mut World, usize)) {
        let m = self.history.runs[run as usize].member;
        if self.machines[m].run_number() == Some(run as usize) {
            handle(self, m);
        }
    }
}

/// Future events, ordered by time and then by the order of their creation.
#[derive(Debug, Default)]
pub struct EventQueue {
    heap: BinaryHeap<Reverse<ScheduledEvent>>,
}

#[derive(Debug)]
struct ScheduledEvent {
    /// Time and sequence number in one integer, since the heap mainly compares events.
    order: u128,
    event: Event,
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &ScheduledEvent) -> Ordering {
        self.order.cmp(&other.order)
    }
}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &ScheduledEvent) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &ScheduledEvent) -> bool {
        self.order == other.order
    }
}

impl Eq for ScheduledEvent {}

impl EventQueue {
    /// Adds an event. `seq` orders events of the same time.
    pub fn push(&mut self, at_ns: u64, seq: u64, event: Event) {
        self.heap.push(Reverse(ScheduledEvent { order: u128::from(at_ns) << 64 | u128::from(seq), event }));
    }

    pub fn pop(&mut self) -> Option<(u64, Event)> {
        self.heap.pop().map(|Reverse(ScheduledEvent { order, event })| ((order >> 64) as u64, event))
    }
}
