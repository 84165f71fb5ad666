//! Reads the data directory of an etcd member, so that a member of Holdfast can continue with its id, term, vote and
//! log.
//!
//! etcd's database lags behind its log, and after a crash it lacks acknowledged writes. So the state comes from the
//! database, and all later entries of the log are translated, also those that are not known to be committed. Raft
//! decides about them, as it would in etcd.
//!
//! Source: etcd 3.7.4 server/etcdserver/bootstrap.go, server/storage/backend.go (RecoverSnapshotBackend).

mod check;
pub mod entry;
mod log;
mod membership;
pub mod messages;
pub mod proposal;
mod remedy;
mod tail;
#[cfg(test)]
mod tests;
pub mod write;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

pub use check::Checked;
pub use entry::{Rules, UnknownEntry};
use holdfast_api::go::system::error_text;
use holdfast_core::base::{LogIndex, MemberId, Term};
use holdfast_core::internal::backup::{Backup, Restore};
use holdfast_core::internal::cluster_version::{ClusterVersion, Versions};
use holdfast_core::internal::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::internal::raft::BOOTSTRAP_TERM;
use holdfast_core::internal::state::State;
use holdfast_core::storage::wal::{Entry, EntryKind, HardState, Identity};
pub use log::is_segment;
use prost::Message;
pub use remedy::remedy_for_version;
use serde_json::Value;
use tail::{EtcdTail, LogSummary};
use thiserror::Error;

use crate::backup::{ClusterRecords, ContentError, Scope, Snapshot};
use crate::is_position;

/// The database in the member directory.
pub const DATABASE: &str = "snap/db";

/// The earliest release whose directory is supported.
pub const EARLIEST: ClusterVersion = ClusterVersion { major: 3, minor: 5 };

/// What an etcd member has stored.
pub struct EtcdMember {
    pub identity: Identity,
    pub state: State,
    pub hard: HardState,
    /// The entries after the state.
    pub entries: Vec<Entry>,
}

/// Why a directory of etcd cannot be used.
#[derive(Debug, Error)]
pub enum Unusable {
    #[error("cannot read {}: {}", path.display(), error_text(error))]
    Read { path: PathBuf, error: io::Error },
    #[error("{}: {error}", path.display())]
    Database { path: PathBuf, error: ContentError },
    #[error("{} has no log of etcd", .0.display())]
    NoLog(PathBuf),
    #[error("{} is damaged at byte {offset}", path.display())]
    DamagedLog { path: PathBuf, offset: u64 },
    #[error("its log lacks entry {0}")]
    MissingEntry(LogIndex),
    #[error("entry {index} of its log is {why}")]
    Entry { index: LogIndex, why: UnknownEntry },
    #[error("its cluster has the version {0}, and only {EARLIEST} to {ours} are \
        supported", ours = ClusterVersion::OURS)]
    Version(String),
    #[error("it has not applied any entry")]
    Empty,
    #[error("it contains keys of the v2 API, which Holdfast does not have")]
    V2Keys,
    #[error("its database lists other voters or learners than its Raft has")]
    OtherMembers,
    #[error("member {0:x} has been removed from its cluster")]
    Removed(MemberId),
    #[error("its database is ahead of its snapshot, as for a moment after a restart")]
    AheadOfSnapshot,
    #[error("entry {0} of its log has an earlier term than the one before it")]
    FallingTerm(LogIndex),
    #[error("its snapshot has an index or a term that no cluster reaches")]
    Position,
}

impl Unusable {
    fn read(path: &Path) -> impl FnOnce(io::Error) -> Unusable + use<> {
        let path = path.to_owned();
        move |error| Unusable::Read { path, error }
    }

    fn database<E: Into<ContentError>>(path: &Path) -> impl FnOnce(E) -> Unusable + use<E> {
        let path = path.to_owned();
        move |error| Unusable::Database { path, error: error.into() }
    }
}

impl EtcdMember {
    /// Reads the member directory `member` and the log in `wal`, and changes nothing. No etcd may use them meanwhile.
    /// `on_revision` is called with the revision of each record that is loaded, and the last one.
    /// Cost: reads each file twice. Memory for the state, and for the entries after it.
    pub fn read(
        member: &Path,
        wal: &Path,
        rules: Rules,
        on_revision: &mut dyn FnMut(i64, i64),
    ) -> Result<EtcdMember, Unusable> {
        let load =
            |database: &Snapshot<'_, File>, backup, versions| load(database, backup, versions, on_revision);
        let (identity, state, EtcdTail { hard, entries, .. }) =
            read_files(member, wal, rules, Scope::WithoutCount, load)?;
        Ok(EtcdMember { identity, state, hard, entries })
    }
}

/// Reads and checks the files of a member, and returns what `load` makes of its database.
fn read_files<T>(
    member: &Path,
    wal: &Path,
    rules: Rules,
    scope: Scope,
    load: impl FnOnce(&Snapshot<'_, File>, Backup, Versions) -> Result<T, ContentError>,
) -> Result<(Identity, T, EtcdTail), Unusable> {
    let summary = read_summary(member, wal)?;
    let mut path = member.join(DATABASE);
    let file = File::open(&path).map_err(Unusable::read(&path))?;
    let mut database = Snapshot::read_within(&file, scope).map_err(Unusable::database(&path))?;
    // etcd has received the state from a leader, and has ended before it replaced its database with that.
    let received;
    if database.backup().index < summary.snapshot.index {
        path.set_file_name(format!("{:016x}.snap.db", summary.snapshot.index.0));
        received = File::open(&path).map_err(Unusable::read(&path))?;
        database = Snapshot::read_within(&received, scope).map_err(Unusable::database(&path))?;
    }
    let records = database.cluster();
    let mut backup = Backup { removed: records.removed.clone(), ..database.backup().clone() };
    let versions = versions(&database)?;
    if backup.index == LogIndex(0) {
        backup = with_initial_members(backup, wal, &summary, rules)?;
    } else {
        membership::check(&backup, records, &summary)?;
    }
    let tail = EtcdTail::read(wal, &summary, &backup, rules)?;
    let loaded = load(&database, Backup { term: tail.term, ..backup }, versions);
    Ok((summary.identity, loaded.map_err(Unusable::database(&path))?, tail))
}

/// Reads the database that a leader has sent, with the other parts of its snapshot.
pub fn read_received(
    file: &File,
    metadata: &messages::SnapshotMetadata,
    v2_store: &[u8],
) -> Result<State, Unusable> {
    if ![metadata.index, metadata.term].iter().all(is_position) {
        return Err(Unusable::Position);
    }
    let name = Path::new("its database");
    let database = Snapshot::read_within(file, Scope::WithoutCount).map_err(Unusable::database(name))?;
    let records = database.cluster();
    let index = LogIndex(metadata.index);
    let backup = Backup {
        index,
        term: Term(metadata.term),
        removed: records.removed.clone(),
        ..database.backup().clone()
    };
    if database.backup().index > index {
        return Err(Unusable::AheadOfSnapshot);
    }
    if has_keys(v2_store) {
        return Err(Unusable::V2Keys);
    }
    membership::check_received(&backup, metadata.conf.as_ref())?;
    load(&database, backup, versions(&database)?, &mut |_, _| {}).map_err(Unusable::database(name))
}

fn load(
    database: &Snapshot<'_, File>,
    backup: Backup,
    versions: Versions,
    on_revision: &mut dyn FnMut(i64, i64),
) -> Result<State, ContentError> {
    let last = backup.revision;
    let mut restore = Restore::from_etcd(backup, versions.cluster)?;
    database.for_each_stored_record::<ContentError>(&mut |record| {
        on_revision(record.main, last);
        Ok(restore.record_of_etcd(record)?)
    })?;
    Ok(State { versions, ..restore.finish() })
}

fn versions(database: &Snapshot<'_, File>) -> Result<Versions, Unusable> {
    let records = database.cluster();
    let record: Value =
        records.downgrade.as_ref().and_then(|it| serde_json::from_slice(it).ok()).unwrap_or_default();
    let target = record["target-version"].as_str().filter(|_| record["enabled"] == true);
    Ok(Versions {
        cluster: cluster_version(records, &database.contents().version)?,
        downgrade: target.and_then(supported_version),
    })
}

pub fn supported_version(text: &str) -> Option<ClusterVersion> {
    ClusterVersion::parse(text).filter(|version| (EARLIEST..=ClusterVersion::OURS).contains(version))
}

/// `storage`: the version of the database, which etcd records from 3.6 on.
fn cluster_version(records: &ClusterRecords, storage: &str) -> Result<ClusterVersion, Unusable> {
    let check = |text: &str| {
        supported_version(text).ok_or_else(|| Unusable::Version(text.escape_debug().to_string()))
    };
    let storage = if storage.is_empty() { EARLIEST } else { check(storage)? };
    // A new cluster has the version 3.0 until all its members have reported theirs.
    match records.version.as_deref() {
        None | Some("3.0.0") => Ok(storage),
        Some(text) => check(text),
    }
}

/// Applies the first entries of the log to an empty database. A new etcd serves clients before it writes its database.
fn with_initial_members(
    empty: Backup,
    wal: &Path,
    summary: &LogSummary,
    rules: Rules,
) -> Result<Backup, Unusable> {
    let added = |entry: Entry| match ConfCommand::decode(entry.data).ok()?.change {
        ConfChangeKind::Add { member, .. } => Some(member),
        _ => None,
    };
    let entries = EtcdTail::read(wal, summary, &empty, rules)?.entries.into_iter();
    let initial = entries.take_while(|entry| entry.kind == EntryKind::Conf && entry.term == BOOTSTRAP_TERM);
    let mut members: Vec<_> = initial.map_while(added).collect();
    if members.is_empty() || empty.revision > 1 {
        return Err(Unusable::Empty);
    }
    members.sort_by_key(|member| member.id);
    Ok(Backup { index: LogIndex(members.len() as u64), term: BOOTSTRAP_TERM, members, ..empty })
}

/// Reads the log, and the file of its last snapshot.
/// Errors: there are keys of the v2 API, which etcd 3.5 keeps in that file and in the entries after it.
/// Source: etcd 3.5.36 server/etcdserver/api/snap/snapshotter.go, v2store/store.go (Save).
fn read_summary(member: &Path, wal: &Path) -> Result<LogSummary, Unusable> {
    let mut summary = LogSummary::read(wal)?;
    let mark = &mut summary.snapshot;
    let path = member.join(format!("snap/{:016x}-{:016x}.snap", mark.term.0, mark.index.0));
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(Unusable::read(&path))?,
    };
    let snapshot =
        messages::SnapshotFile::decode(&bytes[..]).ok().and_then(|file| file.snapshot).unwrap_or_default();
    if has_keys(&snapshot.data) || summary.last_v2_write > mark.index {
        return Err(Unusable::V2Keys);
    }
    // Before 3.5, only the file has Raft's configuration.
    mark.conf = mark.conf.take().or_else(|| snapshot.metadata?.conf);
    Ok(summary)
}

fn has_keys(v2_store: &[u8]) -> bool {
    let store: Value = serde_json::from_slice(v2_store).unwrap_or_default();
    store["Root"]["Children"]["1"]["Children"].as_object().is_some_and(|keys| !keys.is_empty())
}
