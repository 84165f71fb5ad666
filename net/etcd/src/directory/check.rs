//! Checks the directory of an etcd that may be running, with the code that converts it.
//!
//! A running etcd appends to its log, and reuses the pages of its database without regard for this reader. That looks
//! like damage, so an error counts only if it occurs twice, and for the database only if no transaction ended
//! meanwhile.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use holdfast_core::internal::backup::{Backup, Restore};
use holdfast_core::internal::cluster_version::Versions;

use super::{DATABASE, EtcdMember, Rules, Unusable, read_files};
use crate::backup::{ContentError, Scope, Snapshot};
use crate::bolt::last_transaction;

/// The attempts with the history, which can take seconds, and those without it.
const FULL_ATTEMPTS: usize = 3;
const SHORT_ATTEMPTS: usize = 10;

/// Time for etcd to complete a write.
const PAUSE: Duration = Duration::from_millis(130);

/// How much could be read between the writes of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    All,
    WithoutHistory,
    Nothing,
}

impl EtcdMember {
    /// Returns the error that `read` would, but needs no memory for the keys. etcd may be running.
    pub fn check(member: &Path, wal: &Path, rules: Rules) -> Result<Checked, Unusable> {
        let transaction = || last_transaction(&File::open(member.join(DATABASE)).ok()?);
        let mut previous = None;
        for attempt in 0..FULL_ATTEMPTS + SHORT_ATTEMPTS {
            let is_full = attempt < FULL_ATTEMPTS;
            let scope = if is_full { Scope::WithoutCount } else { Scope::WithoutHistory };
            let before = transaction();
            let load = |database: &Snapshot<'_, File>, backup, versions| {
                check_contents(database, backup, versions, is_full)
            };
            let Err(why) = read_files(member, wal, rules, scope, load) else {
                return Ok(if is_full { Checked::All } else { Checked::WithoutHistory });
            };
            let is_reliable = !matches!(why, Unusable::Database { .. }) || transaction() == before;
            if is_reliable && previous.replace(why.to_string()) == Some(why.to_string()) {
                return Err(why);
            }
            std::thread::sleep(PAUSE);
        }
        Ok(Checked::Nothing)
    }
}

/// Like `load`, but stores no record.
fn check_contents(
    database: &Snapshot<'_, File>,
    backup: Backup,
    versions: Versions,
    has_history: bool,
) -> Result<(), ContentError> {
    let mut restore = Restore::from_etcd(backup, versions.cluster)?;
    if !has_history {
        return Ok(());
    }
    database.for_each_record(&mut |record| Ok(restore.check_record(&record)?))
}
