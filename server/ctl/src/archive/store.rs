//! What an archive needs of a directory or a bucket.

use std::fs::File;
use std::io;
use std::path::Path;

use bytes::Bytes;
use holdfast_api::go::system::error_text;

/// Paths are relative to the target. An object is durable when its creation has returned, and is never seen in part.
/// Errors: the kind `NotFound` means only that the object does not exist.
pub trait ArchiveStore: Send + Sync {
    /// The objects in a directory and below it.
    fn list(&self, directory: &str) -> io::Result<Vec<String>>;

    fn read(&self, path: &str) -> io::Result<Bytes>;

    /// Returns a large object as a local file. `on_part` gets the length of each part that has arrived.
    fn fetch(&self, path: &str, on_part: &dyn Fn(usize)) -> io::Result<File>;

    /// Returns false, and changes nothing, if the object exists.
    fn create(&self, path: &str, bytes: Bytes) -> io::Result<bool>;

    /// Stores the rest of a file. This may replace an object.
    fn upload(&self, path: &str, file: &File) -> io::Result<()>;

    fn remove(&self, path: &str) -> io::Result<()>;
}

/// Creates a file without a name, of which a crash leaves nothing.
pub fn scratch_file(directory: &Path) -> io::Result<File> {
    tempfile::tempfile_in(directory).map_err(|error| {
        io::Error::other(format!(
            "cannot create a temporary file in {}: {}",
            directory.display(),
            error_text(&error)
        ))
    })
}

/// Whether a creation has found its name free.
pub fn is_new(created: io::Result<()>) -> io::Result<bool> {
    match created {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        created => created.map(|()| true),
    }
}
