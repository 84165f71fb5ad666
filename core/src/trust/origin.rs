//! What the data with which a node is opened shows about its past, before that log is applied.

use std::collections::BTreeMap;

use super::Trust;
use crate::apply::members_after;
use crate::base::{LogIndex, Lsn, MemberId};
use crate::command::{Action, Command};
use crate::lineage::{Claim, LastChange};
use crate::members::{Member, Members};
use crate::recover::{Found, Loss};
use crate::seen::HistoryId;
use crate::stamp::Envelope;
use crate::state::State;
use crate::wal::layout::Runs;
use crate::wal::seal::Tail;
use crate::wal::{Entry, EntryKind};

/// The past of a member. It does not change during a run.
#[derive(Default)]
pub(crate) struct Origin {
    pub earlier_runs: Runs,
    pub tail: Tail,
    /// The end of the log, and the members there.
    pub last_index: LogIndex,
    pub members: Members,
    /// If this run forces a new cluster: the members of the old one.
    pub former_members: Vec<Member>,
    /// The last entry with a request. If the log has none after the state, that of the state.
    pub last_request: LogIndex,
    /// The last time in the log, or 0, and the last write among the entries after the state.
    pub logged_ms: i64,
    pub last_write: LastChange,
    /// Whether nothing has been written since a restore.
    pub is_restored: bool,
    /// The newest run of each member that has begun in the log.
    logged_runs: BTreeMap<MemberId, u64>,
}

impl Origin {
    /// Takes what recovery knows of the files, if there are any. `read_log` adds the rest.
    pub fn of(found: Option<&Found>) -> Origin {
        match found {
            None => Origin { earlier_runs: Runs { since: Lsn(1), epochs: Vec::new() }, ..Origin::default() },
            Some(found) => Origin {
                earlier_runs: found.log.resume.runs.clone(),
                tail: found.log.tail(),
                ..Origin::default()
            },
        }
    }

    /// Reads the entries that follow `state`, whether or not they are committed.
    pub fn read_log(&mut self, state: &State, entries: &[Entry]) {
        self.last_index = entries.last().map_or(state.applied, |entry| entry.index);
        let last_request = entries.iter().rfind(|entry| !entry.data.is_empty() && !Claim::is_in(&entry.data));
        self.last_request = last_request.map_or(state.applied, |entry| entry.index);
        self.logged_ms = state.kv.stamps.clock.now_ms().unwrap_or(0);
        for Entry { index, data, kind, .. } in entries {
            let time = Envelope::split(data).ok().and_then(|(envelope, _)| envelope.time);
            self.logged_ms = time.map_or(self.logged_ms, |time| time.unix_ms);
            if *kind == EntryKind::Normal && !Claim::is_in(data) && Command::is_write(data) {
                self.last_write = LastChange { index: *index, unix_ms: self.logged_ms };
            }
        }
        self.members = members_after(state, entries);
        self.is_restored = state.seen.epoch(HistoryId::FOUNDER) > 0
            && entries.is_empty()
            && state.members.iter().all(|member| state.seen.epoch(member.id) == 0);

        let commands = entries.iter().filter(|entry| entry.kind == EntryKind::Normal);
        for Command { header, action } in commands.filter_map(|entry| Command::decode_beginning(&entry.data))
        {
            let newest = self.logged_runs.entry(header.id.member).or_default();
            *newest = header.id.epoch.max(*newest);
            if let Action::Publish { member, name, client_urls } = action {
                self.members.publish(member, name, client_urls);
            }
        }
    }

    /// The newest run of `member` with a proposal in that log or in `state`, or 0.
    pub fn published_run(&self, state: &State, member: MemberId) -> u64 {
        state.seen.epoch(member).max(self.logged_runs.get(&member).copied().unwrap_or(0))
    }

    pub fn history(&self, state: &State) -> HistoryId {
        HistoryId(self.published_run(state, HistoryId::FOUNDER))
    }
}

impl Trust {
    /// Refuses a directory that belongs to another member than the one with this name and these client URLs.
    pub fn check_owner(&self) -> Result<(), Loss> {
        let members = &self.origin.members;
        let settings = &self.settings;
        let is_meant =
            |member: &Member| member.name == settings.name && member.client_urls == settings.client_urls;
        let is_another =
            members.get(settings.id).is_some_and(|own| own.is_started() && own.name != settings.name);

        if is_another && members.iter().any(is_meant) {
            return Err(Loss::OtherOwner { owner: settings.id, name: settings.name.clone() });
        }
        Ok(())
    }
}
