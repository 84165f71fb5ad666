//! Decides when the checkpoints on the disk are scrubbed, and reads them.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::storage::checkpoint::{Checkpoints, DamagedCheckpoint, Scrub};
use tokio::time::Instant;

use super::Disk;
use crate::host::system::is_out_of_files;

/// Time from the start of the member to the first pass, and from the end of a pass to the next one.
pub const FIRST_PAUSE: Duration = Duration::from_secs(10);
pub const PASS_PAUSE: Duration = Duration::from_secs(6 * 3600);

/// A pass reads at most 20 MiB a second, so that writes of the log hardly wait for it.
pub const CHUNK_BYTES: u64 = 1 << 20;
pub const CHUNK_PAUSE: Duration = Duration::from_millis(50);

/// The pass in progress, and the time of the next step.
pub struct Scrubber {
    pass: Option<Scrub>,
    pub due: Instant,
}

impl Scrubber {
    pub fn new(now: Instant) -> Scrubber {
        Scrubber { pass: None, due: now + FIRST_PAUSE }
    }

    /// The checkpoint files have changed. A pass in progress begins again.
    pub fn restart(&mut self) {
        self.pass = None;
    }

    /// Checks the next chunk, and returns the checkpoint if that shows damage.
    pub fn step(
        &mut self,
        disk: &impl Disk,
        checkpoints: &Checkpoints,
    ) -> Option<DamagedCheckpoint<io::Error>> {
        let mut pass = match self.pass.take().map_or_else(|| begin(disk, checkpoints), Ok) {
            Ok(pass) => pass,
            Err(error) => {
                // The log writer may have renamed a file at that moment.
                tracing::warn!(%error, "cannot list the snapshots to check them; will retry");
                self.due = Instant::now() + FIRST_PAUSE;
                return None;
            }
        };

        let mut reader = ChunkReader::default();
        let result = pass.step(CHUNK_BYTES, |path, offset, len| reader.read(disk, path, offset, len));
        if reader.lacks_files {
            tracing::warn!("cannot open a snapshot to check it, because too many files are open; will retry");
            self.due = Instant::now() + FIRST_PAUSE;
            return None;
        }

        self.due = Instant::now() + if pass.is_finished() { PASS_PAUSE } else { CHUNK_PAUSE };
        self.pass = Some(pass).filter(|pass| !pass.is_finished());
        result.err()
    }
}

/// Reads a chunk for a pass. A pass takes any error for damage, but a lack of open files says nothing about it.
#[derive(Default)]
pub struct ChunkReader {
    /// Whether a read has failed because too many files are open.
    pub lacks_files: bool,
}

impl ChunkReader {
    pub fn read(&mut self, disk: &impl Disk, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        disk.read_uncached(path, offset, len).inspect_err(|error| self.lacks_files = is_out_of_files(error))
    }
}

/// Why a checkpoint that was just written cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadBackError {
    #[error(transparent)]
    List(#[from] io::Error),
    #[error("{0}")]
    Damaged(DamagedCheckpoint<io::Error>),
}

/// Reads the newest checkpoint at once.
pub fn read_back(disk: &impl Disk, checkpoints: &Checkpoints) -> Result<(), ReadBackError> {
    let newest = Checkpoints::new(Vec::from_iter(checkpoints.indexes().last()), Vec::new());
    let mut pass = begin(disk, &newest)?;
    while !pass.is_finished() {
        let step = pass.step(CHUNK_BYTES, |path, offset, len| disk.read_uncached(path, offset, len));
        step.map_err(ReadBackError::Damaged)?;
    }
    Ok(())
}

fn begin(disk: &impl Disk, checkpoints: &Checkpoints) -> io::Result<Scrub> {
    let listing = disk.list()?;
    Ok(Scrub::new(checkpoints, |path| listing.iter().find(|file| file.path == path).map(|file| file.len)))
}
