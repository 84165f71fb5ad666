//! Values that are loaded from files, and loaded again when the files change.
//!
//! The files are checked at each handshake. A check takes about a microsecond for each file, a handshake hundreds.
//! Loading fails while a file is being written, or while a new certificate does not match the key yet. Until it
//! succeeds, the previous value is used.

use std::fmt::Display;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, PoisonError};

use tracing::{info, warn};

/// The state of files, to detect changes.
/// Shape: for each file its device, inode, length, and the seconds and nanoseconds of its modification and status
/// change. `None`: there is no such file.
type FileStates = Vec<Option<(u64, u64, u64, [i64; 4])>>;

#[derive(Debug)]
/// A value that is loaded from files.
pub struct Reloaded<T> {
    files: Vec<String>,
    loaded: Mutex<LoadedFiles<T>>,
}

#[derive(Debug)]
struct LoadedFiles<T> {
    value: Option<T>,
    /// The state of the files when they were last loaded.
    states: FileStates,
}

impl<T: Clone> Reloaded<T> {
    /// Reads nothing yet. Empty names are ignored.
    pub fn new(files: &[&str]) -> Reloaded<T> {
        let files = files.iter().filter(|file| !file.is_empty()).map(|file| (*file).to_owned()).collect();
        Reloaded { files, loaded: Mutex::new(LoadedFiles { value: None, states: Vec::new() }) }
    }

    /// Returns the value that `load` creates from the current files, or the previous one if that fails.
    /// Errors: loading failed, and there is no previous value.
    pub fn current<E: Display>(&self, load: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        // The states are read before the files, so that a change in the meantime is detected the next time.
        let states = self.states();
        let is_first = loaded.value.is_none();
        if let Some(value) = loaded.value.as_ref().filter(|_| loaded.states == states) {
            return Ok(value.clone());
        }
        loaded.states = states;
        match load() {
            Ok(value) => {
                if !is_first {
                    info!(files = self.files.join(","), "certificate files have changed and were reloaded");
                }
                loaded.value = Some(value.clone());
                Ok(value)
            }
            Err(why) if is_first => Err(why),
            Err(why) => {
                warn!(
                    files = self.files.join(","),
                    error = why.to_string(),
                    "certificate files have changed and cannot be used; the previous ones are still used"
                );
                loaded.value.clone().ok_or(why)
            }
        }
    }

    fn states(&self) -> FileStates {
        let state = |file: &String| {
            let metadata = std::fs::metadata(file).ok()?;
            let times = [metadata.mtime(), metadata.mtime_nsec(), metadata.ctime(), metadata.ctime_nsec()];
            Some((metadata.dev(), metadata.ino(), metadata.len(), times))
        };
        self.files.iter().map(state).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn files_are_read_only_when_they_have_changed() {
        let path = std::env::temp_dir().join(format!("holdfast-reload-{}", std::process::id()));
        let file = path.to_string_lossy().into_owned();
        let reads = Cell::new(0);
        let load = || {
            reads.set(reads.get() + 1);
            let text = std::fs::read_to_string(&path).map_err(|error| error.to_string())?;
            if text.starts_with("bad") { Err("bad".to_owned()) } else { Ok(text) }
        };
        let reloaded = Reloaded::new(&[&file, ""]);
        assert!(reloaded.current(load).is_err(), "there is no file yet");
        std::fs::write(&path, "one").expect("the directory is writable");
        for _ in 0..3 {
            assert_eq!(reloaded.current(load), Ok("one".to_owned()));
        }
        assert_eq!(reads.get(), 2);
        for (text, expected) in [("three", "three"), ("bad file", "three"), ("seven", "seven")] {
            std::fs::write(&path, text).expect("the directory is writable");
            assert_eq!(reloaded.current(load), Ok(expected.to_owned()), "{text}");
            assert_eq!(reloaded.current(load), Ok(expected.to_owned()), "{text}");
        }
        std::fs::remove_file(&path).expect("the file exists");
        assert_eq!(reloaded.current(load), Ok("seven".to_owned()));
        assert_eq!(reads.get(), 6);
    }
}
