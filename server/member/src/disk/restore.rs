//! Creates a data directory from a snapshot. It contains a checkpoint of the state, and a log without entries.
//!
//! The member that starts there belongs to a new cluster: ids are derived from the flags, members come from
//! `--initial-cluster`, and everything else from the snapshot. All members of the new cluster must be restored from the
//! same snapshot.
//!
//! Source: etcd 3.7.4 etcdutl/snapshot/v3_snapshot.go (Restore).

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use holdfast_api::go::system::error_text;
use holdfast_core::internal::backup::{Backup, Restore};
use holdfast_core::internal::lineage::Numbering;
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::internal::mvcc::Record;
use holdfast_core::internal::snapshot::StateEncoder;
use holdfast_core::internal::state::State;
use holdfast_core::storage::checkpoint::Checkpoints;
use holdfast_core::storage::disk::DiskOp;
use holdfast_core::storage::recover::is_own_file;
use holdfast_core::storage::wal::{self, Identity, Layout, LayoutConfig, LogResume};
use holdfast_net::backup::{Checksum, ContentError, Snapshot};
use holdfast_net::bolt::BoltSource;
use thiserror::Error;

use crate::disk::data_dir::{DataDir, DirectoryRefusal, is_set_aside, names};
use crate::disk::durable::FlushMethod;
use crate::disk::{Disk, RealDisk};

/// Limit for the bytes that one step of a checkpoint writes.
const CHUNK_BYTES_MAX: usize = 4 << 20;

/// What to restore, and where.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    pub snapshot: PathBuf,
    /// The new data directory. It must be empty or not exist.
    pub data_dir: PathBuf,
    /// Directory of the log, if it is outside of `data_dir`. It must be empty or not exist.
    pub wal_dir: Option<PathBuf>,
    /// The new cluster. Its `name` must be one of the members.
    pub bootstrap: Bootstrap,
    pub skip_hash_check: bool,
    /// `--bump-revision`: added to the revision. All earlier revisions then count as compacted. 0 changes nothing.
    pub bump_revision: u64,
    pub numbering: Numbering,
}

/// Why nothing was restored. Everything that had been created is removed again.
#[derive(Debug, Error)]
pub enum RestoreFailure {
    #[error("data-dir {0:?} not empty or could not be read")]
    NotEmpty(PathBuf),
    #[error("{what} {}: {}", path.display(), error_text(error))]
    File { what: &'static str, path: PathBuf, error: io::Error },
    #[error("snapshot missing hash but --skip-hash-check=false")]
    NoHash,
    #[error("expected sha256 {}, got {}", list(expected), list(got))]
    Hash { expected: Vec<u8>, got: Vec<u8> },
    #[error("{}: {error}", path.display())]
    Content { path: PathBuf, error: ContentError },
    #[error("--bump-revision={0} exceeds the highest revision")]
    Bump(u64),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NoName(String),
    #[error(transparent)]
    Directory(#[from] DirectoryRefusal),
    #[error("cannot write in {}: {error}", path.display())]
    Write { path: PathBuf, error: io::Error },
}

/// Formats bytes like Go.
fn list(bytes: &[u8]) -> String {
    format!("[{}]", bytes.iter().map(u8::to_string).collect::<Vec<_>>().join(" "))
}

impl RestoreOptions {
    /// Reads the snapshot and creates the directory.
    pub async fn restore(&self) -> Result<(), RestoreFailure> {
        self.check_target()?;
        let failed = |error| RestoreFailure::File { what: "open", path: self.snapshot.clone(), error };
        self.restore_file(File::open(&self.snapshot).map_err(failed)?).await
    }

    /// Like `restore`, for a snapshot that is open.
    pub async fn restore_file(&self, mut snapshot: File) -> Result<(), RestoreFailure> {
        let identity = self.check_target()?;
        if !self.skip_hash_check && !check_hash(&self.snapshot, &mut snapshot)? {
            return Err(RestoreFailure::NoHash);
        }
        self.create(self.read(&snapshot)?, identity).await
    }

    /// Creates the directory from a snapshot in memory, which has no hash.
    pub async fn restore_from(&self, snapshot: &[u8]) -> Result<(), RestoreFailure> {
        let identity = self.check_target()?;
        self.create(self.read(snapshot)?, identity).await
    }

    /// Creates the directory from a state, and from the records of its history in their order.
    pub async fn restore_records(&self, backup: Backup, records: Vec<Record>) -> Result<(), RestoreFailure> {
        let identity = self.check_target()?;
        let failed = |error| RestoreFailure::Content {
            path: self.snapshot.clone(),
            error: ContentError::Restore(error),
        };
        let mut restore =
            Restore::begin(self.with_raised_revision(backup)?, self.bootstrap.members()).map_err(failed)?;
        records.into_iter().try_for_each(|record| restore.record(record)).map_err(failed)?;
        self.create(restore.found_cluster(self.numbering), identity).await
    }

    /// Checks that the directory can be created, and returns the identity of its member.
    pub fn check_target(&self) -> Result<Identity, RestoreFailure> {
        if !is_empty_or_missing(&self.data_dir) {
            return Err(RestoreFailure::NotEmpty(self.data_dir.clone()));
        }
        let bootstrap = &self.bootstrap;
        let name = || RestoreFailure::NoName(bootstrap.name.clone());
        let member_id = bootstrap.member_id().ok_or_else(name)?;
        Ok(Identity { cluster_id: bootstrap.cluster_id(), member_id })
    }

    /// Writes the directory, and removes it again after a failure.
    async fn create(&self, state: State, identity: Identity) -> Result<(), RestoreFailure> {
        // A member or a second restore may have begun to use the directory while the snapshot was read.
        self.check_target()?;
        let created =
            if self.data_dir.exists() { self.data_dir.join("member") } else { self.data_dir.clone() };
        let created_log = self.wal_dir.as_ref().filter(|wal_dir| !wal_dir.exists());
        let empty_log = self.wal_dir.as_ref().filter(|wal_dir| is_empty_or_missing(wal_dir));
        let result = self.write(&state, identity).await;
        let is_foreign = matches!(
            result,
            Err(RestoreFailure::NotEmpty(_) | RestoreFailure::Directory(DirectoryRefusal::Locked { .. }))
        );
        if result.is_err() && !is_foreign {
            // The user needs to see the original error, so errors of the clean-up are ignored.
            for path in created_log.into_iter().chain([&created]) {
                fs::remove_dir_all(path).ok();
            }
            if let Some(wal_dir) = empty_log {
                remove_own_segments(wal_dir).ok();
            }
        }
        result
    }

    /// Reads the state from the snapshot, with the members of the new cluster.
    fn read<S: BoltSource + ?Sized>(&self, file: &S) -> Result<State, RestoreFailure> {
        let failed = |error| RestoreFailure::Content { path: self.snapshot.clone(), error };
        let snapshot = Snapshot::read(file).map_err(|error| failed(error.into()))?;
        let backup = self.with_raised_revision(snapshot.backup().clone())?;
        let restore = Restore::begin(backup, self.bootstrap.members());
        let mut restore = restore.map_err(|error| failed(error.into()))?;
        snapshot
            .for_each_record::<ContentError>(&mut |record| Ok(restore.record(record)?))
            .map_err(failed)?;
        Ok(restore.found_cluster(self.numbering))
    }

    /// Raises the revision. Clients may have seen revisions of the old cluster that are later than the snapshot, and
    /// must not confuse them with new ones. Everything before the new revision counts as compacted.
    pub fn with_raised_revision(&self, backup: Backup) -> Result<Backup, RestoreFailure> {
        if self.bump_revision == 0 {
            return Ok(backup);
        }
        let bump = i64::try_from(self.bump_revision).ok();
        let revision = bump
            .and_then(|bump| backup.revision.checked_add(bump))
            .filter(|revision| *revision < i64::MAX / 2);
        let revision = revision.ok_or(RestoreFailure::Bump(self.bump_revision))?;
        Ok(Backup { revision, compact_revision: revision, ..backup })
    }

    /// Writes the checkpoint before the log, so that a directory with a log is complete.
    async fn write(&self, state: &State, identity: Identity) -> Result<(), RestoreFailure> {
        let directory = DataDir::open(&self.data_dir, self.wal_dir.as_deref())?;
        if directory.newest_segment.is_some() {
            return Err(RestoreFailure::NotEmpty(self.data_dir.clone()));
        }
        let failed = |error| RestoreFailure::Write { path: directory.member.clone(), error };
        let flush_method = FlushMethod::probe(&directory.wal).map_err(failed)?;
        let mut disk = RealDisk::new(&directory.member, flush_method);
        write_checkpoint(&mut disk, state, identity, || {}).await.map_err(failed)?;
        let mut layout = Layout::new(identity, LayoutConfig::default(), LogResume::default());
        let log = layout.begin_after(state.applied, state.applied_term, rand::random());
        perform(&mut disk, log).await.map_err(failed)
    }
}

/// Compares a snapshot with its SHA-256. Returns false if it has none.
pub fn check_hash(path: &Path, snapshot: &mut File) -> Result<bool, RestoreFailure> {
    let checksum = Checksum::read(snapshot);
    match checksum.map_err(|error| RestoreFailure::File { what: "read", path: path.to_path_buf(), error })? {
        Checksum::Missing => Ok(false),
        Checksum::Correct => Ok(true),
        Checksum::Wrong { expected, got } => Err(RestoreFailure::Hash { expected, got }),
    }
}

/// Writes the first checkpoint of a directory. `on_step` is called after each chunk.
pub(super) async fn write_checkpoint(
    disk: &mut RealDisk,
    state: &State,
    identity: Identity,
    on_step: impl Fn(),
) -> io::Result<()> {
    let mut checkpoints = Checkpoints::new(Vec::new(), Vec::new());
    let mut encoder = StateEncoder::begin(state, identity);
    while !encoder.is_finished() {
        perform(disk, checkpoints.plan(encoder.next_step(&state.kv, CHUNK_BYTES_MAX))).await?;
        on_step();
    }
    Ok(())
}

pub(super) async fn perform(disk: &mut RealDisk, ops: Vec<DiskOp>) -> io::Result<()> {
    for op in ops {
        disk.perform(&op).await?;
    }
    Ok(())
}

/// Removes the files that this program has created in a `--wal-dir`.
pub(super) fn remove_own_segments(wal_dir: &Path) -> Result<(), DirectoryRefusal> {
    let names = names(wal_dir).map_err(DirectoryRefusal::io("read directory", wal_dir))?;
    for name in names.iter().filter(|name| is_own_file(&format!("{}/{name}", wal::segment::DIR))) {
        fs::remove_file(wal_dir.join(name)).map_err(DirectoryRefusal::io("remove a file in", wal_dir))?;
    }
    Ok(())
}

/// Whether the directory is missing, or would be empty had etcd used it. The top of a file system has `lost+found`.
pub fn is_empty_or_missing(path: &Path) -> bool {
    names(path).is_ok_and(|names| names.iter().all(|name| name == "lost+found" || is_set_aside(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn restore_neither_changes_nor_removes_what_another_process_has_created() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let members = vec![("m".to_owned(), vec!["http://m:2380".to_owned()])];
        let options = RestoreOptions {
            snapshot: PathBuf::new(),
            data_dir: scratch.path().join("data"),
            wal_dir: Some(scratch.path().join("log")),
            bootstrap: Bootstrap { token: String::new(), members, name: "m".to_owned() },
            skip_hash_check: false,
            bump_revision: 0,
            numbering: Numbering::Skips,
        };
        let identity = options.check_target().expect("the directory does not exist");
        let state = || {
            let backup = Backup { revision: 1, compact_revision: -1, ..Backup::default() };
            Restore::begin(backup, options.bootstrap.members()).expect("it is valid").finish()
        };
        options.create(state(), identity).await.expect("the first restore succeeds");
        let second = options.create(state(), identity).await;
        assert!(matches!(second, Err(RestoreFailure::NotEmpty(_))), "{second:?}");
        let other = RestoreOptions { data_dir: scratch.path().join("other"), ..options.clone() };
        other.create(state(), identity).await.expect_err("the log belongs to the first directory");
        let directory = DataDir::inspect(&options.data_dir, None).expect("it is intact");
        assert!(directory.newest_segment.is_some());
    }
}
