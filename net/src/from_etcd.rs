//! Reads the data directory of an etcd member, so that a member of Holdfast can continue with its id, term, vote and log.
//!
//! etcd's database lags behind its log, and after a crash it lacks acknowledged writes. So the state comes from the
//! database, and all later entries of the log are translated, also those that are not known to be committed. Raft decides
//! about them, as it would in etcd. `peers` then connects the member to those that still run etcd.
//!
//! Source: etcd 3.7.4 server/etcdserver/bootstrap.go, server/storage/backend.go (RecoverSnapshotBackend).

mod entry;
mod log;
mod messages;
mod peers;
mod proposal;
mod tail;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_core::backup::{Backup, Restore};
use holdfast_core::base::{LogIndex, MemberId, Term};
use holdfast_core::cluster_version::ClusterVersion;
use holdfast_core::conf::{ConfChangeKind, ConfCommand};
use holdfast_core::raft::BOOTSTRAP_TERM;
use holdfast_core::state::State;
use holdfast_core::wal::{Entry, EntryKind, HardState, Identity};
use prost::Message;
use serde_json::Value;
use thiserror::Error;

use crate::backup::{ClusterRecords, ContentError, Snapshot};
use crate::go::system::error_text;
pub use entry::{Rules, UnknownEntry};
pub use log::is_segment;
pub use peers::{Client, EtcdPeers, Hash, RequestError, is_etcd};
use tail::{Summary, Tail};

/// The database in the member directory.
pub const DATABASE: &str = "snap/db";

/// The earliest release whose directory is supported.
const EARLIEST: ClusterVersion = ClusterVersion { major: 3, minor: 5 };

/// What an etcd member has stored.
#[non_exhaustive]
pub struct EtcdMember {
    pub identity: Identity,
    pub state: State,
    pub hard: HardState,
    /// The entries after the state.
    pub entries: Vec<Entry>,
}

/// Why a directory of etcd cannot be used.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Unusable {
    #[error("cannot read {}: {}", path.display(), error_text(error))]
    Read { path: PathBuf, error: io::Error },
    #[error("{}: {error}", path.display())]
    Database { path: PathBuf, error: ContentError },
    #[error("{} has no log of etcd; if etcd has run with --wal-dir, pass that flag", .0.display())]
    NoLog(PathBuf),
    #[error("{} is damaged at byte {offset}", path.display())]
    DamagedLog { path: PathBuf, offset: u64 },
    #[error("its log lacks entry {0}")]
    MissingEntry(LogIndex),
    #[error("entry {index} of its log is {why}")]
    Entry { index: LogIndex, why: UnknownEntry },
    #[error("its cluster has the version {0}, and only {EARLIEST} to {ours} are supported", ours = ClusterVersion::OURS)]
    Version(String),
    #[error("it has not applied any entry; run etcd with it until it serves clients")]
    Empty,
    #[error(
        "it contains keys of the v2 API, which Holdfast does not have; move the other keys with a backup"
    )]
    V2Keys,
    #[error(
        "its database lists other members than its Raft has, which early releases of etcd 3.5 could cause; move the data \
         with a backup"
    )]
    OtherMembers,
    #[error("member {0:x} has been removed from its cluster")]
    Removed(MemberId),
    #[error("its database is ahead of its snapshot, as for a moment after a restart")]
    AheadOfSnapshot,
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
        let summary = Summary::read(wal)?;
        check_no_v2_keys(member, &summary)?;
        let mut path = member.join(DATABASE);
        let file = File::open(&path).map_err(Unusable::read(&path))?;
        let mut database = Snapshot::read(&file).map_err(Unusable::database(&path))?;
        // etcd has received the state from a leader, and has ended before it replaced its database with that.
        let received;
        if database.backup().index < summary.snapshot.index {
            path.set_file_name(format!("{:016x}.snap.db", summary.snapshot.index.0));
            received = File::open(&path).map_err(Unusable::read(&path))?;
            database = Snapshot::read(&received).map_err(Unusable::database(&path))?;
        }
        let records = database.cluster();
        let mut backup = Backup { removed: records.removed.clone(), ..database.backup().clone() };
        let version = cluster_version(records, &database.contents().version)?;
        if backup.index == LogIndex(0) {
            backup = with_initial_members(backup, wal, &summary, rules)?;
        } else {
            check_members(&backup, records, &summary)?;
        }
        let Tail { term, hard, entries } = Tail::read(wal, &summary, &backup, rules)?;
        let state = load(&database, Backup { term, ..backup }, version, on_revision);
        Ok(EtcdMember {
            identity: summary.identity,
            state: state.map_err(Unusable::database(&path))?,
            hard,
            entries,
        })
    }

    /// Whether a member has keys of the v2 API. Its etcd may be running.
    pub fn has_v2_keys(member: &Path, wal: &Path) -> bool {
        matches!(
            Summary::read(wal).and_then(|summary| check_no_v2_keys(member, &summary)),
            Err(Unusable::V2Keys)
        )
    }
}

/// Reads the database that a leader has sent, with the other parts of its snapshot.
fn read_received(
    file: &File,
    metadata: &messages::SnapshotMetadata,
    v2_store: &[u8],
) -> Result<State, Unusable> {
    let name = Path::new("its database");
    let database = Snapshot::read(file).map_err(Unusable::database(name))?;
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
    check_same_members(&backup, metadata.conf.clone().map(|conf| (conf.voters, conf.learners)))?;
    let version = cluster_version(records, &database.contents().version)?;
    load(&database, backup, version, &mut |_, _| {}).map_err(Unusable::database(name))
}

fn load(
    database: &Snapshot<'_, File>,
    backup: Backup,
    version: ClusterVersion,
    on_revision: &mut dyn FnMut(i64, i64),
) -> Result<State, ContentError> {
    let last = backup.revision;
    let mut restore = Restore::from_etcd(backup, version)?;
    database.for_each_stored_record::<ContentError>(&mut |record| {
        on_revision(record.main, last);
        Ok(restore.record_of_etcd(record)?)
    })?;
    Ok(restore.finish())
}

fn supported_version(text: &str) -> Option<ClusterVersion> {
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
    summary: &Summary,
    rules: Rules,
) -> Result<Backup, Unusable> {
    let added = |entry: Entry| match ConfCommand::decode(entry.data).ok()?.change {
        ConfChangeKind::Add { member, .. } => Some(member),
        _ => None,
    };
    let entries = Tail::read(wal, summary, &empty, rules)?.entries.into_iter();
    let initial = entries.take_while(|entry| entry.kind == EntryKind::Conf && entry.term == BOOTSTRAP_TERM);
    let mut members: Vec<_> = initial.map_while(added).collect();
    if members.is_empty() || empty.revision > 1 {
        return Err(Unusable::Empty);
    }
    members.sort_by_key(|member| member.id);
    Ok(Backup { index: LogIndex(members.len() as u64), term: BOOTSTRAP_TERM, members, ..empty })
}

fn check_members(backup: &Backup, records: &ClusterRecords, summary: &Summary) -> Result<(), Unusable> {
    if backup.removed.contains(&summary.identity.member_id) {
        return Err(Unusable::Removed(summary.identity.member_id));
    }
    // The database has Raft's configuration if that has changed since the upgrade to 3.5.
    let of_raft = match &records.conf_state {
        Some(json) => serde_json::from_slice(json).ok().and_then(|conf: Value| voters_and_learners(&conf)),
        None => summary.snapshot.conf.clone().map(|conf| (conf.voters, conf.learners)),
    };
    check_same_members(backup, of_raft)
}

fn check_same_members(backup: &Backup, of_raft: Option<(Vec<u64>, Vec<u64>)>) -> Result<(), Unusable> {
    let listed: BTreeSet<(u64, bool)> = backup.members.iter().map(|it| (it.id.0, it.is_learner)).collect();
    let agrees = of_raft.is_some_and(|(voters, learners)| {
        let voters = voters.into_iter().map(|id| (id, false));
        listed == voters.chain(learners.into_iter().map(|id| (id, true))).collect()
    });
    if agrees { Ok(()) } else { Err(Unusable::OtherMembers) }
}

fn voters_and_learners(conf: &Value) -> Option<(Vec<u64>, Vec<u64>)> {
    let ids =
        |name: &str| conf[name].as_array().into_iter().flatten().map(Value::as_u64).collect::<Option<_>>();
    Some((ids("voters")?, ids("learners")?))
}

/// Checks the store of the v2 API, which etcd 3.5 keeps in the file of its last snapshot and in the entries after it.
/// Source: etcd 3.5.36 server/etcdserver/api/snap/snapshotter.go, v2store/store.go (Save).
fn check_no_v2_keys(member: &Path, summary: &Summary) -> Result<(), Unusable> {
    let path =
        member.join(format!("snap/{:016x}-{:016x}.snap", summary.snapshot.term.0, summary.snapshot.index.0));
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        read => read.map_err(Unusable::read(&path))?,
    };
    let snapshot = messages::SnapshotFile::decode(&bytes[..]).ok().and_then(|file| file.snapshot);
    let is_used =
        snapshot.is_some_and(|it| has_keys(&it.data)) || summary.last_v2_write > summary.snapshot.index;
    if is_used { Err(Unusable::V2Keys) } else { Ok(()) }
}

fn has_keys(v2_store: &[u8]) -> bool {
    let store: Value = serde_json::from_slice(v2_store).unwrap_or_default();
    store["Root"]["Children"]["1"]["Children"].as_object().is_some_and(|keys| !keys.is_empty())
}
