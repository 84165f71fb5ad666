//! Copies the rows of the journal into a new database. sled gives back neither the space nor all the memory of removed
//! rows, so this is what bounds both.

use std::path::Path;
use std::{fs, io};

use sled::Db;

use super::lease_files;
use super::moment_file::{self, MOMENT_TREE};
use super::store::open_database;
use super::timeline::LEASE_TREE;

/// The file in which sled keeps its rows, and on which it holds a lock.
const FILE: &str = "db";

/// The trees of earlier releases whose rows `Store::open` copies into plain files.
const IMPORTED_TREES: [&str; 2] = [LEASE_TREE, MOMENT_TREE];

/// A database is renewed when its file has grown by this much.
pub const GROWTH_BYTES_MAX: u64 = 64 << 20;

pub fn file_bytes(journal: &Path) -> u64 {
    fs::metadata(journal.join(FILE)).map_or(0, |file| file.len())
}

/// Whether it still has one of the `IMPORTED_TREES`.
pub fn has_imported_tree(db: &Db) -> bool {
    db.tree_names().iter().any(|name| is_imported(name))
}

fn is_imported(tree: &[u8]) -> bool {
    IMPORTED_TREES.iter().any(|name| name.as_bytes() == tree)
}

pub fn renew(old: Db, journal: &Path) -> sled::Result<()> {
    let copy = journal.with_extension("new");
    if let Err(error) = copy_rows(old, &copy) {
        // The disk may be full.
        remove(&copy)?;
        return Err(error);
    }

    fs::rename(journal, journal.with_extension("old"))?;
    Ok(finish(journal)?)
}

/// Completes a renewal whose copy is whole, or removes what an interrupted one has left.
pub fn finish(journal: &Path) -> io::Result<()> {
    let [old, copy] = ["old", "new"].map(|extension| journal.with_extension(extension));
    if old.exists() && copy.exists() && !journal.exists() {
        for name in [lease_files::DIR, moment_file::FILE] {
            if old.join(name).exists() {
                fs::rename(old.join(name), copy.join(name))?;
            }
        }
        fs::rename(&copy, journal)?;
    }
    remove(&copy).and(remove(&old))
}

fn copy_rows(old: Db, directory: &Path) -> sled::Result<()> {
    let new = open_database(directory)?;
    for name in old.tree_names().into_iter().filter(|name| !is_imported(name)) {
        let tree = new.open_tree(&name)?;
        for row in &old.open_tree(&name)? {
            let (key, value) = row?;
            tree.insert(key, value)?;
        }
    }
    new.flush()?;
    drop(new);

    // The threads of sled keep its lock for a while. A copy of the file has none.
    let unlocked = directory.join("unlocked");
    fs::copy(directory.join(FILE), &unlocked)?;
    Ok(fs::rename(unlocked, directory.join(FILE))?)
}

fn remove(directory: &Path) -> io::Result<()> {
    if directory.exists() { fs::remove_dir_all(directory) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use holdfast_api::proto::holdfast::v1::TimelineRequest;

    use super::super::timeline::StoredTimeline;
    use super::*;

    #[test]
    fn journal_of_an_earlier_release_keeps_its_entries_in_order() -> sled::Result<()> {
        let member = tempfile::tempdir()?;
        let journal = member.path().join("journal");
        let rows = [
            ("timeline", "{\"at_ms\":1}\n"),
            (LEASE_TREE, "{\"at_ms\":2,\"lease\":7,\"ttl\":5}\n"),
            ("timeline", "{\"at_ms\":3}\n"),
        ];
        let db = open_database(&journal)?;
        for (tree, row) in rows {
            db.open_tree(tree)?.insert(db.generate_id()?.to_be_bytes(), row)?;
        }

        let request = TimelineRequest { leases: vec![7], ..TimelineRequest::default() };
        let expected = rows.map(|(_, row)| row).concat();
        for _ in 0..2 {
            assert_eq!(StoredTimeline::open(&db, &journal)?.read(&request)?, expected);
        }

        renew(db, &journal)?;
        let db = open_database(&journal)?;
        assert_eq!(StoredTimeline::open(&db, &journal)?.read(&request)?, expected);
        assert_eq!((has_imported_tree(&db), fs::read_dir(member.path())?.count()), (false, 1));
        Ok(())
    }
}
