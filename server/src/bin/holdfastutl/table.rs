//! The table of all commands.

use std::time::Duration;

use holdfast_ctl::cli::spec::{Flag, Spec};
use holdfast_ctl::command::completion;
use holdfast_ctl::command::table::{HELP, OPTIONS};
use holdfast_ctl::output::print;

use crate::{accept_loss, directory, hashkv, incident, snapshot, split, to_etcd};

/// The output of `version`, which is that of etcdutl, because scripts read it.
const VERSION_LINES: &[u8] = b"etcdutl version: 3.7.4\nAPI version: 3.7\n";

const TIMEOUT: Flag<Duration> =
    Flag::duration("timeout", "10s", "no effect; a data directory that is in use is refused at once");
pub const WRITE_OUT: Flag<String> =
    Flag::text("write-out", "simple", "output format: fields, json, protobuf, simple or table")
        .short('w')
        .values(&["fields", "json", "protobuf", "simple", "table"]);

pub static ROOT: Spec = Spec::holder(
    "etcdutl",
    "An offline tool for snapshots and for the data directories of stopped members.",
    COMMANDS,
)
.persistent_flags(&[TIMEOUT.spec, WRITE_OUT.spec]);

const COMMANDS: &[&Spec] = &[
    &directory::DEFRAG,
    &snapshot::SPEC,
    &hashkv::SPEC,
    &directory::MIGRATE,
    &incident::SPEC,
    &split::WHY,
    &split::SPEC,
    &accept_loss::SPEC,
    &to_etcd::SPEC,
    &VERSION,
    &completion::SPEC,
    &OPTIONS,
    &HELP,
];

static VERSION: Spec =
    Spec::leaf("version", "Shows the etcdutl and API versions that this tool is compatible with", |_| {
        Box::pin(async { print(VERSION_LINES) })
    });
