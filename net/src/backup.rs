//! Sends snapshots in the format that etcd's clients save.
//!
//! For each client, the server writes the state of the node to an unnamed file in the data directory, and sends the
//! file when it is complete. So each request to the node returns only a small chunk, and a slow client delays no other
//! work. The file needs disk space until it has been sent.

// The simulator has no files.
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod stream;

#[cfg(not(madsim))]
pub use holdfast_etcd_files::backup::*;
#[cfg(madsim)]
pub use simulated::{SnapshotStream, Snapshots};
#[cfg(not(madsim))]
pub use stream::{SnapshotStream, Snapshots};
