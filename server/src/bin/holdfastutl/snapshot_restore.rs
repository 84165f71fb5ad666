//! `snapshot restore`.
//!
//! Source: etcd 3.7.4 etcdutl/etcdutl/snapshot_command.go (snapshotRestoreCommandFunc).

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};

use holdfast_core::internal::lineage::Numbering;
use holdfast_core::internal::members::Bootstrap;
use holdfast_ctl::archive::moment::{AT, GENERATION, REVISION};
use holdfast_ctl::archive::{Archive, ENCRYPTION_KEY_FILE, S3_INSTANCE_CREDENTIALS, is_archive, single_base};
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_member::config::{self, ClusterError, ClusterSettings, FlagContext, ServerConfig};
use holdfast_member::disk::restore::{RestoreOptions, is_empty_or_missing};
use holdfast_net::backup::Snapshot;
use serde_json::{Value, json};

use crate::{archive_restore, rescue, snapshot_file};

/// What some flags need, in errors.
pub const ARCHIVE: &str =
    "an archive, which is s3://BUCKET/PREFIX or a directory that contains `generations`";

const BUMP_REVISION: Flag<u64> =
    Flag::uint("bump-revision", "0", "amount to add to the snapshot's revision (requires --mark-compacted)");
const DATA_DIR: Flag<String> = Flag::text("data-dir", "", "data directory to create (default: <name>.etcd)");
const INITIAL_ADVERTISE_PEER_URLS: Flag<String> =
    Flag::text("initial-advertise-peer-urls", "http://localhost:2380", "peer URLs of this member");
const INITIAL_CLUSTER: Flag<String> =
    Flag::text("initial-cluster", "default=http://localhost:2380", "all members, as name=peer-URL,...");
const INITIAL_CLUSTER_TOKEN: Flag<String> =
    Flag::text("initial-cluster-token", "etcd-cluster", "unique token of the new cluster");
const INITIAL_MEMORY_MAP_SIZE: Flag<u64> = Flag::uint("initial-memory-map-size", "10737418240", "no effect");
const KEEP_REVISIONS: Flag<bool> = Flag::bool(
    "keep-revisions",
    "continue with the next revision; only for the move of a stopped cluster whose last write the backup has",
);
const MARK_COMPACTED: Flag<bool> =
    Flag::bool("mark-compacted", "mark all earlier revisions as compacted (requires --bump-revision)");
const NAME: Flag<String> = Flag::text("name", "default", "name of this member");
pub const OUTPUT: Flag<String> = Flag::text(
    "output",
    "",
    "from an archive, write this snapshot file instead of a data directory; - is stdout",
);
pub const UNIQUE: Flag<bool> = Flag::bool(
    "unique",
    "take the revision and the ids from the clock, so that no earlier restore has used them",
);
const WAL_DIR: Flag<String> =
    Flag::text("wal-dir", "", "WAL directory to create (default: inside the data directory)");

pub static SPEC: Spec = Spec::leaf(
    "restore <filename>",
    "Creates the data directory of a new member from a snapshot",
    |parsed| Box::pin(restore(parsed)),
)
.long(
    "Creates the data directory of a new member from a snapshot.

The argument may also be the data directory of a stopped member, which is only read.

A restore creates a new cluster. Restore the same snapshot once for each member, with the same
--initial-cluster and --initial-cluster-token. Its first leader skips all revisions that the lost cluster
may have used, and watches from these are told that they are compacted. --keep-revisions prevents that.
--bump-revision and --mark-compacted choose the revision instead, as in etcd.

--unique raises the --bump-revision to at least the microseconds since 1970, and adds them to the token. It
needs a cluster of one member, which the others join later.

The argument may also be an archive of continuous backups. --at or --rev selects the moment; the default is
the latest. --output writes the result as an ordinary snapshot, from which all members can then be
restored, also by etcd. A single base of an archive can be named too, even if its links are lost.",
)
.flags(&[
    AT.spec,
    BUMP_REVISION.spec,
    DATA_DIR.spec,
    ENCRYPTION_KEY_FILE.spec,
    GENERATION.spec,
    INITIAL_ADVERTISE_PEER_URLS.spec,
    INITIAL_CLUSTER.spec,
    INITIAL_CLUSTER_TOKEN.spec,
    INITIAL_MEMORY_MAP_SIZE.spec,
    KEEP_REVISIONS.spec,
    MARK_COMPACTED.spec,
    NAME.spec,
    OUTPUT.spec,
    REVISION.spec,
    S3_INSTANCE_CREDENTIALS.spec,
    rescue::SKIP_HASH_CHECK.spec,
    rescue::SOURCE_WAL_DIR.spec,
    UNIQUE.spec,
    WAL_DIR.spec,
]);

/// What the argument names.
enum Source {
    Archive(Archive),
    /// One base of an archive, which has been fetched or decrypted.
    Base(File),
    /// An ordinary snapshot, or a data directory.
    Path,
}

impl Source {
    /// Errors: a flag would have no effect with this source.
    async fn open(parsed: &ParsedArgs, target: &OsStr) -> Result<Source, Exit> {
        let base = single_base::fetch(parsed, target).await?;
        if base.is_none() && is_archive(target) {
            return Archive::open_for_reading(parsed, target).map(Source::Archive);
        }

        parsed.refuse_flags(&[AT.spec, GENERATION.spec, REVISION.spec], ARCHIVE)?;
        if let Some(base) = base {
            return Ok(Source::Base(base));
        }

        parsed
            .refuse_flags(&[ENCRYPTION_KEY_FILE.spec, OUTPUT.spec, S3_INSTANCE_CREDENTIALS.spec], ARCHIVE)?;
        Ok(Source::Path)
    }
}

async fn restore(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    let [path] = words.as_slice() else {
        return Err(Exit::arguments("snapshot restore requires exactly one argument"));
    };
    let bump_revision = parsed.get(BUMP_REVISION);
    if (bump_revision > 0) != parsed.get(MARK_COMPACTED) {
        return Err(Exit::arguments("--mark-compacted required if --revision-bump > 0"));
    }
    if parsed.get(KEEP_REVISIONS) && bump_revision > 0 {
        return Err(Exit::arguments("--keep-revisions excludes --bump-revision"));
    }
    let is_revision_chosen = parsed.get(KEEP_REVISIONS) || bump_revision > 0;

    let config = server_config(parsed)?;
    let mut options = RestoreOptions {
        snapshot: PathBuf::from(path),
        data_dir: config.storage.data_dir.clone(),
        wal_dir: wal_dir(parsed)?,
        bootstrap: bootstrap(&config.cluster).map_err(Exit::error)?,
        skip_hash_check: parsed.get(rescue::SKIP_HASH_CHECK),
        bump_revision,
        numbering: if is_revision_chosen { Numbering::Continues } else { Numbering::Skips },
    };

    let source = Source::open(parsed, path).await?;
    let may_bump = bump_revision > 0 || (matches!(source, Source::Archive(_)) && !is_revision_chosen);
    if parsed.get(UNIQUE) && (!may_bump || options.bootstrap.members.len() > 1) {
        // Each member would get another revision.
        return Err(Exit::arguments(
            "--unique needs --bump-revision, and an --initial-cluster with one member",
        ));
    }
    if parsed.is_on_command_line(OUTPUT) {
        return export(parsed, source, options).await;
    }

    let paths_json = paths(&options);
    log("restoring snapshot", &paths_json);
    options.check_target().map_err(Exit::error)?;
    match source {
        Source::Archive(archive) => {
            let restored = archive_restore::read(parsed, &archive, &mut options).await?;
            options.restore_records(restored.backup, restored.records).await.map_err(Exit::error)?;
        }
        Source::Base(base) => {
            if parsed.get(UNIQUE) {
                make_unique(&mut options, revision_of(&base).unwrap_or(0));
            }
            options.restore_file(base).await.map_err(Exit::error)?;
        }
        Source::Path => restore_snapshot(parsed, &mut options).await?,
    }

    log_members(&options.bootstrap);
    log("restored snapshot", &paths_json);
    Ok(())
}

fn log_members(bootstrap: &Bootstrap) {
    let cluster_id = format!("{:x}", bootstrap.cluster_id());
    for member in bootstrap.members() {
        let fields = json!({
            "cluster-id": cluster_id,
            "added-peer-id": format!("{:x}", member.id),
            "added-peer-peer-urls": member.peer_urls,
        });
        log("added member", &fields);
    }
}

async fn restore_snapshot(parsed: &ParsedArgs, options: &mut RestoreOptions) -> CommandResult {
    let rescued = rescue::snapshot_of(&options.snapshot, parsed)?;
    if parsed.get(UNIQUE) {
        let revision = match rescued.as_deref() {
            Some(bytes) => Snapshot::read(bytes).ok().map(|snapshot| snapshot.backup().revision),
            None => File::open(&options.snapshot).ok().and_then(|file| revision_of(&file)),
        };
        // If the snapshot cannot be read, the restore reports why.
        make_unique(options, revision.unwrap_or(0));
    }
    let restored = match rescued {
        Some(snapshot) => options.restore_from(&snapshot).await,
        None => {
            snapshot_file::check(&options.snapshot)?;
            options.restore().await
        }
    };
    restored.map_err(|why| snapshot_file::explain(why, &options.snapshot))
}

fn revision_of(snapshot: &File) -> Option<i64> {
    Some(Snapshot::read(snapshot).ok()?.backup().revision)
}

/// `--output`.
async fn export(parsed: &ParsedArgs, source: Source, mut options: RestoreOptions) -> CommandResult {
    let of_members =
        [DATA_DIR.spec, INITIAL_CLUSTER.spec, INITIAL_CLUSTER_TOKEN.spec, NAME.spec, WAL_DIR.spec];
    parsed.refuse_flags(&of_members, "a restore into a data directory, and not with --output")?;
    let path = PathBuf::from(parsed.os_text(OUTPUT));
    if path.as_os_str() == archive_restore::STANDARD_OUTPUT {
        if io::stdout().is_terminal() {
            return Err(Exit::error("--output=-: a snapshot is binary, so redirect it to a file or a pipe"));
        }
    } else if path.exists() {
        return Err(Exit::error(format!("--output={}: the file exists", path.display())));
    }

    match source {
        Source::Archive(archive) => {
            let restored = archive_restore::read(parsed, &archive, &mut options).await?;
            archive_restore::write_snapshot(restored, &options, &path)
        }
        Source::Base(mut base) => {
            parsed.refuse_flags(&[BUMP_REVISION.spec], "the restore of the file that --output writes")?;
            archive_restore::save(&path, |mut file| io::copy(&mut base, &mut file).map(drop))
        }
        Source::Path => unreachable!("`Source::open` has refused --output"),
    }
}

/// No cluster creates a million revisions in each second, so none that was restored earlier has overtaken the clock.
pub fn make_unique(options: &mut RestoreOptions, revision: i64) {
    let now_us = chrono::Utc::now().timestamp_micros();
    let bump = u64::try_from(now_us - revision).unwrap_or(0);
    options.bump_revision = options.bump_revision.max(bump);
    options.bootstrap.token += &format!("-{now_us}");
}

/// Parses the flags of the new cluster like those of a server.
fn server_config(parsed: &ParsedArgs) -> Result<ServerConfig, Exit> {
    let flags = [NAME, INITIAL_CLUSTER, INITIAL_CLUSTER_TOKEN, INITIAL_ADVERTISE_PEER_URLS, DATA_DIR];
    let arguments = flags.map(|flag| format!("--{}={}", flag.spec.name, parsed.get(flag)));
    match config::parse(&arguments, &FlagContext::EMPTY)
        .map_err(|exit| Exit::error(exit.problems.join("; ")))?
    {
        // A server replaces the name in the default of `--initial-cluster` with its own; etcdutl does not.
        config::StartAction::Run(mut config) => {
            config.cluster.initial_cluster = parsed.get(INITIAL_CLUSTER);
            Ok(*config)
        }
        config::StartAction::Print(_) => unreachable!("no flag among the arguments prints anything"),
    }
}

fn bootstrap(settings: &ClusterSettings) -> Result<Bootstrap, ClusterError> {
    let cluster = settings.check_bootstrap()?;
    let members =
        cluster.iter().map(|(name, urls)| (name.clone(), urls.iter().map(ToString::to_string).collect()));
    Ok(Bootstrap {
        token: settings.initial_cluster_token.clone(),
        members: members.collect(),
        name: settings.name.clone(),
    })
}

fn wal_dir(parsed: &ParsedArgs) -> Result<Option<PathBuf>, Exit> {
    let directory = parsed.get(WAL_DIR);
    match directory.as_str() {
        "" => Ok(None),
        // etcdutl also refuses an empty directory, and thus the top of a disk.
        path if is_empty_or_missing(Path::new(path)) => Ok(Some(PathBuf::from(directory))),
        _ => Err(Exit::error(format!("wal-dir {directory:?} exists"))),
    }
}

/// Returns the paths of the snapshot and of the new directories, for the log.
fn paths(options: &RestoreOptions) -> Value {
    let member = options.data_dir.join("member");
    json!({
        "path": options.snapshot.to_string_lossy(),
        "data-dir": options.data_dir.to_string_lossy(),
        "wal-dir": options.wal_dir.clone().unwrap_or_else(|| member.join("wal")).to_string_lossy(),
        "snap-dir": member.join("ckpt").to_string_lossy(),
    })
}

/// Prints a line to standard error in the format of etcdutl.
fn log(message: &str, fields: &Value) {
    let now = chrono::Local::now().format("%Y-%m-%dT%H:%M:%S%:z");
    print_error_line(&format!("{now}\tinfo\tsnapshot\t{message}\t{fields}"));
}
