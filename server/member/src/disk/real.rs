//! The member directory on a real file system.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use holdfast_core::storage::disk::{BLOCK_LEN, DiskOp};
use holdfast_core::storage::recover::{Listed, is_own_file};
use holdfast_core::storage::{checkpoint, wal};

use super::Disk;
use super::durable::{
    AlignedBuffer, DurableFile, FlushMethod, create_zeroed, flush_directory, read_directly,
};
use super::syscall_log::{LoggedFile, SyscallLog};

/// Files in `DIR/member`. Writes to log segments bypass the page cache if the file system supports it; checkpoints are
/// ordinary files.
#[derive(Debug)]
pub struct RealDisk {
    root: PathBuf,
    /// The directory of the log.
    log: PathBuf,
    flush_method: FlushMethod,
    syscall_log: SyscallLog,
    /// Open log segments. Writes to them are durable on return.
    segments: BTreeMap<String, DurableFile>,
    /// The checkpoint or watermark that is being written.
    checkpoint: Option<(String, LoggedFile)>,
    buffer: AlignedBuffer,
}

impl Clone for RealDisk {
    fn clone(&self) -> RealDisk {
        RealDisk::new(&self.root, self.flush_method)
            .with_log(&self.log)
            .with_syscall_log(self.syscall_log.clone())
    }
}

impl RealDisk {
    pub fn new(member_dir: &Path, flush_method: FlushMethod) -> RealDisk {
        let root = member_dir.to_owned();
        let log = member_dir.join(wal::segment::DIR);
        let syscall_log = SyscallLog::default();
        let buffer = AlignedBuffer::default();
        RealDisk { root, log, flush_method, syscall_log, segments: BTreeMap::new(), checkpoint: None, buffer }
    }

    /// Uses the log in this directory instead of `member/wal`.
    pub fn with_log(self, log: &Path) -> RealDisk {
        RealDisk { log: log.to_owned(), ..self }
    }

    /// Records all system calls in `syscall_log`.
    pub fn with_syscall_log(self, syscall_log: SyscallLog) -> RealDisk {
        RealDisk { syscall_log, ..self }
    }

    pub fn has_syscall_log(&self) -> bool {
        self.syscall_log.is_on()
    }

    /// The location of a file or directory of the member.
    fn path(&self, file: &str) -> PathBuf {
        Path::new(file)
            .strip_prefix(wal::segment::DIR)
            .map_or_else(|_| self.root.join(file), |name| self.log.join(name))
    }

    fn perform_now(&mut self, op: &DiskOp) -> io::Result<()> {
        match op {
            DiskOp::Create { file, head, len } if is_log(file) => {
                create_zeroed(&self.path(file), *len, self.flush_method, &self.syscall_log)?;
                if head.is_empty() { Ok(()) } else { self.write_log(file, 0, head) }
            }
            DiskOp::Create { file, head, .. } => {
                let mut options = OpenOptions::new();
                options.create(true).truncate(true).write(true).mode(0o600);
                let created = self.syscall_log.open_file(&options, &self.path(file), true)?;
                created.write_all_at(head, 0)?;
                self.checkpoint = Some((file.clone(), created));
                Ok(())
            }
            DiskOp::Write { file, offset, bytes } if is_log(file) => self.write_log(file, *offset, bytes),
            DiskOp::Write { file, offset, bytes } => {
                let flush_method = self.flush_method;
                let checkpoint = self.checkpoint(file)?;
                checkpoint.write_all_at(bytes, *offset)?;
                // Writes to the log wait while the disk flushes, so it never flushes a whole checkpoint at once.
                if flush_method == FlushMethod::Never { Ok(()) } else { checkpoint.sync_data() }
            }
            // Everything that this process wrote to a segment is durable already.
            DiskOp::Sync { file }
                if self.segments.contains_key(file) || self.flush_method == FlushMethod::Never =>
            {
                Ok(())
            }
            DiskOp::Sync { file } if is_log(file) => {
                let path = self.path(file);
                self.syscall_log.open_file(OpenOptions::new().read(true), &path, false)?.sync_all()
            }
            DiskOp::Sync { file } => self.checkpoint(file)?.sync_all(),
            DiskOp::Rename { from, to } => {
                if let Some(mut open) = self.segments.remove(from) {
                    open.renamed(&self.path(to));
                    self.segments.insert(to.clone(), open);
                }
                self.syscall_log.rename(&self.path(from), &self.path(to))
            }
            DiskOp::SyncDir { dir } => flush_directory(&self.path(dir), self.flush_method, &self.syscall_log),
            DiskOp::Remove { file } => {
                self.segments.remove(file);
                match self.syscall_log.remove(&self.path(file)) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => Ok(()),
                }
            }
        }
    }

    fn write_log(&mut self, file: &str, offset: u64, bytes: &Bytes) -> io::Result<()> {
        if !self.segments.contains_key(file) {
            // Only the newest segment is written to, so older ones can be closed.
            self.segments.clear();
            let open = DurableFile::open(&self.path(file), self.flush_method, &self.syscall_log)?;
            self.segments.insert(file.to_owned(), open);
        }
        self.buffer.fill(std::iter::once(&bytes[..]));
        self.segments[file].write(offset, &self.buffer)
    }

    fn read_cached(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        let mut file = File::open(self.path(path))?;
        file.seek(SeekFrom::Start(offset))?;
        let mut bytes = Vec::with_capacity(usize::try_from(len).map_err(io::Error::other)?);
        if file.take(len).read_to_end(&mut bytes)? as u64 != len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes.into())
    }

    /// Returns the open checkpoint file, which is opened if necessary.
    fn checkpoint(&mut self, file: &str) -> io::Result<&LoggedFile> {
        if self.checkpoint.as_ref().is_none_or(|(open, _)| open != file) {
            let path = self.path(file);
            let opened = self.syscall_log.open_file(OpenOptions::new().write(true), &path, false)?;
            self.checkpoint = Some((file.to_owned(), opened));
        }
        Ok(&self.checkpoint.as_ref().expect("the file was just opened").1)
    }
}

impl Disk for RealDisk {
    // This may block, because each writer has its own thread.
    async fn perform(&mut self, op: &DiskOp) -> io::Result<()> {
        self.perform_now(op)
    }

    fn list(&self) -> io::Result<Vec<Listed>> {
        let mut listing = Vec::new();
        for dir in [wal::segment::DIR, checkpoint::files::DIR] {
            let entries = match fs::read_dir(self.path(dir)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                entries => entries?,
            };
            for entry in entries {
                let entry = entry?;
                let path = format!("{dir}/{}", entry.file_name().to_string_lossy());
                // Directories and pipes count as empty, so they are never read.
                let len = match fs::metadata(entry.path()) {
                    Ok(found) if found.is_file() => found.len(),
                    Err(error) if is_own_file(&path) => return Err(error),
                    _ => 0,
                };
                listing.push(Listed { path, len });
            }
        }
        listing.sort();
        Ok(listing)
    }

    fn read(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        // The log is read only once, so a copy in the page cache would cost time and memory for nothing.
        if is_log(path) { self.read_uncached(path, offset, len) } else { self.read_cached(path, offset, len) }
    }

    fn read_uncached(&self, path: &str, offset: u64, len: u64) -> io::Result<Bytes> {
        if self.flush_method == FlushMethod::Direct && offset.is_multiple_of(BLOCK_LEN) {
            read_directly(&self.path(path), offset, len)
        } else {
            self.read_cached(path, offset, len)
        }
    }
}

fn is_log(file: &str) -> bool {
    Path::new(file).starts_with(wal::segment::DIR)
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use holdfast_core::base::{ClusterId, LogIndex, Lsn, MemberId, Term};
    use holdfast_core::internal::state::STATE_VERSION;
    use holdfast_core::storage::recover::{self, Recovered};
    use holdfast_core::storage::wal::{
        Entry, EntryKind, Frame, FrameKind, FrameWriter, Identity, LayoutConfig,
    };

    use super::*;

    #[test]
    fn appended_frames_are_recovered_after_a_restart() {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        for name in ["wal", "ckpt"] {
            fs::create_dir(dir.path().join(name)).expect("the directory is writable");
        }
        let identity = Identity { cluster_id: ClusterId(1), member_id: MemberId(2) };
        let config = LayoutConfig { first_segment_bytes: 64 << 10, segment_bytes: 64 << 10, spares_max: 1 };
        let mut writer = FrameWriter::new(Lsn(0), 0);
        for run in 0..3u64 {
            let mut disk =
                RealDisk::new(dir.path(), FlushMethod::probe(dir.path()).expect("the directory is writable"));
            let recovered = Recovered::read(
                &disk.list().expect("the directory is readable"),
                STATE_VERSION,
                |p, o, l| disk.read(p, o, l),
            );
            let found = recovered.expect("the log is not damaged").found;
            let entry_count = found.as_ref().map_or(0, |found| found.log.entries.len());
            assert_eq!(entry_count as u64, run * 5);
            let mut layout = recover::layout(identity, config, found.as_ref());
            for i in 0..5 {
                let batch = Lsn(writer.last().0 + 1);
                let data = vec![7; 9000].into();
                let index = LogIndex(run * 5 + i + 1);
                let entry = Entry { index, term: Term(1), kind: EntryKind::Normal, data };
                let frame =
                    Frame { kind: FrameKind::Ready, hard: None, snapshot: None, entries: vec![entry] };
                let mut bytes = BytesMut::new();
                writer.push(&frame, batch, &mut bytes);
                for op in layout.append(&bytes.freeze(), writer.last()) {
                    disk.perform_now(&op).expect("the directory is writable");
                }
            }
        }
    }

    #[test]
    fn uncached_read_may_end_inside_a_block() {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        let bytes: Vec<u8> = (0..10_000u32).map(|n| (n % 251) as u8).collect();
        fs::write(dir.path().join("file"), &bytes).expect("the directory is writable");
        let disk =
            RealDisk::new(dir.path(), FlushMethod::probe(dir.path()).expect("the directory is writable"));
        for (offset, len) in [(0, 0), (0, 1), (0, 10_000), (4096, 4096), (8192, 1808), (5, 5000)] {
            let read = disk.read_uncached("file", offset, len).expect("the file contains these bytes");
            assert_eq!(read, bytes[offset as usize..][..len as usize]);
        }
        for (offset, len) in [(8192, 1809), (0, 20_000), (12_288, 1)] {
            let error = disk.read_uncached("file", offset, len).expect_err("the file is shorter");
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        }
    }

    /// Writes to the log wait while the disk flushes.
    #[test]
    fn long_files_are_flushed_in_parts() {
        let dir = tempfile::tempdir().expect("a temporary directory is created");
        for name in ["wal", "ckpt"] {
            fs::create_dir(dir.path().join(name)).expect("the directory is writable");
        }
        let record = dir.path().join("calls");
        let syscall_log = SyscallLog::open(&record).expect("the directory is writable");
        let mut disk = RealDisk::new(dir.path(), FlushMethod::Sync).with_syscall_log(syscall_log);
        let file = "ckpt/1.tmp".to_owned();
        let bytes = Bytes::from(vec![1; 1 << 20]);
        let write =
            |part: u64| DiskOp::Write { file: file.clone(), offset: part << 20, bytes: bytes.clone() };
        let ops = [
            DiskOp::Create { file: file.clone(), head: bytes.clone(), len: 1 << 20 },
            write(1),
            write(2),
            DiskOp::Create { file: "wal/1.tmp".to_owned(), head: Bytes::new(), len: 3 << 20 },
        ];
        for op in &ops {
            disk.perform_now(op).expect("the directory is writable");
        }
        // Two parts of the checkpoint, three of the segment, and its length.
        assert_eq!(SyscallLog::count_flushes(&record), 6);
    }
}
