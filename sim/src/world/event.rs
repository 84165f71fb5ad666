//! Events of the simulation: their order, and the function that each one calls.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;

use holdfast_scenarios::Occurrence;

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
    /// The greedy client writes its keys, does one of the things that it does, or renews its leases.
    GreedyStart,
    Greed,
    GreedyRenewals,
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
    /// An operator starts the machine of a new member.
    Join {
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

impl Event {
    /// Whether the event only chooses or performs actions on the cluster. A recorded plan has steps instead of such
    /// events. All others are events of the cluster, and happen again when the plan runs.
    fn is_external(self) -> bool {
        matches!(
            self,
            Event::Think { .. }
                | Event::GreedyStart
                | Event::Greed
                | Event::GreedyRenewals
                | Event::StreamOp { .. }
                | Event::Progress
                | Event::Join { .. }
                | Event::FlipBit { .. }
                | Event::Crash
                | Event::Blackout
                | Event::Pause
                | Event::PauseBeforeTurn { .. }
                | Event::Clog
                | Event::Partition
                | Event::Wipe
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
        match event {
            Event::Think { client } => self.on_think(client),
            Event::GreedyStart => self.start_greed(),
            Event::Greed => self.on_greed(),
            Event::GreedyRenewals => self.renew_greedily(),
            Event::FinalRequest => self.send_final_request(),
            Event::Arrive { op } => self.on_arrive(op),
            Event::ResponseSent { op } => self.on_response_sent(op),
            Event::RequestTimeout { op } => self.on_request_timeout(op),
            Event::StreamOp { slot } => self.on_stream_op(slot),
            Event::ResumeStream { slot } => self.resume_stream(slot),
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
            Event::Join { member } => self.on_join_due(member as usize),
            Event::FlipBit { run } => self.if_running(run, World::on_flip_due),
            Event::Crash => self.on_crash_due(),
            Event::Blackout => self.on_blackout_due(),
            Event::Pause => self.on_pause_due(),
            Event::PauseBeforeTurn { run } => self.if_running(run, World::pause_at_random),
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
    pushed_count: u64,
    /// The time of the cluster's last event, and the number of its events at that time.
    handled: Occurrence,
    /// The next step of a recorded plan, and the event of the cluster that it precedes.
    placed: Option<(Occurrence, Event)>,
}

#[derive(Debug)]
struct ScheduledEvent {
    /// Time and sequence number in one integer, since the heap mainly compares events.
    order: u128,
    event: Event,
}

impl ScheduledEvent {
    fn at_ns(&self) -> u64 {
        (self.order >> 64) as u64
    }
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
    pub fn push(&mut self, at_ns: u64, event: Event) {
        self.pushed_count += 1;
        let order = u128::from(at_ns) << 64 | u128::from(self.pushed_count);
        self.heap.push(Reverse(ScheduledEvent { order, event }));
    }

    /// Adds an event that precedes this event of the cluster, or else the first later one. There is one at a time.
    pub fn place(&mut self, before: Occurrence, event: Event) {
        self.placed = Some((before, event));
    }

    pub fn pop(&mut self) -> Option<(u64, Event)> {
        if let Some((before, event)) = self.placed
            && self.heap.peek().is_none_or(|Reverse(next)| before.is_met(self.position(next.at_ns())))
        {
            self.placed = None;
            return Some((before.at_ns, event));
        }
        self.heap.pop().map(|Reverse(next)| (next.at_ns(), next.event))
    }

    /// Counts an event after it was handled.
    pub fn count_handled(&mut self, at_ns: u64, event: Event) {
        if !event.is_external() {
            self.handled = Occurrence { at_ns, nth: self.position(at_ns).nth + 1 };
        }
    }

    /// The position of the cluster's next event if it happens at this time, or of the one that is being handled.
    pub fn position(&self, at_ns: u64) -> Occurrence {
        if self.handled.at_ns == at_ns { self.handled } else { Occurrence { at_ns, nth: 0 } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placed_event_follows_the_given_number_of_the_clusters_events() {
        let mut queue = EventQueue::default();
        let start = |member| Event::Start { member };
        for (at_ns, event) in [(4, start(0)), (5, Event::Crash), (5, start(1)), (5, start(2))] {
            queue.push(at_ns, event);
        }
        queue.place(Occurrence { at_ns: 5, nth: 1 }, Event::Recovery);
        let mut events = Vec::new();
        while let Some((at_ns, event)) = queue.pop() {
            queue.count_handled(at_ns, event);
            events.push(event);
        }
        assert_eq!(events, [start(0), Event::Crash, start(1), Event::Recovery, start(2)]);
    }
}
