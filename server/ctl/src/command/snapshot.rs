//! `snapshot`: saves the database of one member to a file or to standard output, once or at regular times.
//!
//! Source: etcd 3.7.4 client/v3/snapshot/v3_snapshot.go.

mod archive_reports;
mod backup_directory;
mod backup_metrics;
mod continuous_backup;
mod download;
mod newest;
mod partial_file;
mod retention;
mod schedule;
mod scheduled_backups;
mod source;

use std::io::{IsTerminal as _, stdout};
use std::path::{Path, PathBuf};
use std::time::Duration;

use holdfast_api::go::system::error_text;
use tokio::io::AsyncWriteExt as _;

use self::continuous_backup::ContinuousBackup;
use self::download::Download;
use self::partial_file::PartialFile;
use self::scheduled_backups::ScheduledBackups;
use crate::archive::{ENCRYPTION_KEY_FILE, S3_INSTANCE_CREDENTIALS, is_archive, is_url};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::output::{print_error_line, print_line};

/// The filename that stands for standard output.
const STDOUT: &str = "-";

/// The shortest interval of `--every`. Names of backups contain seconds.
const EVERY_MIN: Duration = Duration::from_secs(1);

const CHANGES_EVERY_MIN: Duration = Duration::from_millis(100);

/// The interval of deltas if only the target or a key shows that an archive is meant.
const CHANGES_EVERY_DEFAULT: Duration = Duration::from_secs(10);

const EXAMPLES: &str = "  # Save a snapshot to a file
  {program} snapshot save /backup/etcd-snapshot.db

  # Save a snapshot of a remote member over TLS
  {program} --endpoints=https://10.0.0.1:2379 --cacert=ca.crt --cert=client.crt --key=client.key \\
    snapshot save /backup/etcd-snapshot.db

  # Compress the snapshot
  {program} snapshot save - | gzip > etcd-snapshot.db.gz

  # Save a snapshot every hour, and keep the latest 48
  {program} snapshot save --every 1h --keep 48 /backup

  # Save all changes too, so that any moment of the last two days can be restored
  {program} snapshot save --every 1h --keep 48 --changes-every 10s s3://backups/etcd";

pub static SPEC: Spec =
    Spec::holder("snapshot <subcommand>", "Saves snapshots of the database as backups", &[&SAVE])
        .long(
            "Saves snapshots of the database as backups.

To inspect or restore a snapshot, use holdfastutl.",
        )
        .example(EXAMPLES)
        .group(Group::ClusterMaintenance);

const EVERY: Flag<Duration> =
    Flag::duration("every", "0", "save a snapshot into the directory <filename> at this interval");
const CHANGES_EVERY: Flag<Duration> =
    Flag::duration("changes-every", "0", "with --every, also save all changes at this interval");
const KEEP: Flag<u64> = Flag::uint("keep", "0", "with --every, the number of snapshots to keep (0: all)");
const METRICS_FILE: Flag<String> =
    Flag::text("metrics-file", "", "with --every, write metrics to this *.prom file for node_exporter");
const METRICS_ADDRESS: Flag<String> =
    Flag::text("metrics-addr", "", "with --every, serve metrics over HTTP at this HOST:PORT");
const NEWEST: Flag<bool> = Flag::bool("newest", "use the endpoint that has applied the most entries");

static SAVE: Spec =
    Spec::leaf("save <filename>", "Saves a snapshot of a member's database to a file", |parsed| {
        Box::pin(save(parsed))
    })
    .long(
        "Saves a snapshot of a member's database to a file.

Name exactly one endpoint. The filename - means standard output. The download has no timeout unless
--command-timeout is set.

With --newest, name several endpoints. They need no leader, so this saves what is left of a failed cluster.
It refuses the endpoints of a split brain, and does not replace a file that has a later revision.

With --every, <filename> is an existing directory. Until it is interrupted, the command saves a snapshot
there at each interval, from the first of the --endpoints that responds and has a quorum. The file gets
the name snapshot-TIME-REVISION.db, with the time in UTC, once it is flushed to disk and verified.
A failed attempt is retried after a minute. This delay doubles with each failure, up to the interval.
--keep does not remove the last backup before the cluster was lost, emptied or restored.

With --changes-every, <filename> is an archive: an existing directory, or s3://BUCKET/PREFIX. Any moment
since its oldest snapshot can be restored. A target in S3 or --encryption-key-file implies
--changes-every=10s. The server and the credentials for S3 come from the usual AWS_* variables.",
    )
    .example(EXAMPLES)
    .flags(&[
        CHANGES_EVERY.spec,
        ENCRYPTION_KEY_FILE.spec,
        EVERY.spec,
        KEEP.spec,
        METRICS_ADDRESS.spec,
        METRICS_FILE.spec,
        NEWEST.spec,
        S3_INSTANCE_CREDENTIALS.spec,
    ]);

async fn save(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    let [path] = words.as_slice() else {
        return Err(Exit::arguments("snapshot save expects one argument <filename>"));
    };
    let path = PathBuf::from(path);
    check_flags(parsed, &path)?;
    check_variables(parsed)?;
    let mut config = globals::config(parsed).await?;
    parsed.printer()?;
    if let Some(interval) = changes_every(parsed, &path) {
        return ContinuousBackup::new(parsed, &config, path.as_os_str(), interval)
            .await?
            .run_until_signal()
            .await;
    }
    if parsed.is_on_command_line(EVERY) {
        if is_archive(path.as_os_str()) {
            print_error_line(
                "Warning: the directory is an archive. Without --changes-every, it gets only snapshots, which are not \
                 encrypted.",
            );
        }
        return ScheduledBackups::new(parsed, config, &path)?.run_until_signal().await;
    }
    if parsed.get(NEWEST) {
        config.endpoints = vec![newest::find(&config, parsed.get(globals::COMMAND_TIMEOUT), &path).await?];
    }
    if config.endpoints.len() != 1 {
        let all = config.endpoints.join(" ");
        return Err(interrupted(format!(
            "snapshot must be requested to one selected node, not multiple [{all}]"
        )));
    }
    // A snapshot may be large, so there is a deadline only if the user sets one.
    let deadline = parsed.is_set(globals::COMMAND_TIMEOUT).then(|| parsed.deadline());
    let download = Download::connect(config, deadline).await?;
    if path == Path::new(STDOUT) {
        write_to_stdout(&download).await
    } else {
        write_file(&download, &path).await
    }
}

/// `None`: the target is not an archive.
fn changes_every(parsed: &ParsedArgs, path: &Path) -> Option<Duration> {
    if parsed.is_on_command_line(CHANGES_EVERY) {
        return Some(parsed.get(CHANGES_EVERY));
    }
    (is_url(path.as_os_str()) || parsed.is_on_command_line(ENCRYPTION_KEY_FILE))
        .then_some(CHANGES_EVERY_DEFAULT)
}

/// Refuses combinations of flags and the filename.
fn check_flags(parsed: &ParsedArgs, path: &Path) -> CommandResult {
    let is_scheduled = parsed.is_on_command_line(EVERY);
    if !is_scheduled {
        let flags = [
            KEEP.spec,
            METRICS_ADDRESS.spec,
            METRICS_FILE.spec,
            CHANGES_EVERY.spec,
            ENCRYPTION_KEY_FILE.spec,
        ];
        parsed.refuse_flags(&flags, "--every")?;
    }
    if !is_url(path.as_os_str()) {
        parsed.refuse_flags(&[S3_INSTANCE_CREDENTIALS.spec], "a target in S3")?;
    } else if !is_scheduled {
        return Err(Exit::arguments("a target in S3 can only be used with --every"));
    }
    if changes_every(parsed, path).is_some_and(|interval| interval < CHANGES_EVERY_MIN) {
        return Err(Exit::arguments("--changes-every must be at least 100ms"));
    }
    if is_scheduled && parsed.get(NEWEST) {
        return Err(Exit::arguments("--newest cannot be used with --every"));
    }
    if is_scheduled && parsed.get(EVERY) < EVERY_MIN {
        return Err(Exit::arguments("--every must be at least 1s"));
    }
    if path != Path::new(STDOUT) {
        return Ok(());
    }
    if is_scheduled {
        return Err(Exit::arguments("--every needs a directory and cannot be used with - (standard output)"));
    }
    if stdout().is_terminal() {
        return Err(Exit::arguments(
            "standard output is a terminal; redirect the snapshot to a file or a pipe",
        ));
    }
    Ok(())
}

/// Only global flags are read from variables. Elsewhere a warning suffices, but here the data would be unprotected.
fn check_variables(parsed: &ParsedArgs) -> CommandResult {
    for (flag, part) in
        [(ENCRYPTION_KEY_FILE.spec, "_ENCRYPTION_KEY"), (CHANGES_EVERY.spec, "_CHANGES_EVERY")]
    {
        let set = std::env::vars_os().filter(|(_, value)| !value.is_empty());
        let mut names = set.map(|(name, _)| name.to_string_lossy().into_owned());
        let is_ours = |name: &str| {
            [globals::PREFIX, "ETCDUTL_", "HOLDFAST"].iter().any(|start| name.starts_with(start))
        };

        if let Some(name) = names.find(|name| is_ours(name) && name.contains(part))
            && !parsed.is_on_command_line(flag)
        {
            return Err(Exit::arguments(format!("{name} has no effect; pass --{} instead", flag.name)));
        }
    }
    Ok(())
}

async fn write_file(download: &Download, path: &Path) -> CommandResult {
    let mut part_path = path.as_os_str().to_owned();
    part_path.push(".part");
    let part = PartialFile::create(part_path.into())?;
    let received = download.receive(async |bytes| part.write(bytes)).await?;
    part.sync()?;
    part.rename(path)?;
    print_line(&format!("Snapshot saved at {}", path.display()))?;
    if received.version.is_empty() {
        return Ok(());
    }
    print_line(&format!("Server version {}", received.version))
}

/// Messages go to standard error here.
async fn write_to_stdout(download: &Download) -> CommandResult {
    let mut stdout = tokio::io::stdout();
    let received = download.receive(async |bytes| stdout.write_all(bytes).await).await?;
    stdout.flush().await.map_err(|error| not_written(error_text(&error)))?;
    print_error_line("Snapshot written to standard output");
    if !received.version.is_empty() {
        print_error_line(&format!("Server version {}", received.version));
    }
    Ok(())
}

/// The error for whatever ends a snapshot early; etcdctl has the same exit code.
fn interrupted(text: impl std::fmt::Display) -> Exit {
    Exit::new(ExitKind::Interrupted, text)
}

fn not_written(why: impl std::fmt::Display) -> Exit {
    interrupted(format!("could not write snapshot: {why}"))
}
