//! The entries with which `--force-new-cluster` continues a log.

use super::{BootError, Config};
use crate::base::{LogIndex, MemberId};
use crate::command::{Action, Command, CommandHeader};
use crate::conf::{ConfChangeKind, ConfCommand};
use crate::lineage::{Claim, ClaimCause, Leadership, LeadershipId, Numbering};
use crate::options::Options;
use crate::raft::{LogStart, RaftBoot};
use crate::seen::HistoryId;
use crate::state::{FIRST_STATE_VERSION, Fnv, LINEAGE_SINCE, State};
use crate::trust::Origin;
use crate::wal;

/// Turns the data of one member into a cluster of one: treats the whole log as committed, and appends committed changes
/// that remove all other members. Their ids stay banned, and a new history begins.
///
/// etcd drops entries that its disk does not record as committed. Here, the commit index of the last entries is only
/// written with the next frame, so dropping them could lose acknowledged writes. In return, writes that were never
/// acknowledged may take effect.
/// Source: etcd 3.7.4 server/etcdserver/bootstrap.go (NewConfigChangeEntries).
pub(super) fn force_new_cluster(
    config: &Config,
    options: &Options,
    state: &State,
    boot: &mut RaftBoot,
    origin: &mut Origin,
) -> Result<(), BootError> {
    let id = config.id();
    origin.read_log(state, &boot.entries);
    let members = &origin.members;
    if members.is_removed(id) {
        return Err(BootError::Removed { member_id: id });
    }
    let me = members.get(id).ok_or(BootError::NoMembership { member_id: id })?;
    let promotion = me.is_learner.then_some(ConfChangeKind::Promote(id));
    let others = members.iter().map(|member| member.id).filter(|other| *other != id);
    let changes = promotion.into_iter().chain(others.map(ConfChangeKind::Remove));
    let encode =
        |change| (wal::EntryKind::Conf, ConfCommand { header: CommandHeader::default(), change }.encode());
    let mut changes: Vec<_> = changes.map(encode).collect();
    if !changes.is_empty() {
        changes.insert(0, (wal::EntryKind::Normal, begin_history(id, origin.history(state), boot).encode()));
        origin.former_members = members.iter().cloned().collect();
    }
    if config.state_version_max >= LINEAGE_SINCE {
        changes.insert(0, (wal::EntryKind::Normal, claim(id, options, state, boot).to_entry()));
    }

    let kept = boot.entries.len();
    let last = boot.entries.last().map_or(boot.truncated.0, |entry| entry.index);
    let term = boot.hard.term;
    for (index, (kind, data)) in (last.0 + 1..).zip(changes) {
        let index = LogIndex(index);
        boot.entries.push(wal::Entry { index, term, kind, data });
    }
    boot.hard.commit = boot.entries.last().map_or(last, |entry| entry.index);
    boot.start = match boot.start {
        // A log that ends before its checkpoint is replaced by the first frame anyway.
        LogStart::Continues => LogStart::Extended { kept },
        start => start,
    };
    Ok(())
}

/// The forced entries depend only on the log before them, and so does their id.
fn claim(leader: MemberId, options: &Options, state: &State, boot: &RaftBoot) -> Claim {
    let (index, term) = boot.entries.last().map_or(boot.truncated, |entry| (entry.index, entry.term));
    let logged = boot.entries.iter().rev().find_map(|it| Leadership::begun_by(it.index, it.term, &it.data));
    let earlier = logged.as_ref().or(state.lineage.last()).map_or(LeadershipId::PAST, |it| it.claim.id);

    let numbering = if options.keeps_revisions { Numbering::Continues } else { Numbering::Skips };
    let id = LeadershipId::derive(&[earlier.0, index.0, term.0, leader.0, numbering as u64]);
    Claim { id, cause: ClaimCause::ForcedStart(numbering), leader, unix_ms: 0 }
}

/// A command whose only effect is to record the history after `earlier`. In one history, the index and the term of an
/// entry determine the whole state (Raft thesis §3.5).
fn begin_history(id: MemberId, earlier: HistoryId, boot: &RaftBoot) -> Command {
    let (index, term) = boot.entries.last().map_or(boot.truncated, |entry| (entry.index, entry.term));
    let mut hash = Fnv::new();
    hash.fold(&format!("{index} {term} {id} {}", earlier.0));

    let header = CommandHeader { id: earlier.next(hash.0), ..CommandHeader::default() };
    Command { header, action: Action::StateVersionSet { version: FIRST_STATE_VERSION } }
}
