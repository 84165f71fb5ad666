//! Reads the directory at a start. While one chunk of a file enters the state, a second thread reads and decodes the
//! next ones.

use std::io;

use bytes::Bytes;
#[cfg(not(madsim))]
use holdfast_core::storage::recover::Listed;
use holdfast_core::storage::recover::Source;

use super::Disk;

/// Number of decoded chunks that may wait.
#[cfg(not(madsim))]
const CHUNKS_AHEAD: usize = 4;

/// Calls `on_progress` after each step.
pub struct ReadAhead<'a, D, F> {
    pub disk: &'a D,
    pub on_progress: F,
}

impl<D: Disk, F: FnMut()> Source for ReadAhead<'_, D, F> {
    type Error = io::Error;

    fn read(&mut self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        (self.on_progress)();
        self.disk.read(path, offset, len)
    }

    /// The simulator has no threads, and uses the default.
    #[cfg(not(madsim))]
    fn pipe<T: Send + 'static>(
        &mut self,
        file: &Listed,
        chunk_bytes: u64,
        mut parse: impl FnMut(Option<Bytes>) -> T + Send + 'static,
        mut take: impl FnMut(T) -> bool,
    ) -> io::Result<()> {
        let (sender, parsed) = std::sync::mpsc::sync_channel(CHUNKS_AHEAD);
        let disk = self.disk.clone();
        let file = file.clone();
        let read_all = move || {
            for offset in (0..file.len).step_by(chunk_bytes as usize) {
                let chunk = disk.read(&file.path, offset, chunk_bytes.min(file.len - offset));
                let is_last = chunk.is_err();
                // The receiver is gone if the file is damaged.
                if sender.send(chunk.map(|bytes| parse(Some(bytes)))).is_err() || is_last {
                    return;
                }
            }
            sender.send(Ok(parse(None))).ok();
        };
        std::thread::Builder::new().name("read-ahead".to_owned()).spawn(read_all)?;
        for chunk in parsed {
            (self.on_progress)();
            if !take(chunk?) {
                break;
            }
        }
        Ok(())
    }
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use crate::disk::durable::FlushMethod;

    /// Reads `file` in chunks of four bytes, and stops after `count_max` of them.
    fn chunks(disk: &RealDisk, file: &Listed, count_max: usize) -> io::Result<Vec<Option<Bytes>>> {
        let mut chunks = Vec::new();
        let mut source = ReadAhead { disk, on_progress: || {} };
        let take = |chunk| {
            chunks.push(chunk);
            chunks.len() < count_max
        };
        source.pipe(file, 4, |chunk| chunk, take)?;
        Ok(chunks)
    }

    #[test]
    fn chunks_arrive_in_order_until_the_end_or_an_error() {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        let text = "0123456789".repeat(5);
        std::fs::write(dir.path().join("file"), &text).expect("the directory is writable");
        let disk =
            RealDisk::new(dir.path(), FlushMethod::probe(dir.path()).expect("the directory is writable"));
        let file = |len| Listed { path: "file".to_owned(), len };
        let all = chunks(&disk, &file(50), 100).expect("readable");
        assert_eq!((all.len(), all.last()), (14, Some(&None)));
        assert_eq!(all.into_iter().flatten().collect::<Vec<_>>().concat(), text.as_bytes());
        let two = chunks(&disk, &file(50), 2).expect("readable");
        assert_eq!(two, [Some(Bytes::from("0123")), Some(Bytes::from("4567"))]);
        let error = chunks(&disk, &file(60), 100).expect_err("the file is shorter");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
