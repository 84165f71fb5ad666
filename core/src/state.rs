//! The replicated state: a function of the log entries applied to it.
//!
//! Nothing in it depends on the flags, the clock or the restarts of a member. Such data is in `node`.

mod hash;

use std::collections::BTreeSet;

use crate::auth::Auth;
use crate::base::{Alarm, Header, LogIndex, MemberId, Revision, Term};
use crate::cluster_version::Versions;
use crate::footprint::entry_bytes;
use crate::lease::{LEASE_RESERVE_BYTES, Leases};
use crate::lineage::{self, Claim, ClaimCause, LastChange, Leadership, Lineage};
use crate::members::Members;
use crate::memory::MemoryAccount;
use crate::mvcc::{HashRun, Mvcc};
use crate::seen::AppliedRequests;
pub(crate) use hash::Fnv;

/// The newest state version that this program supports. How entries are applied depends on the version in `State`, not
/// on the program. A command raises that version when all members support the next one. A feature is used from the
/// version in its `..._SINCE` constant on.
///
/// Version 1: a new cluster. 2: the log can raise the version. 3: cluster versions, downgrades, and requests for hashes
/// between members. 4: the hashes of etcd, and commands from its log. 5: times and authors. 6: the lineage.
pub const STATE_VERSION: u32 = 6;

/// The first state version in which clusters can be downgraded.
pub const DOWNGRADES_SINCE: u32 = 3;

/// The first state version in which members can request hashes from each other.
pub const HASHES_SINCE: u32 = 3;

/// The first state version in which the hashes of HashKV and of compactions are those of etcd. The data of an etcd
/// member gets this version in all releases, since each member converts its own.
pub const ETCD_SINCE: u32 = 4;

/// The first state version in which entries may have an envelope, and changes a stamp.
pub const STAMPS_SINCE: u32 = 5;

/// The first state version in which leaders log a claim.
pub const LINEAGE_SINCE: u32 = 6;

/// The version before the first entry.
pub(crate) const FIRST_STATE_VERSION: u32 = 1;

/// Why a member stops if it does not support the state version of the cluster.
pub const STATE_IS_NEWER: &str = "the data was written by a newer release; upgrade this member";

/// The memory of an alarm. An operator can raise one for any id.
pub(crate) const ALARM_BYTES: u64 = entry_bytes::<(MemberId, Alarm), ()>();
/// Users and roles are one record of a checkpoint or a snapshot, which exists in several copies on its way.
pub(crate) const METADATA_COPIES: u64 = 3;

/// The replicated state machine.
pub struct State {
    pub kv: Mvcc,
    pub leases: Leases,
    pub members: Members,
    pub auth: Auth,
    pub alarms: BTreeSet<(MemberId, Alarm)>,
    pub seen: AppliedRequests,
    pub lineage: Lineage,
    /// The last completely applied entry.
    pub applied: LogIndex,
    /// The term of that entry.
    pub applied_term: Term,
    /// The state version, which decides how later entries are applied. See `STATE_VERSION`.
    pub version: u32,
    /// The cluster version, as etcd has it, and the target of a downgrade. Independent of the state version.
    pub versions: Versions,
}

impl State {
    /// The state before the first entry.
    pub fn new() -> State {
        State {
            kv: Mvcc::new(),
            leases: Leases::new(),
            members: Members::default(),
            auth: Auth::new(),
            alarms: BTreeSet::new(),
            seen: AppliedRequests::default(),
            lineage: Lineage::default(),
            applied: LogIndex(0),
            applied_term: Term(0),
            version: FIRST_STATE_VERSION,
            versions: Versions::default(),
        }
    }

    /// The header of responses from this state: the current revision, and the term of the last applied entry.
    pub fn header(&self) -> Header {
        Header { revision: self.kv.revision(), raft_term: self.applied_term.0 }
    }

    /// The header of responses about members. As in etcd, it has no revision.
    pub fn membership_header(&self) -> Header {
        Header { revision: 0, ..self.header() }
    }

    /// Whether all commands so far are from leaders that run etcd, so that etcd may still lead. Their commands are not
    /// recorded in `seen`, and any other cluster needs a recorded one to reach this version.
    pub fn follows_etcd(&self) -> bool {
        self.seen.is_empty() && self.version >= ETCD_SINCE
    }

    /// Whether any member has an alarm of this kind.
    pub fn has_alarm(&self, alarm: Alarm) -> bool {
        self.alarms.iter().any(|(_, raised)| *raised == alarm)
    }

    /// The parts of the account that belong to the state.
    pub fn memory(&self) -> MemoryAccount {
        let store_bytes = self.kv.allocated_bytes();
        let history_per_mille = self.kv.history_bytes() * 1000 / self.kv.bytes().max(1);
        let history_bytes = store_bytes * history_per_mille / 1000;
        let metadata_bytes = self.auth.allocated_bytes()
            + self.seen.allocated_bytes()
            + self.lineage.allocated_bytes()
            + self.kv.stamps.clock.allocated_bytes()
            + self.kv.stamps.administration.allocated_bytes()
            + self.alarms.len() as u64 * ALARM_BYTES;
        MemoryAccount {
            key_bytes: store_bytes - history_bytes,
            history_bytes,
            lease_bytes: self.leases.allocated_bytes(),
            metadata_bytes,
            reserve_bytes: self.kv.tombstone_bytes()
                + self.leases.len() as u64 * LEASE_RESERVE_BYTES
                + METADATA_COPIES * (metadata_bytes + self.leases.holder_bytes()),
            ..MemoryAccount::default()
        }
    }

    /// Applies the first entry of a leadership. Returns whether that has skipped revisions.
    pub(crate) fn begin_leadership(&mut self, index: LogIndex, term: Term, claim: Claim) -> bool {
        let revision = self.kv.current();
        let skips = claim.cause == ClaimCause::Election && self.lineage.awaits_skip();
        if skips {
            self.kv.skip_to(lineage::revision_after_skip(revision, claim.unix_ms));
        }

        // A restore or a forced start needs no agreement on the version.
        self.version = self.version.max(LINEAGE_SINCE);
        self.lineage.push(Leadership { claim, term, index, revision });
        self.lineage.shorten(index);
        skips
    }

    /// A change from before the lineage counts as none.
    pub(crate) fn last_change(&self) -> LastChange {
        let stamps = &self.kv.stamps;
        let of_key = stamps.last_requested(self.kv.current()).and_then(|row| {
            let index = self.lineage.end_of(|it| it.revision < row.revision, self.applied)?;
            Some(LastChange { index, unix_ms: row.unix_ms })
        });
        let of_users = stamps.last_auth_change_ms().and_then(|unix_ms| {
            let index = self.lineage.end_of(|it| (1..=unix_ms).contains(&it.claim.unix_ms), self.applied)?;
            Some(LastChange { index, unix_ms })
        });
        of_key.max(of_users).unwrap_or_default()
    }

    /// Frees the keys and the leases.
    pub(crate) fn drop_data(&mut self) {
        self.kv = Mvcc::restore(self.kv.revision(), self.kv.compact_revision());
        self.leases = Leases::new();
    }

    /// Starts the hash that a client receives for a revision.
    pub(crate) fn hash_of_revision(&self, revision: Revision) -> HashRun {
        let compacted = self.kv.compacted();
        if self.version >= ETCD_SINCE {
            HashRun::as_etcd(revision.0, compacted.0)
        } else {
            HashRun::new(revision.0, compacted.0)
        }
    }

    /// Starts the hash of a compaction at `revision`, after one at `before`.
    pub(crate) fn hash_of_compaction(&self, revision: Revision, before: Revision) -> HashRun {
        if self.version >= ETCD_SINCE {
            HashRun::as_etcd_compaction(revision.0, before.0)
        } else {
            HashRun::new(revision.0, before.0)
        }
    }
}

impl Default for State {
    fn default() -> State {
        State::new()
    }
}
