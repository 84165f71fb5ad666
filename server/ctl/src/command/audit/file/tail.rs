//! The end of the file of a trail. Cost: constant memory, however long the file and its lines are.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;

use crate::command::audit::line;

/// How much is read at once in the search for the start of a line.
const CHUNK_BYTES: u64 = 64 << 10;

pub struct FileTail {
    /// The length of the whole lines. A torn one may follow.
    whole_bytes: u64,
    /// The position in the last whole line. `None`: there is none.
    pub position: Option<String>,
}

impl FileTail {
    /// `None`: the last whole line or the torn one is not from a trail.
    pub fn read(mut file: &File) -> io::Result<Option<FileTail>> {
        let file_bytes = file.metadata()?.len();
        let whole_bytes = after_last(file, file_bytes, |byte| byte == b'\n')?;

        // After a power failure, a file can end with zeros where its last write should be.
        let written_bytes = after_last(file, file_bytes, |byte| byte != 0)?;
        if !begins_like_a_line(file, whole_bytes, written_bytes)? {
            return Ok(None);
        }
        if whole_bytes == 0 {
            let has_only_zeros = written_bytes == 0 && file_bytes > 0;
            return Ok((!has_only_zeros).then_some(FileTail { whole_bytes, position: None }));
        }

        let start = after_last(file, whole_bytes - 1, |byte| byte == b'\n')?;
        if !begins_like_a_line(file, start, whole_bytes)? {
            return Ok(None);
        }
        file.seek(SeekFrom::Start(start))?;
        let position = line::position_in(BufReader::new(file.take(whole_bytes - start)));
        Ok(position.map(|position| FileTail { whole_bytes, position: Some(position) }))
    }

    /// Removes the torn line, and flushes the others, which a killed command may have left in the page cache.
    pub fn cut(&self, file: &File) -> io::Result<()> {
        if file.metadata()?.len() > self.whole_bytes {
            file.set_len(self.whole_bytes)?;
        }
        file.sync_data()
    }
}

/// The offset after the last byte before `end` that is wanted; 0 if there is none.
fn after_last(file: &File, mut end: u64, is_wanted: impl Fn(u8) -> bool) -> io::Result<u64> {
    while end > 0 {
        let start = end.saturating_sub(CHUNK_BYTES);
        let mut chunk = vec![0; (end - start) as usize];
        file.read_exact_at(&mut chunk, start)?;

        if let Some(index) = chunk.iter().rposition(|byte| is_wanted(*byte)) {
            return Ok(start + index as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Returns whether the bytes from `start` to `end` match the start of a line, as far as they reach.
fn begins_like_a_line(file: &File, start: u64, end: u64) -> io::Result<bool> {
    let mut first = vec![0; end.saturating_sub(start).min(line::START.len() as u64) as usize];
    file.read_exact_at(&mut first, start)?;
    Ok(line::START.as_bytes().starts_with(&first))
}
