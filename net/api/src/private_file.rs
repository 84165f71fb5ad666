//! Files that contain keys, users or addresses, and that only their owner may read.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use tempfile::TempDir;

/// Like `File::create`. A file that exists already becomes private too, but a device such as `/dev/stdout` is left as
/// it is.
pub fn create(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    let metadata = file.metadata()?;
    if metadata.is_file() && metadata.permissions().mode() & 0o077 != 0 {
        // File systems without modes refuse this, and their mount options decide who reads.
        file.set_permissions(Permissions::from_mode(0o600)).ok();
    }
    Ok(file)
}

/// Like `fs::write`.
pub fn write(path: &Path, text: &str) -> io::Result<()> {
    create(path)?.write_all(text.as_bytes())
}

/// Creates a directory that is removed when the result is dropped.
pub fn temporary_directory(prefix: &str) -> io::Result<TempDir> {
    tempfile::Builder::new().prefix(prefix).permissions(Permissions::from_mode(0o700)).tempdir()
}
