//! Reads the data directory of a stopped member in place of a snapshot.

use std::fs::File;
use std::path::{Path, PathBuf};

use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::Flag;
use holdfast_ctl::exit::Exit;
use holdfast_ctl::output::print_error_line;
use holdfast_member::disk::rescue::{RescueReport, StoppedMember};
use holdfast_net::backup::Snapshot;

pub const SKIP_HASH_CHECK: Flag<bool> = Flag::bool(
    "skip-hash-check",
    "do not verify a snapshot's checksum; use the intact part of a damaged data directory",
);
pub const SOURCE_WAL_DIR: Flag<String> =
    Flag::text("source-wal-dir", "", "WAL directory of the stopped member, if it was moved");

/// Returns the data as a snapshot in memory, if `path` names the directory of a member. Prints what is damaged, lost or
/// uncertain.
pub fn snapshot_of(path: &Path, parsed: &ParsedArgs) -> Result<Option<Vec<u8>>, Exit> {
    let log = Some(PathBuf::from(parsed.os_text(SOURCE_WAL_DIR))).filter(|log| !log.as_os_str().is_empty());
    let Some(member) = find_member(path, log.as_deref()) else {
        return match log {
            Some(_) => Err(Exit::error(format!(
                "--source-wal-dir is set, but {} is not the data directory of a member; pass that directory, or \
                 remove the flag",
                path.display()
            ))),
            None => Ok(None),
        };
    };
    let rescued = member.rescue().map_err(Exit::error)?;
    for line in rescued.report.lines() {
        print_error_line(&line);
    }
    check_damage(&rescued.report, parsed)?;
    Ok(Some(rescued.into_snapshot()))
}

/// Errors: the directory is damaged, and the user has not accepted that.
pub fn check_damage(report: &RescueReport, parsed: &ParsedArgs) -> Result<(), Exit> {
    if let Some(damage) = report.damage.first()
        && !parsed.get(SKIP_HASH_CHECK)
    {
        return Err(Exit::error(format!(
            "the data directory is damaged: {damage}; use another member or a backup, or accept the data up to \
             revision {} with --skip-hash-check",
            report.revision
        )));
    }
    Ok(())
}

/// Finds the member for `DIR`, for `DIR/member`, and for `DIR/member/snap/db`, the file that etcd's guides name.
pub fn find_member(path: &Path, log: Option<&Path>) -> Option<StoppedMember> {
    if path.ends_with("snap/db") {
        return StoppedMember::find(path.ancestors().nth(2)?, log).filter(|_| !has_history(path));
    }
    StoppedMember::find(&path.join("member"), log).or_else(|| StoppedMember::find(path, log))
}

/// Whether the file is a snapshot with keys. If etcd is started by mistake with the directory of a member, it leaves a
/// database without any, which must not be taken for the member's data.
fn has_history(path: &Path) -> bool {
    let Ok(file) = File::open(path) else { return false };
    Snapshot::read(&file).is_ok_and(|snapshot| snapshot.contents().revision > 0)
}
