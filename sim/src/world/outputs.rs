//! What the program does with the further outputs of a turn.

use bytes::Bytes;
use holdfast_core::boundary::{FurtherInput, FurtherOutput};
use holdfast_core::checkpoint::files::checkpoint_file;

use super::World;
use super::environment::Phase;
use crate::exceptions::Exception;
use crate::marks::Mark;
use crate::record::Class;

impl World {
    /// Follows the effects of a turn, if the process has survived them.
    pub(super) fn perform_outputs(&mut self, m: usize) {
        let outputs = std::mem::take(&mut self.machines[m].timeline.outputs);
        for output in &outputs {
            match *output {
                FurtherOutput::ReadCheckpoint { index, offset, len } => {
                    self.env.marks.hit(Mark::SnapshotReadFromFile);
                    let machine = &mut self.machines[m];
                    let bytes = machine.disk.read_at(&checkpoint_file(index), offset, len).map(Bytes::from);
                    let node = &mut machine.process.as_mut().expect("it is running").node;
                    node.pass(FurtherInput::CheckpointRead(
                        bytes.ok_or_else(|| "the file is too short".to_owned()),
                    ));
                }
                FurtherOutput::UnreadStream(stream) => {
                    self.clients.end_unread_stream(&mut self.env, &mut self.machines, stream)
                }
                FurtherOutput::QuotaExceeded(..) => self.clients.on_full_prefix(&mut self.env),
                FurtherOutput::UnreadResponse(waiter) | FurtherOutput::ObstructingResponse(waiter) => {
                    self.machines.on_response_sent(&mut self.env, waiter.0 as u32)
                }
                FurtherOutput::SlowDisk { .. } => self.env.marks.hit(Mark::SlowDiskHandedOver),
                FurtherOutput::LeaderEnded(_) | FurtherOutput::LeaderDisconnected(_) => {
                    self.env.marks.hit(Mark::LeaderEnded)
                }
                FurtherOutput::StoreLedger(ref contents) => self.store_ledger(m, contents.clone()),
                FurtherOutput::Doubting(ref why) => {
                    self.env.log(Some(m), Class::Node, |names| format!("{m}: {why}", m = names.of(m)))
                }
                FurtherOutput::DoubtEnded { is_proved: true, .. } => self.env.marks.hit(Mark::DoubtResolved),
                FurtherOutput::DoubtEnded { .. } if self.checks.leader().is_none() => {
                    self.env.excuses.accept(Exception::LeaseAfterWait, self.env.phase != Phase::Faults);
                    self.env.history.waited_until = self.env.current_moment();
                }
                FurtherOutput::LogRepaired => self.env.marks.hit(Mark::DamagedLogRepaired),
                _ => {}
            }
        }
        self.machines[m].timeline.outputs = outputs;
    }
}
