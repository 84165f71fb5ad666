//! The past revisions of a member with their times ("moments"). A busy member adds ten a second, for which sled would
//! take more memory with each hour. So they are in a plain file, which is searched without being loaded.
//!
//! Shape: records of `RECORD_BYTES`, sorted by time. A record has the time (ms), the revision, `begins`, the fields of
//! `Measured`, whether these are known, and the CRC-32C of all that. Numbers are big endian, and a flag is one byte.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut};
use holdfast_core::internal::past::{Measured, Moments, Noted};
use tracing::warn;

/// In the directory of the journal.
pub const FILE: &str = "moments";

/// Where earlier releases keep the moments. A row's key and value together are the beginning of a record.
pub const MOMENT_TREE: &str = "moments";

const FIELD_BYTES: usize = 50;
const CHECKED_BYTES: usize = FIELD_BYTES + 1;
const RECORD_BYTES: u64 = CHECKED_BYTES as u64 + 4;

type Record = [u8; RECORD_BYTES as usize];

#[derive(Debug)]
pub struct MomentFile {
    path: PathBuf,
    file: File,
    count: u64,
    /// The result of the last search. Most searches are for one of its neighbours.
    last_position: Cell<u64>,
    /// Records were removed from the end, and none has been added since.
    is_truncated: bool,
}

impl MomentFile {
    /// Opens or creates the file. It ends before its first invalid record, such as one that a power failure has torn.
    pub fn open(journal: &Path) -> io::Result<MomentFile> {
        let path = journal.join(FILE);
        let name_file = |error: io::Error| match error.kind() {
            io::ErrorKind::PermissionDenied => io::Error::new(error.kind(), format!("{FILE}: {error}")),
            _ => error,
        };
        let file = private_file().open(&path).map_err(name_file)?;
        let stored_bytes = file.metadata()?.len();
        let mut moments =
            MomentFile { path, file, count: 0, last_position: Cell::new(0), is_truncated: false };

        let mut previous_ms = None;
        for moment in moments.read_first(stored_bytes / RECORD_BYTES)? {
            match moment {
                Ok(moment) if Some(moment.unix_ms) > previous_ms => previous_ms = Some(moment.unix_ms),
                Err(error) if error.kind() != io::ErrorKind::InvalidData => return Err(error),
                _ => break,
            }
            moments.count += 1;
        }

        if moments.count * RECORD_BYTES < stored_bytes {
            warn!(path = %moments.path.display(), "the journal has lost the times of some revisions; no data of \
                clients is lost");
            moments.truncate(moments.count)?;
        }
        Ok(moments)
    }

    /// Replaces the file with these moments, and opens it. If they cannot be written, the old file stays.
    pub fn create(
        journal: &Path,
        moments: impl Iterator<Item = io::Result<Noted>>,
    ) -> io::Result<MomentFile> {
        let path = journal.join(FILE);
        let new = path.with_extension("new");

        let file = private_file().truncate(true).open(&new)?;
        if let Err(error) = write_all(file, moments).and_then(|()| fs::rename(&new, path)) {
            // The disk may be full.
            fs::remove_file(new)?;
            return Err(error);
        }
        MomentFile::open(journal)
    }

    /// Like `open`, but takes the moments of an earlier release from the database, if it has any. These replace the
    /// file, since that release has run last, and has measured ages from another beginning.
    pub fn open_or_import(db: &sled::Db, journal: &Path) -> sled::Result<MomentFile> {
        if db.tree_names().contains(&MOMENT_TREE.into()) {
            let tree = db.open_tree(MOMENT_TREE)?;
            if !tree.is_empty() {
                let moments = tree.iter().map(|row| Ok(row.map(|(key, value)| decode_row(&key, &value))?));
                return Ok(MomentFile::create(journal, moments)?);
            }
        }
        Ok(MomentFile::open(journal)?)
    }

    /// Whether the file had moments after its last one.
    pub fn has_lost_its_end(&self) -> bool {
        self.is_truncated
    }

    /// Reads one moment at a time, oldest first.
    pub fn read_all(&self) -> io::Result<impl Iterator<Item = io::Result<Noted>> + use<>> {
        self.read_first(self.count)
    }

    fn read_first(&self, count: u64) -> io::Result<impl Iterator<Item = io::Result<Noted>> + use<>> {
        let mut reader = BufReader::new(File::open(&self.path)?);
        Ok((0..count).map(move |_| {
            let mut record: Record = [0; _];
            reader.read_exact(&mut record)?;
            decode(&record)
        }))
    }

    fn read_at(&self, position: u64) -> io::Result<Noted> {
        let mut record: Record = [0; _];
        self.file.read_exact_at(&mut record, position * RECORD_BYTES)?;
        decode(&record)
    }

    /// The number of moments before this time.
    fn position_of(&self, unix_ms: i64) -> io::Result<u64> {
        let last = self.last_position.get();
        let mut neighbours = last.saturating_sub(2)..last + 2;

        let mut unknown = 0..self.count;
        while !unknown.is_empty() {
            let neighbour = neighbours.find(|position| unknown.contains(position));
            let position = neighbour.unwrap_or(unknown.start.midpoint(unknown.end));
            if self.read_at(position)?.unix_ms < unix_ms {
                unknown.start = position + 1;
            } else {
                unknown.end = position;
            }
        }

        self.last_position.set(unknown.start);
        Ok(unknown.start)
    }

    fn truncate(&mut self, count: u64) -> io::Result<()> {
        self.file.set_len(count * RECORD_BYTES)?;
        self.count = count;
        self.is_truncated = true;
        Ok(())
    }
}

/// `Past` inserts and removes only at the end.
impl Moments for MomentFile {
    type Error = io::Error;

    fn before(&self, unix_ms: i64) -> io::Result<Option<Noted>> {
        self.position_of(unix_ms)?.checked_sub(1).map(|position| self.read_at(position)).transpose()
    }

    fn after(&self, unix_ms: i64) -> io::Result<Option<Noted>> {
        let position = self.position_of(unix_ms.saturating_add(1))?;
        (position < self.count).then(|| self.read_at(position)).transpose()
    }

    fn insert(&mut self, mut moment: Noted) -> io::Result<()> {
        if self.is_truncated {
            // Otherwise a power failure could bring back removed records behind the new ones.
            self.file.sync_data()?;
            // Otherwise the last remaining revision would be reported for the time of the removed ones.
            moment.begins = true;
        }

        self.file.write_all_at(&encode(moment), self.count * RECORD_BYTES)?;
        self.count += 1;
        self.is_truncated = false;
        Ok(())
    }

    fn remove(&mut self, unix_ms: i64) -> io::Result<()> {
        self.truncate(self.position_of(unix_ms)?)
    }
}

fn private_file() -> OpenOptions {
    OpenOptions::new().read(true).write(true).create(true).mode(0o600).clone()
}

fn write_all(file: File, moments: impl Iterator<Item = io::Result<Noted>>) -> io::Result<()> {
    let mut writer = BufWriter::new(file);
    for moment in moments {
        writer.write_all(&encode(moment?))?;
    }
    writer.into_inner()?.sync_data()
}

fn encode(moment: Noted) -> Record {
    let mut record: Record = [0; _];
    let mut rest = &mut record[..];
    rest.put_i64(moment.unix_ms);
    rest.put_i64(moment.revision);
    rest.put_u8(moment.begins.into());

    if let Some(measured) = moment.measured {
        rest.put_u64(measured.boot);
        rest.put_u64(measured.uptime_ns);
        rest.put_u64(measured.elapsed_ns);
        rest.put_i64(measured.disputed_until_ms);
        rest.put_u8(measured.drops.into());
    }
    record[FIELD_BYTES] = moment.measured.is_some().into();

    let (checked, checksum) = record.split_at_mut(CHECKED_BYTES);
    checksum.copy_from_slice(&crc32c::crc32c(checked).to_be_bytes());
    record
}

fn decode(record: &Record) -> io::Result<Noted> {
    let (checked, checksum) = record.split_at(CHECKED_BYTES);
    if checksum != crc32c::crc32c(checked).to_be_bytes() {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "the time of a revision has a wrong checksum",
        ));
    }

    let is_measured = record[FIELD_BYTES] == 1;
    Ok(decode_fields(checked, is_measured))
}

/// The rows of the first releases end after `begins`.
fn decode_row(key: &[u8], value: &[u8]) -> Noted {
    let mut fields = [key, value].concat();
    let is_measured = fields.len() >= FIELD_BYTES;
    fields.resize(FIELD_BYTES, 0);
    decode_fields(&fields, is_measured)
}

fn decode_fields(mut fields: &[u8], is_measured: bool) -> Noted {
    Noted {
        unix_ms: fields.get_i64(),
        revision: fields.get_i64(),
        begins: fields.get_u8() == 1,
        measured: is_measured.then(|| Measured {
            boot: fields.get_u64(),
            uptime_ns: fields.get_u64(),
            elapsed_ns: fields.get_u64(),
            disputed_until_ms: fields.get_i64(),
            drops: fields.get_u8() == 1,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::super::renewal;
    use super::super::store::open_database;
    use super::*;

    fn moment(unix_ms: i64) -> Noted {
        let measured = Measured { boot: 1, uptime_ns: 2, elapsed_ns: 3, disputed_until_ms: 4, drops: true };
        Noted { unix_ms, revision: 7, begins: false, measured: Some(measured) }
    }

    fn create(journal: &Path, times: &[i64]) -> io::Result<MomentFile> {
        MomentFile::create(journal, times.iter().map(|unix_ms| Ok(moment(*unix_ms))))
    }

    fn stored(journal: &Path) -> io::Result<Vec<Noted>> {
        MomentFile::open(journal)?.read_all()?.collect()
    }

    #[test]
    fn search_does_not_depend_on_the_one_before() -> io::Result<()> {
        let journal = tempfile::tempdir()?;
        let times = [-2, 0, 1, 3, 4, 6, 9, 10, 12];
        let moments = create(journal.path(), &times)?;

        let asked = || (-3..14).chain([i64::MIN, i64::MAX]);
        for first in asked() {
            for second in asked() {
                assert_eq!(moments.before(first)?, times.into_iter().rfind(|it| *it < first).map(moment));
                assert_eq!(moments.after(second)?, times.into_iter().find(|it| *it > second).map(moment));
            }
        }
        Ok(())
    }

    #[test]
    fn damage_ends_the_file_and_leaves_a_gap() -> io::Result<()> {
        let journal = tempfile::tempdir()?;
        let [first, second, third] = [10, 20, 30].map(moment).map(encode);
        let mut flipped = second;
        flipped[15] ^= 1;
        let zeros: Record = [0; _];

        let torn = second[..20].to_vec();
        for rest in [torn, [flipped, third].concat(), [zeros, third].concat(), [first, third].concat()] {
            fs::write(journal.path().join(FILE), [&first[..], &rest].concat())?;
            let mut moments = MomentFile::open(journal.path())?;
            moments.insert(moment(40))?;
            moments.insert(moment(50))?;

            assert_eq!(
                stored(journal.path())?,
                [moment(10), Noted { begins: true, ..moment(40) }, moment(50)]
            );
        }
        Ok(())
    }

    #[test]
    fn failed_replacement_leaves_only_the_old_file() -> io::Result<()> {
        let journal = tempfile::tempdir()?;
        create(journal.path(), &[10])?;

        let failing = [Ok(moment(20)), Err(io::ErrorKind::StorageFull.into())];
        let error = MomentFile::create(journal.path(), failing.into_iter()).expect_err("a moment is missing");

        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert_eq!(stored(journal.path())?, [moment(10)]);
        assert_eq!(fs::read_dir(journal.path())?.count(), 1);
        Ok(())
    }

    #[test]
    fn moments_of_earlier_releases_are_imported_and_survive_the_renewal() -> sled::Result<()> {
        let member = tempfile::tempdir()?;
        let journal = member.path().join("journal");
        let db = open_database(&journal)?;
        let tree = db.open_tree(MOMENT_TREE)?;
        let revision = 7_i64.to_be_bytes();
        let measured = [1_u64, 2, 3, 4].map(u64::to_be_bytes).concat();
        tree.insert(10_i64.to_be_bytes(), [&revision[..], &[1]].concat())?;
        tree.insert(20_i64.to_be_bytes(), [&revision[..], &[0], &measured, &[1]].concat())?;

        // A process that ends before the renewal imports them again.
        for _ in 0..2 {
            MomentFile::open_or_import(&db, &journal)?;
        }
        assert!(renewal::has_imported_tree(&db));
        renewal::renew(db, &journal)?;

        let db = open_database(&journal)?;
        MomentFile::open_or_import(&db, &journal)?.insert(moment(30))?;
        let unmeasured = Noted { begins: true, measured: None, ..moment(10) };
        assert_eq!(stored(&journal)?, [unmeasured, moment(20), moment(30)]);
        assert!(!renewal::has_imported_tree(&db));
        Ok(())
    }
}
