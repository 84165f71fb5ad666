//! `defrag` and `migrate`, which have nothing to do for the data directories of this program.
//!
//! They succeed, so that scripts with these commands continue to work. There is nothing to defragment, and only one
//! storage version. For data directories of etcd, `etcdutl` must be used.
//! Source: etcd 3.7.4 etcdutl/etcdutl (`defrag_command.go`, `migrate_command.go`).

use std::fs;
use std::path::PathBuf;

use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::go::system::error_text;
use holdfast_ctl::output::print_error_line;
use holdfast_server::disk::data_dir::{DataDir, Refusal};

/// Storage version of this program's data directories: major and minor.
const STORAGE_VERSION: (u32, u32) = (3, 7);
/// Oldest version to which etcdutl migrates.
const OLDEST_VERSION: (u32, u32) = (3, 5);

const DATA_DIR: Flag = Flag::text("data-dir", "", "data directory of a stopped member (required)");

pub static DEFRAG: Spec =
    Spec::leaf("defrag", "Has no effect, because Holdfast needs no defragmentation", |parsed| {
        Box::pin(async { defrag(parsed) })
    })
    .long(
        "Has no effect, because Holdfast needs no defragmentation.

The command exists for scripts written for etcd. It only checks that the directory belongs to a stopped
Holdfast member.",
    )
    .flags(&[DATA_DIR]);

pub static MIGRATE: Spec =
    Spec::leaf("migrate", "Has no effect, because Holdfast has only one storage version", |parsed| {
        Box::pin(async { migrate(parsed) })
    })
    .long(
        "Has no effect, because Holdfast has only one storage version.

The command exists for scripts written for etcd. It succeeds if the directory belongs to a stopped
Holdfast member and the target version is 3.7.",
    )
    .flags(&[
        DATA_DIR,
        Flag::bool("force", "no effect"),
        Flag::text("target-version", "", "storage version, as X.Y (required)"),
    ]);

fn defrag(parsed: &ParsedArgs) -> CommandResult {
    let path = required(parsed, &["data-dir"])?;
    let failed = |why: String| Exit::error(format!("Failed to defragment etcd data[{path}] ({why})"));
    check_directory(&path).map_err(failed)?;
    // Scripts search for etcd's text.
    print_error_line(&format!(
        "finished defragmenting directory {path}: checkpoints have no free pages, and logs are reclaimed"
    ));
    Ok(())
}

fn migrate(parsed: &ParsedArgs) -> CommandResult {
    let path = required(parsed, &["data-dir", "target-version"])?;
    let text = parsed.text("target-version");
    let target = read_version(&text).map_err(Exit::arguments)?;
    check_directory(&path).map_err(Exit::error)?;
    let (major, minor) = STORAGE_VERSION;
    if target == STORAGE_VERSION {
        print_error_line(&format!("{path}: storage version up-to-date: {major}.{minor}"));
        return Ok(());
    }
    Err(Exit::error(format!(
        "{path} has storage version {major}.{minor}, the only one that holdfast supports; an earlier etcd can be started from a \
         snapshot (`etcdctl downgrade enable 3.6`, `etcdctl snapshot save`, then its `etcdutl snapshot restore`)"
    )))
}

/// Checks that the required flags are set, and returns the directory.
/// Source: cobra 1.10.2 (`ValidateRequiredFlags`).
fn required(parsed: &ParsedArgs, names: &[&str]) -> Result<String, Exit> {
    let missing: Vec<String> = names
        .iter()
        .filter(|name| !parsed.is_on_command_line(name))
        .map(|name| format!("{name:?}"))
        .collect();
    match missing.as_slice() {
        [] => Ok(parsed.text("data-dir")),
        missing => Err(Exit::error(format!("required flag(s) {} not set", missing.join(", ")))),
    }
}

fn read_version(text: &str) -> Result<(u32, u32), String> {
    let parts: Vec<&str> = text.split('.').collect();
    let [major, minor] = parts.as_slice() else {
        return Err(format!("wrong target version format, expected \"X.Y\", got {text:?}"));
    };
    let number = |part: &str| part.parse().map_err(|_| format!("failed to parse target version: {text:?}"));
    let version = (number(major)?, number(minor)?);
    if version < OLDEST_VERSION {
        return Err(format!("target version {text:?} not supported. Minimal \"3.5\""));
    }
    Ok(version)
}

/// Checks that the directory belongs to this program.
/// Errors: it does not exist, belongs to etcd, or is in use.
fn check_directory(path: &str) -> Result<(), String> {
    let member = PathBuf::from(path).join("member");
    fs::metadata(&member).map_err(|error| format!("stat {}: {}", member.display(), error_text(&error)))?;
    match DataDir::open(path.as_ref(), None) {
        Ok(_) => Ok(()),
        Err(Refusal::RealEtcd { .. }) => Err(format!("{path} is a data directory of etcd; use etcdutl")),
        Err(refusal) => Err(refusal.to_string()),
    }
}
