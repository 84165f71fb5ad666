//! `defrag` and `migrate`, which have nothing to do for the data directories of this program.
//!
//! They succeed, so that scripts with these commands continue to work. There is nothing to defragment, and only one
//! storage version. For data directories of etcd, `etcdutl` must be used.
//! Source: etcd 3.7.4 etcdutl/etcdutl (`defrag_command.go`, `migrate_command.go`).

use std::fs;
use std::path::PathBuf;

use holdfast_api::go::system::error_text;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_member::disk::data_dir::{DataDir, DirectoryRefusal};

/// Storage version of this program's data directories: major and minor.
const STORAGE_VERSION: (u32, u32) = (3, 7);
/// Oldest version to which etcdutl migrates.
const OLDEST_VERSION: (u32, u32) = (3, 5);

const DATA_DIR: Flag<String> = Flag::text("data-dir", "", "data directory of a stopped member (required)");

pub static DEFRAG: Spec =
    Spec::leaf("defrag", "Has no effect, because Holdfast needs no defragmentation", |parsed| {
        Box::pin(async { defrag(parsed) })
    })
    .long(
        "Has no effect, because Holdfast needs no defragmentation.

The command exists for scripts written for etcd. It only checks that the directory belongs to a stopped
Holdfast member.",
    )
    .flags(&[DATA_DIR.spec]);

const FORCE: Flag<bool> = Flag::bool("force", "no effect");
const TARGET_VERSION: Flag<String> = Flag::text("target-version", "", "storage version, as X.Y (required)");

pub static MIGRATE: Spec =
    Spec::leaf("migrate", "Has no effect, because Holdfast has only one storage version", |parsed| {
        Box::pin(async { migrate(parsed) })
    })
    .long(
        "Has no effect, because Holdfast has only one storage version.

The command exists for scripts written for etcd. It succeeds if the directory belongs to a stopped
Holdfast member and the target version is 3.7.",
    )
    .flags(&[DATA_DIR.spec, FORCE.spec, TARGET_VERSION.spec]);

fn defrag(parsed: &ParsedArgs) -> CommandResult {
    let path = required(parsed, &[DATA_DIR])?;
    let failed = |why| Exit::error(format!("Failed to defragment etcd data[{path}] ({why})"));
    check_directory(&path).map_err(failed)?;
    // Scripts search for etcd's text.
    print_error_line(&format!(
        "finished defragmenting directory {path}: checkpoints have no free pages, and logs are reclaimed"
    ));
    Ok(())
}

fn migrate(parsed: &ParsedArgs) -> CommandResult {
    let path = required(parsed, &[DATA_DIR, TARGET_VERSION])?;
    let text = parsed.get(TARGET_VERSION);
    let target = read_version(&text).map_err(Exit::arguments)?;
    check_directory(&path).map_err(Exit::error)?;
    let (major, minor) = STORAGE_VERSION;
    if target == STORAGE_VERSION {
        print_error_line(&format!("{path}: storage version up-to-date: {major}.{minor}"));
        return Ok(());
    }
    Err(Exit::error(format!(
        "{path} has storage version {major}.{minor}, the only one that holdfast supports; for an earlier etcd, use \
         `holdfastutl to-etcd`"
    )))
}

/// Checks that the required flags are set, and returns the directory.
/// Source: cobra 1.10.2 (`ValidateRequiredFlags`).
pub fn required(parsed: &ParsedArgs, flags: &[Flag<String>]) -> Result<String, Exit> {
    let missing: Vec<String> = flags
        .iter()
        .filter(|flag| !parsed.is_on_command_line(**flag))
        .map(|flag| format!("{:?}", flag.spec.name))
        .collect();
    match missing.as_slice() {
        [] => Ok(parsed.get(DATA_DIR)),
        missing => Err(Exit::error(format!("required flag(s) {} not set", missing.join(", ")))),
    }
}

#[derive(Debug, thiserror::Error)]
enum VersionError {
    #[error("wrong target version format, expected \"X.Y\", got {0:?}")]
    Format(String),
    #[error("failed to parse target version: {0:?}")]
    Number(String),
    #[error("target version {0:?} not supported. Minimal \"3.5\"")]
    TooOld(String),
}

fn read_version(text: &str) -> Result<(u32, u32), VersionError> {
    let parts: Vec<&str> = text.split('.').collect();
    let [major, minor] = parts.as_slice() else { return Err(VersionError::Format(text.to_owned())) };
    let number = |part: &str| part.parse().map_err(|_| VersionError::Number(text.to_owned()));
    let version = (number(major)?, number(minor)?);
    if version < OLDEST_VERSION {
        return Err(VersionError::TooOld(text.to_owned()));
    }
    Ok(version)
}

#[derive(Debug, thiserror::Error)]
enum DirectoryError {
    #[error("stat {}: {}", member.display(), error_text(error))]
    Missing { member: PathBuf, error: std::io::Error },
    #[error("{0} is a data directory of etcd; use etcdutl")]
    OfEtcd(String),
    #[error(transparent)]
    Refused(DirectoryRefusal),
}

/// Checks that the directory belongs to this program, and is not in use.
fn check_directory(path: &str) -> Result<(), DirectoryError> {
    let member = PathBuf::from(path).join("member");
    fs::metadata(&member).map_err(|error| DirectoryError::Missing { member, error })?;
    match DataDir::open(path.as_ref(), None) {
        Ok(_) => Ok(()),
        Err(DirectoryRefusal::RealEtcd { .. }) => Err(DirectoryError::OfEtcd(path.to_owned())),
        Err(refusal) => Err(DirectoryError::Refused(refusal)),
    }
}
