//! Runs a node again with the inputs of a recording.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::{self, Read};

use bytes::{Buf, Bytes};
use holdfast_core::base::Instant;
use holdfast_core::internal::codec::Decoder;
use holdfast_core::request::RangeRequest;
use holdfast_core::storage::recover::{ReadWith, RecoverError, Recovered};
use holdfast_core::{
    BootError, Credentials, Effect, Effects, Input, Node, Request, Response, Status, WaiterId,
};
use thiserror::Error;

use super::{FIRST_LINE, FRAME_HEADER_BYTES, Opening, RELEASE, Record, digest};

/// Limits that no member reaches. They keep calculations from overflowing, and a read from using up the memory.
const FILE_BYTES_MAX: u64 = 1 << 48;
const PIECE_BYTES_MAX: usize = 1 << 26;
const ELECTION_NS_MAX: u64 = 1 << 48;

/// Why a recording cannot be replayed at all.
#[derive(Debug, Error)]
pub enum RecordingReadError {
    #[error("it is not a recording; `holdfast --recording-dir` writes one")]
    NoRecording,
    #[error(
        "it is a recording of another release than {RELEASE}; replay it with the holdfast-sim of that release"
    )]
    OtherRelease,
    #[error(
        "it ends before the first turn: it is cut, or --recording-bytes was smaller than the member's data"
    )]
    NoTurn,
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("the recorded files cannot be read: {0}")]
    Recover(RecoverError<Infallible>),
    #[error("the recorded member cannot be opened: {0}")]
    Boot(#[from] BootError),
}

/// Why a replay has no further turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayEnd {
    /// The file ends after a whole frame.
    End,
    /// The recording has reached its limit, and the node has continued.
    Full,
    /// The rest of the file, from this offset on, is incomplete or damaged.
    Damaged { offset: u64 },
    /// The effects of the last turn are not the recorded ones.
    Differs,
}

/// Reads the records of a file, one frame at a time.
struct Records<R> {
    file: R,
    /// The rest of the current frame.
    frame: Bytes,
    /// Those of the current frame, and of the next one.
    offset: u64,
    next_offset: u64,
}

impl<R: Read> Records<R> {
    fn next(&mut self) -> io::Result<Result<Record<'static>, ReplayEnd>> {
        if self.frame.is_empty() {
            self.offset = self.next_offset;
            let header = self.read(FRAME_HEADER_BYTES as u64)?;
            if header.is_empty() {
                return Ok(Err(ReplayEnd::End));
            }
            let mut header = Decoder(header);
            let (Ok(length), Ok(crc)) = (header.u32(), header.u32()) else { return Ok(Err(self.damaged())) };
            let records = self.read(length.into())?;
            if records.len() != length as usize || crc32c::crc32c(&records) != crc {
                return Ok(Err(self.damaged()));
            }
            self.frame = records;
        }

        let Ok((record, rest)) = postcard::take_from_bytes(&self.frame) else {
            return Ok(Err(self.damaged()));
        };
        let length = self.frame.len() - rest.len();
        self.frame.advance(length);
        Ok(Ok(record))
    }

    /// Reads `length` bytes, or fewer at the end. Memory grows only with the bytes that exist.
    fn read(&mut self, length: u64) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        self.next_offset += self.file.by_ref().take(length).read_to_end(&mut bytes)? as u64;
        Ok(bytes.into())
    }

    fn damaged(&self) -> ReplayEnd {
        ReplayEnd::Damaged { offset: self.offset }
    }
}

/// A node that repeats a recorded run.
pub struct RecordedRun<R> {
    pub opening: Opening,
    node: Node,
    records: Records<R>,
    /// A record that has been read, and belongs to a later step.
    next: Option<Record<'static>>,
    /// The number of turns that have begun, and the time of the last one.
    turns: u64,
    now: Instant,
    inputs: Vec<Input>,
    effects: Effects,
}

impl<R: Read> RecordedRun<R> {
    /// Reads the recorded files, and opens the node.
    pub fn open(file: R) -> Result<RecordedRun<R>, RecordingReadError> {
        let mut records = Records { file, frame: Bytes::new(), offset: 0, next_offset: 0 };
        check_first_line(&records.read(FIRST_LINE.len() as u64)?)?;

        let Ok(Record::Opening(opening, listing)) = records.next()? else {
            return Err(RecordingReadError::NoTurn);
        };
        if !is_plausible(&opening) || listing.iter().any(|file| file.len > FILE_BYTES_MAX) {
            return Err(RecordingReadError::NoRecording);
        }

        let mut chunks: BTreeMap<String, BTreeMap<u64, Bytes>> = BTreeMap::new();
        let first_turn = loop {
            match records.next()? {
                Ok(Record::Chunk { path, offset, bytes }) => {
                    chunks.entry(path.into_owned()).or_default().insert(offset, bytes.into_owned().into());
                }
                Ok(record @ Record::Inputs { .. }) => break record,
                _ => return Err(RecordingReadError::NoTurn),
            }
        };

        let mut source =
            ReadWith(|path: &str, offset, length| Ok(read_range(chunks.get(path), offset, length)));
        let version = opening.config.state_version_max;
        let recovered = Recovered::read_and_apply(&listing, version, &opening.recovery_limits, &mut source);
        let node = opening.open(recovered.map_err(RecordingReadError::Recover)?.found)?;
        Ok(RecordedRun {
            opening: *opening,
            node,
            records,
            next: Some(first_turn),
            turns: 0,
            now: Instant(0),
            inputs: Vec::new(),
            effects: Effects::default(),
        })
    }

    /// Repeats the next turn, unless it is later than `until`. Returns whether it has. If the recorded node has
    /// panicked in this turn, so does this function.
    pub fn step(&mut self, until: Instant) -> io::Result<Result<bool, ReplayEnd>> {
        let record = match self.next.take() {
            Some(record) => Ok(record),
            None => self.records.next()?,
        };
        match record {
            Ok(record @ Record::Inputs { now_ns, .. }) if now_ns > until.0 => {
                self.next = Some(record);
                return Ok(Ok(false));
            }
            Ok(Record::Inputs { now_ns, inputs }) => {
                (self.now, self.inputs) = (Instant(now_ns), inputs.into_owned())
            }
            Ok(Record::Full) => return Ok(Err(ReplayEnd::Full)),
            Ok(_) => return Ok(Err(self.records.damaged())),
            Err(ending) => return Ok(Err(ending)),
        }

        self.turns += 1;
        self.node.step(self.now, &mut self.inputs.clone(), &mut self.effects);
        Ok(match self.records.next()? {
            Ok(Record::Digest(recorded)) if recorded == digest::of(&self.effects.list) => Ok(true),
            // The recorded node has had other effects, or has not completed this turn.
            Ok(_) | Err(ReplayEnd::End) => Err(ReplayEnd::Differs),
            Err(ending) => Err(ending),
        })
    }

    /// The number of turns that have begun.
    pub fn turns(&self) -> u64 {
        self.turns
    }

    /// The time of the last turn, since the start of the node.
    pub fn now(&self) -> Instant {
        self.now
    }

    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The inputs and the effects of the last turn.
    pub fn last_turn(&self) -> (&[Input], &[Effect]) {
        (&self.inputs, &self.effects.list)
    }

    /// Reads from the node as it is now, which ends the replay. `None`: it does not serve reads yet, or has halted.
    pub fn read(mut self, range: RangeRequest) -> Option<Result<Response, Status>> {
        let waiter = WaiterId(u64::MAX);
        let credentials = Credentials::Certificate("root".to_owned());
        let request = Request::Range(RangeRequest { serializable: true, ..range });
        let mut inputs = vec![Input::client(waiter, credentials, request)];
        loop {
            self.node.step(self.now, &mut inputs, &mut self.effects);
            for effect in self.effects.list.drain(..) {
                match effect {
                    Effect::Reply { waiter: to, result, .. } if to == waiter => return Some(result),
                    // Other responses must not hold the memory that this one needs.
                    Effect::Reply { waiter, .. } => inputs.push(Input::Abandon { waiter }),
                    _ => {}
                }
            }
            if self.effects.wake_at.is_none_or(|at| at > self.now) && inputs.is_empty() {
                return None;
            }
        }
    }
}

fn check_first_line(line: &[u8]) -> Result<(), RecordingReadError> {
    if !line.starts_with(b"Holdfast recording ") {
        return Err(RecordingReadError::NoRecording);
    }
    // A file that ends within the line has no turn, which the next read finds.
    if !FIRST_LINE.as_bytes().starts_with(line) {
        return Err(RecordingReadError::OtherRelease);
    }
    Ok(())
}

/// Whether a member can have had these settings. The core trusts them, since the server has checked its flags.
fn is_plausible(opening: &Opening) -> bool {
    let config = &opening.config;
    let election_ns = config.heartbeat_ns.saturating_mul(config.election_ticks.into());
    config.identity.member_id.0 != 0
        && config.election_ticks > 1
        && (1..=ELECTION_NS_MAX).contains(&election_ns)
        && config.limits.append_bytes_max <= config.limits.proposals_bytes_max
        && opening.recovery_limits.checkpoint_piece_bytes_max <= PIECE_BYTES_MAX
}

/// A range of a file with these chunks, by their offsets, and zeros elsewhere.
fn read_range(chunks: Option<&BTreeMap<u64, Bytes>>, offset: u64, length: u64) -> Bytes {
    let mut bytes = vec![0; length as usize];
    let before_end = chunks.into_iter().flat_map(|chunks| chunks.range(..offset + length).rev());
    for (at, chunk) in before_end.take_while(|(at, chunk)| **at + chunk.len() as u64 > offset) {
        let from = offset.max(*at);
        let until = (offset + length).min(at + chunk.len() as u64);
        let part = &chunk[(from - at) as usize..(until - at) as usize];
        bytes[(from - offset) as usize..][..part.len()].copy_from_slice(part);
    }
    bytes.into()
}
