//! Reads a checkpoint and the log in chunks, whose memory is reused for later ones.

use std::mem::take;

use bytes::Bytes;

use super::catch_up::CatchUp;
use super::{Files, Listed, RecoverError, Source};
use crate::checkpoint::{self, CheckpointDecoder, CheckpointHeader, Fault};
use crate::snapshot::StateDecoder;
use crate::state::{STATE_IS_NEWER, State};
use crate::wal::{self, Replay, Replayed};

/// Reads the files of `source`.
pub(super) struct FileReader<'a, S> {
    pub source: &'a mut S,
    pub chunk_bytes: u64,
}

/// A checkpoint, or why it is damaged.
type Checkpoint = Result<(CheckpointHeader, State), Fault>;

impl<S: Source> FileReader<'_, S> {
    /// Builds the state from a checkpoint. `version_max`: the newest supported state version.
    pub fn checkpoint(
        &mut self,
        file: &Listed,
        version_max: u32,
    ) -> Result<Checkpoint, RecoverError<S::Error>> {
        let mut decoder = StateDecoder::new(version_max);
        let mut header = Ok(None);
        let restore = |Parsed { records, then }| {
            let restored = records.into_iter().try_for_each(|(offset, record)| {
                let added = decoder.record(record.kind, record.bytes);
                added.map_err(|error| Fault::Content { what: error.0, offset })
            });
            header = restored.and(then);
            header.is_ok()
        };
        self.source.pipe(file, self.chunk_bytes, checkpoint_parser(), restore).map_err(unreadable(file))?;
        let header = match header {
            Ok(header) => header.expect("the parser returns it after the last chunk"),
            // The file is not damaged, so an older checkpoint must not replace it.
            Err(Fault::Content { what: STATE_IS_NEWER, .. }) => {
                return Err(RecoverError::NewerState { path: file.path.clone() });
            }
            Err(fault) => return Ok(Err(fault)),
        };
        let state =
            decoder.finish(&header).map_err(|error| Fault::Content { what: error.0, offset: file.len });
        Ok(state.map(|state| (header, state)))
    }

    /// Reads the log after the state of `catch_up`. Earlier segments are skipped: they are only kept for the case that
    /// the checkpoint is damaged.
    pub fn log(&mut self, files: &Files, catch_up: &mut CatchUp) -> Result<Replayed, RecoverError<S::Error>> {
        let heads = files.segments.iter().map(|(_, file)| {
            self.source.read(&file.path, 0, file.len.min(wal::SEGMENT_HEAD_LEN)).map_err(unreadable(file))
        });
        let heads = heads.collect::<Result<Vec<_>, _>>()?;
        let needless = wal::needless_segments(&heads, catch_up.applied());
        if needless > 0
            && let Ok(log) = self.replay(files, &heads, needless, catch_up)
            && log.continues(catch_up.applied())
        {
            return Ok(log);
        }
        self.replay(files, &heads, 0, catch_up)
    }

    /// Reads the segments except for the first `skipped_count`. `heads`: the first bytes of each.
    fn replay(
        &mut self,
        files: &Files,
        heads: &[Bytes],
        skipped_count: usize,
        catch_up: &mut CatchUp,
    ) -> Result<Replayed, RecoverError<S::Error>> {
        let mut replay = catch_up.begin_replay();
        let mut segments = files.segments.iter().map(|(_, file)| file).zip(heads);
        for (file, head) in segments.by_ref().take(skipped_count) {
            replay.skip(&file.path, file.len, head).map_err(RecoverError::Log)?;
        }
        for (file, head) in segments {
            replay.begin(&file.path, file.len, head).map_err(RecoverError::Log)?;
            self.segment(file, &mut replay, catch_up)?;
        }
        let spares = files.spares.clone();
        let temporaries = files.log_temporaries.clone();
        let log = replay.finish(spares, temporaries).map_err(RecoverError::Log)?;
        Ok(log.expect("there is a segment"))
    }

    fn segment(
        &mut self,
        file: &Listed,
        replay: &mut Replay,
        catch_up: &mut CatchUp,
    ) -> Result<(), RecoverError<S::Error>> {
        let mut result = Ok(());
        let feed = |chunk: Option<Bytes>| {
            result = replay.feed_chunk(chunk.unwrap_or_default()).map(|()| catch_up.apply(replay));
            result.is_ok()
        };
        self.source.pipe(file, self.chunk_bytes, |chunk| chunk, feed).map_err(unreadable(file))?;
        result.map_err(RecoverError::Log)
    }
}

fn unreadable<E>(file: &Listed) -> impl FnOnce(E) -> RecoverError<E> {
    |error| RecoverError::Read { path: file.path.clone(), error }
}

/// A part of a checkpoint file: its valid records with their offsets, and what follows them. `Ok(None)`: the next part.
struct Parsed {
    records: Vec<(u64, checkpoint::CheckpointRecord)>,
    then: Result<Option<CheckpointHeader>, Fault>,
}

/// Returns a function that parses the chunks of a checkpoint file, and `None` after the last one.
fn checkpoint_parser() -> impl FnMut(Option<Bytes>) -> Parsed + Send + 'static {
    let mut reader = CheckpointDecoder::new();
    move |chunk| {
        let mut records = Vec::new();
        let then = match chunk {
            Some(bytes) => {
                let mut collect = |record, offset| {
                    records.push((offset, record));
                    Ok(())
                };
                reader.feed_at(bytes, &mut collect).map(|()| None)
            }
            None => take(&mut reader).finish().map(Some),
        };
        Parsed { records, then }
    }
}
