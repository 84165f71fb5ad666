//! The size of the database, and this member's quota for it.

use super::{Proposals, Turn};
use crate::admit::raise_alarm;
use crate::base::{Instant, MemberId};
use crate::holdings::Holdings;
use crate::request::Alarm;
use crate::state::State;

/// Pause before an alarm that did not get into the state is proposed again.
const RETRY_NS: u64 = 1_000_000_000;

/// The size of the database and the alarm about it.
pub(super) struct Quota {
    /// Maximum size of the data since the last defragmentation.
    pub size_bytes: u64,
    /// The memory that the state may have, as of the start of the turn. `None`: there is no limit.
    pub data_bytes_max: Option<u64>,
    /// Set if an applied entry has exceeded the quota, until the alarm is in the state.
    due: Option<DueAlarm>,
}

/// The alarm that a member has to raise because an applied entry exceeded its quota.
#[derive(Clone, Copy, Debug)]
struct DueAlarm {
    /// Size of the data after that entry; `u64::MAX` if only the memory was exceeded.
    bytes: u64,
    proposed_at: Option<Instant>,
}

impl Quota {
    pub fn new(size_bytes: u64) -> Quota {
        Quota { size_bytes, data_bytes_max: None, due: None }
    }

    /// An entry was applied that needs `needed_bytes`, whichever member proposed it. It takes effect on every member
    /// even if it exceeds the quota, which only raises the alarm.
    /// Source: etcd 3.7.4 server/etcdserver/apply/quota.go, server/etcdserver/server.go (applyEntryNormal).
    pub fn on_applied(&mut self, needed_bytes: u64, quota_bytes: Option<u64>, state: &State) {
        let exceeds_quota = quota_bytes.is_some_and(|quota| needed_bytes >= quota);
        if needed_bytes > 0 && (exceeds_quota || self.lacks_memory(state)) {
            let bytes = if exceeds_quota { state.kv.bytes() } else { u64::MAX };
            let proposed_at = self.due.and_then(|due| due.proposed_at);
            self.due = Some(DueAlarm { bytes, proposed_at });
        }
    }

    /// Proposes the alarm for an applied entry that exceeded the quota, until it is in the state. On a member that
    /// catches up, later entries may have freed the space again; the alarm is then not needed.
    pub fn raise_due_alarm(
        &mut self,
        turn: &Turn<'_>,
        quota_bytes: Option<u64>,
        state: &State,
        member: MemberId,
        proposals: &mut Proposals,
    ) {
        let Some(due) = self.due else { return };
        let has_space = state.kv.bytes() < due.bytes.min(quota_bytes.unwrap_or(u64::MAX));
        if (has_space && !self.lacks_memory(state)) || is_full(state, member) {
            self.due = None;
        } else if due.proposed_at.is_none_or(|at| turn.now.since_ns(at) >= RETRY_NS) {
            self.due = Some(DueAlarm { proposed_at: Some(turn.now), ..due });
            proposals.propose_own(turn, raise_alarm(member, Alarm::NoSpace));
        }
    }

    /// Whether the state is so far beyond its memory that the entries in flight before an alarm do not explain it.
    pub fn is_overfull(&self, state: &State) -> bool {
        self.data_bytes_max.is_some_and(|bytes_max| state.memory().data_bytes() >= bytes_max + bytes_max / 16)
    }

    pub fn is_nearly_full(&self, state: &State) -> bool {
        self.data_bytes_max.is_some_and(|bytes_max| state.memory().data_bytes() >= bytes_max - bytes_max / 8)
    }

    fn lacks_memory(&self, state: &State) -> bool {
        self.data_bytes_max.is_some_and(|bytes_max| state.memory().data_bytes() >= bytes_max)
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Quota { due, size_bytes: _, data_bytes_max: _ } = self;
        held.flag("due alarm", due.is_some());
    }
}

/// Whether the NOSPACE alarm of a member is in the state.
pub(super) fn is_full(state: &State, member: MemberId) -> bool {
    state.alarms.contains(&(member, Alarm::NoSpace))
}
