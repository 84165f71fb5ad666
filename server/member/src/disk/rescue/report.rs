//! What a rescue has found damaged, and what is lost or uncertain.

use std::fmt;
use std::path::{Path, PathBuf};

use holdfast_core::base::{LogIndex, Lsn};
use holdfast_core::storage::checkpoint::Fault;

/// The extent of rescued data.
#[derive(Clone, Debug)]
pub struct RescueReport {
    /// Checkpoints first, then the log in its order. Not empty if anything is lost.
    pub damage: Vec<RescueDamage>,
    /// The revision of the rescued keys.
    pub revision: i64,
    /// The last entry in the rescued state.
    pub index: LogIndex,
    /// The last entry that the member is known to have had.
    pub last_index: LogIndex,
    /// False if damage may hide entries after `last_index`.
    pub is_end_known: bool,
    /// Set if the data is the first part of a checkpoint with this revision. Only the keys are then older than `index`.
    pub checkpoint_revision: Option<i64>,
    /// The first rescued entry that is not known to be committed, and the revision before it.
    pub uncertain_from: Option<(LogIndex, i64)>,
    pub has_other_voters: bool,
}

/// A file that is damaged or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RescueDamage {
    pub path: PathBuf,
    pub cause: FileFault,
}

/// What is wrong with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileFault {
    #[error("{0}")]
    Checkpoint(Fault),
    #[error("the disk cannot read the block at offset {offset}")]
    BadSector { offset: u64 },
    #[error("there is no log here; mount its disk, or name its directory with --source-wal-dir")]
    NoLog,
    #[error("this segment is missing{}", if *count > 1 { format!(", and the {} after \
        it", count - 1) } else { String::new() })]
    Missing { count: u64 },
    #[error("this segment is probably missing, because there is no file for the next writes")]
    ProbablyMissing,
    #[error(
        "the log ends at frame {last}, but the member has written frame {reached}: its end is missing, or it is an \
         older copy"
    )]
    EndMissing { last: Lsn, reached: Lsn },
    #[error(
        "this segment was written by a copy of the member, or by an earlier cluster with the same ids, so the log is \
         ignored; name the right one with --source-wal-dir"
    )]
    OtherHistory,
    #[error("the header at offset 0 is damaged")]
    Header,
    #[error("this segment does not continue the one before it, and is ignored")]
    OtherLog,
    #[error("the file ends at offset {len} instead of {expected}")]
    Shortened { len: u64, expected: u64 },
    #[error("the record at offset {offset} is damaged")]
    Frame { offset: u64 },
    #[error("the last write, at offset {offset}, was interrupted or is damaged")]
    LastWrite { offset: u64 },
    #[error(
        "the record at offset {offset} needs the entries after {after}, whose checkpoint or segment is missing"
    )]
    Hole { offset: u64, after: LogIndex },
}

impl RescueDamage {
    pub(super) fn new(path: &Path, cause: FileFault) -> RescueDamage {
        RescueDamage { path: path.to_path_buf(), cause }
    }
}

impl fmt::Display for RescueDamage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.cause)
    }
}

impl RescueReport {
    /// Whether the member may have had changes that the rescued data lacks.
    pub fn may_have_loss(&self) -> bool {
        self.last_index > self.index || !self.is_end_known || self.checkpoint_revision.is_some()
    }

    /// The report for an operator. It is empty for the undamaged directory of a single member.
    pub fn lines(&self) -> Vec<String> {
        let RescueReport { revision, index, .. } = self;
        let mut lines: Vec<String> = self.damage.iter().map(ToString::to_string).collect();
        if self.may_have_loss() {
            lines.extend(self.loss());
        } else if !self.damage.is_empty() {
            lines.push(format!("No entry is lost. The data ends at revision {revision} (entry {index})."));
        }
        if let Some((first, certain_revision)) = self.uncertain_from {
            lines.push(format!(
                "The data is certain up to revision {certain_revision}. It includes {}, whose commit this member has \
                 not recorded: the cluster may have acknowledged or discarded these changes.",
                span("entry", "entries", first, *index)
            ));
        }
        if self.has_other_voters {
            lines.push(
                "Other members of the cluster may have later writes. Compare the revisions of their directories, and \
                 restore all new members from the same one."
                    .to_owned(),
            );
        }
        lines
    }

    fn loss(&self) -> Vec<String> {
        let RescueReport { revision, index, last_index, .. } = *self;
        let mut lines = vec![format!("The last revision that is kept is {revision}.")];
        if let Some(last) = self.checkpoint_revision {
            let revisions = span("revision", "revisions", revision + 1, last);
            lines.push(format!("Lost: {revisions} of the checkpoint. Its leases, users and roles are kept."));
        }
        if last_index > index {
            let entries = span("entry", "entries", LogIndex(index.0 + 1), last_index);
            lines.push(format!(
                "Lost: {entries} of the log, with any changes of keys, leases, users and roles."
            ));
        }
        if !self.is_end_known {
            lines.push(format!("Lost: the entries after {}, if there were any.", last_index.max(index)));
        }
        lines.push(
            "Clients may have seen later revisions, so restore with --bump-revision=1000000000 --mark-compacted."
                .to_owned(),
        );
        lines
    }
}

/// Names the things from `first` to `last`.
fn span<T: fmt::Display + PartialEq>(one: &str, many: &str, first: T, last: T) -> String {
    if first == last { format!("{one} {first}") } else { format!("{many} {first} to {last}") }
}
