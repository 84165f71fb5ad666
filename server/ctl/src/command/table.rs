//! All commands, in the order in which suggestions list them.

use super::{
    alarm, audit, auth, blame, check, client, cluster, compaction, completion, console, defrag, del, diff,
    downgrade, elect, endpoint, get, history, incident, journal, lease, lock, make_mirror, member,
    move_leader, put, revert, role, snapshot, split, top, txn, user, version, watch, why,
};
use crate::cli::globals;
use crate::cli::spec::{Group, Spec};

pub static ROOT: Spec = Spec {
    usage: "etcdctl",
    about: "A command-line client for Holdfast and etcd v3 clusters.",
    flags: globals::FLAGS,
    flags_persist: true,
    commands: COMMANDS,
    variables: Some(globals::PREFIX),
    ..Spec::EMPTY
};

const COMMANDS: &[&Spec] = &[
    &get::SPEC,
    &put::SPEC,
    &del::SPEC,
    &txn::SPEC,
    &compaction::SPEC,
    &alarm::SPEC,
    &defrag::SPEC,
    &endpoint::SPEC,
    &move_leader::SPEC,
    &watch::SPEC,
    &version::SPEC,
    &lease::SPEC,
    &member::SPEC,
    &snapshot::SPEC,
    &make_mirror::SPEC,
    &lock::SPEC,
    &elect::SPEC,
    &auth::SPEC,
    &user::SPEC,
    &role::SPEC,
    &check::SPEC,
    &completion::SPEC,
    &downgrade::SPEC,
    &history::SPEC,
    &diff::SPEC,
    &revert::SPEC,
    &blame::SPEC,
    &audit::SPEC,
    &journal::SPEC,
    &cluster::SPEC,
    &top::SPEC,
    &client::SPEC,
    &why::SPEC,
    &split::SPEC,
    &incident::SPEC,
    &console::SPEC,
    &OPTIONS,
    &HELP,
];

/// The command `options`, which every program has.
pub static OPTIONS: Spec = Spec::leaf("options", "Lists the global flags", |parsed| {
    Box::pin(async { crate::output::print(crate::cli::usage::options(parsed.path.root()).as_bytes()) })
})
.group(Group::Utility);

/// The command `help`, which every program has.
pub static HELP: Spec = Spec::leaf("help [command]", "Shows the help of a command", |parsed| {
    Box::pin(async move { help(parsed) })
})
.group(Group::Utility);

fn help(parsed: &crate::cli::parsed_args::ParsedArgs) -> crate::exit::CommandResult {
    let words: Vec<std::ffi::OsString> = parsed.os_arguments().into_iter().map(Into::into).collect();
    let found = crate::cli::find::find(parsed.path.root(), &words);
    // For an unknown subcommand, cobra prints the help of its parent.
    match found.unknown.filter(|_| found.path.specs.len() == 1) {
        Some(_) => {
            let topics: Vec<String> = parsed.texts().iter().map(|word| format!("`{word}`")).collect();
            let usage = crate::cli::usage::usage(&parsed.program, &found.path);
            crate::output::print_error_line(
                format!("Unknown help topic [{}]\n{usage}", topics.join(" ")).trim_end(),
            );
            Ok(())
        }
        None => crate::output::print(crate::cli::usage::help(&parsed.program, &found.path).as_bytes()),
    }
}
