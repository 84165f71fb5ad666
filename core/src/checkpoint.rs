//! The format of checkpoint files: a header, records with a checksum each, and a footer with a checksum of everything.
//!
//! `snapshot` defines the contents of the records. Nothing here performs I/O: `CheckpointEncoder` fills buffers,
//! `CheckpointDecoder` receives the bytes of a file, `files` plans the operations on the disk, and `Scrub` checks the
//! files that are there.

pub mod files;
#[expect(missing_docs, reason = "only our own crates use these items")]
mod format;
mod scrub;

pub use files::{CheckpointStep, Checkpoints};
#[doc(hidden)]
pub use format::{CheckpointDecoder, CheckpointEncoder, CheckpointHeader, CheckpointRecord, Fault};
pub use scrub::{DamageCause, DamagedCheckpoint, Scrub};

#[cfg(test)]
mod tests;
