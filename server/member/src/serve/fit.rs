//! Ends a start whose data does not fit into the memory limit, before the kernel does so without a word.
//!
//! The sizes of the files cannot decide this: a checkpoint may contain history that a start drops, and one short entry
//! may add a million tombstones. So the process is measured, and the files only tell which limit to name.

use std::io;
use std::path::Path;

use holdfast_core::storage::checkpoint;
use tracing::error;

use crate::config::MemorySettings;
use crate::disk::data_dir::DataDir;
use crate::host::resident;
use crate::{journal, logs};

const MIB: u64 = 1 << 20;

/// Watches the process until `resident::end_start`. Its data survives an end at any moment.
pub fn watch_start(memory: &MemorySettings, directory: &DataDir) -> io::Result<()> {
    resident::measure();
    let Some(limit_bytes) = memory.strict_limit_bytes().filter(|bytes| *bytes >= resident::LIMIT_BYTES_MIN)
    else {
        return Ok(());
    };
    let needed_mib = needed_bytes(limit_bytes, directory).div_ceil(MIB);
    let watch = move || {
        if resident::start_exceeds(limit_bytes) {
            let error = format!(
                "the data does not fit into the memory limit of {} MiB; raise the limit of the container or \
                 --memory-limit-bytes to at least {needed_mib} MiB, then delete keys and compact to need less",
                limit_bytes / MIB
            );
            error!(target: logs::FATAL, error, "the server cannot continue");
            std::process::exit(1);
        }
    };
    std::thread::Builder::new().name("start-memory".into()).spawn(watch).map(drop)
}

/// The limit for a directory that does not fit into `limit_bytes`.
fn needed_bytes(limit_bytes: u64, directory: &DataDir) -> u64 {
    let checkpoint_bytes = file_lengths(&directory.member.join(checkpoint::files::DIR)).max().unwrap_or(0);
    // A start holds the log beside the data.
    let log_bytes: u64 = file_lengths(&directory.wal).sum();
    match journal::read_size(&directory.member) {
        Some(size) if size.bytes >= limit_bytes => size.bytes.max(checkpoint_bytes) / 2 * 3 + log_bytes,
        // The last run has ended before it recorded its size, or the memory goes to something else than keys.
        _ => 2 * limit_bytes.max(checkpoint_bytes + log_bytes),
    }
}

fn file_lengths(directory: &Path) -> impl Iterator<Item = u64> + use<> {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| Some(file.metadata().ok()?.len()))
}
