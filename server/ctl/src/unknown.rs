//! The error for an unknown command, with the command or program that the user probably meant.
//!
//! etcdctl has the error for the first word only. For an unknown subcommand it prints help and exits with 0, which
//! scripts mistake for success.

use std::ffi::OsStr;

use crate::cli::find::{self, Path};
use crate::cli::parse::FlagError;
use crate::cli::spec::Spec;
use crate::command::table::ROOT;

/// Commands that etcdctl has had, or that etcdutl has. Shape: the command, then the end of the name of the program that
/// does its work, and the command there.
/// Source: the command tables of etcdctl 3.3 (API version 2), 3.5 and 3.7.4.
const MOVED: [(&str, &str, &str); 11] = [
    ("snapshot restore", "utl", "snapshot restore"),
    ("snapshot status", "utl", "snapshot status"),
    ("migrate", "utl", "migrate"),
    ("hashkv", "utl", "hashkv"),
    ("backup", "ctl", "snapshot save"),
    ("cluster-health", "ctl", "endpoint health --cluster"),
    ("exec-watch", "ctl", "watch KEY -- COMMAND"),
    ("ls", "ctl", "get --prefix --keys-only"),
    ("rm", "ctl", "del"),
    ("rmdir", "ctl", "del --prefix"),
    ("set", "ctl", "put"),
];

/// Returns cobra's error for the word `unknown` after the commands in `path`, with advice.
pub fn error_text(program: &str, path: &Path, unknown: &str) -> String {
    let words = path.words(program);
    let mut meant = elsewhere(program, path, unknown);
    if meant.is_empty() {
        meant = find::suggestions(path.spec(), unknown).into_iter().map(str::to_owned).collect();
    }
    let advice = if !meant.is_empty() {
        format!("\nDid you mean this?\n\t{}\n\n", meant.join("\n\t"))
    } else if path.specs.len() > 1 {
        let names: Vec<&str> = path.spec().commands.iter().map(|command| command.name()).collect();
        format!("\nAvailable commands: {}\n\n", names.join(", "))
    } else {
        String::new()
    };
    format!("Error: unknown command {unknown:?} for {words:?}\n{advice}Run '{words} --help' for usage.")
}

/// Returns advice for a flag that has moved to the other program with its work, or an empty text.
pub fn moved_flag(program: &str, path: &Path, error: &FlagError) -> String {
    let FlagError::Unknown(flags) = error else { return String::new() };
    if path.words(path.root().name()) == "etcdctl defrag" && flags.iter().any(|flag| flag.name == "data-dir")
    {
        format!("; for a stopped member, use `{} defrag --data-dir`", sibling(program, "utl"))
    } else {
        String::new()
    }
}

/// Returns whole commands with exactly this name that are in another program or another group.
fn elsewhere(program: &str, path: &Path, unknown: &str) -> Vec<String> {
    let groups = path.specs[1..].iter().map(|spec| spec.name());
    let typed: Vec<&str> = groups.chain([unknown]).collect();
    let mut found = Vec::new();
    if ["etcdctl", "etcdutl"].contains(&path.root().name()) {
        let moved = MOVED.iter().filter(|(old, ..)| *old == typed.join(" "));
        found.extend(moved.map(|(_, tool, new)| format!("{} {new}", sibling(program, tool))));
    }
    if path.root().name() == "etcdutl" && has_command(&ROOT, &typed) {
        found.push(format!("{} {}", sibling(program, "ctl"), typed.join(" ")));
    }
    if path.specs.len() == 1 {
        let groups = path.root().commands.iter().filter(|group| has_command(group, &typed));
        found.extend(groups.map(|group| format!("{program} {} {unknown}", group.name())));
    }
    found
}

fn has_command(spec: &'static Spec, names: &[&str]) -> bool {
    let exactly =
        |spec, name: &&str| find::named(spec, OsStr::new(name)).filter(|found| found.name() == *name);
    names.iter().try_fold(spec, exactly).is_some()
}

/// The name of the program that ends with `end`, in the family of `program`: `etcdutl` for `etcdctl`.
fn sibling(program: &str, end: &str) -> String {
    let family = if program.starts_with("etcd") { "etcd" } else { "holdfast" };
    format!("{family}{end}")
}
