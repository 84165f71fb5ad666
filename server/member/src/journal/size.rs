//! Stores the size of the database that the member has reported last, in `DIR/member/db-size`.
//!
//! The log does not determine the size, because it does not contain defragmentations, which members do separately. If
//! the file is lost, the size is that of the existing data. A start also checks that the log contains the run that has
//! written the file.
//!
//! Shape: a line of text with the epoch of the run and the size in bytes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use holdfast_core::base::Instant;
use holdfast_core::boundary::PastSize;
use tokio::sync::mpsc;
use tracing::debug;

use super::SIZE_FILE as FILE;
use crate::host::worker::{self, Worker};

/// Minimum time between two writes while the size grows. After a defragmentation the size is written at once, because
/// the previous one would be far too large.
const GROWTH_NS: u64 = 10_000_000_000;

/// Writes sizes on a thread of its own.
#[derive(Debug)]
pub struct SizeWriter {
    sizes: mpsc::UnboundedSender<PastSize>,
    writer: Worker<()>,
    /// The size that was written last, and its time.
    written: Option<(u64, Instant)>,
}

/// Returns the size that the previous run has written, if it can be read.
pub fn read(member: &Path) -> Option<PastSize> {
    let text = fs::read_to_string(member.join(FILE)).ok()?;
    let (epoch, bytes) = text.trim_end().split_once(' ')?;
    Some(PastSize { epoch: epoch.parse().ok()?, bytes: bytes.parse().ok()? })
}

impl SizeWriter {
    /// Errors: the system cannot start a thread.
    pub fn start(member: &Path) -> io::Result<SizeWriter> {
        let (sizes, size_queue) = mpsc::unbounded_channel();
        let member = member.to_owned();
        let writer = worker::start("size", move || write_all(member, size_queue))?;
        Ok(SizeWriter { sizes, writer, written: None })
    }

    /// Writes the size after a turn, if it is due.
    pub fn update(&mut self, now: Instant, size: PastSize) {
        let is_due = self.written.is_none_or(|(bytes, at)| {
            size.bytes < bytes || (size.bytes > bytes && now.since_ns(at) >= GROWTH_NS)
        });
        if is_due {
            self.written = Some((size.bytes, now));
            // An error means that the writer has ended. The member continues, since the size may be lost.
            self.sizes.send(size).ok();
        }
    }

    /// Writes the final size, and returns when it is on the disk.
    pub async fn end(self, size: PastSize) {
        self.sizes.send(size).ok();
        drop(self.sizes);
        self.writer.ended.await.ok();
    }
}

async fn write_all(member: PathBuf, mut size_queue: mpsc::UnboundedReceiver<PastSize>) {
    while let Some(mut size) = size_queue.recv().await {
        while let Ok(later) = size_queue.try_recv() {
            size = later;
        }
        if let Err(error) = write(&member, size) {
            debug!(%error, "the size of the database was not written; it may be unknown after a restart");
        }
    }
}

fn write(member: &Path, PastSize { epoch, bytes }: PastSize) -> io::Result<()> {
    let new = member.join(format!("{FILE}.tmp"));
    let mut file = File::create(&new)?;
    writeln!(file, "{epoch} {bytes}")?;
    file.sync_all()?;
    fs::rename(&new, member.join(FILE))?;
    File::open(member)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn next_run_reads_the_last_size() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        assert_eq!(read(directory.path()), None);
        let mut writer = SizeWriter::start(directory.path()).expect("a thread can be started");
        let size = |bytes| PastSize { epoch: 7, bytes };
        writer.update(Instant(0), size(100));
        writer.update(Instant(1), size(200));
        assert_eq!(writer.written, Some((100, Instant(0))), "growth is written later");
        writer.update(Instant(2), size(50));
        assert_eq!(writer.written, Some((50, Instant(2))), "a reduction is written at once");
        writer.end(size(60)).await;
        assert_eq!(read(directory.path()), Some(size(60)));
        fs::write(directory.path().join(FILE), "7").expect("the directory is writable");
        assert_eq!(read(directory.path()), None);
    }
}
