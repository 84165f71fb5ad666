//! Why a member does not start, or has ended.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use super::SYSCALL_LOG;
use super::repair::Obstacle;
use super::replacement::ReplacementMismatch;
use crate::disk::data_dir::DirectoryRefusal;
use crate::disk::from_etcd::NotConverted;
use crate::disk::to_etcd::ToEtcdError;
use crate::host::open_files::TooFewFiles;
use crate::http::ports::PortRefusal;
use crate::member::boot::StartError;
use crate::member::core_loop::ExitReason;
use crate::tls::jwt::JwtError;
use crate::tls::ports::TlsError;

/// Each text is one line for the operator.
#[derive(Debug, Error)]
pub enum ServeError {
    #[error("cannot start the runtime: {0}")]
    Runtime(io::Error),
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    #[error("cannot catch signals: {0}")]
    Signals(io::Error),
    #[error(transparent)]
    OpenFiles(#[from] TooFewFiles),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("failed to create token provider: {0}")]
    Tokens(#[from] JwtError),
    #[error(transparent)]
    Port(PortRefusal),
    #[error("{refusal}; end the program that listens there (`ss -ltnp` names it), or change {flag}")]
    PortInUse { refusal: PortRefusal, flag: &'static str },
    #[error(transparent)]
    Directory(#[from] DirectoryRefusal),
    #[error(transparent)]
    FromEtcd(#[from] NotConverted),
    #[error(transparent)]
    ToEtcd(#[from] ToEtcdError),
    #[error("cannot write in {}: {error}", directory.display())]
    NotWritable { directory: PathBuf, error: io::Error },
    #[error("cannot open {SYSCALL_LOG}={}: {error}", path.display())]
    SyscallLog { path: PathBuf, error: io::Error },
    /// The data in these directories is refused.
    #[error("{}", error.explain(data_dir, log))]
    Data { error: Box<StartError>, data_dir: PathBuf, log: PathBuf },
    #[error("{refusal}; the member is not replaced automatically, because {obstacle}")]
    NotReplaced { refusal: Box<ServeError>, obstacle: Obstacle },
    #[error("`member replace` was run for {}, but {mismatch}; nothing is changed", data_dir.display())]
    Replacement { data_dir: PathBuf, mismatch: ReplacementMismatch },
    #[error(transparent)]
    Start(#[from] StartError),
    #[error(transparent)]
    Failed(ExitReason),
    #[error("the core loop ended")]
    Stopped,
    #[error("the core loop panicked; see the lines above")]
    Panicked,
    #[error("the thread that starts and stops the member panicked")]
    StartPanicked,
}
