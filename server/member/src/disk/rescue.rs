//! Rescue: reads the data of a stopped member from its directory, which may be damaged or read-only.
//!
//! The result is the newest whole checkpoint with the entries that provably follow it. Unlike a start, a rescue
//! continues after damage, because a checkpoint may contain the entries that were there. It never skips an entry, so
//! the keys are always those of one revision.
//!
//! Cost: reads the whole log and the newest whole checkpoint. Memory for the state, and for the snapshot made from it.

mod checkpoint;
mod files;
mod history;
mod log;
mod report;

use std::io::{self, Cursor};
use std::ops::ControlFlow;
use std::path::PathBuf;

use checkpoint::{Checkpoints, Part};
pub use files::StoppedMember;
use history::History;
use holdfast_api::go::system::error_text;
use holdfast_core::base::{KeyRange, LeaseId, LogIndex};
use holdfast_core::internal::backup::{Backup, whole_history};
use holdfast_core::internal::lease::LeaseRecord;
use holdfast_core::internal::mvcc::RecordRef;
use holdfast_core::internal::state::State;
use holdfast_core::storage::wal::Identity;
pub use report::{FileFault, RescueDamage, RescueReport};
use thiserror::Error;

/// The TTL of a lease that a key still has, but whose record is lost.
const LOST_LEASE_TTL_S: i64 = 60;

/// The data of a member.
pub struct Rescued {
    /// It may contain changes of keys after `RescueReport::revision`, which do not count.
    state: State,
    pub report: RescueReport,
}

/// Why nothing was read.
#[derive(Debug, Error)]
pub enum RescueError {
    #[error(
        "{} is in use by a running member; use `etcdctl snapshot save`, or stop it if a majority runs without it",
        .0.display()
    )]
    Locked(PathBuf),
    #[error("cannot read {}: {}", path.display(), error_text(error))]
    Read { path: PathBuf, error: io::Error },
    #[error("{}: {why}; use the holdfastutl of the release that wrote it", path.display())]
    Unsupported { path: PathBuf, why: String },
    #[error(
        "{} belongs to member {:x} of cluster {:x}, but the files before it to member {:x} of cluster {:x}; move the \
         files of the other member away, or name the right log with --source-wal-dir",
        path.display(), found.member_id, found.cluster_id, expected.member_id, expected.cluster_id
    )]
    OtherMember { path: PathBuf, expected: Identity, found: Identity },
    #[error(
        "{} contains no whole state; {}use another member or a backup",
        member.display(), damage.iter().map(|damage| format!("{damage}; ")).collect::<String>()
    )]
    Nothing { member: PathBuf, damage: Vec<RescueDamage> },
}

impl StoppedMember {
    /// Reads all that is provably whole. Nothing on the disk is changed.
    pub fn rescue(&self) -> Result<Rescued, RescueError> {
        let files = self.open()?;
        let mut damage = Vec::new();
        let Checkpoints { whole, part, identity } = Checkpoints::read(&files.checkpoints, &mut damage)?;
        let newest = files.checkpoints.last().map_or(LogIndex(0), |(index, _)| *index);
        let mut history = History::new(whole.unwrap_or_default(), identity);
        let is_end_known = log::read(self, &files, &mut history, &mut damage)?;
        let (state, mut report) = history.finish(newest, damage)?;
        report.is_end_known = is_end_known;
        match part {
            Some(part) if part.revision > report.revision => Ok(Rescued::of_part(part, report)),
            _ if state.applied == LogIndex(0) => {
                Err(RescueError::Nothing { member: self.directory.clone(), damage: report.damage })
            }
            _ => Ok(Rescued { state, report }),
        }
    }
}

impl Rescued {
    /// Uses the first part of a damaged checkpoint. `report`: that of the rescue without it.
    fn of_part(Part { mut state, revision }: Part, report: RescueReport) -> Rescued {
        // Leases are as new as the checkpoint. A key whose lease was revoked in the lost part must still expire.
        let State { kv, leases, .. } = &mut state;
        let mut restore_lease = |record: RecordRef| {
            if record.lease != LeaseId(0) && !leases.exists(record.lease) {
                let id = record.lease;
                let ttl_s = LOST_LEASE_TTL_S;
                leases.restore(LeaseRecord { id, ttl_s, remaining_s: 0, granted: LogIndex(0) });
            }
            ControlFlow::Continue(())
        };
        kv.scan(&KeyRange::all(), revision, None, &mut u32::MAX.clone(), &mut restore_lease);
        let report = RescueReport {
            revision,
            index: state.applied,
            checkpoint_revision: Some(state.kv.revision()),
            uncertain_from: None,
            has_other_voters: report.has_other_voters || state.members.voters().count() > 1,
            ..report
        };
        Rescued { state, report }
    }

    /// Returns the state, whose keys count only up to `RescueReport::revision`.
    pub fn into_state(self) -> State {
        self.state
    }

    /// Returns the snapshot that the member would have saved, without a hash.
    pub fn into_snapshot(self) -> Vec<u8> {
        let backup = Backup { revision: self.report.revision, ..Backup::of(&self.state) };
        let history = whole_history(&self.state.kv, &backup);
        let version = self.state.versions.cluster;
        let written = holdfast_net::backup::write(&backup, version, history, Cursor::new(Vec::new()));
        written.expect("writing to memory cannot fail").0.into_inner()
    }
}
