//! The steps by which etcd's files take the place of this program's. The process may end after any of them.
//!
//! 1. etcd's member directory is built in `DIR/to-etcd.tmp`, and exchanged with `DIR/member` in one step.
//! 2. In a `--wal-dir`, etcd's segment gets its name, and then the other segments move aside. So that directory always
//!    has some segment, without which etcd would start a new cluster.
//! 3. `DIR/to-etcd.tmp`, which has this program's files by now, becomes `DIR/before-etcd`.
//!
//! `reverse` passes through the same states, so either direction can continue what the other has left.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::storage::recover::is_own_file;
use holdfast_core::storage::wal::segment::DIR as LOG;
use holdfast_net::from_etcd::write::FIRST_SEGMENT;

use crate::disk::data_dir::{
    DirectoryRefusal, ETCD_SNAPSHOTS, MEMBER, check_not_copied, create_private, flush_directory, link_log,
    names,
};
use crate::disk::from_etcd::{exchange, numbered_names};

const STAGING: &str = "to-etcd.tmp";

/// The name of the directory with this program's files, in the data directory and in a `--wal-dir`.
pub const ASIDE: &str = "before-etcd";

/// etcd's segment in a `--wal-dir` until step 2.
const PENDING_SEGMENT: &str = "to-etcd.segment";

/// The file in etcd's member directory that contains the `Record`.
const RECORD: &str = "from-holdfast";

const OWNER_ONLY: u32 = 0o600;

/// The paths of one data directory.
pub struct Exchange {
    dir: PathBuf,
    member: PathBuf,
    staging: PathBuf,
}

/// How far a data directory has come, with the version for which it was converted.
pub enum Stage {
    NotBegun,
    Exchanged(ClusterVersion),
    AwaitsEtcd(ClusterVersion),
    EtcdHasRun,
}

/// Shape: the fields as text, separated by spaces.
struct Record {
    version: ClusterVersion,
    /// etcd appends each vote and entry to the segment, so its length shows whether etcd has promised anything.
    segment_bytes: u64,
    aside_name: String,
}

impl Exchange {
    pub fn of(dir: &Path) -> Exchange {
        Exchange { dir: dir.to_owned(), member: dir.join(MEMBER), staging: dir.join(STAGING) }
    }

    pub fn stage(&self) -> Stage {
        let Some(Record { version, segment_bytes, .. }) = self.record() else { return Stage::NotBegun };
        let has_length = |name| {
            fs::metadata(self.member.join(LOG).join(name)).is_ok_and(|file| file.len() == segment_bytes)
        };

        if !has_length(FIRST_SEGMENT) && !has_length(PENDING_SEGMENT) {
            Stage::EtcdHasRun
        } else if self.has_staging() {
            Stage::Exchanged(version)
        } else {
            Stage::AwaitsEtcd(version)
        }
    }

    pub fn has_staging(&self) -> bool {
        self.staging.exists()
    }

    pub fn aside(&self) -> Option<PathBuf> {
        Some(self.dir.join(self.record()?.aside_name))
    }

    /// Creates an empty member directory for etcd, and returns its path.
    pub fn begin(&self, wal_dir: Option<&Path>) -> Result<PathBuf, DirectoryRefusal> {
        self.clean_up()?;

        let staged = self.staging.join(MEMBER);
        for path in [&self.staging, &staged, &staged.join(ETCD_SNAPSHOTS)] {
            self.create_directory(path)?;
        }
        match wal_dir {
            // Without the link, an etcd that lacks the flag would start a new cluster.
            Some(wal_dir) => {
                symlink(wal_dir, staged.join(LOG)).map_err(DirectoryRefusal::io("link", wal_dir))?
            }
            None => self.create_directory(&staged.join(LOG))?,
        }
        Ok(staged)
    }

    /// Creates a durable file.
    pub fn create<T>(
        &self,
        path: &Path,
        fill: impl FnOnce(&File) -> io::Result<T>,
    ) -> Result<T, DirectoryRefusal> {
        let create = || {
            let file = File::options().write(true).create(true).truncate(true).mode(OWNER_ONLY).open(path)?;
            let filled = fill(&file)?;
            self.settle(path)?;
            Ok(filled)
        };
        create().map_err(DirectoryRefusal::io("write", path))
    }

    pub fn write(&self, path: &Path, bytes: &[u8]) -> Result<(), DirectoryRefusal> {
        self.create(path, |mut file| file.write_all(bytes))
    }

    /// Completes the staged directory.
    pub fn stage_log(&self, segment: &[u8], version: ClusterVersion) -> Result<(), DirectoryRefusal> {
        let staged = self.staging.join(MEMBER);
        let log = staged.join(LOG);
        self.write(&log.join(if log.is_symlink() { PENDING_SEGMENT } else { FIRST_SEGMENT }), segment)?;

        let is_unused = |name: &String| !self.dir.join(name).exists() && !log.join(name).exists();
        let aside_name = numbered_names(ASIDE).find(is_unused).expect("a directory has finitely many names");
        let record = format!("{version} {} {aside_name}\n", segment.len());
        self.write(&staged.join(RECORD), record.as_bytes())
    }

    /// Step 1, in either direction.
    pub fn commit(&self) -> Result<(), DirectoryRefusal> {
        exchange(&self.staging.join(MEMBER), &self.member)
            .map_err(DirectoryRefusal::io("atomically exchange", &self.member))
    }

    /// Steps 2 and 3.
    pub fn finish(&self) -> Result<(), DirectoryRefusal> {
        let Record { aside_name, .. } = self.own_record()?;
        self.flush_exchange()?;

        let log = self.member.join(LOG);
        if log.is_symlink() {
            let log_aside = log.join(&aside_name);
            rename_unless_done(&log.join(PENDING_SEGMENT), &log.join(FIRST_SEGMENT))?;
            self.create_directory(&log_aside)?;
            self.move_own_log(&log, &log_aside)?;
        }

        rename_unless_done(&self.staging, &self.dir.join(aside_name))
    }

    /// Undoes steps 3 to 1.
    pub fn reverse(&self) -> Result<(), DirectoryRefusal> {
        let Record { aside_name, .. } = self.own_record()?;
        rename_unless_done(&self.dir.join(&aside_name), &self.staging)?;

        let log = self.member.join(LOG);
        if log.is_symlink() {
            let log_aside = log.join(aside_name);
            self.move_own_log(&log_aside, &log)?;
            rename_unless_done(&log.join(FIRST_SEGMENT), &log.join(PENDING_SEGMENT))?;
            // It stays if it has other files.
            fs::remove_dir(log_aside).ok();
        }

        self.commit()?;
        self.flush_exchange()
    }

    /// Removes what was staged, while `DIR/member` is this program's.
    pub fn clean_up(&self) -> Result<(), DirectoryRefusal> {
        assert!(self.record().is_none(), "the staged files are not the only copy");

        let pending = self.member.join(LOG).join(PENDING_SEGMENT);
        if pending.exists() {
            fs::remove_file(&pending).map_err(DirectoryRefusal::io("remove", &pending))?;
        }
        if self.has_staging() {
            fs::remove_dir_all(&self.staging).map_err(DirectoryRefusal::io("remove", &self.staging))?;
        }
        Ok(())
    }

    /// The record after step 1. Errors: the next steps would change the `--wal-dir` of another data directory.
    fn own_record(&self) -> Result<Record, DirectoryRefusal> {
        let record = self.record().expect("the directories have been exchanged");
        check_not_copied(&self.dir, &self.staging)?;
        check_not_copied(&self.dir, &self.dir.join(&record.aside_name))?;
        Ok(record)
    }

    fn record(&self) -> Option<Record> {
        let text = fs::read_to_string(self.member.join(RECORD)).ok()?;
        let mut words = text.split_whitespace();
        Some(Record {
            version: ClusterVersion::parse(words.next()?)?,
            segment_bytes: words.next()?.parse().ok()?,
            aside_name: words
                .next()
                .filter(|name| name.starts_with(ASIDE) && !name.contains('/'))?
                .to_owned(),
        })
    }

    /// Moves the segments of this program, and links its member directory to their new place.
    /// Errors: there are none, because an operator has removed them.
    fn move_own_log(&self, from: &Path, to: &Path) -> Result<(), DirectoryRefusal> {
        let is_own = |name: &String| is_own_file(&format!("{LOG}/{name}"));
        let move_all = || {
            for name in names(from)?.into_iter().filter(is_own) {
                fs::rename(from.join(&name), to.join(&name))?;
            }
            if !names(to)?.iter().any(is_own) {
                return Err(rustix::io::Errno::NOENT.into());
            }

            link_log(&self.staging, to)?;
            [to, from, &self.staging.join(MEMBER)]
                .into_iter()
                .filter(|path| path.exists())
                .try_for_each(flush_directory)
        };
        move_all().map_err(DirectoryRefusal::io("move the log in", from))
    }

    fn flush_exchange(&self) -> Result<(), DirectoryRefusal> {
        let flushed = flush_directory(&self.dir).and_then(|()| flush_directory(&self.staging));
        flushed.map_err(DirectoryRefusal::io("flush directory", &self.dir))
    }

    fn create_directory(&self, path: &Path) -> Result<(), DirectoryRefusal> {
        create_private(path)?;
        self.settle(path).map_err(DirectoryRefusal::io("create directory", path))
    }

    /// Makes a new file or directory durable. If root has created it, it goes to the user of the member.
    fn settle(&self, path: &Path) -> io::Result<()> {
        let member = fs::metadata(&self.member)?;
        if rustix::process::geteuid().is_root() && member.uid() != 0 {
            lchown(path, Some(member.uid()), Some(member.gid()))?;
        }

        File::open(path)?.sync_all()?;
        flush_parent(path)
    }
}

fn rename_unless_done(from: &Path, to: &Path) -> Result<(), DirectoryRefusal> {
    if !to.exists() {
        fs::rename(from, to).map_err(DirectoryRefusal::io("rename", from))?;
    }
    flush_parent(to).map_err(DirectoryRefusal::io("flush the directory of", to))
}

fn flush_parent(path: &Path) -> io::Result<()> {
    flush_directory(path.parent().expect("it is in a directory"))
}
