//! The keys that a user may read and write, as merged intervals.

use bytes::Bytes;

use super::{Permission, PermissionKind};
use crate::base::KeyRange;
use crate::keyset::{KeySet, SpanEnd};

/// The kind of access to keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    Read,
    Write,
}

/// The union of a user's permissions. Adjacent intervals are merged, also those of single keys.
/// Cost: O(log n) for a check with n intervals. 1,000 roles with 10,000 permissions make at most 10,000 intervals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rights {
    read: KeySet,
    write: KeySet,
    /// Whether a permission without a key was left out.
    pub has_keyless: bool,
}

impl Rights {
    pub fn of<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Rights {
        let mut rights = Rights::default();
        permissions.for_each(|permission| rights.add(permission));
        rights
    }

    /// The rights if the empty key is the first of all keys. See `Auth::widened`.
    pub fn widened<'a>(permissions: impl Iterator<Item = &'a Permission>) -> Rights {
        let mut rights = Rights::default();
        permissions.for_each(|permission| rights.add_range(permission));
        rights
    }

    /// A permission without a key allows nothing, because the empty key is the last of all keys in etcd's interval
    /// tree. Only backups of old clusters contain such permissions.
    pub fn add(&mut self, permission: &Permission) {
        if permission.key.is_empty() {
            self.has_keyless = true;
        } else {
            self.add_range(permission);
        }
    }

    fn add_range(&mut self, permission: &Permission) {
        let range = KeyRange::new(permission.key.clone(), permission.range_end.clone());
        let (reads, writes) = match permission.kind {
            PermissionKind::Read => (true, false),
            PermissionKind::Write => (false, true),
            PermissionKind::ReadWrite => (true, true),
            PermissionKind::Unknown(_) => (false, false),
        };
        if reads {
            self.read.insert_as_span(&range);
        }
        if writes {
            self.write.insert_as_span(&range);
        }
    }

    /// Whether all keys of `range` are granted. For an empty range, whether its first key is, as in etcd's interval
    /// tree.
    pub fn cover(&self, range: &KeyRange, right: Right) -> bool {
        self.of_right(right).covers(range)
    }

    /// The end of the granted interval that contains `key`; the end itself is not granted. `None`: `key` is not
    /// granted.
    pub fn end_at(&self, key: &[u8], right: Right) -> Option<SpanEnd<'_>> {
        self.of_right(right).span_end(key)
    }

    #[cfg(test)]
    pub fn interval_count(&self, right: Right) -> usize {
        self.of_right(right).span_count()
    }

    fn of_right(&self, right: Right) -> &KeySet {
        match right {
            Right::Read => &self.read,
            Right::Write => &self.write,
        }
    }
}

/// The permission that RoleGet shows for the role `root`.
pub(super) fn everything() -> Permission {
    let range_end = Bytes::from_static(&[0]);
    Permission { kind: PermissionKind::ReadWrite, key: Bytes::new(), range_end }
}

/// Whether a permission has a key, and an end that is empty, after the key, or `\0` for all further keys.
pub(super) fn is_legal(permission: &Permission) -> bool {
    let Permission { key, range_end, .. } = permission;
    !key.is_empty() && (range_end.is_empty() || key < range_end || range_end[..] == [0])
}
