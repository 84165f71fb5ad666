//! Corruption checks: compares hashes of the members' data, and raises an alarm for each member whose data differs.
//!
//! The leader compares the newest data at intervals, and the hashes recorded at compactions. A restarted member
//! compares its data with the others before it serves clients, and stops if its own is wrong. A missing response does
//! not count as a difference. These are the checks that etcd's flags select. Without them, `routine` decides when the
//! same comparisons run, and what follows from them.
//!
//! Source: etcd 3.7.4 server/etcdserver/corrupt.go. Its periodic check treats the leader's data as correct. Here the
//! majority decides, as in its check of compactions, because the leader may be the one that is wrong.

mod routine;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::routine::Routine;
pub(super) use self::routine::can_compare;
use super::requests::HashResult;
use super::turn::hash_of;
use super::{ClusterView, Requests, Turn, View};
use crate::admit::raise_alarm;
use crate::base::{Instant, MemberId, Revision};
use crate::boundary::{Halt, IntegrityCheck, Note};
use crate::holdings::Holdings;
use crate::mvcc::CompactionHash;
use crate::peer::{Caller, DataHash, PeerMessage, PeerRequest};
use crate::read::{Query, Question, Read, ReadResult};
use crate::request::Alarm;
use crate::state::{HASHES_SINCE, State};
use crate::trust::Trust;

/// Which comparisons are made, and when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntegrityChecks {
    /// Compare before a restarted member serves clients (`--feature-gates=InitialCorruptCheck`).
    pub initial: bool,
    /// Interval between comparisons of the newest data (`--corrupt-check-time`). `None`: never.
    pub periodic_ns: Option<u64>,
    /// Interval between comparisons of compaction hashes (`--compact-hash-check-time`). `None`: never, the default
    /// (`--feature-gates=CompactHashCheck`).
    pub compaction_ns: Option<u64>,
}

/// The state of the comparisons.
pub(super) struct Integrity {
    /// This member was restarted and has not compared its data yet, so it must not serve clients.
    is_unchecked: bool,
    periodic_due: Instant,
    compaction_due: Instant,
    round: Option<Round>,
    /// Comparisons started in this run. Results contain the number of their comparison, so that late ones of an earlier
    /// comparison can be ignored.
    rounds: u64,
    /// Revision of the newest compaction at which all members are known to have had the same data.
    agreed_revision: Revision,
    routine: Option<Routine>,
}

/// One comparison. Each tick continues it.
struct Round {
    check: IntegrityCheck,
    stage: Stage,
    /// Deadline of the current stage.
    deadline: Instant,
    responses: BTreeMap<MemberId, DataHash>,
    /// Compactions already compared in this round.
    compared_count: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// This member's own hash is being computed.
    Hashing,
    Hashed(DataHash),
    /// The hashes of the other members have been requested.
    Requesting(DataHash),
    /// Other members may have applied more entries than this one. It waits until it has applied everything that was
    /// acknowledged when they responded.
    CatchingUp(DataHash),
    CaughtUp(DataHash),
}

impl Integrity {
    pub fn new(checks: IntegrityChecks, was_restarted: bool, now: Instant) -> Integrity {
        let due = |interval_ns: Option<u64>| now.plus_ns(interval_ns.unwrap_or(0));
        Integrity {
            is_unchecked: checks.initial && was_restarted,
            periodic_due: due(checks.periodic_ns),
            compaction_due: due(checks.compaction_ns),
            round: None,
            rounds: 0,
            agreed_revision: Revision(0),
            routine: None,
        }
    }

    /// Whether this member must not serve clients yet.
    pub fn is_unchecked(&self) -> bool {
        self.is_unchecked
    }

    /// Handles this member's own result for the comparison with this number.
    fn on_result(&mut self, comparison: u64, result: ReadResult) {
        let Some(round) = self.round.as_mut().filter(|_| comparison == self.rounds) else { return };
        round.stage = match (result, round.stage) {
            (ReadResult::Done(Ok(response)), Stage::Hashing) => match hash_of(&response) {
                Some(own) => Stage::Hashed(own),
                None => return,
            },
            (ReadResult::Reached, Stage::CatchingUp(own)) => Stage::CaughtUp(own),
            // Other results are ignored; the deadline ends the comparison.
            _ => return,
        };
    }

    /// The caller for this member's own requests in the current comparison.
    fn caller(&self) -> Caller {
        Caller::Integrity { round: self.rounds }
    }

    /// On each tick: starts a comparison that is due, or continues the current one.
    pub fn tick(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        cluster: &ClusterView,
        trust: &mut Trust,
        requests: &mut Requests,
    ) {
        for result in requests.hash_results.drain(..) {
            match (result, &mut self.round) {
                (HashResult::Own { round, result }, _) => self.on_result(round, result),
                (HashResult::Peer { member, hash }, Some(round)) => {
                    round.responses.insert(member, hash);
                }
                (HashResult::Peer { .. }, None) => {}
            }
        }
        if self.round.is_none() {
            requests.reads.questions.take_if(is_hash_request);
        }
        if !view.consensus.is_booted() || view.consensus.removed_at().is_some() {
            return;
        }
        let Some(round) = &mut self.round else { return self.begin_comparison(turn, view, trust, requests) };
        let needs_leadership = matches!(round.check, IntegrityCheck::Periodic | IntegrityCheck::Compaction);
        if needs_leadership && !view.consensus.is_leader() {
            self.round = None;
            return;
        }
        let is_lost =
            |question: &Question| matches!(question, Question::DataHash(id) if cluster.is_unreachable(*id));
        requests.reads.questions.take_if(is_lost);
        let is_complete = !requests.reads.questions.any(is_hash_request);
        let has_timed_out = turn.now >= round.deadline;
        match round.stage {
            Stage::Hashed(own) => self.request_hashes(turn, view, trust, requests, own),
            Stage::Requesting(own) if is_complete || has_timed_out => match round.check {
                _ if is_routine(round.check, self.routine.as_ref()) => {
                    self.conclude_routine(turn, view, trust, own)
                }
                IntegrityCheck::Periodic => self.catch_up(turn, requests, own),
                _ => self.compare(turn, view, requests, own),
            },
            Stage::CaughtUp(own) => self.compare(turn, view, requests, own),
            Stage::Hashing | Stage::CatchingUp(_) if has_timed_out => self.end_comparison(turn, 0),
            Stage::Hashing | Stage::Requesting(_) | Stage::CatchingUp(_) => {}
        }
    }

    fn begin_comparison(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        trust: &Trust,
        requests: &mut Requests,
    ) {
        let IntegrityChecks { periodic_ns, compaction_ns, .. } = view.config.integrity;
        // Without a leader, the other members may be unreachable.
        if view.consensus.leader().is_none() {
            return;
        }
        let leads = view.consensus.is_leader();
        let check = match (periodic_ns, compaction_ns) {
            _ if self.is_unchecked => IntegrityCheck::Initial,
            (Some(interval_ns), _) if leads && turn.now >= self.periodic_due => {
                self.periodic_due = turn.now.plus_ns(interval_ns);
                IntegrityCheck::Periodic
            }
            (_, Some(interval_ns)) if leads && turn.now >= self.compaction_due => {
                self.compaction_due = turn.now.plus_ns(interval_ns);
                IntegrityCheck::Compaction
            }
            _ => match self.routine.as_mut().and_then(|routine| routine.take_due(turn.now, view, trust)) {
                Some(check) => check,
                None => return,
            },
        };
        if !is_routine(check, self.routine.as_ref()) {
            turn.note(Note::Comparing { check });
        }
        let newest = view.machine.hashes.below(i64::MAX, self.agreed_revision.0);
        let stage = match (check, newest) {
            (IntegrityCheck::Compaction, Some(newest)) => Stage::Hashed(data_hash(newest)),
            _ => Stage::Hashing,
        };
        let responses = BTreeMap::new();
        self.rounds += 1;
        let deadline = self.deadline_of(check, turn, view);
        self.round = Some(Round { check, stage, deadline, responses, compared_count: 0 });
        // Members of earlier releases do not support the request.
        if view.state.version < HASHES_SINCE || (check == IntegrityCheck::Compaction && newest.is_none()) {
            return self.end_comparison(turn, 0);
        }
        if stage == Stage::Hashing {
            requests.hash_data(turn, self.caller(), 0);
        }
    }

    fn request_hashes(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        trust: &Trust,
        requests: &mut Requests,
        own: DataHash,
    ) {
        let check = self.round.as_ref().expect("a comparison is running").check;
        let deadline = self.deadline_of(check, turn, view);
        let round = self.round.as_mut().expect("a comparison is running");
        (round.stage, round.deadline) = (Stage::Requesting(own), deadline);
        round.responses.clear();
        requests.reads.questions.take_if(is_hash_request);
        let epoch = requests.epoch();
        let revision = own.revision;
        let is_routine = is_routine(check, self.routine.as_ref());
        let is_asked = |id| id != view.config.id() && (!is_routine || can_compare(id, view, trust));
        for member in view.state.members.iter().filter(|member| is_asked(member.id)) {
            let number = requests.reads.questions.ask(Question::DataHash(member.id));
            let request = match round.check {
                IntegrityCheck::Compaction => PeerRequest::CompactionHash { revision },
                _ => PeerRequest::DataHash { revision },
            };
            let message = PeerMessage::Request { epoch, number, request };
            turn.send(member.id, message);
        }
    }

    fn catch_up(&mut self, turn: &Turn<'_>, requests: &mut Requests, own: DataHash) {
        let round = self.round.as_mut().expect("a comparison is running");
        (round.stage, round.deadline) = (Stage::CatchingUp(own), turn.deadline);
        let caller = self.caller();
        let query = Query::Barrier;
        requests.reads.linearizable(Read { caller, query, identity: None, deadline: turn.deadline });
    }

    fn compare(&mut self, turn: &mut Turn<'_>, view: &View<'_>, requests: &mut Requests, own: DataHash) {
        let round = self.round.as_ref().expect("a comparison is running");
        let check = round.check;
        let compared_count = round.compared_count;
        let responses = &round.responses;
        let compared = responses.values().filter(|hash| hash.is_comparable(&own)).count();
        let size = view.state.members.iter().count();
        let mut differing = differing((view.config.id(), own), responses, size);
        if check == IntegrityCheck::Periodic {
            let revision = view.state.kv.revision();
            let compacted = view.state.kv.compact_revision();
            let is_ahead = |hash: &DataHash| hash.newest > revision || hash.compact_revision > compacted;
            differing.extend(responses.iter().filter(|(_, hash)| is_ahead(hash)).map(|(member, _)| *member));
        }
        for member in &differing {
            turn.note(Note::DataDiffers { check, member: *member, revision: own.revision });
            if check == IntegrityCheck::Initial {
                // Only the leader raises alarms. A member with correct data may serve even if another one is corrupt.
                if [view.config.id(), MemberId(0)].contains(member) {
                    return turn.halt(Halt::DataDiffers(view.config.id()));
                }
            } else if !view.state.alarms.contains(&(*member, Alarm::Corrupt)) {
                requests.proposals.propose_own(turn, raise_alarm(*member, Alarm::Corrupt));
            }
        }
        if check != IntegrityCheck::Compaction {
            return self.end_comparison(turn, compared as u32);
        }
        if compared + 1 == size {
            self.agreed_revision = Revision(own.revision);
        }
        // If some members have no hash of this compaction, compare an older one, which more of them may have.
        let older = view.machine.hashes.below(own.revision, self.agreed_revision.0);
        match older.filter(|_| differing.is_empty() && compared + 1 < size) {
            Some(older) => {
                let round = self.round.as_mut().expect("a comparison is running");
                (round.stage, round.compared_count) = (Stage::Hashed(data_hash(older)), compared_count + 1);
            }
            None => self.end_comparison(turn, compared_count + 1),
        }
    }

    fn end_comparison(&mut self, turn: &mut Turn<'_>, count: u32) {
        if let Some(Round { check, .. }) = self.round.take() {
            self.is_unchecked &= check != IntegrityCheck::Initial;
            if !is_routine(check, self.routine.as_ref()) {
                turn.note(Note::Compared { check, count });
            } else if let Some(routine) = self.routine.as_mut().filter(|_| check == IntegrityCheck::Routine) {
                routine.compared_at = Some(turn.now);
            }
        }
    }

    pub fn assert_invariants(&self, state: &State) {
        let is_initial = self.round.as_ref().is_some_and(|round| round.check == IntegrityCheck::Initial);
        assert!(!is_initial || self.is_unchecked, "clients wait for the comparison at the start");
        let compacted = state.kv.compacted().max(Revision(0));
        assert!(self.agreed_revision <= compacted, "members agree only on past compactions");
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Integrity {
            is_unchecked,
            round,
            periodic_due: _,
            compaction_due: _,
            rounds: _,
            agreed_revision: _,
            routine: _,
        } = self;
        // A comparison of compactions waits for a silent member once for each of them, which can take minutes.
        let is_brief = round
            .as_ref()
            .is_some_and(|round| matches!(round.check, IntegrityCheck::Initial | IntegrityCheck::Periodic));
        held.flag("comparison of the data", *is_unchecked || is_brief);
    }
}

fn is_routine(check: IntegrityCheck, routine: Option<&Routine>) -> bool {
    routine.is_some() && check != IntegrityCheck::Initial
}

fn is_hash_request(question: &Question) -> bool {
    matches!(question, Question::DataHash(_))
}

fn data_hash(compaction: CompactionHash) -> DataHash {
    let CompactionHash { revision, compact_revision, hash } = compaction;
    DataHash { hash, revision, compact_revision, newest: revision }
}

/// The members whose hash differs from that of the majority of all `size` members. If there is no majority, the result
/// is id 0.
fn differing(
    own: (MemberId, DataHash),
    responses: &BTreeMap<MemberId, DataHash>,
    size: usize,
) -> Vec<MemberId> {
    let mut members_by_hash = BTreeMap::from([(own.1.hash, vec![own.0])]);
    for (member, hash) in responses.iter().filter(|(_, hash)| hash.is_comparable(&own.1)) {
        members_by_hash.entry(hash.hash).or_default().push(*member);
    }
    if members_by_hash.len() == 1 {
        return Vec::new();
    }
    let majority = members_by_hash.iter().find(|(_, members)| members.len() > size / 2);
    match majority.map(|(hash, _)| *hash) {
        Some(majority_hash) => {
            members_by_hash.remove(&majority_hash);
            members_by_hash.into_values().flatten().collect()
        }
        None => vec![MemberId(0)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(hash: u32, compact_revision: i64) -> DataHash {
        DataHash { hash, revision: 9, compact_revision, newest: 12 }
    }

    /// Otherwise a member that leads twice could use a result of its first term in the second, and report the others as
    /// corrupt.
    #[test]
    fn result_of_an_earlier_comparison_is_ignored() {
        let own = hash(7, 3);
        let round = Round {
            check: IntegrityCheck::Periodic,
            stage: Stage::CatchingUp(own),
            deadline: Instant(9),
            responses: BTreeMap::new(),
            compared_count: 0,
        };
        let mut integrity = Integrity::new(IntegrityChecks::default(), true, Instant(0));
        (integrity.round, integrity.rounds) = (Some(round), 2);
        let stage = |integrity: &Integrity| integrity.round.as_ref().expect("a comparison is running").stage;
        integrity.on_result(1, ReadResult::Reached);
        assert_eq!(stage(&integrity), Stage::CatchingUp(own));
        integrity.on_result(2, ReadResult::Reached);
        assert_eq!(stage(&integrity), Stage::CaughtUp(own));
    }

    #[test]
    fn members_that_differ_from_the_majority_are_reported() {
        let me = (MemberId(1), hash(7, 3));
        let responses = |hashes: &[(u32, i64)]| {
            (2..).map(MemberId).zip(hashes.iter().map(|(value, compact)| hash(*value, *compact))).collect()
        };
        assert_eq!(differing(me, &responses(&[(7, 3), (7, 3)]), 3), []);
        assert_eq!(differing(me, &responses(&[(7, 3), (8, 3)]), 3), [MemberId(3)]);
        assert_eq!(differing(me, &responses(&[(8, 3), (8, 3)]), 3), [MemberId(1)], "the leader itself");
        assert_eq!(differing(me, &responses(&[(8, 3)]), 3), [MemberId(0)]);
        assert_eq!(differing(me, &responses(&[(6, 3), (8, 3)]), 3), [MemberId(0)]);
        assert_eq!(
            differing(me, &responses(&[(8, 2), (7, 3)]), 3),
            [],
            "hashes at different compact revisions are not comparable"
        );
        assert_eq!(differing(me, &responses(&[]), 1), []);
    }
}
