//! An archive of continuous backups, in a directory or in S3. `holdfast-archive` has its format and its logic.
//!
//! The methods block, so they are called inside `Archive::run`.

mod credentials;
mod directory;
mod http;
pub mod moment;
mod profile;
mod progress;
mod s3;
mod seal;
pub mod single_base;
mod store;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bytes::Bytes;
use holdfast_api::go::system::error_text;
use holdfast_archive::link::{BaseFile, Link};
use holdfast_archive::names::{GENERATIONS, LinkName, Name};
use holdfast_archive::objects::{BaseState, ObjectFault, ObjectReadError, Objects, Visit};
use holdfast_etcd_files::backup::{CheckError, read_checked};
use tokio::task::spawn_blocking;

use self::directory::Directory;
use self::progress::ReadProgress;
use self::s3::{Patience, S3};
use self::seal::{Key, UnsealError};
use self::store::ArchiveStore;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::Flag;
use crate::exit::{CommandResult, Exit};

pub const ENCRYPTION_KEY_FILE: Flag<String> =
    Flag::text("encryption-key-file", "", "file with the key of an encrypted archive");
pub const S3_INSTANCE_CREDENTIALS: Flag<bool> = Flag::bool(
    "s3-instance-credentials",
    "without other credentials for S3, ask the metadata service of this machine or container",
);

/// The object with which a store is tested.
const PROBE: &str = "restores/probe";

#[derive(Clone)]
pub struct Archive {
    /// As the user has written it.
    target: String,
    store: Arc<dyn ArchiveStore>,
    key: Option<Arc<Key>>,
    /// Where snapshots wait for their upload.
    scratch: PathBuf,
    progress: Option<Arc<ReadProgress>>,
    /// The caller of this `run` has dropped its future.
    is_abandoned: Arc<AtomicBool>,
}

struct AbandonOnDrop(Arc<AtomicBool>);

pub fn is_url(target: &OsStr) -> bool {
    target.to_string_lossy().starts_with(s3::SCHEME)
}

pub fn is_archive(target: &OsStr) -> bool {
    is_url(target) || Path::new(target).join(GENERATIONS).is_dir()
}

impl Archive {
    /// Errors: mistakes in the target, the key or the credentials. No request is sent yet.
    pub fn open(parsed: &ParsedArgs, target: &OsStr) -> Result<Archive, Exit> {
        Archive::open_with(parsed, target, Patience::Short)
    }

    /// Like `open`, for a command that cannot try again later. It reports long reads on standard error.
    pub fn open_for_reading(parsed: &ParsedArgs, target: &OsStr) -> Result<Archive, Exit> {
        let archive = Archive::open_with(parsed, target, Patience::Long)?;
        Ok(Archive { progress: Some(Arc::new(ReadProgress::new())), ..archive })
    }

    fn open_with(parsed: &ParsedArgs, target: &OsStr, patience: Patience) -> Result<Archive, Exit> {
        let key_file =
            parsed.is_on_command_line(ENCRYPTION_KEY_FILE).then(|| parsed.os_text(ENCRYPTION_KEY_FILE));
        let key = key_file.map(|path| Key::read(path.as_ref())).transpose()?.map(Arc::new);
        let text = target.to_string_lossy().trim_end_matches('/').to_owned();
        let store: Arc<dyn ArchiveStore> = if is_url(target) {
            Arc::new(S3::open(&text, parsed.get(S3_INSTANCE_CREDENTIALS), patience)?)
        } else {
            Arc::new(Directory::open(target.as_ref())?)
        };
        // The disk of an encrypted archive must not get the plain text.
        let scratch = if is_url(target) || key.is_some() { std::env::temp_dir() } else { target.into() };
        Ok(Archive { target: text, store, key, scratch, progress: None, is_abandoned: Arc::default() })
    }

    /// Does the work on another thread. If the future is dropped, the work fails at its next object.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce(&Archive) -> T + Send + 'static) -> T {
        let archive = Archive { is_abandoned: Arc::default(), ..self.clone() };
        let _guard = AbandonOnDrop(Arc::clone(&archive.is_abandoned));
        spawn_blocking(move || work(&archive)).await.expect("the work does not panic")
    }

    pub fn target(&self) -> &str {
        &self.target
    }

    pub(crate) fn scratch_file(&self) -> io::Result<File> {
        store::scratch_file(&self.scratch)
    }

    /// If the disk of the archive is full, later snapshots wait in `TMPDIR`. Old bases can only be removed after one of
    /// them has shown that the cluster is still the same.
    pub(crate) fn leave_full_disk(&mut self) {
        const TRIAL_BYTES: usize = 1 << 20;
        if self.scratch_file().and_then(|mut file| file.write_all(&vec![1; TRIAL_BYTES])).is_err() {
            self.scratch = std::env::temp_dir();
        }
    }

    /// Errors: the store cannot be written, or would let two uploaders overwrite each other's links.
    pub(crate) fn test_store(&self) -> CommandResult {
        let create =
            || self.store.create(PROBE, Bytes::from_static(b"Holdfast tests the store with this.\n"));
        let is_full = |error: &io::Error| {
            matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
        };

        match create().and_then(|is_new| Ok(is_new && create()?)) {
            Ok(false) => self.scratch_file().map(drop).map_err(Exit::error),
            Ok(true) => Err(Exit::error(format!(
                "{} ignores the header If-None-Match, which an archive needs",
                self.target
            ))),
            // It has passed this test before, and `--keep` may make room.
            Err(error) if is_full(&error) && self.store.read(PROBE).is_ok() => Ok(()),
            Err(error) => {
                Err(Exit::error(format!("cannot write to {}: {}", self.target, error_text(&error))))
            }
        }
    }

    /// Returns false if the object exists.
    pub fn create(&self, name: Name, bytes: &[u8]) -> Result<bool, ObjectReadError> {
        let path = name.to_string();
        let packed = seal::pack(self.key.as_deref(), &path, bytes);
        packed.and_then(|packed| self.store.create(&path, packed.into())).map_err(self.failed("create", name))
    }

    pub(crate) fn upload(&self, name: Name, mut snapshot: &File) -> Result<(), ObjectReadError> {
        let path = name.to_string();
        let uploaded = snapshot.rewind().and_then(|()| {
            let Some(key) = &self.key else { return self.store.upload(&path, snapshot) };
            let mut sealed = self.scratch_file()?;
            key.seal(&path, snapshot, &sealed)?;
            sealed.rewind()?;
            self.store.upload(&path, &sealed)
        });
        uploaded.map_err(self.failed("write", name))
    }

    pub(crate) fn remove(&self, names: &[Name]) -> Result<(), ObjectReadError> {
        for name in names {
            match self.store()?.remove(&name.to_string()) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed.map_err(self.failed("remove", *name))?,
            }
        }
        Ok(())
    }

    fn store(&self) -> Result<&dyn ArchiveStore, ObjectReadError> {
        if self.is_abandoned.load(Ordering::Relaxed) {
            return Err(ObjectReadError::Unavailable("the work was abandoned".to_owned()));
        }
        Ok(&*self.store)
    }

    fn failed(
        &self,
        action: &str,
        name: impl std::fmt::Display,
    ) -> impl FnOnce(io::Error) -> ObjectReadError {
        move |error| {
            ObjectReadError::Unavailable(format!("{action} {}/{name}: {}", self.target, error_text(&error)))
        }
    }

    fn unread(&self, name: Name, error: impl Into<UnsealError>) -> ObjectReadError {
        match error.into() {
            UnsealError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
                ObjectFault::Missing.of(name)
            }
            // S3 also denies access to an object in cold storage. An uploader waits for that to end.
            UnsealError::Io(error)
                if error.kind() == io::ErrorKind::PermissionDenied && self.progress.is_some() =>
            {
                ObjectReadError::Unreadable(self.failed("read", name)(error).to_string())
            }
            UnsealError::Io(error) => self.failed("read", name)(error),
            UnsealError::Altered => ObjectFault::Altered.of(name),
            UnsealError::Key(why) => ObjectReadError::Unreadable(format!("{}/{name} {why}", self.target)),
        }
    }

    fn count(&self, name: Name, bytes: usize) {
        if let Some(progress) = &self.progress {
            progress.add(name, bytes);
        }
    }

    /// Returns a base as a plain local file.
    fn fetch(&self, name: Name) -> Result<File, ObjectReadError> {
        let fetched = self.store()?.fetch(&name.to_string(), &|bytes| self.count(name, bytes));
        let file = fetched.map_err(UnsealError::Io).and_then(|file| self.unsealed(name, file));
        file.map_err(|error| self.unread(name, error))
    }

    fn unsealed(&self, name: Name, file: File) -> Result<File, UnsealError> {
        let Some(key) = &self.key else {
            return if seal::is_sealed(&file) { Err(UnsealError::Key(seal::NEEDS_KEY)) } else { Ok(file) };
        };
        let plain = self.scratch_file()?;
        key.open(&name.to_string(), file, &plain)?;
        Ok(plain)
    }
}

impl Objects for Archive {
    fn list(&self) -> Result<Vec<Name>, ObjectReadError> {
        let listed = self.store()?.list(GENERATIONS).map_err(self.failed("list", GENERATIONS))?;
        Ok(listed.iter().filter_map(|path| Name::parse(path)).collect())
    }

    fn link(&self, link: LinkName) -> Result<Link, ObjectReadError> {
        let name = Name::Link(link);
        let path = name.to_string();
        let packed = self.store()?.read(&path).map_err(|error| self.unread(name, error))?;
        self.count(name, packed.len());
        let bytes =
            seal::unpack(self.key.as_deref(), &path, &packed).map_err(|error| self.unread(name, error))?;
        Link::decode(link, bytes.into())
    }

    fn links(&self, names: &[LinkName]) -> Vec<Result<Link, ObjectReadError>> {
        thread::scope(|scope| {
            let reads: Vec<_> = names.iter().map(|name| scope.spawn(|| self.link(*name))).collect();
            reads.into_iter().map(|read| read.join().expect("a read does not panic")).collect()
        })
    }

    fn base(&self, generation: u32, base: &BaseFile, visit: Visit<'_>) -> Result<BaseState, ObjectReadError> {
        let name = Name::Base { generation, name: base.name };
        match read_checked(&self.fetch(name)?, visit) {
            Ok(read) if read.hash[..] == base.hash => {
                Ok(BaseState { backup: read.backup, version: read.version })
            }
            Ok(_) => Err(ObjectFault::Foreign.of(name)),
            Err(CheckError::File(error)) => Err(self.unread(name, error)),
            Err(_) => Err(ObjectFault::Altered.of(name)),
        }
    }
}

impl Drop for AbandonOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
