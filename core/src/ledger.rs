//! The ledger: a file in which a member records how far it has seen the others, and whether it doubts its own log.
//!
//! The file is replaced as a whole. An older version of it is still true, and only knows less.
//!
//! Shape (`codec`): `magic u64 | len u32 | crc u32`, and then `len` bytes with the fields of [`Ledger`]. The
//! last three are omitted if they are empty, and earlier releases ignore them.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};

use crate::base::{Lsn, MemberId};
use crate::codec::{DecodeError, Decoder, Encoder};
use crate::disk::{self, DiskOp};
use crate::wal::frame::{EPOCH_RANDOM_BITS, boot_record_of};

/// Path of the file in the member directory.
pub const FILE: &str = "ledger";
const TEMPORARY: &str = "ledger.tmp";

const MAGIC: u64 = u64::from_le_bytes(*b"HFASTLDG");
const HEADER_LEN: u64 = 16;
/// A longer file is damaged: a member takes 32 bytes.
const BODY_LEN_MAX: u32 = 1 << 20;

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ledger {
    pub(crate) owner: MemberId,
    /// The epoch of the first run in this directory, or 0 if it is unknown.
    pub(crate) first_run: u64,
    pub(crate) doubt: Option<Doubt>,
    pub(crate) sightings: BTreeMap<MemberId, Sighting>,
    pub(crate) skip: Skip,
    /// Whether the last run has had `--force-new-cluster`.
    pub(crate) has_force_flag: bool,
}

/// The frames that an older copy has left out when it counts for the others.
///
/// The cluster drops proposals whose epoch is lower than the last of their member, and an epoch begins with the number
/// of its run's first frame. So a copy that lacks later runs counts its frames from beyond those. Its log keeps the
/// plain numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Skip {
    /// The first frame of the run that has skipped last.
    pub since: Lsn,
    /// The number that is added to this frame and to all later ones.
    pub frames: u64,
}

/// A member may have forgotten votes or entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Doubt {
    pub(crate) cause: DoubtCause,
    /// Identifies the doubt in [`Input::LossAccepted`](crate::Input::LossAccepted).
    pub id: u64,
    /// What the member waits for and why, in a sentence for the operator.
    pub explanation: String,
}

/// Why a member doubts its log. A later cause is more serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DoubtCause {
    /// A majority of the voters lacks an entry that another member knows to be committed. One of them has lost it, but
    /// nothing shows which.
    MissingCommit,
    /// Almost always a power failure, but a disk that has lost a sector leaves the same bytes.
    TornAppend,
    /// The file may have recorded a doubt.
    DamagedLedger,
    /// Another member has seen it with a longer log.
    OlderLog,
    /// The last append is neither whole nor torn, so it may have been acknowledged.
    DamagedAppend,
    /// Its cluster has gone on with another directory of this member.
    Outdated,
    /// A majority has other keys at the same revision.
    DifferentData,
}

/// How far a member has written its log. The default stands for a member that was never seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sighting {
    /// The epoch of its first run, or 0.
    pub first_run: u64,
    /// The epoch of a run, and a frame that was durable in it.
    pub run: u64,
    pub frame: Lsn,
}

/// Reads the file with `read(offset, len)`, which returns exactly these bytes.
pub fn read<E>(mut read: impl FnMut(u64, u64) -> Result<Bytes, E>) -> Result<Bytes, E> {
    let mut header = Decoder(read(0, HEADER_LEN)?);
    let len = header.u64().and_then(|_| header.u32()).unwrap_or(0);
    read(0, HEADER_LEN + u64::from(len.min(BODY_LEN_MAX)))
}

/// Operations that replace the file.
pub fn plan(contents: Bytes) -> Vec<DiskOp> {
    disk::replace(FILE, TEMPORARY, contents)
}

impl Ledger {
    /// `None`: the member trusts its log.
    pub fn doubt(&self) -> Option<&Doubt> {
        self.doubt.as_ref()
    }

    /// The last frame that this member has seen of another one, if that was in this run.
    pub fn frame_of(&self, member: MemberId, run: u64) -> Option<Lsn> {
        self.sightings.get(&member).filter(|sighting| sighting.run == run).map(|sighting| sighting.frame)
    }

    pub(crate) fn cause(&self) -> Option<DoubtCause> {
        self.doubt.as_ref().map(|doubt| doubt.cause)
    }

    /// Those of the other members, as far as they are known.
    pub(crate) fn first_runs(&self) -> Vec<(MemberId, u64)> {
        let all = self.sightings.iter().map(|(member, sighting)| (*member, sighting.first_run));
        all.filter(|(_, first_run)| *first_run != 0).collect()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut body = BytesMut::new();
        let e = &mut Encoder(&mut body);
        DoubtCause::encode(self.cause(), e.u64(self.owner.0).u64(self.first_run));
        if let Some(doubt) = &self.doubt {
            e.u64(doubt.id).str(&doubt.explanation);
        }
        e.list_len(self.sightings.len());
        for (member, sighting) in &self.sightings {
            sighting.encode(e.u64(member.0));
        }
        if self.skip != Skip::default() || self.has_force_flag {
            e.u64(self.skip.since.0).u64(self.skip.frames);
        }
        if self.has_force_flag {
            e.u64(0).u64(0).bool(true);
        }

        let mut file = BytesMut::new();
        Encoder(&mut file).u64(MAGIC).u32(body.len() as u32).u32(crc32c::crc32c(&body));
        file.extend_from_slice(&body);
        file.freeze()
    }

    /// Errors: the file is damaged.
    pub fn decode(contents: Bytes) -> Result<Ledger, DecodeError> {
        let d = &mut Decoder(contents);
        if d.u64()? != MAGIC || d.u32()? as usize + 4 != d.0.len() || d.u32()? != crc32c::crc32c(&d.0) {
            return Err(DecodeError("the file is damaged (checksum)"));
        }

        let mut ledger = Ledger { owner: MemberId(d.u64()?), first_run: d.u64()?, ..Ledger::default() };
        if let Some(cause) = DoubtCause::decode(d)? {
            ledger.doubt = Some(Doubt { cause, id: d.u64()?, explanation: d.string()? });
        }
        for _ in 0..d.list_len()? {
            ledger.sightings.insert(MemberId(d.u64()?), Sighting::decode(d)?);
        }
        if !d.0.is_empty() {
            ledger.skip = Skip { since: Lsn(d.u64()?), frames: d.u64()?.min(Skip::FRAMES_MAX) };
        }
        if !d.0.is_empty() {
            // Only 0.1.0 uses these two numbers.
            d.u64().and_then(|_| d.u64())?;
        }
        ledger.has_force_flag = !d.0.is_empty() && d.bool()?;
        Ok(ledger)
    }
}

impl Skip {
    /// Room for the later runs that only an absent member knows of.
    const MARGIN_FRAMES: u64 = 1 << 32;
    /// Half of the frames that an epoch can name.
    const FRAMES_MAX: u64 = 1 << (u64::BITS - EPOCH_RANDOM_BITS - 1);

    /// The skip of a member that has lost its ledger. Its log still has `published`, the last of its epochs that the
    /// cluster knows, and only a skip can have put that so far beyond the frame `boot`.
    pub fn implied_by(published: u64, boot: Lsn) -> Skip {
        let mut skip = Skip::default();
        let known = boot_record_of(published);
        if known > boot && known.0 >= Skip::MARGIN_FRAMES {
            skip.pass(known, boot);
        }
        skip
    }

    /// Makes the run that began at the frame `boot` count from beyond the frame `known`, unless it does already.
    pub fn pass(&mut self, known: Lsn, boot: Lsn) {
        if self.since != boot || self.frame(boot) <= known {
            let frames = known.0.max(self.frames).saturating_add(Skip::MARGIN_FRAMES);
            *self = Skip { since: boot, frames: frames.min(Skip::FRAMES_MAX) };
        }
    }

    pub fn frame(self, frame: Lsn) -> Lsn {
        Lsn(frame.0 + self.frames)
    }

    pub fn epoch(self, run: u64) -> u64 {
        run.saturating_add(self.frames << EPOCH_RANDOM_BITS)
    }
}

impl Doubt {
    /// False if the others refuse the member whatever its operator accepts.
    pub fn may_be_accepted(&self) -> bool {
        self.cause < DoubtCause::Outdated
    }
}

impl DoubtCause {
    pub(crate) fn encode(cause: Option<DoubtCause>, e: &mut Encoder<'_>) {
        e.u8(match cause {
            None => 0,
            Some(DoubtCause::TornAppend) => 1,
            Some(DoubtCause::DamagedLedger) => 2,
            Some(DoubtCause::OlderLog) => 3,
            Some(DoubtCause::DamagedAppend) => 4,
            Some(DoubtCause::Outdated) => 5,
            Some(DoubtCause::MissingCommit) => 6,
            Some(DoubtCause::DifferentData) => 7,
        });
    }

    /// A cause that only a later release knows counts as one that cannot be accepted.
    pub(crate) fn decode(d: &mut Decoder) -> Result<Option<DoubtCause>, DecodeError> {
        Ok(match d.u8()? {
            0 => None,
            1 => Some(DoubtCause::TornAppend),
            2 => Some(DoubtCause::DamagedLedger),
            3 => Some(DoubtCause::OlderLog),
            4 => Some(DoubtCause::DamagedAppend),
            6 => Some(DoubtCause::MissingCommit),
            7 => Some(DoubtCause::DifferentData),
            _ => Some(DoubtCause::Outdated),
        })
    }
}

impl Sighting {
    pub fn encode(&self, e: &mut Encoder<'_>) {
        e.u64(self.first_run).u64(self.run).u64(self.frame.0);
    }

    pub fn decode(d: &mut Decoder) -> Result<Sighting, DecodeError> {
        Ok(Sighting { first_run: d.u64()?, run: d.u64()?, frame: Lsn(d.u64()?) })
    }
}
