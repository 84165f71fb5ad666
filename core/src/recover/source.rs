//! How recovery reads the files of a member directory.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A file in the member directory: its path, with `/`, and its length.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Listed {
    /// The path within the member directory.
    pub path: String,
    /// The length in bytes.
    pub len: u64,
}

/// Reads the files of a directory.
pub trait Source {
    /// Why a read has failed.
    type Error;

    /// Reads exactly these bytes of a file.
    fn read(&mut self, path: &str, offset: u64, len: u64) -> Result<Bytes, Self::Error>;

    /// Reads a file in chunks. Passes each of them through `parse` to `take`, in order, and at the end `None`. Ends
    /// early if `take` returns false. `parse` may run on another thread, ahead of `take`.
    fn pipe<T: Send + 'static>(
        &mut self,
        file: &Listed,
        chunk_bytes: u64,
        mut parse: impl FnMut(Option<Bytes>) -> T + Send + 'static,
        mut take: impl FnMut(T) -> bool,
    ) -> Result<(), Self::Error> {
        let mut offset = 0;
        while offset < file.len {
            let len = chunk_bytes.min(file.len - offset);
            if !take(parse(Some(self.read(&file.path, offset, len)?))) {
                return Ok(());
            }
            offset += len;
        }
        take(parse(None));
        Ok(())
    }
}

/// Reads with a function: `read(path, offset, len)` returns exactly these bytes.
pub struct ReadWith<F>(pub F);

impl<E, F: FnMut(&str, u64, u64) -> Result<Bytes, E>> Source for ReadWith<F> {
    type Error = E;

    fn read(&mut self, path: &str, offset: u64, len: u64) -> Result<Bytes, E> {
        (self.0)(path, offset, len)
    }
}
