//! Leases, users and roles. No watch reports their changes, so the uploader reads them again and again.

use std::collections::BTreeMap;

use crate::link::TableChanges;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tables {
    /// The TTL of each lease in seconds, by id.
    pub leases: BTreeMap<i64, i64>,
    /// The message `holdfast.v1.Accounts`. `None`: the server is etcd, which shows no hashes of passwords.
    pub accounts: Option<Vec<u8>>,
}

impl Tables {
    /// About the size of the response that contains these tables.
    pub(crate) fn bytes(&self) -> usize {
        self.leases.len() * size_of::<(i64, i64)>() + self.accounts.as_ref().map_or(0, Vec::len)
    }

    pub(crate) fn changes_since(&self, earlier: Option<&Tables>) -> TableChanges {
        let is_complete = earlier.is_none();
        let empty = Tables::default();
        let earlier = earlier.unwrap_or(&empty);
        let granted = self.leases.iter().filter(|(id, ttl_s)| earlier.leases.get(id) != Some(ttl_s));
        TableChanges {
            is_complete,
            granted: granted.map(|(id, ttl_s)| (*id, *ttl_s)).collect(),
            ended: earlier.leases.keys().filter(|id| !self.leases.contains_key(id)).copied().collect(),
            accounts: self.accounts.as_ref().filter(|_| self.accounts != earlier.accounts).cloned(),
        }
    }

    pub(crate) fn apply(&mut self, changes: TableChanges) {
        if changes.is_complete {
            self.leases.clear();
        }
        for id in &changes.ended {
            self.leases.remove(id);
        }
        self.leases.extend(changes.granted);
        self.accounts = changes.accounts.or(self.accounts.take());
    }
}
