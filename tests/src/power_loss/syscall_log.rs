//! Reads the system calls that a server recorded (`server/member/src/disk/syscall_log.rs`), and repeats them on a
//! simulated disk.

use std::collections::BTreeMap;

use holdfast_sim::disk::{DiskError, SimDisk, Sync};

/// One record, made before or after a system call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Create {
        file: String,
    },
    Write {
        file: String,
        offset: u64,
        bytes: Vec<u8>,
    },
    Zeros {
        file: String,
        offset: u64,
        len: u64,
    },
    /// A write has returned to a file that was opened so that its writes are durable on return.
    Written {
        file: String,
    },
    Flush {
        file: String,
    },
    Flushed {
        file: String,
    },
    Rename {
        from: String,
        to: String,
    },
    Remove {
        file: String,
    },
    FlushNames {
        directory: String,
    },
    FlushedNames {
        directory: String,
    },
}

/// A call, and the length of the recording up to the end of its record.
#[derive(Clone, Debug)]
pub struct Record {
    pub call: Call,
    pub end: u64,
}

impl Call {
    /// The file or directory that is durable after this record.
    pub fn flushed(&self) -> Option<&str> {
        match self {
            Call::Written { file } | Call::Flushed { file } => Some(file),
            Call::FlushedNames { directory } => Some(directory),
            _ => None,
        }
    }
}

/// Parses a recording. The last record may be incomplete, as the process was killed. Errors: it is malformed.
pub fn read(log: &[u8]) -> Result<Vec<Record>, String> {
    let mut records = Vec::new();
    let mut reader = Reader { log, at: 0 };
    while let Some((kind, offset, name, bytes)) = reader.next() {
        let at = reader.at;
        let call =
            call(kind, offset, text(name)?, bytes).map_err(|why| format!("before byte {at}: {why}"))?;
        records.push(Record { call, end: at as u64 });
    }
    Ok(records)
}

fn call(kind: u8, offset: u64, file: String, bytes: &[u8]) -> Result<Call, String> {
    Ok(match kind {
        1 => Call::Create { file },
        2 => Call::Write { file, offset, bytes: bytes.to_vec() },
        3 => {
            let len = bytes.try_into().map_err(|_| "zeros without a length")?;
            Call::Zeros { file, offset, len: u64::from_le_bytes(len) }
        }
        4 => Call::Written { file },
        5 => Call::Flush { file },
        6 => Call::Flushed { file },
        7 => Call::Rename { from: file, to: text(bytes)? },
        8 => Call::Remove { file },
        9 => Call::FlushNames { directory: file },
        10 => Call::FlushedNames { directory: file },
        kind => return Err(format!("a record of kind {kind}")),
    })
}

fn text(bytes: &[u8]) -> Result<String, String> {
    String::from_utf8(bytes.to_vec()).map_err(|_| "a name that is not UTF-8".to_owned())
}

struct Reader<'a> {
    log: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// Kind, offset, name and content of the next complete record.
    fn next(&mut self) -> Option<(u8, u64, &'a [u8], &'a [u8])> {
        let before = self.at;
        let record = self.record();
        if record.is_none() {
            self.at = before;
        }
        record
    }

    fn record(&mut self) -> Option<(u8, u64, &'a [u8], &'a [u8])> {
        let kind = self.take(1)?[0];
        let offset = u64::from_le_bytes(self.take(8)?.try_into().ok()?);
        Some((kind, offset, self.string()?, self.string()?))
    }

    fn string(&mut self) -> Option<&'a [u8]> {
        let len = u32::from_le_bytes(self.take(4)?.try_into().ok()?);
        self.take(len as usize)
    }

    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        let end = self.at.checked_add(len)?;
        let bytes = self.log.get(self.at..end)?;
        self.at = end;
        Some(bytes)
    }
}

/// A simulated disk on which recorded calls are repeated.
#[derive(Debug)]
pub struct Replayer {
    pub disk: SimDisk,
    /// Flushes in progress, by file.
    flushes: BTreeMap<String, Sync>,
}

impl Replayer {
    pub fn new(disk: SimDisk) -> Replayer {
        Replayer { disk, flushes: BTreeMap::new() }
    }

    /// Repeats a call. Errors: it does not fit the calls before it.
    pub fn play(&mut self, call: &Call) -> Result<(), String> {
        self.create(call).map_err(|error| format!("{error:?} at {}", describe(call)))
    }

    fn create(&mut self, call: &Call) -> Result<(), DiskError> {
        match call {
            Call::Create { file } => self.disk.create(file, 0),
            Call::Write { file, offset, bytes } => self.disk.write(file, *offset, bytes),
            Call::Zeros { file, offset, len } => self.write_zeros(file, *offset, *len),
            Call::Written { file } => self.disk.sync(file),
            Call::Flush { file } => {
                let flush = self.disk.begin_sync(file)?;
                self.flushes.insert(file.clone(), flush);
                Ok(())
            }
            Call::Flushed { file } => match self.flushes.remove(file) {
                Some(flush) => self.disk.end_sync(flush),
                None => Err(DiskError::NotFound),
            },
            Call::Rename { from, to } => self.disk.rename(from, to),
            Call::Remove { file } => match self.disk.remove(file) {
                Err(DiskError::NotFound) => Ok(()),
                removed => removed,
            },
            Call::FlushNames { .. } => Ok(()),
            // Names that another writer changed during the flush also count as flushed.
            Call::FlushedNames { directory } => {
                self.disk.sync_dir(directory);
                Ok(())
            }
        }
    }

    /// Writes zeros. Those after the end of the file only make it longer and need no pages.
    fn write_zeros(&mut self, file: &str, offset: u64, len: u64) -> Result<(), DiskError> {
        let within = self.disk.length(file).ok_or(DiskError::NotFound)?.saturating_sub(offset).min(len);
        let zeros = vec![0; usize::try_from(within).expect("the file is in memory")];
        self.disk.write(file, offset, &zeros)?;
        self.disk.write(file, offset + len, &[])
    }
}

/// The call as text, without the bytes that it wrote.
fn describe(call: &Call) -> String {
    match call {
        Call::Write { file, offset, bytes } => {
            format!("a write of {} bytes to {file} at {offset}", bytes.len())
        }
        call => format!("{call:?}"),
    }
}
