//! A start does not read the log that its checkpoint has replaced.

use std::collections::BTreeSet;

use bytes::Bytes;
use holdfast_core::base::LogIndex;
use holdfast_core::storage::wal::frame::{Frame, RawFrame};
use holdfast_core::storage::wal::segment::SegmentHeader;

use crate::disk::SimDisk;
use crate::plan::BLOCK_BYTES;
use crate::world::environment::Environment;

/// `read`: the files that recovery has read to their end.
pub fn check_skipped(
    env: &mut Environment,
    m: usize,
    disk: &SimDisk,
    read: &BTreeSet<String>,
    checkpoint: LogIndex,
) {
    let segments: Vec<&String> = read.iter().filter(|name| name.ends_with(".wal")).collect();
    for name in segments.iter().skip(1).rev() {
        let Some(frame) = first_frame(&disk.read(name).expect("it was read").into()) else { return };
        if frame.entries.first().is_some_and(|entry| entry.index <= checkpoint) {
            // Without the vote, the earlier segments may be needed all the same.
            if frame.hard.is_some() && disk.counts.damaged == 0 {
                let what = format!(
                    "{m} reads {}, although {name} continues its checkpoint",
                    segments[0],
                    m = env.plan.names.of(m)
                );
                env.fail("work", "start-skips-replaced-log", what);
            }
            return;
        }
    }
}

/// `None`: it is torn, or left from an earlier use of the file.
fn first_frame(segment: &Bytes) -> Option<Frame> {
    let header = SegmentHeader::decode(segment).ok()?;
    let frame = RawFrame::read(&segment.slice(BLOCK_BYTES as usize..))?;
    frame.decode().ok().filter(|_| frame.lsn == header.first_lsn)
}
