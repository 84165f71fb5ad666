//! Disks that finish no write of some kind until a script releases them.

use super::World;
use super::event::{Completion, Event, ProcessEvent};
use super::machines::storage::DiskQueueKind;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Writes {
    Log,
    Checkpoint,
    Ledger,
}

impl World {
    /// It also stalls the later processes of the machine.
    pub fn stall_disk(&mut self, m: usize, writes: Writes) {
        self.machines[m].stalled.insert(writes);
    }

    pub fn release_disk(&mut self, m: usize) {
        let machine = &mut self.machines[m];
        machine.stalled.clear();

        let Some(process) = &mut machine.process else { return };
        for event in process.storage.stalled_events.drain(..) {
            self.env.clock.schedule_after(0, event);
        }
    }

    /// Keeps an event for later if it would end a stalled write. Returns whether it has.
    pub(super) fn waits_for_stalled_disk(&mut self, event: Event) -> bool {
        let Event::Process { run, event: of_process } = event else { return false };
        let writes = match of_process {
            ProcessEvent::DiskQueue(DiskQueueKind::Log) => Writes::Log,
            ProcessEvent::Complete(Completion::Checkpointed(_)) => Writes::Checkpoint,
            ProcessEvent::LedgerStored => Writes::Ledger,
            _ => return false,
        };

        let machine = &mut self.machines[self.env.history.runs[run as usize].member];
        match &mut machine.process {
            Some(process) if process.run == run as usize && machine.stalled.contains(&writes) => {
                process.storage.stalled_events.push(event);
                true
            }
            _ => false,
        }
    }

    /// Finishes the writes that a process has begun, as before an orderly end.
    pub fn finish_writes(&mut self, m: usize) {
        for kind in [DiskQueueKind::Log, DiskQueueKind::Checkpoint] {
            while self.machines[m].process.as_mut().is_some_and(|it| !it.storage.queue(kind).is_idle()) {
                self.run_queue(m, kind);
            }
        }
        if self.machines[m].process.as_ref().is_some_and(|process| process.storage.ledger.is_some()) {
            self.on_ledger_stored(m);
        }
    }
}
