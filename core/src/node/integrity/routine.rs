//! The comparisons that need no setting. They run beside the clients, and stop only the member whose keys are wrong.
//!
//! Each member compares its keys after a start, until a majority of the voters has confirmed them. Later the leader
//! does so for all: from time to time, before it sends a snapshot, and if the hashes of a compaction differ, which cost
//! nothing.

use std::collections::BTreeSet;

use super::{Integrity, IntegrityChecks};
use crate::admit::Admitted;
use crate::base::{Instant, MemberId, Revision};
use crate::boundary::{IntegrityCheck, Note};
use crate::command::Action;
use crate::node::{Turn, View};
use crate::peer::DataHash;
use crate::read::Query;
use crate::status::Status;
use crate::trust::Trust;

/// The pause before a comparison is repeated that no majority has decided, and between two others.
const RETRY_NS: u64 = 1_000_000_000;
const INTERVAL_NS: u64 = 600_000_000_000;

/// Both grow by this for each byte of the data, which is about a hundred times what its hash takes.
const PAUSE_NS_PER_BYTE: u64 = 200;

/// For so long after a comparison, a snapshot needs no other one.
const RECENT_NS: u64 = 3_000_000_000;

/// A busy member hashes in short slices, between its requests.
const PATIENCE_NS_PER_BYTE: u64 = 50;

/// The default of etcd's `--compact-hash-check-time`.
const COMPACTION_INTERVAL_NS: u64 = 60_000_000_000;

pub(super) struct Routine {
    /// When the last comparison of this run has ended, or there was nothing to compare.
    pub compared_at: Option<Instant>,
    /// Whether a snapshot waits for the next one.
    is_awaited: bool,
    standing: Standing,
    /// The members whose keys were last found to differ from this member's.
    differing: BTreeSet<MemberId>,
    /// When the last comparisons of the two kinds began.
    data_at: Instant,
    compaction_at: Instant,
}

/// What is known about the keys of this member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    Unconfirmed,
    Confirmed,
    /// Another voter has other ones, and neither has a majority.
    Disputed,
}

/// A member that needs a snapshot has none of the revisions that its leader compares.
pub(in crate::node) fn can_compare(member: MemberId, view: &View<'_>, trust: &Trust) -> bool {
    let lags = view.consensus.is_leader() && view.consensus.awaits_snapshot(member);
    trust.is_present(member) && !trust.is_outvoted(member) && !lags
}

impl Routine {
    /// The comparison that begins now, if one is due.
    pub fn take_due(&mut self, now: Instant, view: &View<'_>, trust: &Trust) -> Option<IntegrityCheck> {
        let members = &view.state.members;
        self.differing.retain(|member| !members.is_removed(*member));
        // Another member may have found a majority, at a revision that only it can compare with all.
        if self.standing == Standing::Disputed
            && self.differing.iter().all(|member| trust.is_outvoted(*member))
        {
            self.standing = Standing::Unconfirmed;
        }
        if !members.iter().any(|member| can_compare(member.id, view, trust)) {
            self.compared_at = Some(now);
            return None;
        }

        let leads = view.consensus.is_leader();
        let waited_ns = now.since_ns(self.data_at).saturating_sub(PAUSE_NS_PER_BYTE * view.state.kv.bytes());
        let is_data_due = match self.standing {
            Standing::Confirmed => leads && waited_ns >= INTERVAL_NS,
            Standing::Unconfirmed | Standing::Disputed => self.compared_at.is_none() || waited_ns >= RETRY_NS,
        };

        if is_data_due || (leads && std::mem::take(&mut self.is_awaited)) {
            self.data_at = now;
            Some(IntegrityCheck::Routine)
        } else if leads && now.since_ns(self.compaction_at) >= COMPACTION_INTERVAL_NS {
            self.compaction_at = now;
            Some(IntegrityCheck::Compaction)
        } else {
            None
        }
    }

    /// `hashes`: those that are comparable, with this member's first. Returns the members that a majority contradicts.
    fn judge(&mut self, view: &View<'_>, hashes: &[(MemberId, u32)]) -> Vec<MemberId> {
        let voters: Vec<MemberId> = view.state.members.voters().map(|voter| voter.id).collect();
        let of_voters = || hashes.iter().filter(|(member, _)| voters.contains(member));
        let has_majority = |hash: &u32| 2 * of_voters().filter(|(_, it)| it == hash).count() > voters.len();

        if let Some(right) = hashes.iter().map(|(_, hash)| *hash).find(has_majority) {
            let wrong = hashes.iter().filter(|(_, hash)| *hash != right);
            self.differing = wrong.map(|(member, _)| *member).collect();
            self.standing = if right == hashes[0].1 { Standing::Confirmed } else { Standing::Disputed };
            return self.differing.iter().copied().collect();
        }

        for (voter, _) in of_voters().filter(|(_, hash)| *hash != hashes[0].1) {
            self.differing.insert(*voter);
            self.standing = Standing::Disputed;
        }
        Vec::new()
    }
}

impl Integrity {
    /// Has no effect if the settings select a periodic check of etcd, with its alarm.
    pub fn add_routine(&mut self, checks: IntegrityChecks, was_restarted: bool, now: Instant) {
        self.routine = checks.periodic_ns.or(checks.compaction_ns).is_none().then(|| Routine {
            compared_at: (!was_restarted).then_some(now),
            is_awaited: false,
            standing: if was_restarted { Standing::Unconfirmed } else { Standing::Confirmed },
            differing: BTreeSet::new(),
            data_at: now,
            compaction_at: now,
        });
    }

    /// When a stage that begins now is given up. A snapshot may wait for that, and the hash of much data takes long.
    pub(super) fn deadline_of(&self, check: IntegrityCheck, turn: &Turn<'_>, view: &View<'_>) -> Instant {
        if check != IntegrityCheck::Routine {
            return turn.deadline;
        }
        turn.now.plus_ns(2 * view.config.election_timeout_ns() + PATIENCE_NS_PER_BYTE * view.state.kv.bytes())
    }

    /// Until then, this member cannot know whether a snapshot would replace right keys by wrong ones.
    pub fn has_compared_once(&self) -> bool {
        self.routine.as_ref().is_none_or(|routine| routine.compared_at.is_some())
    }

    /// Whether this member may begin a snapshot. If another member could contradict it, it compares its keys first,
    /// since wrong ones would have a majority afterwards.
    pub fn allows_snapshot(&mut self, now: Instant, has_witness: bool) -> bool {
        let Some(routine) = &mut self.routine else { return true };
        let is_recent = routine.compared_at.is_some_and(|at| now.since_ns(at) < RECENT_NS);
        let is_disputed = routine.standing == Standing::Disputed;

        routine.is_awaited = has_witness && !is_recent && !is_disputed;
        !routine.is_awaited && !is_disputed
    }

    pub fn distrusts(&self, member: MemberId) -> bool {
        self.routine.as_ref().is_some_and(|routine| routine.differing.contains(&member))
    }

    pub fn is_disputed(&self) -> bool {
        self.routine.as_ref().is_some_and(|routine| routine.standing == Standing::Disputed)
    }

    /// Refuses to read or change keys that may be wrong. An operator can still examine them, and remove a member.
    pub fn check(&self, admitted: &Admitted) -> Result<(), Status> {
        let uses_keys = matches!(
            admitted,
            Admitted::Local(Query::Range(_) | Query::Txn(_))
                | Admitted::Linearizable(Query::Range(_) | Query::Txn(_))
                | Admitted::Propose {
                    action: Action::Put(_) | Action::DeleteRange(_) | Action::Txn(_) | Action::Compact { .. },
                    ..
                }
        );
        if uses_keys { self.check_keys() } else { Ok(()) }
    }

    pub fn check_keys(&self) -> Result<(), Status> {
        if self.is_disputed() { Err(Status::Corrupt) } else { Ok(()) }
    }

    /// The others have responded, or their time is over.
    pub(super) fn conclude_routine(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        trust: &mut Trust,
        own: DataHash,
    ) {
        let round = self.round.take().expect("a comparison is running");
        let routine = self.routine.as_mut().expect("it has begun the comparison");
        let comparable = round.responses.iter().filter(|(_, hash)| hash.is_comparable(&own));
        let mut hashes = vec![(view.config.id(), own.hash)];
        hashes.extend(comparable.map(|(member, hash)| (*member, hash.hash)));

        if round.check == IntegrityCheck::Compaction {
            self.agreed_revision = Revision(own.revision);
            // The compaction may have removed the difference, so only the newest data decides.
            if hashes.iter().any(|(_, hash)| *hash != own.hash) && routine.standing == Standing::Confirmed {
                routine.standing = Standing::Unconfirmed;
            }
            return;
        }

        let was_disputed = routine.standing == Standing::Disputed;
        let outvoted = routine.judge(view, &hashes);
        routine.compared_at = Some(turn.now);

        let differs = |member| Note::DataDiffers { check: round.check, member, revision: own.revision };
        if outvoted.is_empty() && routine.standing == Standing::Disputed && !was_disputed {
            turn.note(differs(MemberId(0)));
        }

        // Until it has applied an entry of this leader, its log may have forked. The lineage then gives the verdict.
        let follows_leader = view.state.applied_term == view.consensus.term();
        for member in outvoted.into_iter().filter(|member| follows_leader || *member != view.config.id()) {
            turn.note(differs(member));
            trust.on_outvoted(member);
        }
    }
}
