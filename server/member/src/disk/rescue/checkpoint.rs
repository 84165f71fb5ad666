//! Reads the newest checkpoint that is whole, and the first part of a damaged one.

use std::path::{Path, PathBuf};

use holdfast_core::base::LogIndex;
use holdfast_core::internal::snapshot::{Decoded, StateDecoder};
use holdfast_core::internal::state::{STATE_IS_NEWER, STATE_VERSION, State};
use holdfast_core::storage::checkpoint::{CheckpointDecoder, CheckpointRecord, Fault};
use holdfast_core::storage::wal::Identity;

use super::files::DamagedFile;
use super::{FileFault, RescueDamage, RescueError};

/// Bytes that are read at once.
const CHUNK_BYTES: u64 = 4 << 20;

/// What the checkpoints of a member contain.
#[derive(Default)]
pub(super) struct Checkpoints {
    pub whole: Option<State>,
    /// The part with the highest revision among the checkpoints that are newer than `whole`.
    pub part: Option<Part>,
    pub identity: Option<Identity>,
}

/// The state in a checkpoint whose changes of keys after `revision` are damaged.
pub(super) struct Part {
    pub state: State,
    pub revision: i64,
}

impl Checkpoints {
    /// Reads `files` from the last one on, until one is whole.
    pub fn read(
        files: &[(LogIndex, PathBuf)],
        damage: &mut Vec<RescueDamage>,
    ) -> Result<Checkpoints, RescueError> {
        let mut checkpoints = Checkpoints::default();
        for (_, path) in files.iter().rev() {
            if checkpoints.whole.is_none() {
                checkpoints.read_file(path, damage)?;
            }
        }
        Ok(checkpoints)
    }

    fn read_file(&mut self, path: &Path, damage: &mut Vec<RescueDamage>) -> Result<(), RescueError> {
        let mut file = DamagedFile::open(path)?;
        let mut reader = CheckpointDecoder::new();
        let mut decoder = StateDecoder::new(STATE_VERSION);
        let mut decode = |record: CheckpointRecord, _: u64| {
            decoder.record(record.kind, record.bytes).map_err(|error| error.0)
        };
        let mut offset = 0;
        let mut result = Ok(());
        while offset < file.len && result.is_ok() {
            result = reader.feed_at(file.read(offset, CHUNK_BYTES)?, &mut decode);
            offset += CHUNK_BYTES;
        }
        let header = reader.header();
        let fault = result.and_then(|()| reader.finish()).err();
        let decoded = match fault {
            None => Decoded::All,
            Some(
                fault @ (Fault::NewerVersion { .. }
                | Fault::UnknownFeatures { .. }
                | Fault::Content { what: STATE_IS_NEWER, .. }),
            ) => return Err(RescueError::Unsupported { path: path.to_path_buf(), why: fault.to_string() }),
            Some(Fault::RecordDamaged { .. } | Fault::Shortened { .. } | Fault::TooLong { .. }) => {
                decoder.decoded()
            }
            // Records with correct checksums contradict each other, so none of them is trusted.
            Some(_) => Decoded::TooLittle,
        };
        damage.extend(file.bad_sector());
        damage.extend(fault.map(|fault| RescueDamage::new(path, FileFault::Checkpoint(fault))));
        let Some(header) = header else { return Ok(()) };
        check_identity(&mut self.identity, header.identity, path)?;
        match decoded {
            Decoded::All => self.whole = decoder.finish(&header).ok(),
            Decoded::Through { revision }
                if self.part.as_ref().is_none_or(|part| part.revision < revision) =>
            {
                self.part = decoder.finish(&header).ok().map(|state| Part { state, revision });
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks that a file belongs to the same member as those before it.
pub(super) fn check_identity(
    known: &mut Option<Identity>,
    found: Identity,
    path: &Path,
) -> Result<(), RescueError> {
    let expected = *known.get_or_insert(found);
    if expected != found {
        return Err(RescueError::OtherMember { path: path.to_path_buf(), expected, found });
    }
    Ok(())
}
