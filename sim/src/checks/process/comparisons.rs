//! A leader compares the data of the members at its intervals, asks all of them, and reports how much it has compared.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_core::base::Instant;
use holdfast_core::boundary::{Effect, Input, IntegrityCheck, Note};
use holdfast_core::peer::{DataHash, PeerMessage, PeerRequest, PeerResponse};
use holdfast_core::state::HASHES_SINCE;

use super::{After, Before, Monitor, Verdict, require};
use crate::checks::cluster::timeouts::request_ns;

#[derive(Debug, Default)]
pub struct Comparisons {
    /// When the last comparison of each kind began, or else the process.
    periodic_at: Instant,
    compaction_at: Instant,
    open: Option<Comparison>,
    /// Whether one has ended in this turn.
    has_ended: bool,
    /// Whether the members could compare hashes before this turn.
    is_supported: bool,
    /// Whether a message was reported as lost. The member may then stop waiting for a response.
    has_lost_message: bool,
    /// For each compaction that the member has hashed, the revision of the previous one.
    hashed: BTreeMap<i64, i64>,
    /// The newest compaction that it has compared, and the last one for which all members have sent their hashes.
    compared: i64,
    agreed: i64,
}

#[derive(Debug)]
struct Comparison {
    check: IntegrityCheck,
    began: Instant,
    /// The applied index and the compact revision at that time.
    applied: u64,
    compact_revision: i64,
    /// Whether it has to ask other members.
    has_subject: bool,
    /// The revisions for which it has asked. The other fields concern the last one.
    revisions: Vec<i64>,
    unanswered: BTreeSet<u64>,
    hashes: Vec<DataHash>,
}

impl Comparisons {
    pub fn new(now: Instant) -> Comparisons {
        Comparisons { periodic_at: now, compaction_at: now, ..Comparisons::default() }
    }

    fn due(&self, after: &After<'_>) -> Option<IntegrityCheck> {
        let settings = after.env.plan.settings.integrity;
        let is_due = |at, interval_ns: Option<u64>| {
            after.turn.gauges.is_leader && interval_ns.is_some_and(|ns| after.turn.now.since_ns(at) >= ns)
        };
        if is_due(self.periodic_at, settings.periodic_ns) {
            Some(IntegrityCheck::Periodic)
        } else {
            is_due(self.compaction_at, settings.compaction_ns).then_some(IntegrityCheck::Compaction)
        }
    }

    fn begin(&mut self, after: &After<'_>, check: IntegrityCheck) -> Verdict {
        let is_due = match check {
            IntegrityCheck::Initial => after.env.plan.settings.integrity.initial,
            _ => self.due(after) == Some(check),
        };
        require!(
            "comparison",
            is_due && self.open.is_none(),
            "begins a {check:?} comparison that is not due"
        );
        let began = after.turn.now;
        let mut has_subject = self.is_supported && !after.has_new_state;
        match check {
            IntegrityCheck::Initial => {}
            IntegrityCheck::Periodic => self.periodic_at = began,
            IntegrityCheck::Compaction => {
                self.compaction_at = began;
                // A compaction that it has compared once may or may not count as agreed.
                let newest = self.hashed.keys().next_back().copied().unwrap_or(0);
                has_subject &= std::mem::replace(&mut self.compared, newest) < newest;
            }
        }
        self.open = Some(Comparison {
            check,
            began,
            applied: after.before.applied,
            compact_revision: after.before.compact_revision,
            has_subject,
            revisions: Vec::new(),
            unanswered: BTreeSet::new(),
            hashes: Vec::new(),
        });
        Ok(())
    }

    fn on_request(&mut self, number: u64, revision: i64) -> Verdict {
        let Some(open) = &mut self.open else {
            return Err(("comparison", "asks for a hash outside of a comparison".to_owned()));
        };
        if open.check == IntegrityCheck::Compaction {
            require!(
                "comparison",
                revision > self.agreed,
                "compares the compaction at {revision} needlessly"
            );
        }
        if open.revisions.last() != Some(&revision) {
            open.revisions.push(revision);
            open.unanswered.clear();
            open.hashes.clear();
        }
        open.unanswered.insert(number);
        Ok(())
    }

    fn end(&mut self, after: &After<'_>, check: IntegrityCheck, count: usize) -> Verdict {
        let Some(open) = self.open.take_if(|open| open.check == check) else {
            return Err(("comparison", format!("ends a {check:?} comparison that has not begun")));
        };
        let has_timed_out = after.turn.now.since_ns(open.began) >= request_ns(after.env, after.turn.member);
        let other_count = after.turn.node.state().members.iter().count().saturating_sub(1);
        let has_other_members = after.has_changed_members(open.applied);
        if has_timed_out || self.has_lost_message || has_other_members || other_count == 0 {
            return Ok(());
        }
        require!("comparison", open.unanswered.is_empty(), "does not wait for the hashes of all members");
        let Some(&revision) = open.revisions.last() else {
            require!(
                "comparison",
                !open.has_subject && count == 0,
                "ends a {check:?} comparison without asking"
            );
            return Ok(());
        };
        let comparable_count = |compacted: i64| {
            open.hashes
                .iter()
                .filter(|hash| hash.revision == revision && hash.compact_revision == compacted)
                .count()
        };
        let expected = if check == IntegrityCheck::Compaction {
            if self.hashed.get(&revision).is_some_and(|previous| comparable_count(*previous) == other_count) {
                self.agreed = revision;
            }
            open.revisions.len()
        } else if open.compact_revision == after.turn.gauges.compact_revision
            && open.compact_revision < revision
        {
            comparable_count(open.compact_revision)
        } else {
            return Ok(());
        };
        require!("comparison", count == expected, "counts {count} in a {check:?} comparison, not {expected}");
        Ok(())
    }
}

impl Monitor for Comparisons {
    fn on_input(&mut self, before: &Before<'_>, input: &Input) {
        match input {
            Input::Unreachable { .. } => self.has_lost_message = true,
            Input::Peer { message: PeerMessage::Response { epoch, number, response }, .. } => {
                if let Some(open) = &mut self.open
                    && *epoch == before.node.epoch()
                    && open.unanswered.remove(number)
                    && let PeerResponse::DataHash(hash) = response
                {
                    open.hashes.push(*hash);
                }
            }
            Input::Tick => self.is_supported = before.node.state().version >= HASHES_SINCE,
            _ => {}
        }
    }

    fn on_effect(&mut self, after: &After<'_>, effect: &Effect) -> Verdict {
        match effect {
            Effect::Note(Note::Comparing { check }) => self.begin(after, *check)?,
            Effect::Note(Note::Compared { check, count }) => {
                self.has_ended = true;
                self.end(after, *check, *count as usize)?;
            }
            Effect::Note(Note::CompactionHash { revision, compact_revision, .. }) => {
                self.hashed.insert(*revision, *compact_revision);
            }
            Effect::Note(Note::SnapshotInstalled { .. }) => self.hashed.clear(),
            Effect::Send {
                message:
                    PeerMessage::Request {
                        number,
                        request: PeerRequest::DataHash { revision } | PeerRequest::CompactionHash { revision },
                        ..
                    },
                ..
            } => self.on_request(*number, *revision)?,
            _ => {}
        }
        Ok(())
    }

    fn on_end(&mut self, after: &After<'_>) -> Verdict {
        if !after.turn.has_tick || !after.is_booted || std::mem::take(&mut self.has_ended) {
            return Ok(());
        }
        let neglected = self.due(after).filter(|_| self.open.is_none() && after.has_led());
        require!("comparison", neglected.is_none(), "does not begin a comparison that is due: {neglected:?}");
        self.open.take_if(|open| open.check != IntegrityCheck::Initial && !after.turn.gauges.is_leader);
        Ok(())
    }
}
