//! `snapshot restore`.
//!
//! Source: etcd 3.7.4 etcdutl/etcdutl/snapshot_command.go (snapshotRestoreCommandFunc).

use std::path::{Path, PathBuf};

use holdfast_core::members::Bootstrap;
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::exit::{CommandResult, Exit};
use holdfast_ctl::output::print_error_line;
use holdfast_server::config::{self, ReadContext, ServerConfig};
use holdfast_server::disk::restore::RestoreOptions;
use serde_json::{Value, json};

use crate::{rescue, snapshot_file};

pub static SPEC: Spec = Spec::leaf(
    "restore <filename>",
    "Creates the data directory of a new member from a snapshot",
    |parsed| Box::pin(restore(parsed)),
)
.long(
    "Creates the data directory of a new member from a snapshot.

The argument may also be the data directory of a stopped member, which is only read.

A restore creates a new cluster. Restore the same snapshot once for each member, with the same
--initial-cluster and --initial-cluster-token. If clients keep revisions, as watchers and Kubernetes
controllers do, set --bump-revision and --mark-compacted so that the revision does not go back.",
)
.flags(&[
    Flag::uint("bump-revision", "0", "amount to add to the snapshot's revision (requires --mark-compacted)"),
    Flag::text("data-dir", "", "data directory to create (default: <name>.etcd)"),
    Flag::text("initial-advertise-peer-urls", "http://localhost:2380", "peer URLs of this member"),
    Flag::text("initial-cluster", "default=http://localhost:2380", "all members, as name=peer-URL,..."),
    Flag::text("initial-cluster-token", "etcd-cluster", "unique token of the new cluster"),
    Flag::uint("initial-memory-map-size", "10737418240", "no effect"),
    Flag::bool("mark-compacted", "mark all earlier revisions as compacted (requires --bump-revision)"),
    Flag::text("name", "default", "name of this member"),
    Flag::bool(
        "skip-hash-check",
        "do not verify a snapshot's checksum; use the intact part of a damaged data directory",
    ),
    rescue::SOURCE_WAL_DIR,
    Flag::text("wal-dir", "", "WAL directory to create (default: inside the data directory)"),
]);

async fn restore(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    let [path] = words.as_slice() else {
        return Err(Exit::arguments("snapshot restore requires exactly one argument"));
    };
    let bump_revision = parsed.uint("bump-revision");
    if (bump_revision > 0) != parsed.bool("mark-compacted") {
        return Err(Exit::arguments("--mark-compacted required if --revision-bump > 0"));
    }
    let config = cluster(parsed).map_err(Exit::error)?;
    let options = RestoreOptions {
        snapshot: PathBuf::from(path),
        data_dir: config.data_dir.clone(),
        wal_dir: wal_dir(parsed)?,
        bootstrap: bootstrap(&config).map_err(Exit::error)?,
        skip_hash_check: parsed.bool("skip-hash-check"),
        bump_revision,
    };
    let paths_json = paths(&options);
    log("restoring snapshot", &paths_json);
    options.check_target().map_err(Exit::error)?;
    let restored = match rescue::snapshot_of(&options.snapshot, parsed)? {
        Some(snapshot) => options.restore_from(&snapshot).await,
        None => {
            snapshot_file::check(&options.snapshot)?;
            options.restore().await
        }
    };
    restored.map_err(|why| snapshot_file::explain(why, &options.snapshot))?;
    let cluster_id = format!("{:x}", options.bootstrap.cluster_id());
    for member in options.bootstrap.members() {
        let fields = json!({
            "cluster-id": cluster_id,
            "added-peer-id": format!("{:x}", member.id),
            "added-peer-peer-urls": member.peer_urls,
        });
        log("added member", &fields);
    }
    log("restored snapshot", &paths_json);
    Ok(())
}

/// Parses the flags of the new cluster like those of a server.
fn cluster(parsed: &ParsedArgs) -> Result<ServerConfig, String> {
    let names =
        ["name", "initial-cluster", "initial-cluster-token", "initial-advertise-peer-urls", "data-dir"];
    let arguments: Vec<String> = names.iter().map(|name| format!("--{name}={}", parsed.text(name))).collect();
    let context = ReadContext {
        environment: &[],
        read_file: &|path| Err(format!("open {path}: no file is read here")),
        default_host: &|| None,
    };
    match config::parse(&arguments, &context).map_err(|exit| exit.problems.join("; "))? {
        // A server replaces the name in the default of `--initial-cluster` with its own; etcdutl does not.
        config::StartAction::Run(config) => {
            Ok(ServerConfig { initial_cluster: parsed.text("initial-cluster"), ..*config })
        }
        config::StartAction::Print(_) => unreachable!("no flag among the arguments prints anything"),
    }
}

fn bootstrap(config: &ServerConfig) -> Result<Bootstrap, String> {
    let cluster = config.check_bootstrap()?;
    let members =
        cluster.iter().map(|(name, urls)| (name.clone(), urls.iter().map(ToString::to_string).collect()));
    let (token, name) = (config.initial_cluster_token.clone(), config.name.clone());
    Ok(Bootstrap { token, members: members.collect(), name })
}

fn wal_dir(parsed: &ParsedArgs) -> Result<Option<PathBuf>, Exit> {
    let directory = parsed.text("wal-dir");
    match directory.as_str() {
        "" => Ok(None),
        path if Path::new(path).exists() => Err(Exit::error(format!("wal-dir {directory:?} exists"))),
        _ => Ok(Some(PathBuf::from(directory))),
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
