//! Replaces the files of a stopped member with those of etcd (`holdfastutl to-etcd`). Its own files are kept aside.

mod exchange;

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use holdfast_api::go::humanize;
use holdfast_core::boundary::Limits;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::internal::to_etcd::{Conversion, ConversionError};
use holdfast_core::storage::ledger::{self, Ledger};
use holdfast_core::storage::recover::{self, EarlierRuns, Recovered};
use holdfast_core::storage::wal::{Identity, watermark};
use holdfast_net::from_etcd::{DATABASE, EARLIEST, write};
use thiserror::Error;

pub(super) use self::exchange::ASIDE;
use self::exchange::{Exchange, Stage};
use super::data_dir::{DataDir, DirectoryRefusal, MEMBER, lock};
use super::durable::FlushMethod;
use super::read_ahead::ReadAhead;
use super::{Disk as _, RealDisk};
use crate::journal;

/// What to convert, and for which etcd.
#[derive(Debug)]
pub struct ToEtcd {
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
    pub version: ClusterVersion,
    pub is_dry_run: bool,
}

/// What the files for etcd contain.
#[derive(Debug)]
pub struct Converted {
    pub identity: Identity,
    /// The revision at the end of the log.
    pub revision: i64,
    /// The entries that the member does not know to be committed.
    pub later_entry_count: u64,
    pub learner_count: usize,
    pub database_bytes: u64,
}

#[derive(Debug, Error)]
pub enum ToEtcdError {
    #[error(transparent)]
    Directory(#[from] DirectoryRefusal),
    #[error("{} contains no data of a member; name the directory that contains `member`", .0.display())]
    NoData(PathBuf),
    #[error("{0}; nothing is changed; if a majority can be converted, this host can join it as a new member")]
    Unusable(Box<dyn std::error::Error + Send + Sync>),
    #[error("{} is a symbolic link, or contains the --wal-dir, so it cannot be exchanged", .0.display())]
    Layout(PathBuf),
    #[error(
        "the files of etcd need {}, but the disk has {} free",
        humanize::bytes(*needed_bytes),
        humanize::bytes(*free_bytes)
    )]
    NoSpace { needed_bytes: u64, free_bytes: u64 },
    #[error("etcd {0} may still lead the cluster of this member, so --version must be {0}")]
    FollowsEtcd(ClusterVersion),
    #[error("the cluster has {0} learners, and etcd {EARLIEST} allows only one")]
    Learners(usize),
    #[error("the directory is converted for etcd {0}; to choose another version, run this with --undo first")]
    OtherVersion(ClusterVersion),
    #[error(
        "etcd has run with this directory, so earlier files lack its writes; start `holdfast --from-etcd`"
    )]
    HasRun,
    #[error("`holdfastutl to-etcd` was interrupted in {}; run it again", .0.display())]
    Interrupted(PathBuf),
    #[error(
        "{} is converted for etcd {version}, which has not run yet; start etcd, or run `holdfastutl to-etcd --undo`",
        dir.display()
    )]
    AwaitsEtcd { dir: PathBuf, version: ClusterVersion },
}

fn unusable(why: impl std::error::Error + Send + Sync + 'static) -> ToEtcdError {
    ToEtcdError::Unusable(why.into())
}

impl ToEtcd {
    /// Converts the directory, or completes an interrupted conversion. `None`: it had the files of etcd already.
    /// Cost: the memory of a start, and disk space for both formats.
    pub fn run(&self) -> Result<Option<Converted>, ToEtcdError> {
        let dir = &self.data_dir;
        let _lock = lock(dir, dir, File::options().read(true))?;
        let exchange = Exchange::of(dir);

        match exchange.stage() {
            Stage::Exchanged(version) | Stage::AwaitsEtcd(version) if version != self.version => {
                return Err(ToEtcdError::OtherVersion(version));
            }
            Stage::Exchanged(_) if self.is_dry_run => return Err(ToEtcdError::Interrupted(dir.clone())),
            Stage::Exchanged(_) => exchange.finish()?,
            Stage::EtcdHasRun if exchange.has_staging() && !self.is_dry_run => exchange.finish()?,
            Stage::NotBegun | Stage::AwaitsEtcd(_) | Stage::EtcdHasRun => {}
        }

        match DataDir::inspect(dir, self.wal_dir.as_deref()) {
            Err(DirectoryRefusal::RealEtcd { .. }) if !super::from_etcd::is_unfinished(dir) => Ok(None),
            directory => self.convert(&directory?, &exchange).map(Some),
        }
    }

    fn convert(&self, directory: &DataDir, exchange: &Exchange) -> Result<Converted, ToEtcdError> {
        let conversion = self.read(directory)?;
        let wal_dir = separate_log(directory)?;
        let state = conversion.state();
        if state.follows_etcd() && state.versions.cluster != self.version {
            return Err(ToEtcdError::FollowsEtcd(state.versions.cluster));
        }

        if self.is_dry_run {
            let database_bytes = write::database(&conversion, self.version, io::empty());
            let (converted, segment) =
                self.translate_log(conversion, database_bytes.expect("nothing is written"))?;
            self.check_space(converted.database_bytes + segment.len() as u64)?;
            return Ok(converted);
        }

        let staged = self.stage(conversion, exchange, wal_dir.as_deref());
        let exchanged = staged.and_then(|converted| Ok(exchange.commit().map(|()| converted)?));
        // The operator needs to see the first error, and a full disk needs its space back.
        let converted = exchanged.inspect_err(|_| drop(exchange.clean_up()))?;
        exchange.finish()?;
        Ok(converted)
    }

    fn check_space(&self, needed_bytes: u64) -> Result<(), ToEtcdError> {
        match rustix::fs::statvfs(&self.data_dir).map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)) {
            Ok(free_bytes) if free_bytes < needed_bytes => {
                Err(ToEtcdError::NoSpace { needed_bytes, free_bytes })
            }
            _ => Ok(()),
        }
    }

    /// Reads the member with the checks of a start.
    fn read(&self, directory: &DataDir) -> Result<Conversion, ToEtcdError> {
        let no_data = || ToEtcdError::NoData(self.data_dir.clone());
        directory.newest_segment.as_ref().ok_or_else(no_data)?;

        let member = &directory.member;
        let disk = RealDisk::new(member, FlushMethod::Sync).with_log(&directory.wal);
        let listing = disk.list().map_err(DirectoryRefusal::io("read directory", member))?;
        let mut source = ReadAhead { disk: &disk, on_progress: || {} };
        let recovered = Recovered::read_and_apply(&listing, STATE_VERSION, &Limits::default(), &mut source);
        let found = recovered.map_err(unusable)?.found.ok_or_else(no_data)?;

        let watermark = read_optional(&member.join(watermark::FILE))?;
        let earlier =
            EarlierRuns::new(watermark.as_deref(), journal::read_size(member).map(|size| size.epoch));
        recover::check_not_older(Some(&found), earlier, &mut source).map_err(unusable)?;

        let ledger = match read_optional(&member.join(ledger::FILE))? {
            Some(bytes) => Ledger::decode(bytes.into()).map_err(|_| unusable(ConversionError::InDoubt))?,
            None => Ledger::default(),
        };
        Conversion::begin(found, &ledger).map_err(unusable)
    }

    /// Writes the files of etcd where neither program looks for them.
    fn stage(
        &self,
        conversion: Conversion,
        exchange: &Exchange,
        wal_dir: Option<&Path>,
    ) -> Result<Converted, ToEtcdError> {
        let staged = exchange.begin(wal_dir)?;
        let database_bytes = exchange.create(&staged.join(DATABASE), |file| {
            write::database(&conversion, self.version, BufWriter::new(file))
        })?;
        let (path, snapshot) = write::snapshot(&conversion.database(), self.version);
        exchange.write(&staged.join(path), &snapshot)?;

        let (converted, segment) = self.translate_log(conversion, database_bytes)?;
        exchange.stage_log(&segment, self.version)?;
        Ok(converted)
    }

    fn translate_log(
        &self,
        mut conversion: Conversion,
        database_bytes: u64,
    ) -> Result<(Converted, Vec<u8>), ToEtcdError> {
        let segment = write::log(&mut conversion).map_err(unusable)?;
        let state = conversion.state();

        let learner_count = state.members.iter().filter(|member| member.is_learner).count();
        if self.version == EARLIEST && learner_count > 1 {
            return Err(ToEtcdError::Learners(learner_count));
        }

        let converted = Converted {
            identity: conversion.identity,
            revision: state.kv.revision(),
            later_entry_count: state.applied.0 - conversion.hard.commit.0,
            learner_count,
            database_bytes,
        };
        Ok((converted, segment))
    }
}

/// Puts the files of this program back, unless etcd has stored a vote or an entry.
pub fn undo(dir: &Path) -> Result<(), ToEtcdError> {
    let lock = |path: &Path| lock(dir, path, File::options().read(true));
    let _locks = [lock(dir)?, lock(&dir.join(MEMBER).join(DATABASE))?];
    let exchange = Exchange::of(dir);

    match exchange.stage() {
        Stage::EtcdHasRun => return Err(ToEtcdError::HasRun),
        Stage::Exchanged(_) | Stage::AwaitsEtcd(_) => exchange.reverse()?,
        Stage::NotBegun => {}
    }

    let directory = DataDir::inspect(dir, None)?;
    directory.newest_segment.as_ref().ok_or_else(|| ToEtcdError::NoData(dir.to_owned()))?;
    Ok(exchange.clean_up()?)
}

/// Where the conversion of this data directory has kept the files of this program, if they are still there.
pub fn kept_files(dir: &Path) -> Option<PathBuf> {
    Exchange::of(dir).aside().filter(|path| path.exists())
}

/// Refuses a start between a conversion and the first run of etcd. A supervisor that still has `--from-etcd` would
/// otherwise convert the directory back.
pub(crate) fn check_start(dir: &Path) -> Result<(), ToEtcdError> {
    match Exchange::of(dir).stage() {
        Stage::Exchanged(_) => Err(ToEtcdError::Interrupted(dir.to_owned())),
        Stage::AwaitsEtcd(version) => Err(ToEtcdError::AwaitsEtcd { dir: dir.to_owned(), version }),
        Stage::NotBegun | Stage::EtcdHasRun => Ok(()),
    }
}

/// The `--wal-dir` of a member, if it has one.
fn separate_log(directory: &DataDir) -> Result<Option<PathBuf>, ToEtcdError> {
    let resolve = |path: &Path| fs::canonicalize(path).map_err(DirectoryRefusal::io("resolve", path));
    let log = resolve(&directory.wal)?;

    let contains_wal_dir = directory.has_wal_dir() && log.starts_with(resolve(&directory.member)?);
    if contains_wal_dir || directory.member.is_symlink() {
        return Err(ToEtcdError::Layout(directory.member.clone()));
    }
    Ok(directory.has_wal_dir().then_some(log))
}

fn read_optional(path: &Path) -> Result<Option<Vec<u8>>, DirectoryRefusal> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(DirectoryRefusal::io("read", path)),
    }
}
