//! Recovery: decides which files of a member directory are read, in which order, and builds the state and log from
//! them.
//!
//! The program around the core lists the directory and reads the files. All decisions are made here, so that the
//! simulator tests the same code on damaged disks. Nothing on the disk is changed.

mod catch_up;
mod loss;
mod reader;
mod source;
mod strays;
#[cfg(test)]
mod tests;

pub use loss::{EarlierRuns, Loss, check_not_older};
pub use source::{Listed, ReadWith, Source};
pub use strays::is_own_file;

use std::fmt;

use bytes::Bytes;

use crate::base::{LogIndex, Term};
use crate::boundary::Limits;
use crate::checkpoint::{self, Checkpoints, Fault};
use crate::disk::round_up;
use crate::state::{STATE_IS_NEWER, State};
use crate::wal::{self, Damage, DroppedFrame, Identity, Layout, LayoutConfig, LogResume, Replayed};
use catch_up::CatchUp;
use reader::FileReader;

/// The result of recovery.
pub struct Recovered {
    /// `None`: the directory is empty.
    pub found: Option<Found>,
    /// The checkpoint files, for planning the next ones.
    pub checkpoints: Checkpoints,
}

/// The recovered state and log of a member.
pub struct Found {
    /// The member to which the directory belongs.
    pub identity: Identity,
    /// The state, with the index and term of the newest valid checkpoint. `Recovered::read_and_apply` may have applied
    /// later entries to the state; if it started without a checkpoint, index and term are 0.
    pub checkpoint: Option<(State, LogIndex, Term)>,
    /// The entries and the hard state in the log.
    pub log: Replayed,
    /// Damaged checkpoints. An older one, or the whole log, replaces them.
    pub skipped: Vec<(String, Fault)>,
}

/// Why a directory is refused.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum RecoverError<E> {
    /// A file could not be read.
    Read { path: String, error: E },
    /// This program never creates a file with this name, but the file seems to continue the log.
    UnknownFile { path: String },
    /// The log is damaged.
    Log(Damage),
    /// All checkpoints are damaged, and the log does not start with the first entry.
    Checkpoint { path: String, fault: Fault },
    /// The checkpoint has a state version that only later releases support.
    NewerState { path: String },
    /// There are checkpoints but no log.
    NoLog { path: String },
    /// The checkpoint belongs to another member.
    Identity { path: String, expected: Identity, found: Identity },
}

impl<E: fmt::Display> fmt::Display for RecoverError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RecoverError::Read { path, error } => write!(f, "cannot read {path}: {error}"),
            RecoverError::UnknownFile { path } => {
                write!(f, "{path} seems to be a renamed segment with the end of the log")
            }
            RecoverError::Log(damage) => damage.fmt(f),
            RecoverError::Checkpoint { path, fault } => {
                write!(f, "{path}: {fault}; no other checkpoint is valid, and the log starts after it")
            }
            RecoverError::NewerState { path } => write!(f, "{path}: {STATE_IS_NEWER}"),
            RecoverError::NoLog { path } => write!(f, "{path} exists, but there is no log"),
            RecoverError::Identity { path, expected, found } => write!(
                f,
                "{path} belongs to member {:x} of cluster {:x}, the log to member {:x} of cluster {:x}",
                found.member_id, found.cluster_id, expected.member_id, expected.cluster_id
            ),
        }
    }
}

impl<E: fmt::Debug + fmt::Display> std::error::Error for RecoverError<E> {}

impl Recovered {
    /// Recovers from the files in `listing`. `version_max`: the newest supported state version. `read(path, offset,
    /// len)` returns exactly these bytes.
    pub fn read<E>(
        listing: &[Listed],
        version_max: u32,
        read: impl FnMut(&str, u64, u64) -> Result<Bytes, E>,
    ) -> Result<Recovered, RecoverError<E>> {
        Recovered::read_from(listing, version_max, &mut ReadWith(read))
    }

    /// Like `read`, with a source that can read ahead.
    pub fn read_from<S: Source>(
        listing: &[Listed],
        version_max: u32,
        source: &mut S,
    ) -> Result<Recovered, RecoverError<S::Error>> {
        let limits = Limits { log_tail_bytes_max: u64::MAX, ..Limits::default() };
        Recovered::read_and_apply(listing, version_max, &limits, source)
    }

    /// Like `read_from`, but if the log is longer than `log_tail_bytes_max`, applies its committed entries while it
    /// reads them, and returns only that much of it. So the memory of a start does not grow with the log.
    pub fn read_and_apply<S: Source>(
        listing: &[Listed],
        version_max: u32,
        limits: &Limits,
        source: &mut S,
    ) -> Result<Recovered, RecoverError<S::Error>> {
        let chunk_bytes = round_up(limits.checkpoint_piece_bytes_max.max(1) as u64);
        let reader = &mut FileReader { source, chunk_bytes };
        let files = Files::sort(listing);
        let indexes = files.checkpoints.iter().map(|(index, _)| *index).collect();
        let mut checkpoints = Checkpoints::new(indexes, files.temporaries.clone());
        if files.segments.is_empty() {
            files.check_strays(None, reader.source)?;
            return match files.checkpoints.into_iter().next() {
                Some((_, file)) => Err(RecoverError::NoLog { path: file.path }),
                None => Ok(Recovered { found: None, checkpoints }),
            };
        }
        let mut newest = None;
        let mut state = State::new();
        let mut skipped = Vec::new();
        for (index, file) in files.checkpoints.iter().rev() {
            match reader.checkpoint(file, version_max)? {
                Ok((header, restored)) => {
                    (newest, state) = (Some((file.path.clone(), header)), restored);
                    break;
                }
                Err(fault) => {
                    checkpoints.on_skipped(*index);
                    skipped.push((file.path.clone(), fault));
                }
            }
        }
        let (index, term) = (state.applied, state.applied_term);
        let mut catch_up = CatchUp::new(state, version_max, limits.log_tail_bytes_max);
        let log = reader.log(&files, &mut catch_up)?;
        files.check_strays(Some(&log), reader.source)?;
        let identity = log.identity;
        let state = catch_up.into_state();
        if let Some((path, header)) = &newest
            && header.identity != identity
        {
            let path = path.clone();
            let found = header.identity;
            return Err(RecoverError::Identity { path, expected: identity, found });
        }
        let is_log_complete = match log.entries.first() {
            Some(entry) => entry.index.0 - 1 <= state.applied.0,
            None => state.applied > LogIndex(0),
        };
        if let Some((path, fault)) = skipped.last()
            && newest.is_none()
            && !is_log_complete
        {
            return Err(RecoverError::Checkpoint { path: path.clone(), fault: *fault });
        }
        let checkpoint = (newest.is_some() || state.applied > index).then_some((state, index, term));
        let found = Found { identity, checkpoint, log, skipped };
        Ok(Recovered { found: Some(found), checkpoints })
    }
}

impl Found {
    /// Whether the log and the state are still empty, because the first run of the member ended before its first
    /// entries were written.
    pub fn is_bare(&self) -> bool {
        let Replayed { entries, base, hard, .. } = &self.log;
        self.checkpoint.is_none()
            && entries.is_empty()
            && base.is_none()
            && *hard == wal::HardState::default()
    }

    /// The index of the newest valid checkpoint; 0 if there is none.
    pub fn checkpoint_index(&self) -> LogIndex {
        self.checkpoint.as_ref().map_or(LogIndex(0), |(_, index, _)| *index)
    }

    /// An incomplete write at the end of the log, which the previous run left.
    pub fn dropped(&self) -> Option<&DroppedFrame> {
        self.log.dropped.as_ref()
    }
}

/// The layout that plans further operations on the log.
pub fn layout(identity: Identity, config: LayoutConfig, found: Option<&Found>) -> Layout {
    let resume = found.map_or_else(LogResume::default, |found| found.log.resume.clone());
    Layout::new(identity, config, resume)
}

/// The files in a directory, by kind.
#[derive(Default)]
struct Files {
    /// By number.
    segments: Vec<(u64, Listed)>,
    spares: Vec<(u64, u64)>,
    log_temporaries: Vec<String>,
    /// The files of others in the directory of the log.
    log_strays: Vec<Listed>,
    /// By index.
    checkpoints: Vec<(LogIndex, Listed)>,
    temporaries: Vec<String>,
}

impl Files {
    fn sort(listing: &[Listed]) -> Files {
        let mut files = Files::default();
        for file in listing {
            match file.path.split_once('/') {
                Some((wal::segment::DIR, name)) => match wal::file_kind(name) {
                    _ if !is_own_file(&file.path) => files.log_strays.push(file.clone()),
                    wal::FileKind::Segment { seq } => files.segments.push((seq, file.clone())),
                    wal::FileKind::Spare { number } => files.spares.push((number, file.len)),
                    _ => files.log_temporaries.push(file.path.clone()),
                },
                Some((checkpoint::files::DIR, name)) if is_own_file(&file.path) => {
                    match checkpoint::files::file_kind(name) {
                        checkpoint::files::CheckpointFileKind::Checkpoint { index } => {
                            files.checkpoints.push((index, file.clone()));
                        }
                        _ => files.temporaries.push(file.path.clone()),
                    }
                }
                _ => {}
            }
        }
        files.segments.sort();
        files.spares.sort_unstable();
        files.checkpoints.sort();
        files
    }

    /// Refuses a stray file without which the log would end too early.
    fn check_strays<S: Source>(
        &self,
        log: Option<&Replayed>,
        source: &mut S,
    ) -> Result<(), RecoverError<S::Error>> {
        match self.log_strays.iter().find(|stray| strays::continues_log(stray, log, source)) {
            Some(stray) => Err(RecoverError::UnknownFile { path: stray.path.clone() }),
            None => Ok(()),
        }
    }
}
