//! Decides whether a later backup continues an earlier one.
//!
//! Ids and revisions do not show that: a cluster that starts empty at the same addresses has the same ids, and its
//! revision may grow past the old one. So the keys of both are compared at the revision of the earlier one.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use holdfast_core::internal::backup::Backup;
use holdfast_core::internal::mvcc::Record;

use crate::objects::Visit;
use crate::replay::Keys;

/// A backup without its names, values and history.
#[derive(Debug)]
pub struct Fingerprint {
    pub(crate) backup: Backup,
    /// The revision of `keys`. It is later than that of `backup` if deltas were applied.
    pub(crate) revision: i64,
    pub(crate) keys: KeyHashes,
}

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

/// The keys at one revision, by the hashes of their names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyHashes(HashMap<u64, Put>);

/// What is compared of the last put of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Put {
    create_revision: i64,
    /// The hash of the revision, the version, the lease and the value.
    hash: u64,
    has_lease: bool,
}

impl Fingerprint {
    /// `read` visits the history of a backup, and returns the rest of it.
    pub fn read<E>(read: impl FnOnce(Visit<'_>) -> Result<Backup, E>) -> Result<Fingerprint, E> {
        let mut keys = KeyHashes::default();
        let backup = read(&mut |record| keys.apply(record))?;
        Ok(Fingerprint { revision: backup.revision, backup, keys })
    }

    pub fn compare<E>(
        &self,
        read_later: impl FnOnce(Visit<'_>) -> Result<Backup, E>,
    ) -> Result<Succession, E> {
        let mut keys_then = KeyHashes::default();
        let later = Fingerprint::read(|visit| {
            read_later(&mut |record| {
                if record.main <= self.revision {
                    keys_then.apply(record.clone());
                }
                visit(record);
            })
        })?;
        Ok(self.succession(&later, &keys_then))
    }

    /// `keys_then`: what `later` still has of the keys at the revision of this backup.
    fn succession(&self, later: &Fingerprint, keys_then: &KeyHashes) -> Succession {
        let has_member = |id| later.backup.members.iter().any(|member| member.id == id);
        if !self.backup.members.iter().any(|member| has_member(member.id)) {
            return Succession::OtherCluster;
        }
        if !has_earlier_position(&self.backup, &later.backup) || !self.has_keys_of(later, keys_then) {
            return Succession::OtherHistory;
        }
        let mut lasting = self.keys.0.iter().filter(|(_, put)| !put.has_lease).peekable();
        if lasting.peek().is_none() || lasting.any(|(name, put)| later.has_key(*name, put)) {
            Succession::Continues
        } else {
            Succession::Emptied
        }
    }

    /// Whether all that `later` has from the time of this backup is in this backup too.
    fn has_keys_of(&self, later: &Fingerprint, KeyHashes(keys_then): &KeyHashes) -> bool {
        let is_complete = later.backup.compact_revision <= self.revision;
        let mut old_keys = later.keys.0.iter().filter(|(_, put)| put.create_revision <= self.revision);
        (!is_complete || keys_then.len() == self.keys.0.len())
            && keys_then.iter().all(|(name, put)| self.keys.0.get(name) == Some(put))
            && old_keys.all(|(name, put)| self.has_key(*name, put))
    }

    /// Whether this backup has the key of `put`, with any value, and not one that was created again.
    fn has_key(&self, name: u64, put: &Put) -> bool {
        self.keys.0.get(&name).is_some_and(|own| own.create_revision == put.create_revision)
    }
}

fn has_earlier_position(earlier: &Backup, later: &Backup) -> bool {
    let auth_revision = |backup: &Backup| backup.auth.as_ref().map_or(0, |auth| auth.revision);
    let Some(entries) = later.index.0.checked_sub(earlier.index.0) else { return false };
    let Ok(revisions) = u64::try_from(later.revision - earlier.revision) else { return false };
    // An entry creates at most one revision, and one may be partly applied. More come from `--bump-revision`.
    revisions <= entries.saturating_add(1)
        && earlier.term <= later.term
        && auth_revision(earlier) <= auth_revision(later)
}

impl Keys for KeyHashes {
    fn apply(&mut self, record: Record) {
        let name = hash(&record.key[..]);
        if record.is_tombstone() {
            self.0.remove(&name);
        } else {
            let hash = hash((record.main, record.version, record.lease.0, &record.value[..]));
            self.0.insert(name, Put { create_revision: record.create, hash, has_lease: record.lease.0 != 0 });
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
