//! `hashkv`: the hash by which members of etcd compare their data, for a snapshot or for a database that is not in use.
//!
//! Source: etcd 3.7.4 etcdutl/etcdutl/hashkv_command.go.

use std::path::Path;

use holdfast_ctl::cli::parsed_args::ParsedArgs;
use holdfast_ctl::cli::spec::{Flag, FlagSpec, Spec};
use holdfast_ctl::exit::{CommandResult, Exit, ExitKind};
use holdfast_ctl::output::table::Table;
use holdfast_ctl::output::{Lines, Printable, Printer, Style, Unsupported};
use holdfast_net::backup::{HistoryHash, Snapshot};
use holdfast_net::bolt::BoltSource;

use crate::{rescue, snapshot_file};

const REV: Flag<i64> = Flag::int("rev", "0", "hash the history up to this revision (0: the latest)");

pub static SPEC: Spec =
    Spec::leaf("hashkv <filename>", "Shows a hash of the key-value history in a snapshot", |parsed| {
        Box::pin(async { hashkv(parsed) })
    })
    .long(
        "Shows a hash of the key-value history in a snapshot.

The argument may also be the data directory of a stopped member. The hash is the one that etcd computes.

The simple format has these fields: hash, hash revision, compact revision.",
    )
    .flags(&[
        REV.spec,
        FlagSpec { about: "use the intact part of a damaged data directory", ..rescue::SKIP_HASH_CHECK.spec },
        rescue::SOURCE_WAL_DIR.spec,
    ]);

fn hashkv(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    let [path] = words.as_slice() else {
        return Err(Exit::error(format!("accepts 1 arg(s), received {}", words.len())));
    };
    let printer = Printer::new(&parsed.get(crate::table::WRITE_OUT), false)
        .ok_or_else(|| Exit::new(ExitKind::BadFeature, "unsupported output format"))?;
    let path = Path::new(path);
    let revision = parsed.get(REV);
    let hash = match rescue::snapshot_of(path, parsed)? {
        Some(snapshot) => history_hash(snapshot.as_slice(), path, revision)?,
        None => history_hash(&snapshot_file::open(path)?, path, revision)?,
    };
    printer.print(&Hash(hash))
}

fn history_hash<S: BoltSource + ?Sized>(source: &S, path: &Path, revision: i64) -> Result<HistoryHash, Exit> {
    let snapshot = Snapshot::read(source).map_err(|why| snapshot_file::explain(why, path))?;
    snapshot.history_hash(revision).map_err(Exit::error)
}

struct Hash(HistoryHash);

impl Printable for Hash {
    fn simple(&self, out: &mut Lines) {
        out.raw(self.rows().comma_lines());
    }

    fn fields(&self, out: &mut Lines) -> Result<(), Unsupported> {
        out.field("Hash", self.0.hash);
        out.field("Hash revision", self.0.revision);
        out.field("Compact revision", self.0.compact_revision);
        Ok(())
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let HistoryHash { hash, revision, compact_revision } = self.0;
        Ok(format!(r#"{{"hash":{hash},"hashRevision":{revision},"compactRevision":{compact_revision}}}"#))
    }

    fn table(&self) -> Result<Table, Unsupported> {
        Ok(self.rows())
    }
}

impl Hash {
    fn rows(&self) -> Table {
        let HistoryHash { hash, revision, compact_revision } = self.0;
        let row = vec![hash.to_string(), revision.to_string(), compact_revision.to_string()];
        Table { header: &["hash", "hash revision", "compact revision"], rows: vec![row] }
    }
}
