//! Invariant checker: observes every member at every step, and checks the guarantees of Raft.
//!
//! Each check costs O(1) for a message or entry. The first member that applies an index determines the committed entry
//! there, which is added to `History::log`; all other members are compared with it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_core::base::{LogIndex, MemberId};
use holdfast_core::boundary::{Effect, Note};
use holdfast_core::command::{Command, CommandHeader};
use holdfast_core::conf::ConfCommand;
use holdfast_core::peer::PeerMessage;
use holdfast_core::raft::Payload;
use holdfast_core::request::Request;
use holdfast_core::wal::EntryKind;
use holdfast_scenarios::CrashTrigger;
use raft::eraftpb::{Message, MessageType};

use super::World;
use super::commands::{change, model_command};
use super::downgrades::VersionHistory;
use super::member_log::{LogRecord, MemberLog};
use super::members::Configs;
use crate::check::matching::goes_through_log;
use crate::history::{Digest, Leadership, LogEntry, Moment};
use crate::marks::Mark;
use crate::oracle::auth::EntryUser;
use crate::oracle::model::ModelCommand;
use crate::plan::PlantedFault;
use crate::record::{Class, What};

/// When each entry of a term was first seen, from index `first` on, without gaps.
#[derive(Debug)]
struct FirstSeen {
    first: u64,
    moments: Vec<Moment>,
}

/// Status of a member after its last turn.
#[derive(Clone, Copy, Debug, Default)]
pub struct MemberStatus {
    /// Whether it considers itself the leader.
    pub leads: bool,
    pub has_leader: bool,
    pub term: u64,
    pub committed: u64,
    pub applied: u64,
    /// Its applied index before its last turn, and whether it was leader then.
    pub applied_before: u64,
    pub led: bool,
    /// Its applied index when no part of its log was waiting for the disk for the last time. Everything written since
    /// was proposed after that.
    pub applied_when_written: u64,
    /// Snapshots installed since the process started.
    pub snapshots: u64,
}

/// Observations of all members over the whole run.
#[derive(Debug, Default)]
pub struct InvariantChecker {
    pub logs: Vec<MemberLog>,
    pub statuses: Vec<MemberStatus>,
    /// The process run that has a member's epoch.
    epochs: BTreeMap<(usize, u64), usize>,
    /// Automatic compactions, by process run and counter.
    pub(super) compactions: BTreeSet<(usize, u64)>,
    /// Hashes that members computed when they compacted, by revision and previous compact revision.
    pub(super) compaction_hashes: BTreeMap<(i64, i64), u32>,
    /// The last compaction whose hashes were not equal.
    pub(super) differing_compaction: Option<i64>,
    pub(super) versions: VersionHistory,
    first_seen: BTreeMap<u64, FirstSeen>,
    pub(super) leaders: BTreeMap<u64, usize>,
    /// The candidate that a member voted for, by term and member.
    pub votes: BTreeMap<(u64, usize), u64>,
    candidates: BTreeMap<u64, usize>,
    pub(super) digests: BTreeMap<u64, Digest>,
    pub configs: Configs,
    /// For learners whose promotion was requested: the log index that every voter had on disk at the first request.
    pub promotions: BTreeMap<usize, u64>,
    /// Newest state version of any member.
    pub state_version: u32,
    /// Logs of disks that were lost.
    pub wiped_logs: BTreeMap<usize, MemberLog>,
}

impl InvariantChecker {
    pub fn new(members: usize) -> InvariantChecker {
        InvariantChecker {
            logs: (0..members).map(|_| MemberLog::default()).collect(),
            statuses: vec![MemberStatus::default(); members],
            configs: Configs::new(members),
            ..InvariantChecker::default()
        }
    }

    /// Whether a member has the entry on disk, or had it when the disk was lost.
    pub fn keeps(&self, m: usize, index: u64, term: u64) -> bool {
        let wiped_log = || self.wiped_logs.get(&m).is_some_and(|wiped_log| wiped_log.keeps(index, term));
        self.logs[m].keeps(index, term) || wiped_log()
    }

    /// Adds a member.
    pub fn add_machine(&mut self) {
        self.logs.push(MemberLog::default());
        self.statuses.push(MemberStatus::default());
    }

    /// Forgets when the entries of terms after `term` were first seen, except for terms that another member led. A sole
    /// voter may lose a term and its entries in a crash and use the number again, as no other member had taken part.
    pub fn forget_terms_above(&mut self, m: usize, term: u64) {
        let leaders = &self.leaders;
        self.first_seen
            .retain(|known, _| *known <= term || leaders.get(known).is_some_and(|leader| *leader != m));
    }

    /// Records a process start with the state at index `applied`.
    pub fn begin_run(&mut self, m: usize, applied: u64) {
        self.statuses[m] = MemberStatus {
            applied,
            applied_before: applied,
            applied_when_written: applied,
            ..MemberStatus::default()
        };
    }

    pub fn end_run(&mut self, m: usize) {
        self.statuses[m] = MemberStatus::default();
    }

    /// The member that considers itself leader, in the latest term if there are several.
    pub fn leader(&self) -> Option<usize> {
        let leading = (0..self.statuses.len()).filter(|m| self.statuses[*m].leads);
        leading.max_by_key(|m| self.statuses[*m].term)
    }

    /// The leader before the current one.
    pub fn old_leader(&self) -> Option<usize> {
        let mut leaders = self.leaders.values().rev();
        let newest = leaders.next()?;
        leaders.find(|m| *m != newest).copied()
    }

    /// The leader of a term, if one was seen.
    pub fn leader_of(&self, term: u64) -> Option<usize> {
        self.leaders.get(&term).copied()
    }

    /// Whether a member considers itself leader while another one leads in a later term.
    pub fn is_deposed(&self, m: usize) -> bool {
        self.statuses[m].leads && self.leader() != Some(m)
    }

    fn first_seen_at(&mut self, index: u64, term: u64, at: Moment) -> Moment {
        let first_seen =
            self.first_seen.entry(term).or_insert(FirstSeen { first: index, moments: Vec::new() });
        let position = index.saturating_sub(first_seen.first) as usize;
        while first_seen.moments.len() <= position {
            first_seen.moments.push(at);
        }
        first_seen.moments[position]
    }
}

impl World {
    /// Records what a turn appends, before any other check depends on it.
    pub(super) fn record_appends(&mut self, m: usize, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Append { frames, through } = effect {
                self.record_append(m, frames, through.0);
            }
        }
    }

    fn record_append(&mut self, m: usize, frames: &Bytes, through: u64) {
        let at = self.moment();
        let before = self.checker.logs[m].last();
        let frames = self.garbled(PlantedFault::GarbledAppend, frames.clone());
        let summary = match self.checker.logs[m].take(&frames, through, &self.history.log) {
            Ok(summary) => summary,
            Err(why) => return self.fail("append", format!("m{m}: {why}")),
        };
        let run = self.machines[m].run_number().expect("it is running");
        let epoch = self.machines[m].process.as_ref().expect("it is running").node.epoch();
        self.checker.epochs.insert((m, epoch), run);
        if let Some(index) = summary.overwrote {
            self.marks.hit(Mark::TailOverwritten);
            self.log(Some(m), Class::Node, || format!("m{m} overwrites its log from entry {index} on"));
            self.observe_overwrite(m);
        }
        let log = &self.checker.logs[m];
        let from = if summary.overwrote.is_some() || summary.took_snapshot { log.base().0 } else { before };
        let new_entries: Vec<(u64, u64)> =
            (from + 1..=log.last()).filter_map(|index| Some((index, log.at(index)?.term))).collect();
        for (index, term) in new_entries {
            self.checker.first_seen_at(index, term, at);
            if summary.overwrote.map_or(index > before, |overwrote| index >= overwrote) {
                self.check_raised(m, index);
            }
        }
    }

    /// Leaders only append (Raft thesis, Leader Append-Only): a member that was leader before and after this turn must
    /// not overwrite entries.
    fn observe_overwrite(&mut self, m: usize) {
        let gauges = self.machines[m].process.as_ref().expect("it is running").node.gauges();
        let before = self.checker.statuses[m];
        if before.leads && gauges.is_leader && gauges.term == before.term {
            let what = format!("m{m} leads in term {} and overwrites entries of its own", gauges.term);
            self.fail("raft", what);
        }
    }

    fn on_snapshot_installed(&mut self, m: usize) {
        self.marks.hit(Mark::SnapshotInstalled);
        let state = self.machines[m].process.as_ref().map(|process| process.node.state());
        let has_auth = state.is_some_and(|state| state.auth.is_enabled());
        self.marks.hit_if(Mark::SnapshotUnderAuth, has_auth);
        self.marks.hit_if(
            Mark::JoinedBySnapshot,
            self.machines[m].joins && self.checker.statuses[m].applied_before == 0,
        );
        self.checker.statuses[m].snapshots += 1;
        self.mark_interrupted_work(m);
        if self.slots.iter().any(|slot| slot.is_open_on(m)) {
            self.marks.hit(Mark::SnapshotUnderWatches);
        }
    }

    /// Records the status of a member after a turn, and checks what it has committed and applied.
    pub(super) fn observe(&mut self, m: usize) {
        let process = self.machines[m].process.as_ref().expect("it is running");
        let gauges = process.node.gauges();
        let is_written = gauges.last_index <= self.checker.logs[m].last();
        let status = MemberStatus {
            leads: gauges.is_leader,
            has_leader: gauges.has_leader,
            term: gauges.term,
            committed: gauges.committed,
            applied: gauges.applied,
            applied_before: self.checker.statuses[m].applied,
            led: self.checker.statuses[m].leads,
            applied_when_written: match is_written {
                true => gauges.applied,
                false => self.checker.statuses[m].applied_when_written,
            },
            snapshots: self.checker.statuses[m].snapshots,
        };
        let before = std::mem::replace(&mut self.checker.statuses[m], status);
        if status.term < before.term || status.committed < before.committed || status.applied < before.applied
        {
            return self.fail("raft", format!("m{m} went back from {before:?} to {status:?}"));
        }
        let (version, known) = (process.node.state().version, self.plan.member(m).state_version);
        if version > known {
            return self.fail(
                "version",
                format!("m{m} supports state versions up to {known}, but has version {version}"),
            );
        }
        if status.applied > status.committed {
            return self.fail("raft", format!("m{m} has applied beyond its commit index: {status:?}"));
        }
        if before.leads && status.leads && status.term == before.term && status.committed > before.committed {
            self.observe_commit(m, &status);
        }
        let leaders = self.checker.statuses.iter().map(|status| u32::from(status.leads)).sum::<u32>();
        self.marks.hit_if(Mark::TwoLeaders, status.leads && !before.leads && leaders > 1);
        for index in before.applied + 1..=status.applied {
            self.observe_applied(m, index);
            if self.failed.is_some() {
                return;
            }
        }
        if status.leads {
            for entry in &mut self.history.log[before.applied as usize..status.applied as usize] {
                entry.led_ns.get_or_insert(self.now_ns);
            }
        }
        // This follows the checks of applied entries, which determine the memberships.
        if status.leads && before.leads && status.term == before.term && status.committed > before.committed {
            self.check_quorum(m, before, status);
        }
        let is_change = |entry: &LogEntry| matches!(entry.command, ModelCommand::Member(_));
        if self.history.log[before.applied as usize..status.applied as usize].iter().any(is_change) {
            self.check_configuration(m);
        }
        if before.applied + 1 < status.applied && self.checker.logs[m].base().0 > before.applied {
            // A snapshot replaced the entries, so only the state can be compared.
            self.take_digest(m);
        }
    }

    /// A leader commits only entries of its own term by counting replicas; earlier entries are committed with them. An
    /// entry that it has not passed to its disk yet belongs to its own term.
    fn observe_commit(&mut self, m: usize, status: &MemberStatus) {
        let term = self.checker.logs[m].term_of(status.committed).unwrap_or(status.term);
        if term != status.term {
            let what = format!(
                "m{m} leads in term {} and commits entry {} of term {term}",
                status.term, status.committed
            );
            self.fail("raft", what);
        }
    }

    /// State Machine Safety: at each index, all members apply the same entry, and a majority has it on disk.
    pub(super) fn observe_applied(&mut self, m: usize, index: u64) {
        let committed = self.history.log.len() as u64;
        let log = &self.checker.logs[m];
        let Some(record) = log.at(index) else {
            if index <= log.base().0 && index <= committed {
                return;
            }
            return self.fail("raft", format!("m{m} applied entry {index}, which is not in its log"));
        };
        if let Some(known) = self.history.log.get(index as usize - 1) {
            if !record.is(known) {
                let what = format!(
                    "m{m} applied entry {index} of term {}, another member one of term {}",
                    record.term, known.term
                );
                self.fail("state_machine", what);
            }
            return;
        }
        if index != committed + 1 {
            return self.fail(
                "raft",
                format!("m{m} applied entry {index}, but the last committed one is {committed}"),
            );
        }
        let (record, term) = (record.clone(), record.term);
        // The first entries add the initial members, and every member has them from the start.
        let is_bootstrap = index <= self.plan.members.len() as u64 && record.kind == EntryKind::Conf;
        if !is_bootstrap && !self.is_kept_by_quorum(index, term) {
            let what = format!("m{m} applied entry {index} of term {term}, which no quorum has on disk");
            return self.fail("durability", what);
        }
        self.commit_entry(m, index, record);
    }

    fn commit_entry(&mut self, m: usize, index: u64, record: LogRecord) {
        let at = self.moment();
        let seen = self.checker.first_seen_at(index, record.term, at);
        let run = self.machines[m].run_number().expect("it is running");
        match self.parse_entry(&record, run, seen) {
            Ok(entry) => {
                let node = &self.machines[m].process.as_ref().expect("it is running").node;
                let is_old = entry.by.auth_revision < node.state().auth.revision();
                let committed_in = node.gauges().term;
                let is_login = matches!(entry.command, ModelCommand::Login { .. });
                self.marks.hit_if(Mark::LoginRetried, is_login && is_old);
                if let Some(id) = entry.id {
                    self.check_proposal(entry.term, id);
                }
                self.history.log.push(LogEntry { committed_in, ..entry });
                self.on_entry_committed(index);
                self.record(|| What::Committed { member: m, index });
            }
            Err(why) => self.fail("append", format!("entry {index}: {why}")),
        }
    }

    fn parse_entry(&self, record: &LogRecord, applier: usize, seen: Moment) -> Result<LogEntry, String> {
        let payload = match record.kind {
            EntryKind::Conf => Payload::Conf(record.data.clone()),
            EntryKind::Normal if record.data.is_empty() => Payload::Empty,
            EntryKind::Normal => Payload::Command(record.data.clone()),
        };
        let (id, by, command) = match &payload {
            Payload::Empty => (None, EntryUser::default(), ModelCommand::Nothing),
            Payload::Conf(bytes) => {
                let command = ConfCommand::decode(bytes.clone()).map_err(|error| error.0.to_owned())?;
                let id = (!command.is_bootstrap()).then_some(command.header.id);
                let CommandHeader { user, auth_revision, .. } = command.header;
                (id, EntryUser { user, auth_revision }, ModelCommand::Member(change(command.change)))
            }
            Payload::Command(bytes) => {
                let command = Command::decode(bytes.clone()).map_err(|error| error.0.to_owned())?;
                let CommandHeader { id, user, auth_revision } = command.header;
                (Some(id), EntryUser { user, auth_revision }, model_command(command.action))
            }
        };
        let run = match id {
            None => applier,
            Some(id) => {
                let proposer =
                    self.number_of(id.member).ok_or_else(|| format!("{id:?} belongs to no member"))?;
                let run = self.checker.epochs.get(&(proposer, id.epoch));
                *run.ok_or_else(|| format!("{id:?} belongs to no process run"))?
            }
        };
        let command = match (command, id) {
            (ModelCommand::Request(Request::Compact(compact)), Some(id))
                if self.checker.compactions.contains(&(run, id.counter)) =>
            {
                ModelCommand::AutoCompaction { revision: compact.revision }
            }
            (command, _) => command,
        };
        Ok(LogEntry { term: record.term, id, command, by, payload, run, seen, committed_in: 0, led_ns: None })
    }

    /// Checks a message that a member sends, after planted faults were applied to it.
    pub(super) fn observe_send(&mut self, m: usize, message: &PeerMessage) {
        if !self.checker.logs[m].is_booted() {
            return self
                .fail("durability", format!("m{m} sends {message:?} before its boot record is durable"));
        }
        self.check_change_written(m, message);
        let PeerMessage::Raft(raft_message) = message else { return };
        let kind = raft_message.get_msg_type();
        if raft_message.from != self.ids[m].0 {
            return self.fail(
                "raft",
                format!("m{m} sends a message with the sender {:x}: {raft_message:?}", raft_message.from),
            );
        }
        let is_pre = matches!(kind, MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse);
        let (hard, term) = (self.checker.logs[m].durable_hard(), self.checker.logs[m].term_on_disk());
        if !is_pre && raft_message.term > term {
            let what = format!(
                "m{m} sends in term {}, but {hard:?} is on its disk: {raft_message:?}",
                raft_message.term
            );
            return self.fail("durability", what);
        }
        match kind {
            MessageType::MsgAppend => {
                self.observe_leader(m, raft_message.term);
                self.observe_entries(raft_message);
            }
            MessageType::MsgHeartbeat | MessageType::MsgSnapshot | MessageType::MsgTimeoutNow => {
                self.observe_leader(m, raft_message.term);
            }
            MessageType::MsgRequestVote => {
                let previous = self.checker.candidates.insert(raft_message.term, m);
                self.marks.hit_if(Mark::SplitVote, previous.is_some_and(|previous| previous != m));
                self.observe_vote(m, raft_message.term, raft_message.from);
            }
            MessageType::MsgRequestVoteResponse if !raft_message.reject => {
                self.observe_vote(m, raft_message.term, raft_message.to)
            }
            MessageType::MsgAppendResponse if !raft_message.reject => self.observe_ack(m, raft_message),
            _ => {}
        }
    }

    /// Records when the entries of a leader were first seen. Its messages may leave before its own append.
    fn observe_entries(&mut self, message: &Message) {
        let at = self.moment();
        let new_entries = message.get_entries().iter().filter(|entry| entry.term == message.term);
        for entry in new_entries {
            self.checker.first_seen_at(entry.index, entry.term, at);
        }
    }

    /// Election Safety: there is at most one leader in a term.
    pub(super) fn observe_leader(&mut self, m: usize, term: u64) {
        let known = *self.checker.leaders.entry(term).or_insert(m);
        if known != m {
            self.fail("election", format!("m{known} and m{m} lead in term {term}"));
        }
    }

    /// A member has one vote in a term, even after a crash. The vote is on disk before it is sent.
    pub(super) fn observe_vote(&mut self, m: usize, term: u64, to: u64) {
        let known = *self.checker.votes.entry((term, m)).or_insert(to);
        if known != to {
            return self.fail("election", format!("m{m} votes for {known:x} and {to:x} in term {term}"));
        }
        let hard = self.checker.logs[m].durable_hard();
        let is_kept = hard.term.0 > term || (hard.term.0 == term && hard.vote == MemberId(to));
        if !is_kept {
            let what = format!("m{m} votes for {to:x} in term {term}, but {hard:?} is on its disk");
            self.fail("durability", what);
        }
    }

    /// An acknowledged entry is on disk. Only responses of the newest term are checked: the entries that a delayed
    /// older one acknowledges may have been overwritten since.
    fn observe_ack(&mut self, m: usize, message: &Message) {
        let log = &self.checker.logs[m];
        if message.term == log.newest_term() && !log.is_durable(message.index) {
            let what = format!(
                "m{m} acknowledges entry {} in term {}, which is not on its disk",
                message.index, message.term
            );
            self.fail("durability", what);
        }
    }

    pub(super) fn observe_note(&mut self, m: usize, note: &Note) {
        self.record_note(m, note);
        match note {
            Note::BecameLeader { term } => {
                self.log(Some(m), Class::Node, || format!("m{m} leads in term {term}"));
                self.observe_leader(m, *term);
                self.observe_completeness(m, *term);
                self.check_votes(m, *term);
                let (at, member) = (self.moment(), self.ids[m]);
                let run = self.machines[m].run_number().expect("it is running");
                self.history.leaderships.push(Leadership { at, term: *term, member, run });
                self.counts.leaders += 1;
                let waits = |op: &crate::history::Op| op.response.is_none() && goes_through_log(&op.request);
                let mut pending = self.clients.iter().filter_map(|client| client.waits_for());
                if pending.any(|op| waits(&self.history.ops[op as usize])) {
                    self.marks.hit(Mark::LeaderChangeUnderWrite);
                }
            }
            Note::LeaseExpired { id } => {
                let is_grant = |entry: &&LogEntry| matches!(&entry.command, ModelCommand::Request(Request::LeaseGrant(grant)) if grant.id.0 == *id);
                let state = self.machines[m].process.as_ref().map(|process| process.node.state());
                let has_auth = state.is_some_and(|state| state.auth.is_enabled());
                self.marks.hit_if(Mark::LeaseExpiredUnderAuth, has_auth);
                let granted = self.history.log.iter().rev().find(is_grant);
                if granted.is_some_and(|entry| self.checker.leaders.get(&entry.term) != Some(&m)) {
                    self.marks.hit(Mark::LeaseExpiredOnSecondLeader);
                }
            }
            Note::AutoCompaction { revision, counter } => self.on_auto_compaction(m, *revision, *counter),
            Note::SnapshotInstalled { .. } => self.on_snapshot_installed(m),
            Note::PeerRefused { from, what } => {
                // Notes of a forged and of a misdirected message from the same sender are equal.
                if self.forged.has_unrefused() || !self.is_misdirected(m, *from) {
                    self.on_refused(m, format!("from {from:x}: {what}"));
                }
            }
            Note::SnapshotReceiving { index, .. } => {
                self.machines[m].directory.receiving = Some(*index);
                self.machines[m].directory.has_received = true;
            }
            Note::CheckpointWritten { index } => {
                self.counts.checkpoints += 1;
                let receiving = self.machines[m].directory.receiving.take_if(|received| received == index);
                let (probability, why) = (
                    self.plan.crashes.after_received,
                    "after a received snapshot, to which its log does not refer yet",
                );
                if receiving.is_some() && self.crash_after(m, CrashTrigger::Received, probability, why) {
                    self.marks.hit(Mark::CrashAfterReceived);
                }
            }
            note => self.observe_member_note(m, note),
        }
    }

    /// Leader Completeness: every later leader has all committed entries in its log. Checking the last one is enough,
    /// since logs with an equal entry are equal before it.
    pub(super) fn observe_completeness(&mut self, m: usize, term: u64) {
        let Some(last) = self.history.log.last().filter(|last| last.term < term) else { return };
        let (index, expected_term) = (self.history.log.len() as u64, last.term);
        let log = &self.checker.logs[m];
        if index > log.base().0 && log.term_of(index) != Some(expected_term) {
            let what = format!(
                "m{m} leads in term {term} without the committed entry {index} of term {expected_term}; its own entry has term {:?}",
                log.term_of(index)
            );
            self.fail("election", what);
        }
    }

    /// Log Matching: if two logs have an entry with the same index and term, they are equal up to it.
    pub(super) fn check_log_matching(&mut self) {
        for a in 0..self.machines.len() {
            for b in 0..a {
                if let Some(what) = self.checker.logs[a].mismatch(&self.checker.logs[b]) {
                    return self.fail("log_matching", format!("m{a} and m{b}: {what}"));
                }
            }
        }
    }

    /// Hashes the whole state of a member, to be compared with other members, other runs of the process, and a replay.
    pub(super) fn take_digest(&mut self, m: usize) {
        let Some(process) = self.machines[m].process.as_ref().filter(|p| !p.node.is_applying()) else {
            return;
        };
        let LogIndex(applied) = process.node.state().applied;
        let (hash, run) = (process.node.state().hash(), process.run);
        let digest = Digest { run, at: self.moment(), applied, hash };
        self.history.digests.push(digest);
        self.check_configuration(m);
        let known = *self.checker.digests.entry(applied).or_insert(digest);
        if known.hash != hash {
            let what = format!(
                "the state after entry {applied} has the hash {hash:016x} on m{m} in run {run}, and {:016x} in run {}",
                known.hash, known.run
            );
            self.fail("state_hash", what);
        }
    }
}
