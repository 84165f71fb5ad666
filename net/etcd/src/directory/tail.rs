//! Finds Raft's state in etcd's log, and the entries that its database lacks.

use std::collections::BTreeMap;
use std::path::Path;

use holdfast_core::base::{ClusterId, LogIndex, MemberId, Term};
use holdfast_core::internal::backup::Backup;
use holdfast_core::storage::wal::{Entry, HardState, Identity};

use super::log::{self, EtcdLogRecord};
use super::messages::{self, ConfState};
use super::{Rules, Unusable, entry};

/// What the log says besides its entries.
pub struct LogSummary {
    pub identity: Identity,
    hard: HardState,
    /// The last snapshot that is committed.
    pub snapshot: Mark,
    /// The last entry that writes a key of the v2 API; 0 if there is none.
    pub last_v2_write: LogIndex,
    /// The entries that try to change the membership, each with its member.
    pub changes: BTreeMap<LogIndex, u64>,
}

/// A snapshot that the member has taken or received.
#[derive(Default)]
pub struct Mark {
    pub index: LogIndex,
    pub term: Term,
    pub conf: Option<ConfState>,
}

impl LogSummary {
    pub fn read(wal: &Path) -> Result<LogSummary, Unusable> {
        let mut identity = None;
        let mut hard = HardState::default();
        let mut marks = Vec::new();
        let mut last_v2_write = LogIndex(0);
        let mut changes = BTreeMap::new();
        log::for_each(wal, &mut |record| {
            match record {
                EtcdLogRecord::Metadata(ids) => {
                    let member_id = MemberId(ids.member_id);
                    identity = Some(Identity { cluster_id: ClusterId(ids.cluster_id), member_id });
                }
                EtcdLogRecord::HardState(it) => {
                    hard = HardState {
                        term: Term(it.term),
                        vote: MemberId(it.vote),
                        commit: LogIndex(it.commit),
                    };
                }
                EtcdLogRecord::Snapshot(it) => {
                    marks.push(Mark { index: LogIndex(it.index), term: Term(it.term), conf: it.conf })
                }
                EtcdLogRecord::Entry(it) => {
                    let index = LogIndex(it.index);
                    if entry::writes_v2_key(&it) {
                        last_v2_write = index;
                    }
                    match entry::changed_member(&it) {
                        Some(member) => changes.insert(index, member),
                        None => changes.remove(&index),
                    };
                }
            }
            Ok(())
        })?;
        let identity = identity.ok_or_else(|| Unusable::NoLog(wal.to_owned()))?;
        let committed = marks.into_iter().filter(|mark| mark.index <= hard.commit);
        let snapshot = committed.max_by_key(|mark| mark.index).unwrap_or_default();
        Ok(LogSummary { identity, hard, snapshot, last_v2_write, changes })
    }
}

/// The log after the database.
pub struct EtcdTail {
    /// The term of the last entry that the database contains.
    pub term: Term,
    pub hard: HardState,
    pub entries: Vec<Entry>,
}

impl EtcdTail {
    pub fn read(
        wal: &Path,
        summary: &LogSummary,
        database: &Backup,
        rules: Rules,
    ) -> Result<EtcdTail, Unusable> {
        let applied = database.index;
        let (logged_term, mut entries) = entries_after(wal, applied)?;
        let mut hard = summary.hard;
        // A follower applies entries while it writes them, so its database can be ahead of its log.
        let term = logged_term.filter(|_| applied <= hard.commit).unwrap_or(database.term);
        if logged_term != Some(term) {
            entries.clear();
        }
        let last = LogIndex(applied.0 + entries.len() as u64);
        if hard.commit > last {
            return Err(Unusable::MissingEntry(LogIndex(last.0 + 1)));
        }
        hard.commit = hard.commit.max(applied);
        let mut last_term = term;
        for entry in &entries {
            if Term(entry.term) < last_term {
                return Err(Unusable::FallingTerm(LogIndex(entry.index)));
            }
            last_term = Term(entry.term);
        }
        // etcd writes entries before the term that arrives with them, so a crash can lose that term.
        if last_term > hard.term {
            (hard.term, hard.vote) = (last_term, MemberId(0));
        }
        let translate = |it| entry::translate_or_name(it, rules);
        Ok(EtcdTail { term, hard, entries: entries.into_iter().map(translate).collect::<Result<_, _>>()? })
    }
}

/// The term that the log has at an index, and its entries after that.
fn entries_after(
    wal: &Path,
    LogIndex(base): LogIndex,
) -> Result<(Option<Term>, Vec<messages::Entry>), Unusable> {
    let mut term = None;
    let mut entries = Vec::new();
    log::for_each(wal, &mut |record| {
        match record {
            EtcdLogRecord::Entry(entry) if entry.index <= base => {
                term = (entry.index == base).then_some(Term(entry.term));
                entries.clear();
            }
            EtcdLogRecord::Entry(entry) => {
                let next = base + 1 + entries.len() as u64;
                if entry.index > next {
                    return Err(Unusable::MissingEntry(LogIndex(next)));
                }
                entries.truncate((entry.index - base - 1) as usize);
                entries.push(entry);
            }
            // A snapshot from a leader replaces a log that differs from it.
            EtcdLogRecord::Snapshot(mark) if mark.index == base && term != Some(Term(mark.term)) => {
                let has_other_entry = term.replace(Term(mark.term)).is_some();
                entries.retain(|_| !has_other_entry);
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok((term, entries))
}
