//! Replaces the files of an etcd member with those of this program (`--from-etcd`). etcd's files are kept aside.
//!
//! The new member directory is built in `DIR/from-etcd.tmp`, and then exchanged with `DIR/member` in one step. So
//! whenever the process ends, one of the two programs finds all data in `DIR/member`. If that were ever missing or
//! empty, both would start a new cluster.
//!
//! A `--wal-dir` cannot be exchanged in the same step. The new log is written next to etcd's, which ignores it, and
//! etcd's segments are moved away afterwards. Each start completes these moves before it reads anything.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_core::internal::lease::ttl_min_s;
use holdfast_core::storage::checkpoint;
use holdfast_core::storage::wal::{self, Layout, LayoutConfig, LogResume};
use holdfast_net::from_etcd::{DATABASE, EtcdMember, Rules, Unusable, is_segment};
use rustix::fs::{CWD, RenameFlags, renameat_with};
use thiserror::Error;
use tracing::info;

use super::RealDisk;
use super::data_dir::{DirectoryRefusal, MEMBER, create_private, flush_directory, is_same, lock, names};
use super::durable::FlushMethod;
use super::restore::{perform, remove_own_segments, write_checkpoint};
use crate::config::ServerConfig;
use crate::host::Progress;
use crate::logs::manual::REFUSED_MOVE;

/// The data directory in which the new member directory is built, and which then contains etcd's.
const STAGING: &str = "from-etcd.tmp";

/// The name of the directory with etcd's files, in the data directory and in a `--wal-dir`.
pub(super) const ASIDE: &str = "before-holdfast";

/// The file in the member directory that records how the keys have compared with those of etcd.
pub(crate) const VERDICT_FILE: &str = "etcd-comparison";

/// A file in the place where etcd needs a directory. Until its segments have left a `--wal-dir`, etcd could otherwise
/// rebuild its database from them, and acknowledge writes that this member would never see.
const OBSTACLE: &str = "snap";

/// Time between two lines about the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Why the files of etcd were not replaced.
#[derive(Debug, Error)]
pub enum NotConverted {
    #[error(
        "--from-etcd: the data of etcd in {} cannot be used, and is not changed: {why}; {}; see {REFUSED_MOVE}",
        dir.display(), why.remedy()
    )]
    Unusable { dir: PathBuf, why: Unusable },
    #[error(
        "--from-etcd: {} is a symbolic link; set --data-dir and --wal-dir to the directories themselves",
        .0.display()
    )]
    Link(PathBuf),
    #[error(
        "--from-etcd: cannot atomically exchange {}: {error}; etcd can continue with its files; while it is stopped, \
         copy the whole data directory to one local file system, and set --data-dir to the copy; see {REFUSED_MOVE}",
        member.display()
    )]
    Exchange { member: PathBuf, error: io::Error },
    #[error("--from-etcd: {0}; etcd can continue with its files")]
    Directory(#[from] DirectoryRefusal),
}

/// The directory of a stopped etcd member.
/// Invariant: while this value exists, neither etcd nor another process of this program can use it.
pub struct EtcdDirectory {
    dir: PathBuf,
    wal_dir: Option<PathBuf>,
    _locks: [Option<File>; 2],
}

impl EtcdDirectory {
    /// Takes the lock that a running etcd holds. Nothing is changed.
    pub fn lock(dir: &Path, wal_dir: Option<&Path>) -> Result<EtcdDirectory, NotConverted> {
        let member = dir.join(MEMBER);
        let own_log = member.join(wal::segment::DIR);
        let locks = [lock_for_reading(dir, dir)?, lock_for_reading(dir, &member.join(DATABASE))?];
        check_links(&member, wal_dir)?;
        let wal_dir = wal_dir.filter(|wal_dir| own_log.is_symlink() || !is_same(wal_dir, &own_log));
        Ok(EtcdDirectory { dir: dir.to_owned(), wal_dir: wal_dir.map(Path::to_owned), _locks: locks })
    }

    /// Reads the member into memory. Nothing is changed.
    pub fn read(&self, rules: Rules, progress: &Progress) -> Result<EtcdMember, NotConverted> {
        let member = self.dir.join(MEMBER);
        let wal = self.wal_dir.clone().unwrap_or_else(|| member.join(wal::segment::DIR));
        info!("data-dir" = %self.dir.display(), "reading the data of etcd");
        let mut reported = Instant::now();
        let mut on_revision = |revision: i64, last: i64| {
            progress.advance();
            if progress.steps().is_multiple_of(1024) && reported.elapsed() >= REPORT_INTERVAL {
                reported = Instant::now();
                info!(revision, "last-revision" = last, "loading the keys of etcd");
            }
        };
        let read = EtcdMember::read(&member, &wal, rules, &mut on_revision);
        read.map_err(|why| NotConverted::Unusable { dir: self.dir.clone(), why })
    }

    /// Writes the member, and exchanges it with etcd's. After that, `finish` must be called.
    pub async fn replace(self, member: EtcdMember, progress: &Progress) -> Result<(), NotConverted> {
        info!(
            "local-member-id" = format!("{:x}", member.identity.member_id),
            "applied-index" = member.state.applied.0,
            "later-entries" = member.entries.len(),
            "writing the data of etcd in the format of Holdfast"
        );
        let staged = self.dir.join(STAGING).join(MEMBER);
        let current = self.dir.join(MEMBER);
        self.clean_up()?;
        let written = self.write(&staged, member, progress).await.map_err(NotConverted::from);
        let exchanged = written.and_then(|()| {
            exchange(&staged, &current).map_err(|error| NotConverted::Exchange { member: current, error })
        });
        if exchanged.is_err() {
            // The operator needs to see the first error, and a full disk needs its space back.
            self.clean_up().ok();
        }
        exchanged
    }

    /// Removes what an attempt has written before the exchange.
    fn clean_up(&self) -> Result<(), DirectoryRefusal> {
        let staging = self.dir.join(STAGING);
        assert!(!has_etcd_data(&staging), "`finish` has moved etcd's files aside");
        if staging.exists() {
            fs::remove_dir_all(&staging).map_err(DirectoryRefusal::io("remove", &staging))?;
        }
        self.wal_dir.as_deref().map_or(Ok(()), remove_own_segments)
    }

    /// Writes a complete member directory, and flushes it.
    async fn write(
        &self,
        staged: &Path,
        member: EtcdMember,
        progress: &Progress,
    ) -> Result<(), DirectoryRefusal> {
        let EtcdMember { identity, state, hard, entries, .. } = member;
        let log = staged.join(wal::segment::DIR);
        create_private(&staged.join(checkpoint::files::DIR))?;
        match &self.wal_dir {
            Some(wal_dir) => fs::canonicalize(wal_dir)
                .and_then(|target| std::os::unix::fs::symlink(target, &log))
                .and_then(|()| fs::write(staged.join(OBSTACLE), ""))
                .map_err(DirectoryRefusal::io("link", &log))?,
            None => create_private(&log)?,
        }
        let write = async {
            let mut disk = RealDisk::new(staged, FlushMethod::probe(&log)?);
            write_checkpoint(&mut disk, &state, identity, || progress.advance()).await?;
            let mut layout = Layout::new(identity, LayoutConfig::default(), LogResume::default());
            perform(&mut disk, layout.begin_with(hard, entries, rand::random())).await?;
            [staged, &self.dir.join(STAGING), &self.dir].into_iter().try_for_each(flush_directory)
        };
        write.await.map_err(DirectoryRefusal::io("write in", staged))
    }
}

/// Like `check_no_links`, but accepts the link to a `--wal-dir` that `to-etcd` leaves.
pub(crate) fn check_links(member: &Path, wal_dir: Option<&Path>) -> Result<(), NotConverted> {
    let own_log = member.join(wal::segment::DIR);
    let is_named = wal_dir.is_some_and(|wal_dir| !wal_dir.starts_with(member) && is_same(wal_dir, &own_log));
    if is_named && !member.is_symlink() { Ok(()) } else { check_no_links(member) }
}

/// The exchange of the member directories would move the data to the disk of a link.
pub fn check_no_links(member: &Path) -> Result<(), NotConverted> {
    let link = [member.to_owned(), member.join(wal::segment::DIR)].into_iter().find(|path| path.is_symlink());
    link.map_or(Ok(()), |link| Err(NotConverted::Link(link)))
}

pub(super) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

/// Tries the exchange with two empty directories, which are removed again. It is not tried if they cannot be created.
pub(crate) fn check_exchange(dir: &Path) -> Result<(), NotConverted> {
    let member = dir.join(MEMBER);
    let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
    let exchanged = match (tempfile::tempdir_in(dir), tempfile::tempdir_in(dir)) {
        _ if device(dir) != device(&member) => Err(rustix::io::Errno::XDEV.into()),
        (Ok(one), Ok(other)) => exchange(one.path(), other.path()),
        _ => Ok(()),
    };
    exchanged.map_err(|error| NotConverted::Exchange { member, error })
}

/// The rules by which an etcd with these flags applies entries.
pub fn rules(config: &ServerConfig) -> Rules {
    let heartbeat_ns = u64::try_from(config.raft.heartbeat_interval.as_nanos()).unwrap_or(u64::MAX);
    Rules::new(ttl_min_s(config.raft.election_ticks().into(), heartbeat_ns), config.cluster.max_learners)
}

fn lock_for_reading(dir: &Path, path: &Path) -> Result<Option<File>, DirectoryRefusal> {
    lock(dir, path, File::options().read(true))
}

fn has_etcd_data(data_dir: &Path) -> bool {
    data_dir.join(MEMBER).join(DATABASE).exists()
}

/// Whether the member directories have been exchanged, and `finish` has not been completed.
pub fn is_unfinished(dir: &Path) -> bool {
    has_etcd_data(&dir.join(STAGING))
}

/// Moves etcd's files aside, if that remains to be done after an exchange. It can be repeated after a crash at any
/// point.
pub fn finish(dir: &Path) -> Result<(), DirectoryRefusal> {
    if !is_unfinished(dir) {
        return Ok(());
    }
    let _lock = lock_for_reading(dir, dir)?;
    let staging = dir.join(STAGING);
    // The exchange must be durable before etcd loses its log, and before this member acknowledges anything.
    [dir, &staging]
        .into_iter()
        .try_for_each(flush_directory)
        .map_err(DirectoryRefusal::io("flush directory", dir))?;
    let log = dir.join(MEMBER).join(wal::segment::DIR);
    let name = numbered_names(ASIDE).find(|name| !dir.join(name).exists());
    let name = name.expect("a directory has finitely many names");
    let aside = dir.join(&name);
    if log.is_symlink() {
        move_segments(&log, &log.join(name))
            .map_err(DirectoryRefusal::io("move the log of etcd in", &log))?;
    }
    let obstacle = dir.join(MEMBER).join(OBSTACLE);
    if obstacle.is_file() {
        fs::remove_file(&obstacle).map_err(DirectoryRefusal::io("remove", &obstacle))?;
    }
    fs::rename(&staging, &aside)
        .and_then(|()| flush_directory(dir))
        .map_err(DirectoryRefusal::io("rename", &staging))?;
    info!(
        path = %aside.display(),
        "converted the data of etcd; its files are kept, but lack all writes from now on"
    );
    Ok(())
}

/// `NAME`, `NAME-2`, `NAME-3` and so on.
pub(super) fn numbered_names(name: &str) -> impl Iterator<Item = String> {
    (1..).map(move |number| if number == 1 { name.to_owned() } else { format!("{name}-{number}") })
}

/// Moves the segments of etcd's log, and the empty files that it has prepared for further ones.
fn move_segments(log: &Path, aside: &Path) -> io::Result<()> {
    for name in
        names(log)?.iter().filter(|name| is_segment(name) || ["0.tmp", "1.tmp"].contains(&name.as_str()))
    {
        fs::create_dir_all(aside)?;
        fs::rename(log.join(name), aside.join(name))?;
    }
    [aside, log].into_iter().filter(|path| path.exists()).try_for_each(flush_directory)
}
