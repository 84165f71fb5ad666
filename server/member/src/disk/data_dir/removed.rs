//! The data of removed members in `DIR/removed`, which is the last copy if their cluster is lost later.
//!
//! Two copies are kept, so that the disk does not fill up. `member` is the latest one that has served clients.
//! `earlier/member` is the largest of the others, so the data of a new, empty cluster does not replace it.

use std::fs::{self, File};
use std::path::Path;

use super::{MEMBER, Refusal, create_private};
use crate::journal;

const EARLIER: &str = "earlier";

/// The name of a copy while it is deleted. A partly deleted one must not look like data.
const DELETED: &str = "deleted";

/// Moves the directory `member` into `aside`.
pub(super) fn add(aside: &Path, member: &Path) -> Result<(), Refusal> {
    let latest = aside.join(MEMBER);
    let earlier = aside.join(EARLIER);
    create_private(aside)?;
    if latest.exists() {
        create_private(&earlier)?;
        let other = if size(member).is_some() { &latest } else { member };
        keep_larger(aside, other, &earlier.join(MEMBER))?;
        flush(&earlier)?;
    }
    if member.exists() {
        rename(member, &latest)?;
    }
    flush(aside)?;
    member.parent().map_or(Ok(()), flush)
}

/// The size of the database. `None`: the member has never served clients.
fn size(member: &Path) -> Option<u64> {
    journal::read_size(member).map(|size| size.bytes)
}

/// Leaves the larger of the two copies at `kept`, and deletes the other.
fn keep_larger(aside: &Path, other: &Path, kept: &Path) -> Result<(), Refusal> {
    if kept.exists() {
        if size(other) <= size(kept) {
            return delete(aside, other);
        }
        delete(aside, kept)?;
    }
    rename(other, kept)
}

fn delete(aside: &Path, copy: &Path) -> Result<(), Refusal> {
    let deleted = aside.join(DELETED);
    let remove = || fs::remove_dir_all(&deleted).map_err(Refusal::io("remove", &deleted));
    if deleted.exists() {
        remove()?;
    }
    rename(copy, &deleted)?;
    remove()
}

fn rename(from: &Path, to: &Path) -> Result<(), Refusal> {
    fs::rename(from, to).map_err(Refusal::io("rename", from))
}

fn flush(directory: &Path) -> Result<(), Refusal> {
    File::open(directory).and_then(|file| file.sync_all()).map_err(Refusal::io("flush", directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_and_largest_data_remain() {
        for (sizes, latest, earlier) in [
            (&[Some(9)][..], Some(9), None),
            (&[Some(9), Some(1)], Some(1), Some(9)),
            (&[Some(9), Some(1), Some(2), Some(3)], Some(3), Some(9)),
            (&[Some(1), Some(9), Some(2)], Some(2), Some(9)),
            (&[Some(9), Some(5), None, None], Some(5), Some(9)),
            (&[None, Some(9), Some(1)], Some(1), Some(9)),
        ] {
            let dir = tempfile::tempdir().expect("a scratch directory");
            let member = dir.path().join(MEMBER);
            let aside = dir.path().join("removed");
            for bytes in sizes {
                fs::create_dir(&member).expect("the last one was moved");
                if let Some(bytes) = bytes {
                    fs::write(member.join(journal::SIZE_FILE), format!("1 {bytes}"))
                        .expect("scratch is writable");
                }
                add(&aside, &member).expect("scratch is writable");
            }
            assert_eq!(size(&aside.join("member")), latest, "{sizes:?}");
            assert_eq!(size(&aside.join("earlier/member")), earlier, "{sizes:?}");
            assert!(fs::read_dir(&aside).expect("it was created").count() <= 2);
        }
    }
}
