//! Checks the guarantees of Raft.
//!
//! Each check costs O(1) for a message or entry. The first member that applies an index determines the committed entry
//! there, which is added to `History::log`; all other members are compared with it.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::internal::command::{Command, CommandHeader};
use holdfast_core::internal::conf::ConfCommand;
use holdfast_core::internal::lineage::{Claim, ClaimCause, Numbering};
use holdfast_core::internal::raft::Payload;
use holdfast_core::internal::seen::HistoryId;
use holdfast_core::peer::PeerMessage;
use holdfast_core::request::Request;
use holdfast_core::storage::wal::EntryKind;
use raft::eraftpb::{Message, MessageType};

use super::commands::{change, model_command};
use super::member_log::LogRecord;
use super::{Checks, MemberStatus};
use crate::history::{LogEntry, Moment};
use crate::marks::Mark;
use crate::oracle::auth::EntryUser;
use crate::oracle::model::ModelCommand;
use crate::oracle::wire::entry_bytes;
use crate::record::{Class, What};
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// When each entry of a term was first seen, from index `first` on, without gaps.
#[derive(Debug)]
pub struct FirstSeen {
    first: u64,
    moments: Vec<Moment>,
}

/// Leaders, candidates and votes, by term.
#[derive(Debug, Default)]
pub struct Elections {
    pub leaders: BTreeMap<u64, usize>,
    candidates: BTreeMap<u64, usize>,
    /// The candidate that a member voted for, by term and member.
    pub votes: BTreeMap<(u64, usize), u64>,
}

impl Checks {
    /// Whether a member has the entry on disk, or had it when the disk was lost.
    pub fn keeps(&self, m: usize, index: u64, term: u64) -> bool {
        let wiped_log = || self.wiped_logs.get(&m).is_some_and(|wiped_log| wiped_log.keeps(index, term));
        self.logs[m].keeps(index, term) || wiped_log()
    }

    /// Forgets when the entries of terms after `term` were first seen, except for terms that another member led. A sole
    /// voter may lose a term and its entries in a crash and use the number again, as no other member had taken part.
    pub fn forget_terms_above(&mut self, m: usize, term: u64) {
        let leaders = &self.elections.leaders;
        self.first_seen
            .retain(|known, _| *known <= term || leaders.get(known).is_some_and(|leader| *leader != m));
    }

    /// Forgets all terms after `term`. After a disaster, no member knows of them, so their numbers are used again.
    pub fn forget_elections_after(&mut self, term: u64) {
        self.first_seen.retain(|known, _| *known <= term);
        self.elections.leaders.retain(|known, _| *known <= term);
        self.elections.candidates.retain(|known, _| *known <= term);
        self.elections.votes.retain(|(known, _), _| *known <= term);
    }

    /// The member that considers itself leader, in the latest term if there are several.
    pub fn leader(&self) -> Option<usize> {
        let leading = (0..self.statuses.len()).filter(|m| self.statuses[*m].leads);
        leading.max_by_key(|m| self.statuses[*m].term)
    }

    /// The leader before the current one.
    pub fn old_leader(&self) -> Option<usize> {
        let mut leaders = self.elections.leaders.values().rev();
        let newest = leaders.next()?;
        leaders.find(|m| *m != newest).copied()
    }

    /// The leader of a term, if one was seen.
    pub fn leader_of(&self, term: u64) -> Option<usize> {
        self.elections.leaders.get(&term).copied()
    }

    /// Whether a member considers itself leader while another one leads in a later term.
    pub fn is_deposed(&self, m: usize) -> bool {
        self.statuses[m].leads && self.leader() != Some(m)
    }

    pub fn first_seen_at(&mut self, index: u64, term: u64, at: Moment) -> Moment {
        let first_seen =
            self.first_seen.entry(term).or_insert(FirstSeen { first: index, moments: Vec::new() });
        let position = index.saturating_sub(first_seen.first) as usize;
        while first_seen.moments.len() <= position {
            first_seen.moments.push(at);
        }
        first_seen.moments[position]
    }

    pub fn record_append(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        frames: &Bytes,
        through: u64,
    ) {
        let at = env.moment();
        let before = self.logs[m].last();
        let summary = match self.logs[m].take(frames, through, &env.history.log) {
            Ok(summary) => summary,
            Err(why) => return env.fail("append", why.rule, format!("{m}: {why}", m = env.plan.names.of(m))),
        };
        let run = machines[m].run_number().expect("it is running");
        let epoch = machines[m].process.as_ref().expect("it is running").node.epoch();
        self.epochs.insert((m, epoch), run);
        if let Some(index) = summary.overwrote {
            env.marks.hit(Mark::TailOverwritten);
            env.log(Some(m), Class::Node, |names| {
                format!("{m} overwrites its log from entry {index} on", m = names.of(m))
            });
            self.observe_overwrite(env, machines, m);
        }
        let log = &self.logs[m];
        let from = if summary.overwrote.is_some() || summary.took_snapshot { log.base().0 } else { before };
        let new_entries: Vec<(u64, u64)> =
            (from + 1..=log.last()).filter_map(|index| Some((index, log.at(index)?.term))).collect();
        for (index, term) in new_entries {
            self.first_seen_at(index, term, at);
            if summary.overwrote.map_or(index > before, |overwrote| index >= overwrote) {
                self.check_raised(env, machines, m, index);
            }
        }
    }

    /// Leaders only append (Raft thesis, Leader Append-Only): a member that was leader before and after this turn must
    /// not overwrite entries.
    fn observe_overwrite(&self, env: &mut Environment, machines: &Machines, m: usize) {
        let gauges = machines[m].process.as_ref().expect("it is running").node.gauges();
        let before = self.statuses[m];
        if before.leads && gauges.is_leader && gauges.term == before.term {
            let what = format!(
                "{m} leads in term {} and overwrites entries of its own",
                gauges.term,
                m = env.plan.names.of(m)
            );
            env.fail("raft", "leader-only-appends", what);
        }
    }

    /// Records the status of a member after a turn, and checks what it has committed and applied.
    pub fn observe(&mut self, env: &mut Environment, machines: &Machines, m: usize) {
        let process = machines[m].process.as_ref().expect("it is running");
        let gauges = process.node.gauges();
        let is_written = gauges.last_index <= self.logs[m].last();
        let status = MemberStatus {
            leads: gauges.is_leader,
            has_leader: gauges.has_leader,
            term: gauges.term,
            committed: gauges.committed,
            applied: gauges.applied,
            applied_before: self.statuses[m].applied,
            led: self.statuses[m].leads,
            applied_when_written: if is_written {
                gauges.applied
            } else {
                self.statuses[m].applied_when_written
            },
            snapshots: self.statuses[m].snapshots,
        };
        let before = std::mem::replace(&mut self.statuses[m], status);
        if status.term < before.term || status.committed < before.committed || status.applied < before.applied
        {
            let what = format!("{m} went back from {before:?} to {status:?}", m = env.plan.names.of(m));
            return env.fail("raft", "indexes-never-fall", what);
        }
        let version = process.node.state().version;
        let known = env.plan.member(m).state_version;
        if version > known {
            let what = format!(
                "{m} supports state versions up to {known}, but has version {version}",
                m = env.plan.names.of(m)
            );
            return env.fail("version", "state-version-supported", what);
        }
        if status.applied > status.committed {
            let what =
                format!("{m} has applied beyond its commit index: {status:?}", m = env.plan.names.of(m));
            return env.fail("raft", "applied-within-commit", what);
        }
        if before.leads && status.leads && status.term == before.term && status.committed > before.committed {
            self.observe_commit(env, m, &status);
        }
        let leaders = self.statuses.iter().map(|status| u32::from(status.leads)).sum::<u32>();
        env.marks.hit_if(Mark::TwoLeaders, status.leads && !before.leads && leaders > 1);
        for index in before.applied + 1..=status.applied {
            self.observe_applied(env, machines, m, index);
            if env.failed.is_some() {
                return;
            }
        }
        self.end_forced_start(m);
        if status.leads {
            for entry in &mut env.history.log[before.applied as usize..status.applied as usize] {
                entry.led_ns.get_or_insert(env.clock.now_ns);
            }
        }
        // This follows the checks of applied entries, which determine the memberships.
        if status.leads && before.leads && status.term == before.term && status.committed > before.committed {
            self.check_quorum(env, m, before, status);
        }
        let is_change = |entry: &LogEntry| matches!(entry.command, ModelCommand::Member(_));
        if env.history.log[before.applied as usize..status.applied as usize].iter().any(is_change) {
            self.check_configuration(env, machines, m);
        }
        if before.applied + 1 < status.applied && self.logs[m].base().0 > before.applied {
            // A snapshot replaced the entries, so only the state can be compared.
            self.take_digest(env, machines, m);
        }
    }

    /// A leader commits only entries of its own term by counting replicas; earlier entries are committed with them. An
    /// entry that it has not passed to its disk yet belongs to its own term.
    fn observe_commit(&self, env: &mut Environment, m: usize, status: &MemberStatus) {
        let term = self.logs[m].term_of(status.committed).unwrap_or(status.term);
        if term != status.term {
            let what = format!(
                "{m} leads in term {} and commits entry {} of term {term}",
                status.term,
                status.committed,
                m = env.plan.names.of(m)
            );
            env.fail("raft", "commits-own-term", what);
        }
    }

    /// State Machine Safety: at each index, all members apply the same entry, and a majority has it on disk.
    pub fn observe_applied(&mut self, env: &mut Environment, machines: &Machines, m: usize, index: u64) {
        let committed = env.history.log.len() as u64;
        let log = &self.logs[m];
        let Some(record) = log.at(index) else {
            if index <= log.base().0 && index <= committed {
                return;
            }
            let what = format!(
                "{m} applied entry {index}, but its log has the entries {} to {}",
                log.base().0 + 1,
                log.last(),
                m = env.plan.names.of(m)
            );
            return env.fail("raft", "applied-from-log", what);
        };
        if let Some(known) = env.history.log.get(index as usize - 1) {
            if !record.is(known) {
                let what = format!(
                    "{m} applied entry {index} of term {}, another member one of term {}",
                    record.term,
                    known.term,
                    m = env.plan.names.of(m)
                );
                env.fail("state_machine", "same-entry-applied", what);
            }
            return;
        }
        if index != committed + 1 {
            let what = format!(
                "{m} applied entry {index}, but the last committed one is {committed}",
                m = env.plan.names.of(m)
            );
            return env.fail("raft", "applied-in-order", what);
        }
        let term = record.term;
        let record = record.clone();
        // The first entries add the initial members, and every member has them from the start.
        let is_bootstrap = index <= env.plan.members.len() as u64 && record.kind == EntryKind::Conf;
        if !is_bootstrap && !self.is_kept_by_quorum(index, term) && !self.is_committed_by_force(index) {
            let what = format!(
                "{m} applied entry {index} of term {term}, which only the members {:?} have on disk; voters are {:?}",
                self.keepers(index, term),
                self.configs.voters(),
                m = env.plan.names.of(m)
            );
            return env.fail("durability", "applied-on-quorum", what);
        }
        self.commit_entry(env, machines, m, index, record);
    }

    fn commit_entry(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        index: u64,
        record: LogRecord,
    ) {
        let at = env.moment();
        let seen = self.first_seen_at(index, record.term, at);
        let run = machines[m].run_number().expect("it is running");
        match self.parse_entry(machines, &record, run, seen) {
            Ok(mut entry) => {
                self.takeover.observe(env, index, &mut entry);
                let node = &machines[m].process.as_ref().expect("it is running").node;
                let is_old = entry.by.auth_revision < node.state().auth.revision();
                let committed_in = node.gauges().term;
                let is_login = matches!(entry.command, ModelCommand::Login { .. });
                env.marks.hit_if(Mark::LoginRetried, is_login && is_old);
                if let Some(id) = entry.id {
                    self.check_proposal(env, machines, entry.term, id);
                }
                env.history.log.push(LogEntry { committed_in, ..entry });
                self.on_entry_committed(env, machines, index);
                env.record(|| What::Committed { member: m, index });
            }
            Err(why) => env.fail("append", "committed-entry-decodes", format!("entry {index}: {why}")),
        }
    }

    fn parse_entry(
        &self,
        machines: &Machines,
        record: &LogRecord,
        applier: usize,
        seen: Moment,
    ) -> Result<LogEntry, String> {
        let payload = match record.kind {
            EntryKind::Conf => Payload::Conf(record.data.clone()),
            EntryKind::Normal if record.data.is_empty() => Payload::Empty,
            EntryKind::Normal if Claim::is_in(&record.data) => Payload::Claim(record.data.clone()),
            EntryKind::Normal => Payload::Command(record.data.clone()),
        };
        let (id, by, command) = match &payload {
            Payload::Empty => (None, EntryUser::default(), ModelCommand::Nothing),
            Payload::Claim(bytes) => {
                let claim = Claim::from_entry(bytes.clone()).map_err(|error| error.0.to_owned())?;
                let command = match claim.cause {
                    ClaimCause::Election => ModelCommand::Election { unix_ms: claim.unix_ms },
                    ClaimCause::ForcedStart(Numbering::Continues) => ModelCommand::Nothing,
                    ClaimCause::Restore(_) | ClaimCause::ForcedStart(_) => ModelCommand::ForcedStart,
                };
                (None, EntryUser::default(), command)
            }
            Payload::Conf(bytes) => {
                let command = ConfCommand::decode(bytes.clone()).map_err(|error| error.0.to_owned())?;
                let id = (!command.is_bootstrap()).then_some(command.header.id);
                let CommandHeader { user, auth_revision, .. } = command.header;
                (id, EntryUser { user, auth_revision }, ModelCommand::Member(change(command.change)))
            }
            Payload::Command(bytes) => {
                let (command, _) =
                    Command::decode_entry(bytes.clone()).map_err(|error| error.0.to_owned())?;
                let counted_bytes = command.etcd_bytes();
                let CommandHeader { id, user, auth_revision } = command.header;
                let command = model_command(command.action);
                if let ModelCommand::Request(request) = &command
                    && let Some(bytes) = entry_bytes(request, &user, auth_revision)
                    && bytes != counted_bytes
                {
                    return Err(format!("it counts as {counted_bytes} bytes, but has {bytes} in etcd"));
                }
                let id = Some(id).filter(|id| id.member != HistoryId::FOUNDER);
                (id, EntryUser { user, auth_revision }, command)
            }
        };
        let run = match id {
            None => applier,
            Some(id) => {
                let proposer =
                    machines.number_of(id.member).ok_or_else(|| format!("{id:?} belongs to no member"))?;
                let run = self.epochs.get(&(proposer, id.epoch));
                *run.ok_or_else(|| format!("{id:?} belongs to no process run"))?
            }
        };
        let command = match (command, id) {
            (ModelCommand::Request(Request::Compact(compact)), Some(id))
                if self.compactions.automatic.contains(&(run, id.counter)) =>
            {
                ModelCommand::AutoCompaction { revision: compact.revision }
            }
            (command, _) => command,
        };
        Ok(LogEntry { term: record.term, id, command, by, payload, run, seen, committed_in: 0, led_ns: None })
    }

    /// Checks a message that a member sends, after planted faults were applied to it.
    pub fn observe_send(
        &mut self,
        env: &mut Environment,
        machines: &Machines,
        m: usize,
        message: &PeerMessage,
    ) {
        if !self.logs[m].is_booted() {
            let what =
                format!("{m} sends {message:?} before its boot record is durable", m = env.plan.names.of(m));
            return env.fail("durability", "boot-record-before-send", what);
        }
        self.check_change_written(env, m, message);
        let PeerMessage::Raft(raft_message) = message else { return };
        let kind = raft_message.get_msg_type();
        if raft_message.from != machines[m].id.0 {
            let what = format!(
                "{m} sends a message with the sender {:x}: {raft_message:?}",
                raft_message.from,
                m = env.plan.names.of(m)
            );
            return env.fail("raft", "own-sender", what);
        }
        let is_pre = matches!(kind, MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse);
        let hard = self.logs[m].hard;
        let term = self.logs[m].term_on_disk();
        if !is_pre && raft_message.term > term {
            let what = format!(
                "{m} sends in term {}, but {hard:?} is on its disk: {raft_message:?}",
                raft_message.term,
                m = env.plan.names.of(m)
            );
            return env.fail("durability", "term-on-disk", what);
        }
        match kind {
            MessageType::MsgAppend => {
                self.observe_leader(env, m, raft_message.term);
                self.observe_entries(env, raft_message);
            }
            MessageType::MsgHeartbeat | MessageType::MsgSnapshot | MessageType::MsgTimeoutNow => {
                self.observe_leader(env, m, raft_message.term);
            }
            MessageType::MsgRequestVote => {
                let previous = self.elections.candidates.insert(raft_message.term, m);
                env.marks.hit_if(Mark::SplitVote, previous.is_some_and(|previous| previous != m));
                self.observe_vote(env, m, raft_message.term, raft_message.from);
            }
            MessageType::MsgRequestVoteResponse if !raft_message.reject => {
                self.observe_vote(env, m, raft_message.term, raft_message.to)
            }
            MessageType::MsgAppendResponse if !raft_message.reject => self.observe_ack(env, m, raft_message),
            _ => {}
        }
    }

    /// Records when the entries of a leader were first seen. Its messages may leave before its own append.
    fn observe_entries(&mut self, env: &mut Environment, message: &Message) {
        let at = env.moment();
        let new_entries = message.get_entries().iter().filter(|entry| entry.term == message.term);
        for entry in new_entries {
            self.first_seen_at(entry.index, entry.term, at);
        }
    }

    /// Election Safety: there is at most one leader in a term.
    pub fn observe_leader(&mut self, env: &mut Environment, m: usize, term: u64) {
        let known = *self.elections.leaders.entry(term).or_insert(m);
        if known != m {
            env.fail(
                "election",
                "one-leader-per-term",
                format!(
                    "{known} and {m} lead in term {term}",
                    known = env.plan.names.of(known),
                    m = env.plan.names.of(m)
                ),
            );
        }
    }

    /// A member has one vote in a term, even after a crash. The vote is on disk before it is sent.
    pub fn observe_vote(&mut self, env: &mut Environment, m: usize, term: u64, to: u64) {
        let known = *self.elections.votes.entry((term, m)).or_insert(to);
        if known != to {
            let what = format!("{m} votes for {known:x} and {to:x} in term {term}", m = env.plan.names.of(m));
            return env.fail("election", "one-vote-per-term", what);
        }
        let hard = self.logs[m].hard;
        let is_kept = hard.term.0 > term || (hard.term.0 == term && hard.vote == MemberId(to));
        if !is_kept {
            let what = format!(
                "{m} votes for {to:x} in term {term}, but {hard:?} is on its disk",
                m = env.plan.names.of(m)
            );
            env.fail("durability", "vote-on-disk", what);
        }
    }

    /// An acknowledged entry is on disk. Only responses of the newest term are checked: the entries that a delayed
    /// older one acknowledges may have been overwritten since.
    fn observe_ack(&self, env: &mut Environment, m: usize, message: &Message) {
        let log = &self.logs[m];
        if message.term == log.newest_term() && !log.is_durable(message.index) {
            let what = format!(
                "{m} acknowledges entry {} in term {}, but its disk has only {} entries",
                message.index,
                message.term,
                log.last_durable(),
                m = env.plan.names.of(m)
            );
            env.fail("durability", "acknowledged-on-disk", what);
        }
    }

    /// Leader Completeness: every later leader has all committed entries in its log. Checking the last one is enough,
    /// since logs with an equal entry are equal before it.
    pub fn observe_completeness(&self, env: &mut Environment, m: usize, term: u64) {
        let Some(last) = env.history.log.last().filter(|last| last.term < term) else { return };
        let index = env.history.log.len() as u64;
        let expected_term = last.term;
        let log = &self.logs[m];
        if index > log.base().0 && log.term_of(index) != Some(expected_term) {
            let what = format!(
                "{m} leads in term {term} without the committed entry {index} of term {expected_term}; \
                 its own entry has term {:?}",
                log.term_of(index),
                m = env.plan.names.of(m)
            );
            env.fail("election", "leader-completeness", what);
        }
    }

    /// Log Matching: if two logs have an entry with the same index and term, they are equal up to it.
    pub fn check_log_matching(&self, env: &mut Environment, machines: &Machines) {
        for a in 0..machines.len() {
            for b in 0..a {
                if let Some(what) = self.logs[a].mismatch(&self.logs[b]) {
                    return env.fail(
                        "log_matching",
                        "equal-prefixes",
                        format!("{a} and {b}: {what}", a = env.plan.names.of(a), b = env.plan.names.of(b)),
                    );
                }
            }
        }
    }
}
