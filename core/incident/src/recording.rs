//! The exact recording of a node: the files that it has started from, and every input since. The core is deterministic,
//! so a replay repeats each turn.
//!
//! Shape: `FIRST_LINE`, then frames. A frame has its length and its CRC-32C, both u32 and little endian, and contains
//! whole `Record`s in postcard's encoding. That follows the types of the core, so only the same release can read it.

mod digest;
mod replay;

use std::borrow::Cow;

use bytes::Bytes;
use holdfast_core::base::Instant;
use holdfast_core::storage::recover::Listed;
use holdfast_core::{Boot, Bootstrap, Config, Effect, Input, Limits, Node, Options, Start};
use serde::{Deserialize, Serialize};

pub use replay::{RecordedRun, RecordingReadError, ReplayEnd};

/// The release that writes and reads recordings.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// It tells people who find the file what it contains.
const FIRST_LINE: &str = concat!(
    "Holdfast recording ",
    env!("CARGO_PKG_VERSION"),
    ". This file contains keys, values, passwords and tokens.\n"
);

const FRAME_HEADER_BYTES: usize = 8;

/// The parts of a recording, in their order. `Inputs` and `Digest` repeat for each turn.
#[derive(Serialize, Deserialize)]
enum Record<'a> {
    /// With the files that recovery has listed.
    Opening(Box<Opening>, Cow<'a, [Listed]>),
    Chunk {
        path: Cow<'a, str>,
        offset: u64,
        bytes: Cow<'a, [u8]>,
    },
    /// They are recorded before the turn, so the turn in which a node panics is the last record.
    Inputs {
        now_ns: u64,
        inputs: Cow<'a, [Input]>,
    },
    /// The digest of the turn's effects.
    Digest(u64),
    /// The recording has reached its limit.
    Full,
}

/// Everything with which a node is opened, besides its files.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Opening {
    pub config: Config,
    /// The limits with which the files are read.
    pub recovery_limits: Limits,
    /// `None`: the member joins a cluster, or has data.
    pub bootstrap: Option<Bootstrap>,
    pub forces_new_cluster: bool,
    pub seed: u64,
    pub options: Options,
}

impl Opening {
    pub fn new(
        config: Config,
        recovery_limits: Limits,
        start: Start,
        forces_new_cluster: bool,
        seed: u64,
    ) -> Opening {
        let bootstrap = match start {
            Start::New(bootstrap) => Some(bootstrap),
            Start::Join => None,
        };
        Opening { config, recovery_limits, bootstrap, forces_new_cluster, seed, options: Options::minimal() }
    }

    /// Opens the node, at the time 0, with what recovery has found. The server and a replay both do it in this way.
    pub fn open(
        &self,
        found: Option<holdfast_core::storage::recover::Found>,
    ) -> Result<Node, holdfast_core::BootError> {
        let start = self.bootstrap.clone().map_or(Start::Join, Start::New);
        let boot = match found {
            Some(found) if self.forces_new_cluster => Boot::ForceNewCluster(Box::new(found)),
            Some(found) => Boot::Existing(Box::new(found), start),
            None => Boot::Fresh(start),
        };
        Node::open_with(self.config.clone(), &self.options, boot, self.seed, Instant(0))
    }
}

/// Encodes a recording. The program takes its bytes from time to time, and appends them to a file.
#[derive(Debug)]
pub struct Recorder {
    /// The frame that has not been taken, beginning with space for its header.
    frame: Vec<u8>,
    taken_bytes: u64,
    bytes_max: u64,
    is_full: bool,
}

impl Recorder {
    /// Returns the recorder, and the first bytes of the file. `files`: those that recovery has listed.
    pub fn new(opening: &Opening, files: &[Listed], bytes_max: u64) -> (Recorder, Bytes) {
        let frame = vec![0; FRAME_HEADER_BYTES];
        let mut recorder =
            Recorder { frame, taken_bytes: FIRST_LINE.len() as u64, bytes_max, is_full: false };
        recorder.record(&Record::Opening(Box::new(opening.clone()), files.into()));
        (recorder, FIRST_LINE.into())
    }

    /// Records a part of a file, before the first turn. Parts that are left out contain zeros.
    pub fn chunk(&mut self, path: &str, offset: u64, bytes: &[u8]) {
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            self.record(&Record::Chunk { path: path.into(), offset, bytes: bytes[..=last].into() });
        }
    }

    /// Call it before each turn.
    pub fn inputs(&mut self, now: Instant, inputs: &[Input]) {
        self.record(&Record::Inputs { now_ns: now.0, inputs: inputs.into() });
    }

    /// Call it after each turn.
    pub fn effects(&mut self, effects: &[Effect]) {
        if !self.is_full {
            // This record may exceed the limit, since a turn without it would seem to be one that has panicked.
            self.append(&Record::Digest(digest::of(effects)));
        }
    }

    /// Ends the recording, which then says that the node has continued.
    pub fn stop(&mut self) {
        if !std::mem::replace(&mut self.is_full, true) {
            self.append(&Record::Full);
        }
    }

    /// Whether the recording has ended. The bytes that have not been taken still belong to it.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// The number of bytes that `take` would return.
    pub fn pending_bytes(&self) -> usize {
        if self.frame.len() > FRAME_HEADER_BYTES { self.frame.len() } else { 0 }
    }

    /// Takes the next bytes of the file.
    pub fn take(&mut self) -> Bytes {
        if self.pending_bytes() == 0 {
            return Bytes::new();
        }
        let mut frame = std::mem::replace(&mut self.frame, vec![0; FRAME_HEADER_BYTES]);
        let (header, records) = frame.split_at_mut(FRAME_HEADER_BYTES);
        let length = u32::try_from(records.len()).expect("`record` limits a frame");
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[4..].copy_from_slice(&crc32c::crc32c(records).to_le_bytes());
        self.taken_bytes += frame.len() as u64;
        frame.into()
    }

    fn append(&mut self, record: &Record<'_>) {
        postcard::to_extend(record, &mut self.frame).expect("all lists have a known length");
    }

    /// Appends a record, or ends the recording if that would exceed its limit.
    fn record(&mut self, record: &Record<'_>) {
        if self.is_full {
            return;
        }
        let before = self.frame.len();
        self.append(record);
        // The reserve is for the digest of a turn, and for the record that ends the recording in a frame of its own.
        let bytes = self.frame.len() as u64 + 32;
        if self.taken_bytes + bytes > self.bytes_max || bytes > u32::MAX.into() {
            self.frame.truncate(before);
            self.stop();
        }
    }
}

#[cfg(test)]
mod tests;
