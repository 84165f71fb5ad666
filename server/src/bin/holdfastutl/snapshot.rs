//! `snapshot status`, and the parent of the `snapshot` commands.
//!
//! Source: etcd 3.7.4 etcdutl/etcdutl/snapshot_command.go, printer*.go.

use std::fs::File;
use std::path::Path;

use holdfast_api::go::humanize;
use holdfast_ctl::archive::{Archive, ENCRYPTION_KEY_FILE, S3_INSTANCE_CREDENTIALS, is_archive, single_base};
use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::Spec;
use holdfast_ctl::exit::{CommandResult, Exit, ExitKind};
use holdfast_ctl::output::table::Table;
use holdfast_ctl::output::{Lines, Printable, Printer, Style, Unsupported, print_error_line};
use holdfast_member::disk::restore::check_hash;
use holdfast_net::backup::{Snapshot, SnapshotContents};
use serde_json::json;

use crate::snapshot_restore::ARCHIVE;
use crate::{archive_status, rescue, snapshot_file, snapshot_restore};

pub static SPEC: Spec = Spec::holder(
    "snapshot <subcommand>",
    "Inspects and restores snapshots",
    &[&snapshot_restore::SPEC, &STATUS],
)
.long(
    "Inspects and restores snapshots.

To save a snapshot, use holdfastctl.",
);

static STATUS: Spec = Spec::leaf(
    "status <filename>",
    "Shows the hash, revision, number of keys and size of a snapshot",
    |parsed| Box::pin(status(parsed)),
)
.long(
    "Shows the hash, revision, number of keys and size of a snapshot.

The argument may also be the data directory of a stopped member. A snapshot with a wrong SHA-256
checksum is refused.

The simple format has these fields: hash, revision, total keys, total size, storage version.

For an archive of continuous backups, the command shows the generations, the periods that can be restored,
and the gaps. It reads and checks all objects, unless --skip-hash-check is set. If that takes longer than a
second, it first prints to standard error what the list of the objects shows.",
)
.flags(&[
    ENCRYPTION_KEY_FILE.spec,
    S3_INSTANCE_CREDENTIALS.spec,
    rescue::SKIP_HASH_CHECK.spec,
    rescue::SOURCE_WAL_DIR.spec,
]);

async fn status(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    let [path] = words.as_slice() else {
        return Err(Exit::arguments("snapshot status requires exactly one argument"));
    };
    let printer = Printer::new(&parsed.get(crate::table::WRITE_OUT), false)
        .ok_or_else(|| Exit::new(ExitKind::BadFeature, "unsupported output format"));
    let skips_hash_check = parsed.get(rescue::SKIP_HASH_CHECK);

    if let Some(base) = single_base::fetch(parsed, path).await? {
        return printer?.print(&Status(contents_of_file(base, path.as_ref(), skips_hash_check)?));
    }
    if is_archive(path) {
        let archive = Archive::open_for_reading(parsed, path)?;
        return archive_status::print(archive, printer?, skips_hash_check).await;
    }
    parsed.refuse_flags(&[ENCRYPTION_KEY_FILE.spec, S3_INSTANCE_CREDENTIALS.spec], ARCHIVE)?;
    let path = Path::new(path);
    let contents = match rescue::snapshot_of(path, parsed)? {
        Some(snapshot) => Snapshot::read(snapshot.as_slice()).map_err(Exit::error)?.contents().clone(),
        None => contents_of_file(snapshot_file::open(path)?, path, skips_hash_check)?,
    };
    printer?.print(&Status(contents))
}

fn contents_of_file(mut file: File, path: &Path, skip_hash_check: bool) -> Result<SnapshotContents, Exit> {
    let lacks_hash =
        !skip_hash_check && !check_hash(path, &mut file).map_err(|why| snapshot_file::explain(why, path))?;
    let snapshot = Snapshot::read(&file).map_err(|why| snapshot_file::explain(why, path))?;
    if lacks_hash {
        print_error_line(&format!(
            "{} contains no SHA-256, like a copy of a member's database file; its contents were not verified",
            path.display()
        ));
    }
    Ok(snapshot.contents().clone())
}

/// The output of `snapshot status`.
struct Status(SnapshotContents);

impl Printable for Status {
    fn simple(&self, out: &mut Lines) {
        out.raw(self.rows().comma_lines());
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        out.field("Hash", self.0.hash);
        out.field("Revision", self.0.revision);
        out.field("Keys", self.0.keys);
        out.field("Size", self.0.bytes);
        out.field("Version", &self.0.version);
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let SnapshotContents { hash, revision, keys, bytes, version } = &self.0;
        let object = json!({
            "hash": hash, "revision": revision, "totalKey": keys, "totalSize": bytes, "version": version,
        });
        Ok(object.to_string())
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Ok(self.rows())
    }
}

impl Status {
    fn rows(&self) -> Table {
        let SnapshotContents { hash, revision, keys, bytes, version } = &self.0;
        let row = vec![
            format!("{hash:x}"),
            revision.to_string(),
            keys.to_string(),
            humanize::bytes(*bytes),
            version.clone(),
        ];
        Table { header: &["hash", "revision", "total keys", "total size", "version"], rows: vec![row] }
    }
}
