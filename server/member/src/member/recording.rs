//! Writes the exact recording of a run to a file (`--recording-dir`), on a thread of its own.

mod files;

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use holdfast_core::base::Instant;
use holdfast_core::{Effect, Input};
use holdfast_incident::recording::{Opening, Recorder};
use tracing::{info, warn};

use self::files::RecordingFiles;
use crate::config::RecordingSettings;
use crate::disk::Disk;

/// The size in which files are copied, and from which a frame is written without waiting for the next tick.
const FRAME_BYTES: usize = 256 << 10;

/// Frames that may wait for the disk. If there are more, the recording ends, because the member must not wait.
const QUEUE_MAX: usize = 256;

/// Timeout for writing the last frames of a run.
const END_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
#[error("--recording-dir: cannot write a recording in {}: {error}", directory.display())]
pub struct RecordingError {
    directory: PathBuf,
    error: io::Error,
}

/// The recording of a running member. Its last frames are written when this is dropped, also by a panic.
pub struct RecordingWriter {
    recorder: Recorder,
    files: RecordingFiles,
    /// `None`: the recording has ended.
    frames: Option<SyncSender<Bytes>>,
    /// Is disconnected when the thread has written everything.
    written: Receiver<()>,
    /// Whether a frame ends with this turn. One ends with each tick, and with the first turn, without which a file
    /// cannot be replayed at all.
    ends_frame: bool,
}

impl RecordingWriter {
    /// Creates the file, and copies the member's data into it. Nothing may write to the disk meanwhile.
    pub fn start(
        settings: &RecordingSettings,
        opening: &Opening,
        disk: &impl Disk,
    ) -> Result<RecordingWriter, RecordingError> {
        let start = || {
            let files = RecordingFiles::new(&settings.directory, &opening.config.name);
            let (mut file, path) = files.create()?;
            let recorder = copy_data(&mut file, opening, disk, settings.bytes_max)?;
            warn!(path = %path.display(), "all inputs of this member are recorded, with their keys, values and \
                passwords");
            let (frames, queue) = sync_channel(QUEUE_MAX);
            let (is_writing, written) = sync_channel(0);
            std::thread::Builder::new().name("recording".to_owned()).spawn(move || {
                if let Err(error) = queue.iter().try_for_each(|frame: Bytes| file.write_all(&frame)) {
                    warn!(path = %path.display(), %error, "cannot write the recording, which ends here");
                }
                drop(is_writing);
            })?;
            Ok(RecordingWriter { recorder, files, frames: Some(frames), written, ends_frame: true })
        };
        start().map_err(|error| RecordingError { directory: settings.directory.clone(), error })
    }

    pub fn before_turn(&mut self, now: Instant, inputs: &[Input]) {
        self.ends_frame |= matches!(inputs.last(), Some(Input::Tick));
        self.recorder.inputs(now, inputs);
    }

    pub fn after_turn(&mut self, effects: &[Effect]) {
        self.recorder.effects(effects);
        if std::mem::take(&mut self.ends_frame) || self.recorder.pending_bytes() >= FRAME_BYTES {
            self.send();
        }
    }

    /// Records that the run ends without a failure.
    pub fn on_shutdown(&self) {
        self.files.on_shutdown();
    }

    fn send(&mut self) {
        let Some(frames) = &self.frames else { return };
        match frames.try_send(self.recorder.take()) {
            Ok(()) if !self.recorder.is_full() => return,
            Ok(()) => info!("the recording has reached --recording-bytes, and ends here"),
            Err(TrySendError::Full(_)) => {
                warn!("the disk of the recording is too slow, so the recording ends here")
            }
            Err(TrySendError::Disconnected(_)) => {}
        }
        self.recorder.stop();
        self.frames = None;
    }
}

impl Drop for RecordingWriter {
    fn drop(&mut self) {
        self.send();
        self.frames = None;
        self.written.recv_timeout(END_TIMEOUT).ok();
    }
}

fn copy_data(file: &mut File, opening: &Opening, disk: &impl Disk, bytes_max: u64) -> io::Result<Recorder> {
    let listing = disk.list()?;
    let (mut recorder, first_line) = Recorder::new(opening, &listing, bytes_max);
    file.write_all(&first_line)?;
    for listed in &listing {
        for offset in (0..listed.len).step_by(FRAME_BYTES) {
            if !recorder.is_full() {
                let bytes = disk.read(&listed.path, offset, (listed.len - offset).min(FRAME_BYTES as u64))?;
                recorder.chunk(&listed.path, offset, &bytes);
                file.write_all(&recorder.take())?;
            }
        }
    }
    Ok(recorder)
}
