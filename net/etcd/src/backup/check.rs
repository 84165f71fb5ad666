//! Checks whether a snapshot file can be restored.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use holdfast_core::internal::backup::{Backup, Restore, RestoreError};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::mvcc::Record;
use sha2::{Digest, Sha256};

use super::HASH_BYTES;
use super::read::{Scope, Snapshot, SnapshotReadError};

/// Stands for the version of a cluster that has not decided on one yet.
const OLDEST_VERSION: ClusterVersion = ClusterVersion { major: 3, minor: 5 };

/// The SHA-256 of a snapshot, compared with the database before it.
#[derive(Debug, PartialEq, Eq)]
pub enum Checksum {
    /// The file ends with the database, like a copy from a data directory.
    Missing,
    Correct,
    Wrong {
        expected: Vec<u8>,
        got: Vec<u8>,
    },
}

impl Checksum {
    /// Reads a file from its current position, which must be the start. The length of the database is a multiple of 512
    /// bytes, so the length of the file shows whether a hash follows.
    pub fn read(file: &mut File) -> io::Result<Checksum> {
        let bytes = file.metadata()?.len();
        if bytes % 512 != HASH_BYTES as u64 {
            return Ok(Checksum::Missing);
        }
        let mut hash = Sha256::new();
        io::copy(&mut (&mut *file).take(bytes - HASH_BYTES as u64), &mut hash)?;
        let mut expected = vec![0; HASH_BYTES];
        file.read_exact(&mut expected)?;
        let got = hash.finalize().to_vec();
        Ok(if expected == got { Checksum::Correct } else { Checksum::Wrong { expected, got } })
    }
}

/// Why the contents of a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    #[error(transparent)]
    Read(#[from] SnapshotReadError),
    #[error("{}", .0.0)]
    Restore(RestoreError),
}

impl From<RestoreError> for ContentError {
    fn from(error: RestoreError) -> ContentError {
        ContentError::Restore(error)
    }
}

/// Why a restore would refuse a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("the SHA-256 at its end is missing")]
    NoChecksum,
    #[error("it does not match the SHA-256 at its end")]
    WrongChecksum,
    #[error(transparent)]
    Content(#[from] ContentError),
}

/// What `read_checked` has found besides the history.
#[derive(Debug)]
pub struct CheckedSnapshot {
    pub backup: Backup,
    /// The version of the cluster.
    pub version: ClusterVersion,
    /// The SHA-256 with which the file ends.
    pub hash: [u8; HASH_BYTES],
}

/// Reads a whole snapshot with all checks of a restore. Returns its revision.
pub fn check(file: &mut File) -> Result<i64, CheckError> {
    Ok(read_checked(file, &mut drop)?.backup.revision)
}

/// Like `check`, and visits the history in order. Cost: reads the file three times, and keeps no key in memory.
pub fn read_checked(mut file: &File, visit: &mut dyn FnMut(Record)) -> Result<CheckedSnapshot, CheckError> {
    file.rewind()?;
    match Checksum::read(&mut file.try_clone()?)? {
        Checksum::Missing => return Err(CheckError::NoChecksum),
        Checksum::Wrong { .. } => return Err(CheckError::WrongChecksum),
        Checksum::Correct => {}
    }
    let mut hash = [0; HASH_BYTES];
    file.seek(SeekFrom::End(-(HASH_BYTES as i64)))?;
    file.read_exact(&mut hash)?;
    let snapshot = Snapshot::read_within(file, Scope::WithoutCount).map_err(ContentError::from)?;
    let backup = snapshot.backup().clone();
    let mut restore = Restore::begin(backup.clone(), Vec::new()).map_err(ContentError::from)?;
    snapshot.for_each_record::<ContentError>(&mut |record| {
        restore.check_record(&record)?;
        visit(record);
        Ok(())
    })?;
    let version =
        snapshot.cluster().version.as_deref().and_then(ClusterVersion::parse).unwrap_or(OLDEST_VERSION);
    Ok(CheckedSnapshot { backup, version, hash })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// Saved by etcdctl 3.7.1 from etcd 3.7.1.
    const OF_ETCD: &[u8] = include_bytes!("testdata/etcd-3.7.1.db");

    fn checked(database: &[u8], hash: &[u8]) -> Result<i64, String> {
        let mut file = tempfile::tempfile().expect("a file without a name");
        file.write_all(&[database, hash].concat()).expect("it is writable");
        file.rewind().expect("it is a file");
        check(&mut file).map_err(|error| error.to_string())
    }

    #[test]
    fn only_a_whole_snapshot_passes_the_check() {
        let (database, hash) = OF_ETCD.split_at(OF_ETCD.len() - HASH_BYTES);
        assert_eq!(checked(database, hash), Ok(8));
        // The hash is right, but the last page is missing.
        let short = &database[..database.len() - 4096];
        for (database, hash, text) in [
            (database, &[][..], "the SHA-256 at its end is missing"),
            (database, &[0; HASH_BYTES], "it does not match the SHA-256 at its end"),
            (short, &Sha256::digest(short), "invalid database"),
        ] {
            assert_eq!(checked(database, hash), Err(text.to_owned()));
        }
    }
}
