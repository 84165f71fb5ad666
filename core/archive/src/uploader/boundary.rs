//! What goes into the uploader, and what comes out.

use bytes::Bytes;
use holdfast_core::base::KeyValue;

use crate::catalog::{Catalog, Generation};
use crate::check::{Continuity, Finding};
use crate::link::{ArchivedMoment, Base, ClockStep, Head};
use crate::names::{LinkName, Name};
use crate::objects::{DamagedObject, ObjectFault};
use crate::tables::Tables;

#[derive(Clone, Copy, Debug)]
pub struct UploadSettings {
    /// `--every`.
    pub base_interval_ms: u64,
    /// `--changes-every`.
    pub delta_interval_ms: u64,
    /// `--keep`; 0 keeps all.
    pub keep: usize,
    /// A delta is written early when its changes need this much memory.
    pub delta_bytes_max: usize,
    /// The watch is not read while this many full deltas wait for the store.
    pub waiting_deltas_max: usize,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// A clock that never goes back.
    pub steady_ms: u64,
    pub unix_ms: i64,
}

#[derive(Debug)]
pub enum UploadEffect {
    /// Opens a connection to the next member. All requests to the cluster use it, and it is never replaced. So their
    /// results come from one history. Result: `Connected`.
    Connect,
    /// Makes a linearizable read. Result: `Sampled`.
    Sample {
        with_tables: bool,
    },
    /// Watches all keys. Results: `Events` while `Uploader::wants_events`, or `Compacted`.
    Watch {
        start_revision: i64,
    },
    /// Ends the watch, and discards what it has not delivered yet.
    CancelWatch,
    /// Saves a snapshot in a local file. Result: `Downloaded` or `DownloadFailed`.
    Download,
    /// Removes that file.
    DiscardSnapshot,
    Store(Task),
    /// Closes the connection, removes the file, and discards the results of all earlier effects. A store may still
    /// complete their requests.
    Reset,
    Note(UploadNote),
}

/// Work with the store. Each task may be repeated. If it fails or times out, the result is `StoreFailed`.
#[derive(Clone, Debug)]
pub enum Task {
    /// Result: `Listed`.
    ReadCatalog,
    /// Creates a link, unless it exists. Result: `Created` or `Exists`.
    Create(LinkName, Bytes),
    /// Result: `Read`.
    Read(LinkName),
    /// Calls `check::continuity` with the local snapshot. Result: `Compared`.
    Compare(Box<Generation>),
    /// Stores the local snapshot. Result: `Uploaded`.
    Upload(Name),
    /// Calls `check::check_base`. Result: `Checked`.
    Check(Box<Generation>, Box<Base>),
    /// Result: `Removed`.
    Remove(Vec<Name>),
}

#[derive(Debug)]
pub enum UploadInput {
    /// Time has passed. The uploader needs this about ten times a second.
    Tick,
    /// The uploader saves what has happened so far, and then `Uploader::has_stopped`.
    Stop,
    Connected,
    /// The connection, a sample or the watch has failed.
    Disconnected,
    Sampled(ClusterReading),
    /// `is_fragment`: the last revision may have more events.
    Events {
        kvs: Vec<KeyValue>,
        is_fragment: bool,
    },
    Compacted,
    Downloaded(BaseDownload),
    DownloadFailed,
    Listed(Catalog),
    Created,
    Exists,
    Read(Result<Box<Head>, ObjectFault>),
    Compared(Continuity),
    Uploaded,
    Checked(Option<Finding>),
    Removed,
    StoreFailed(Task),
}

#[derive(Debug)]
pub struct ClusterReading {
    pub cluster_id: u64,
    pub revision: i64,
    pub tables: Option<Tables>,
}

#[derive(Clone, Copy, Debug)]
pub struct BaseDownload {
    /// The revision in the file. That of a header may be another one.
    pub revision: i64,
    pub hash: [u8; 32],
    pub bytes: u64,
}

/// What an operator should learn.
#[derive(Clone, Debug)]
pub enum UploadNote {
    /// The archive ends with this link.
    Head(Box<Head>),
    Continued {
        generation: u32,
        after: ArchivedMoment,
    },
    NewGeneration {
        generation: u32,
        reason: &'static str,
    },
    BaseSaved(Name),
    Gap {
        after: ArchivedMoment,
        before: ArchivedMoment,
    },
    /// The watch was overtaken by a compaction, has skipped a revision, or is silent although there are writes.
    WatchLost,
    ClockStep(ClockStep),
    /// The object will be read again before it counts as damaged.
    Suspected(DamagedObject),
    CheckPassed,
    CheckFailed(Finding),
    /// Another uploader writes the generation.
    StandingBy,
}
