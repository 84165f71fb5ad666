//! `to-etcd`: converts the data directory of a stopped member, so that etcd can continue with it.

use std::path::{Path, PathBuf};

use holdfast_api::go::humanize;
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::{print_error_line, print_line};
use holdfast_member::disk::to_etcd::{self, Converted, ToEtcd};
use holdfast_net::from_etcd::{EARLIEST, supported_version};

use crate::directory::required;
use crate::etcd_flags::MemberFlags;

const DATA_DIR: Flag<String> = Flag::text("data-dir", "", "data directory of a stopped member (required)");
const DRY_RUN: Flag<bool> = Flag::bool("dry-run", "read and translate everything, but change nothing");
const UNDO: Flag<bool> = Flag::bool("undo", "put the files of Holdfast back, if etcd has not run yet");
const VERSION: Flag<String> =
    Flag::text("version", "", "release of etcd that will run: 3.5, 3.6 or 3.7 (required)");
const WAL_DIR: Flag<String> =
    Flag::text("wal-dir", "", "directory of the log, if it has moved since the last start");

pub static SPEC: Spec = Spec::leaf(
    "to-etcd [-- <flags of the member>]",
    "Converts the data directory of a stopped member for etcd",
    |parsed| Box::pin(async { run(parsed) }),
)
.long(
    "Converts the data directory of a stopped member for etcd.

Stop all members, run this for each with the same --version, and start etcd. The cluster keeps its ids,
revisions, leases and users, and every acknowledged write, even if its members were killed. The files of
Holdfast are kept in the directory before-etcd. If the command is interrupted, run it again.

With the flags of the member after --, it also lists those that etcd would refuse.",
)
.flags(&[DATA_DIR.spec, DRY_RUN.spec, UNDO.spec, VERSION.spec, WAL_DIR.spec]);

fn run(parsed: &ParsedArgs) -> CommandResult {
    let data_dir = PathBuf::from(parsed.os_text(DATA_DIR));
    if data_dir.as_os_str().is_empty() {
        return Err(Exit::error("required flag(s) \"data-dir\" not set"));
    }
    if parsed.get(UNDO) {
        return undo(parsed, &data_dir);
    }

    required(parsed, &[VERSION])?;
    let text = parsed.get(VERSION);
    let version = supported_version(text.trim_start_matches('v')).ok_or_else(|| {
        Exit::arguments(format!(
            "--version={text}: only {EARLIEST} to {} are supported",
            ClusterVersion::OURS
        ))
    })?;
    let wal_dir = Some(parsed.os_text(WAL_DIR)).filter(|path| !path.is_empty()).map(PathBuf::from);

    // These come first, so that a dry run shows them while the member still runs.
    let flags = MemberFlags::parse(&parsed.texts());
    flags.problems(version).for_each(|problem| print_error_line(&format!("Warning: {problem}.")));

    let job = ToEtcd { data_dir, wal_dir, version, is_dry_run: parsed.get(DRY_RUN) };
    let dir = job.data_dir.display();
    match job.run().map_err(Exit::error)? {
        None => print_line(&format!("{dir} already has the files of etcd, so there is nothing to convert."))?,
        Some(converted) => {
            describe(&converted, &flags)?;
            let result = if job.is_dry_run { "can be converted" } else { "is ready" };
            print_line(&format!("{dir} {result} for etcd {version}."))?;
        }
    }

    let Some(kept) = to_etcd::kept_files(&job.data_dir) else { return Ok(()) };
    print_line(&format!("The files of Holdfast are kept in {}.", kept.display()))
}

fn undo(parsed: &ParsedArgs, data_dir: &Path) -> CommandResult {
    parsed.refuse_flags(&[DRY_RUN.spec], "a conversion, and not with --undo")?;
    to_etcd::undo(data_dir).map_err(Exit::error)?;
    print_line(&format!("{} has the files of Holdfast.", data_dir.display()))
}

fn describe(converted: &Converted, flags: &MemberFlags) -> CommandResult {
    let Converted { identity, revision, later_entry_count, learner_count, database_bytes } = *converted;
    let size = humanize::bytes(database_bytes);

    if flags.quota_bytes().is_some_and(|quota_bytes| database_bytes > quota_bytes) {
        print_error_line(&format!(
            "Warning: etcd will refuse writes unless its --quota-backend-bytes exceeds {size}."
        ));
    }
    if learner_count > 1 {
        print_error_line(&format!("Warning: etcd needs --max-learners={learner_count} or more."));
    }

    print_line(&format!(
        "Member {:x} of cluster {:x} is at revision {revision}. Database: {size}. Later entries: {later_entry_count}.",
        identity.member_id, identity.cluster_id
    ))
}
