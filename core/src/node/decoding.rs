//! Builds a state from the chunks of a checkpoint, over several turns.

use bytes::Bytes;

use crate::auth::Auth;
use crate::checkpoint::{CheckpointDecoder, CheckpointHeader, CheckpointRecord, Fault};
use crate::snapshot::{LeaseKeyLoader, StateDecoder};
use crate::state::{STATE_IS_NEWER, State};

/// The stages of a state.
pub(super) enum Decoding {
    Reading(Box<(CheckpointDecoder, StateDecoder)>),
    Attaching(Box<LeaseKeyLoader>),
    Complete(Box<State>),
    /// The state was taken, or its file is invalid.
    Ended,
}

impl Decoding {
    pub fn new(decoder: StateDecoder) -> Decoding {
        Decoding::Reading(Box::new((CheckpointDecoder::new(), decoder)))
    }

    /// Adds the next chunk. Errors: it is not part of a checkpoint.
    pub fn feed(&mut self, bytes: &Bytes) -> Result<(), &'static str> {
        let Decoding::Reading(reading) = self else { return Err("chunks after the last one") };
        let (reader, decoder) = &mut **reading;
        let mut restore =
            |record: CheckpointRecord, _| decoder.record(record.kind, record.bytes).map_err(|e| e.0);
        reader.feed_at(bytes.clone(), &mut restore).map_err(|fault| match fault {
            Fault::Content { what: STATE_IS_NEWER, .. } => STATE_IS_NEWER,
            _ => "a chunk is damaged",
        })
    }

    /// Returns the header after the last chunk. Errors: the file is not complete.
    pub fn end_file(&mut self) -> Result<CheckpointHeader, &'static str> {
        let Decoding::Reading(reading) = std::mem::replace(self, Decoding::Ended) else {
            unreachable!("the last chunk has just been added")
        };
        let (reader, decoder) = *reading;
        let header = reader.finish().map_err(|_| "the file does not end with the last chunk")?;
        *self = Decoding::Attaching(Box::new(decoder.attach(&header).map_err(|error| error.0)?));
        Ok(header)
    }

    /// Continues to attach keys to their leases, once the file has ended.
    pub fn step(&mut self, work: &mut u32) {
        if let Decoding::Attaching(loader) = self
            && loader.step(work)
            && let Decoding::Attaching(loader) = std::mem::replace(self, Decoding::Ended)
        {
            *self = Decoding::Complete(Box::new(loader.into_state()));
        }
    }

    /// Frees the keys, leases and users. Further chunks are only checked.
    pub fn drop_data(&mut self) {
        let state = match self {
            Decoding::Reading(reading) => reading.1.skip_data(),
            Decoding::Attaching(loader) => Some(loader.skip_data()),
            Decoding::Complete(state) => Some(&mut **state),
            Decoding::Ended => None,
        };
        if let Some(state) = state {
            state.drop_data();
            state.auth = Auth::new();
        }
    }

    pub fn is_reading(&self) -> bool {
        matches!(self, Decoding::Reading(_))
    }

    /// What has been decoded so far.
    pub fn state(&self) -> Option<&State> {
        match self {
            Decoding::Reading(reading) => reading.1.state(),
            Decoding::Attaching(loader) => Some(loader.state()),
            Decoding::Complete(state) => Some(state),
            Decoding::Ended => None,
        }
    }

    pub fn allocated_bytes(&self) -> u64 {
        self.state().map_or(0, |state| state.memory().used_bytes())
    }
}
