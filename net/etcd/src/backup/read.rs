//! Reads a snapshot file that was written by this server or by etcd.

use std::collections::BTreeSet;

use holdfast_core::base::{LogIndex, MemberId, Term};
use holdfast_core::internal::auth::AuthBackup;
use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::mvcc::Record;

use super::records::{self, RevisionKey};
use super::{bucket, name};
use crate::bolt::{BoltError, BoltSource, Db, Item};
use crate::is_position;

/// The output of `snapshot status`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotContents {
    /// CRC-32C over the names of buckets, the keys and the values, in file order.
    pub hash: u32,
    /// Revision of the last record.
    pub revision: i64,
    /// Number of keys that are not deleted.
    pub keys: u64,
    /// Length of the database, without the hash that may follow it.
    pub bytes: u64,
    /// Storage version; empty in snapshots of etcd before 3.6.
    pub version: String,
}

/// The records that only matter if the cluster of a database continues.
#[derive(Debug, Default)]
pub(crate) struct ClusterRecords {
    pub version: Option<String>,
    /// The state of a downgrade, as JSON.
    pub downgrade: Option<Vec<u8>>,
    /// Raft's configuration, as JSON.
    pub conf_state: Option<Vec<u8>>,
    pub removed: Vec<MemberId>,
}

/// How much of a database is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    #[default]
    All,
    /// The keys are not counted, which takes memory for each.
    WithoutCount,
    /// The revision is then that of the last compaction.
    WithoutHistory,
}

/// Why a snapshot cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotReadError {
    /// The file is not a database, or it is damaged.
    #[error(transparent)]
    Database(#[from] BoltError),
    /// A record does not have the format that etcd uses in this bucket.
    #[error("bucket {bucket:?}, key {key}: etcd does not write such a record")]
    Record { bucket: String, key: String },
    /// A restore of such a file would create an empty store.
    #[error("it is not a snapshot, but the bbolt database of another program: it has no bucket \"key\"")]
    Foreign,
}

/// A snapshot file, with the contents of all buckets except for the history.
#[derive(Debug)]
pub struct Snapshot<'a, S: ?Sized> {
    db: Db<'a, S>,
    contents: SnapshotContents,
    backup: Backup,
    cluster: ClusterRecords,
}

impl<'a, S: BoltSource + ?Sized> Snapshot<'a, S> {
    /// Reads the whole file once. The history is checked, but not kept in memory.
    pub fn read(source: &'a S) -> Result<Snapshot<'a, S>, SnapshotReadError> {
        Snapshot::read_within(source, Scope::All)
    }

    pub(crate) fn read_within(source: &'a S, scope: Scope) -> Result<Snapshot<'a, S>, SnapshotReadError> {
        let db = Db::open(source)?;
        let skipped = (scope == Scope::WithoutHistory).then_some(bucket::KEY.as_bytes());
        let mut reader = SnapshotReader { scope, ..SnapshotReader::default() };
        let mut bucket = String::new();
        let mut has_history = false;
        db.for_each_except::<SnapshotReadError>(skipped, &mut |item| match item {
            Item::Bucket(name) => {
                reader.hash(name);
                bucket = String::from_utf8_lossy(name).into_owned();
                has_history |= bucket == bucket::KEY;
                Ok(())
            }
            Item::Pair(key, value) => {
                reader.hash(key);
                reader.hash(value);
                reader.take(&bucket, key, value).ok_or_else(|| record_error(&bucket, key))
            }
        })?;
        if !has_history {
            return Err(SnapshotReadError::Foreign);
        }
        let cluster = std::mem::take(&mut reader.cluster);
        let (mut contents, backup) = reader.finish();
        contents.bytes = db.bytes();
        Ok(Snapshot { db, contents, backup, cluster })
    }

    pub fn contents(&self) -> &SnapshotContents {
        &self.contents
    }

    /// Everything except for the history. The members are those of the cluster from which the snapshot was saved.
    pub fn backup(&self) -> &Backup {
        &self.backup
    }

    pub(crate) fn cluster(&self) -> &ClusterRecords {
        &self.cluster
    }

    /// Visits the history in order, except for records without a key, which only raise the revision
    /// (`--bump-revision`).
    pub fn for_each_record<E: From<SnapshotReadError>>(
        &self,
        visit: &mut dyn FnMut(Record) -> Result<(), E>,
    ) -> Result<(), E> {
        self.for_each_stored_record(&mut |record| if record.key.is_empty() { Ok(()) } else { visit(record) })
    }

    /// Like `for_each_record`, but also visits the records without a key.
    pub(crate) fn for_each_stored_record<E: From<SnapshotReadError>>(
        &self,
        visit: &mut dyn FnMut(Record) -> Result<(), E>,
    ) -> Result<(), E> {
        self.for_each_change(&mut |revision_key, key, value| {
            visit(records::read_history(revision_key, value).ok_or_else(|| record_error(bucket::KEY, key))?)
        })
    }

    /// Visits the whole history in order, including records that only raise the revision.
    pub(super) fn for_each_change<E: From<SnapshotReadError>>(
        &self,
        visit: &mut ChangeVisitor<'_, E>,
    ) -> Result<(), E> {
        let mut is_history = false;
        let visited = self.db.for_each::<Wrapped<E>>(&mut |item| {
            match item {
                Item::Bucket(name) => is_history = name == bucket::KEY.as_bytes(),
                Item::Pair(key, value) if is_history => {
                    let revision_key = RevisionKey::read(key);
                    let revision_key =
                        revision_key.ok_or_else(|| Wrapped(record_error(bucket::KEY, key).into()))?;
                    visit(revision_key, key, value).map_err(Wrapped)?;
                }
                Item::Pair(..) => {}
            }
            Ok(())
        });
        visited.map_err(|Wrapped(error)| error)
    }
}

/// Receives the revision of a change, and the record's key and value as stored in the file.
type ChangeVisitor<'v, E> = dyn FnMut(RevisionKey, &[u8], &[u8]) -> Result<(), E> + 'v;

/// Carries an error of the visitor through `Db::for_each`.
struct Wrapped<E>(E);

impl<E: From<SnapshotReadError>> From<BoltError> for Wrapped<E> {
    fn from(error: BoltError) -> Wrapped<E> {
        Wrapped(SnapshotReadError::Database(error).into())
    }
}

pub(super) fn record_error(bucket: &str, key: &[u8]) -> SnapshotReadError {
    SnapshotReadError::Record {
        bucket: bucket.to_owned(),
        key: format!("{:?}", bytes::Bytes::copy_from_slice(key)),
    }
}

/// Collects the records of a snapshot while it is read.
#[derive(Default)]
struct SnapshotReader {
    scope: Scope,
    contents: SnapshotContents,
    backup: Backup,
    auth: AuthBackup,
    cluster: ClusterRecords,
    /// Keys that are not deleted.
    live_keys: BTreeSet<Box<[u8]>>,
    /// The revision of the latest compaction that was started; it may not have finished.
    compact_revision: i64,
}

impl SnapshotReader {
    fn hash(&mut self, bytes: &[u8]) {
        self.contents.hash = crc32c::crc32c_append(self.contents.hash, bytes);
    }

    /// Adds a record. `None`: the record does not have etcd's format. Records of unknown buckets are ignored.
    fn take(&mut self, in_bucket: &str, key: &[u8], value: &[u8]) -> Option<()> {
        let backup = &mut self.backup;
        match in_bucket {
            bucket::ALARM => backup.alarms.push(records::read_alarm(key)?),
            bucket::AUTH => match std::str::from_utf8(key) {
                Ok(name::AUTH_ENABLED) => self.auth.is_enabled = value == [1],
                Ok(name::AUTH_REVISION) => self.auth.revision = number(value)?,
                _ => {}
            },
            bucket::AUTH_ROLES => self.auth.roles.push(records::read_role(key, value)?),
            bucket::AUTH_USERS => self.auth.users.push(records::read_user(key, value)?),
            bucket::CLUSTER if key == name::CLUSTER_VERSION.as_bytes() => {
                self.cluster.version = Some(String::from_utf8_lossy(value).into_owned());
            }
            bucket::CLUSTER if key == name::DOWNGRADE.as_bytes() => {
                self.cluster.downgrade = Some(value.to_vec())
            }
            bucket::KEY => self.take_history(key, value)?,
            bucket::LEASE => backup.leases.push(records::read_lease(value)?),
            bucket::MEMBERS => backup.members.push(records::read_member(value)?),
            bucket::MEMBERS_REMOVED => self.cluster.removed.extend(records::read_member_key(key)),
            bucket::META => match std::str::from_utf8(key) {
                Ok(name::CONF_STATE) => self.cluster.conf_state = Some(value.to_vec()),
                Ok(name::CONSISTENT_INDEX) => backup.index = LogIndex(number(value).filter(is_position)?),
                Ok(name::TERM) => backup.term = Term(number(value).filter(is_position)?),
                Ok(name::FINISHED_COMPACT_REVISION | name::SCHEDULED_COMPACT_REVISION) => {
                    self.compact_revision = self.compact_revision.max(records::read_revision(value)?.0);
                }
                Ok(name::STORAGE_VERSION) => {
                    self.contents.version = String::from_utf8(value.to_vec()).ok()?;
                }
                _ => {}
            },
            _ => {}
        }
        Some(())
    }

    fn take_history(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let key = RevisionKey::read(key)?;
        let record = records::read_history(key, value)?;
        self.contents.revision = key.main;
        if self.scope != Scope::All || record.key.is_empty() {
            return Some(());
        }
        if key.is_tombstone {
            self.live_keys.remove(&record.key[..])
        } else {
            self.live_keys.insert((&record.key[..]).into())
        };
        Some(())
    }

    fn finish(self) -> (SnapshotContents, Backup) {
        let SnapshotReader { mut contents, mut backup, auth, live_keys, compact_revision, .. } = self;
        contents.keys = live_keys.len() as u64;
        backup.revision = contents.revision.max(compact_revision).max(1);
        backup.compact_revision = if compact_revision > 0 { compact_revision } else { -1 };
        let is_unused =
            !auth.is_enabled && auth.users.is_empty() && auth.roles.is_empty() && auth.revision <= 1;
        backup.auth = (!is_unused).then_some(auth);
        (contents, backup)
    }
}

fn number(value: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(value.try_into().ok()?))
}
