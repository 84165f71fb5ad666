//! Detects that an intact log is not the one that the member has left: it is missing, older, or of another history.

use std::fmt;

use super::{Found, Source};
use crate::base::{LogIndex, Lsn, MemberId};
use crate::checkpoint::files::checkpoint_file;
use crate::wal::frame::{HEADER_LEN, boot_record_of};
use crate::wal::segment::segment_file;
use crate::wal::{Identity, RawFrame, Replayed, Watermark};

/// What the files outside of the log show about the earlier runs of a member.
#[derive(Clone, Copy, Debug, Default)]
pub struct EarlierRuns<'a> {
    /// The contents of the watermark file, if it exists. If they are damaged, they only show that there was a log.
    pub watermark: Option<&'a [u8]>,
    /// The epoch of the last run that has served clients, if it is known. Releases without a watermark record it too.
    pub served_epoch: Option<u64>,
}

impl<'a> EarlierRuns<'a> {
    /// Takes the values of the two fields.
    pub fn new(watermark: Option<&'a [u8]>, served_epoch: Option<u64>) -> EarlierRuns<'a> {
        EarlierRuns { watermark, served_epoch }
    }

    /// The watermark, unless it is damaged or outdated. A release without watermarks may have run since it was written,
    /// even on an earlier copy of the directory.
    pub fn valid_watermark(&self) -> Option<Watermark> {
        let is_current =
            |mark: &Watermark| self.served_epoch.is_none_or(|epoch| mark.epochs.contains(&epoch));
        self.watermark.and_then(Watermark::decode).filter(is_current)
    }

    /// The last frame that the member is known to have written.
    pub fn last_known_frame(&self) -> Option<Lsn> {
        let by_watermark = self.valid_watermark().map(|mark| mark.append.through);
        by_watermark.max(self.served_epoch.map(boot_record_of))
    }
}

/// Why a member would start with less than it had.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Loss {
    /// The member has run before, but it has no log.
    NoLog,
    /// The log has had frames up to `reached`. `file`: the segment of that frame, if it is known.
    OlderLog { last: Lsn, reached: Lsn, file: Option<String> },
    /// The log has the ids of this member, but not the frames that it wrote.
    OtherHistory,
    /// The watermark belongs to another member than the log.
    OtherMember { expected: Identity, found: Identity },
    /// The log ends before a checkpoint that was made from it.
    NewerCheckpoint { last: LogIndex, checkpoint: LogIndex },
    /// The whole directory belongs to the member `owner`, but the flags are those of the member `name`.
    OtherOwner { owner: MemberId, name: String },
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::NoLog => write!(f, "this member has run before, but there is no log"),
            Loss::OlderLog { last, reached, file } => {
                write!(f, "the log ends at frame {last}, but this member has written frame {reached}")?;
                file.iter().try_for_each(|file| write!(f, " to {file}"))?;
                write!(f, ": the end of the log is missing or damaged, or the log is an older copy")
            }
            Loss::OtherHistory => write!(
                f,
                "the log is not the one that this member has written: it belongs to another member, to a copy of this \
                 one, or to an earlier cluster with the same ids"
            ),
            Loss::OtherMember { expected, found } => write!(
                f,
                "the log belongs to member {:x} of cluster {:x}, the data directory to member {:x} of cluster {:x}",
                found.member_id, found.cluster_id, expected.member_id, expected.cluster_id
            ),
            Loss::OtherOwner { owner, name } => write!(
                f,
                "it belongs to member {owner:x}, but --name and --advertise-client-urls are those of {name}, which is \
                 another member"
            ),
            Loss::NewerCheckpoint { last, checkpoint } => write!(
                f,
                "the log ends at entry {last}, but {} was made from a longer one: the end of the log is missing, or \
                 the log is an older copy",
                checkpoint_file(*checkpoint)
            ),
        }
    }
}

impl std::error::Error for Loss {}

/// Compares the result of recovery with what is known about earlier runs. `source`: the one that recovery has read.
pub fn check_not_older(
    found: Option<&Found>,
    earlier: EarlierRuns<'_>,
    source: &mut impl Source,
) -> Result<(), Loss> {
    let Some(found) = found else {
        let has_run = earlier.watermark.is_some() || earlier.served_epoch.is_some();
        return if has_run { Err(Loss::NoLog) } else { Ok(()) };
    };
    if let Some(watermark) = earlier.valid_watermark() {
        check_watermark(&found.log, &watermark, source)?;
    }
    if let Some(epoch) = earlier.served_epoch {
        check_run(&found.log, epoch)?;
    }
    check_checkpoint(found)
}

fn check_watermark(log: &Replayed, watermark: &Watermark, source: &mut impl Source) -> Result<(), Loss> {
    let Watermark { identity, append, .. } = *watermark;
    if identity != log.identity {
        return Err(Loss::OtherMember { expected: identity, found: log.identity });
    }
    let file = segment_file(append.segment);
    let last = log.writer.last();
    if last < append.through || log.resume.end().0 < append.segment {
        return Err(Loss::OlderLog { last, reached: append.through, file: Some(file) });
    }
    // The segment may have been reclaimed since.
    let Some(segment_len) = log.resume.segment_len(append.segment) else { return Ok(()) };
    let is_inside = append.offset < segment_len;
    let header = is_inside.then(|| source.read(&file, append.offset, HEADER_LEN as u64).ok()).flatten();
    if header.is_some_and(|header| RawFrame::claimed_crc(&header) == append.frame_crc) {
        Ok(())
    } else {
        Err(Loss::OtherHistory)
    }
}

/// Checks that the log has the boot record of the run with this epoch, unless recovery has not read that far back.
fn check_run(log: &Replayed, epoch: u64) -> Result<(), Loss> {
    let boot = boot_record_of(epoch);
    let last = log.writer.last();
    if last < boot {
        return Err(Loss::OlderLog { last, reached: boot, file: None });
    }
    let runs = &log.resume.runs;
    if runs.since <= boot && !runs.epochs.contains(&epoch) { Err(Loss::OtherHistory) } else { Ok(()) }
}

/// A log may end before a checkpoint that came from a leader. The only member of a cluster has made its checkpoints
/// itself, from durable entries.
fn check_checkpoint(found: &Found) -> Result<(), Loss> {
    let (Some((state, checkpoint, _)), Some(base)) = (&found.checkpoint, found.log.base) else {
        return Ok(());
    };
    let last = LogIndex(base.0 + found.log.entries.len() as u64);
    let is_only_member = state.members.iter().map(|member| member.id).eq([found.identity.member_id]);
    if is_only_member && last < *checkpoint {
        Err(Loss::NewerCheckpoint { last, checkpoint: *checkpoint })
    } else {
        Ok(())
    }
}
