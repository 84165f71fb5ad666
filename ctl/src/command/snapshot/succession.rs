//! Decides whether a later backup can replace an earlier one.
//!
//! Ids and revisions do not show that: a cluster that starts empty at the same addresses has the same ids, and its
//! revision may grow past the old one. So the keys of both files are compared at the revision of the earlier one.

use std::collections::{BTreeSet, HashMap};
use std::fs::File;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::io;
use std::path::Path;

use holdfast_core::backup::Backup;
use holdfast_core::base::MemberId;
use holdfast_core::mvcc::Record;
use holdfast_etcd_files::backup::{Checksum, ReadError, Snapshot};

/// How a later backup relates to an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Succession {
    /// It contains the same history, and later changes.
    Continues,
    /// Nothing contradicts the earlier history, but all keys that had no lease are gone.
    Emptied,
    /// The cluster has lost writes, or was restored.
    OtherHistory,
    /// The two have no member in common.
    OtherCluster,
}

/// What is compared of the last put of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Put {
    create_revision: i64,
    mod_revision: i64,
    value_hash: u64,
    has_lease: bool,
}

/// The keys at one revision, by the hashes of their names.
type Keys = HashMap<u64, Put>;

/// A backup without its names, values and history.
#[derive(Debug)]
pub struct Summary {
    members: BTreeSet<MemberId>,
    index: u64,
    term: u64,
    revision: i64,
    compact_revision: i64,
    auth_revision: u64,
    keys: Keys,
}

impl Summary {
    /// `None`: the file is damaged. Errors: it cannot be read, so its contents are unknown.
    pub fn read(path: &Path) -> io::Result<Option<Summary>> {
        read_with(path, |_| {})
    }

    /// Compares this backup with the later one at `path`. `None`: that file is damaged.
    pub fn compare(&self, path: &Path) -> io::Result<Option<Succession>> {
        let mut keys_then = Keys::new();
        let later = read_with(path, |record| {
            if record.main <= self.revision {
                apply(&mut keys_then, record);
            }
        })?;
        Ok(later.map(|later| self.succession(&later, &keys_then)))
    }

    /// `keys_then`: what `later` still has of the keys at the revision of this backup.
    fn succession(&self, later: &Summary, keys_then: &Keys) -> Succession {
        if self.members.is_disjoint(&later.members) {
            return Succession::OtherCluster;
        }
        if !self.has_earlier_position(later) || !self.has_keys_of(later, keys_then) {
            return Succession::OtherHistory;
        }
        let mut lasting = self.keys.iter().filter(|(_, put)| !put.has_lease).peekable();
        if lasting.peek().is_none() || lasting.any(|(name, put)| later.has_key(*name, put)) {
            Succession::Continues
        } else {
            Succession::Emptied
        }
    }

    fn has_earlier_position(&self, later: &Summary) -> bool {
        let Some(entries) = later.index.checked_sub(self.index) else { return false };
        let Ok(revisions) = u64::try_from(later.revision - self.revision) else { return false };
        // An entry creates at most one revision, and one may be partly applied. More come from `--bump-revision`.
        revisions <= entries.saturating_add(1)
            && self.term <= later.term
            && self.auth_revision <= later.auth_revision
    }

    /// Whether all that `later` has from the time of this backup is in this backup too.
    fn has_keys_of(&self, later: &Summary, keys_then: &Keys) -> bool {
        let is_complete = later.compact_revision <= self.revision;
        let mut old_keys = later.keys.iter().filter(|(_, put)| put.create_revision <= self.revision);
        (!is_complete || keys_then.len() == self.keys.len())
            && keys_then.iter().all(|(name, put)| self.keys.get(name) == Some(put))
            && old_keys.all(|(name, put)| self.has_key(*name, put))
    }

    /// Whether this backup has the key of `put`, with any value, and not one that was created again.
    fn has_key(&self, name: u64, put: &Put) -> bool {
        self.keys.get(&name).is_some_and(|own| own.create_revision == put.create_revision)
    }
}

/// Cost: reads the file three times.
fn read_with(path: &Path, mut visit: impl FnMut(&Record)) -> io::Result<Option<Summary>> {
    let mut file = File::open(path)?;
    if Checksum::read(&mut file)? != Checksum::Correct {
        return Ok(None);
    }
    let snapshot = Snapshot::read(&file).map_err(io::Error::other)?;
    let mut keys = Keys::new();
    let visited = snapshot.for_each_record::<ReadError>(&mut |record| {
        visit(&record);
        apply(&mut keys, &record);
        Ok(())
    });
    visited.map_err(io::Error::other)?;
    let Backup { index, term, revision, compact_revision, members, auth, .. } = snapshot.backup();
    Ok(Some(Summary {
        members: members.iter().map(|member| member.id).collect(),
        index: index.0,
        term: term.0,
        revision: *revision,
        compact_revision: *compact_revision,
        auth_revision: auth.as_ref().map_or(0, |auth| auth.revision),
        keys,
    }))
}

fn apply(keys: &mut Keys, record: &Record) {
    let name = hash(&record.key[..]);
    if record.is_tombstone() {
        keys.remove(&name);
    } else {
        let put = Put {
            create_revision: record.create,
            mod_revision: record.main,
            value_hash: hash(&record.value[..]),
            has_lease: record.lease.0 != 0,
        };
        keys.insert(name, put);
    }
}

fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    hasher.finish()
}
