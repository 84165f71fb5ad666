//! Checks whether a snapshot file can be restored.

use std::fs::File;
use std::io::{self, Read as _};

use holdfast_core::backup::{Restore, RestoreError};
use sha2::{Digest, Sha256};

use super::HASH_BYTES;
use super::read::{ReadError, Snapshot};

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
    Read(#[from] ReadError),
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

/// Reads a whole snapshot with all checks of a restore, from the start of the file. Returns its revision.
/// Cost: reads the file three times. Memory for the names of all keys, but not for their values and history.
pub fn check(file: &mut File) -> Result<i64, CheckError> {
    match Checksum::read(file)? {
        Checksum::Missing => return Err(CheckError::NoChecksum),
        Checksum::Wrong { .. } => return Err(CheckError::WrongChecksum),
        Checksum::Correct => {}
    }
    let snapshot = Snapshot::read(&*file).map_err(ContentError::from)?;
    let backup = snapshot.backup().clone();
    let revision = backup.revision;
    let mut restore = Restore::begin(backup, Vec::new()).map_err(ContentError::from)?;
    snapshot.for_each_record::<ContentError>(&mut |record| Ok(restore.check_record(&record)?))?;
    Ok(revision)
}

#[cfg(test)]
mod tests {
    use std::io::{Seek as _, Write as _};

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
