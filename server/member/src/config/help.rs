//! The output of `--help` and `--version`.

use super::flags::{FILE_ONLY, FLAGS};
use super::gates::{FeatureGate, GATES};
use super::table::{FlagGroup, FlagSupport, FlagSyntax, ServerFlag};

/// The etcd release with which this server is compatible. `FlagSupport.version` and `/version` also report it.
pub const ETCD_VERSION: &str = "3.7.4";

const COLUMNS_MAX: usize = 120;

/// The usage, which is also printed after a flag that could not be parsed.
pub fn usage() -> String {
    "Usage:

  holdfast [flags]
    Start a server. Each flag can also be set by an environment variable, such as ETCD_DATA_DIR for --data-dir.

  holdfast --config-file PATH
    Start a server with the settings in a YAML or JSON file. Other flags and ETCD_ variables are ignored.

  holdfast check-config [--show-settings] [flags]
    Validate the configuration and report all problems, without starting a server.

  holdfast lab start|run|do|...
    Run a local test cluster and inject faults into it. `holdfast lab --help` lists the commands.

  holdfast gateway start [flags]
    Run a TCP proxy that forwards client connections to the members of a cluster.

  holdfast grpc-proxy start [flags]
    Run a gRPC proxy that coalesces watches and lease renewals, and caches serializable reads.

  holdfast completion bash|zsh|fish|powershell
    Print a shell completion script.

  holdfast --version
    Print the version.

  holdfast -h | --help
    List all flags with their defaults.
"
    .to_owned()
}

/// The usage, then all flags with their defaults, by group, then the settings that only the config file has.
pub fn help() -> String {
    let mut text = usage();
    for group in FlagGroup::ALL {
        text += &format!("\n{}:\n", group.title());
        for flag in FLAGS.iter().filter(|flag| flag.group == group) {
            text += &entry(&format!("--{}", flag.name), flag);
        }
    }
    text += "\nOnly in the config file:\n";
    for flag in FILE_ONLY {
        text += &entry(&flag.file_key.replace('/', "."), flag);
    }
    text
}

/// The lines of one flag, which is shown as `name`.
fn entry(name: &str, flag: &ServerFlag) -> String {
    let default = if flag.name == "data-dir" { "${name}.etcd" } else { flag.default };
    let mut text = format!("  {name} '{default}'\n{}", wrap(&description(flag), "    "));
    if flag.kind == FlagSyntax::Gates {
        for FeatureGate { name, stage, default, help } in &GATES {
            text += &format!("    {name}=true|false ({stage} - default={default})\n{}", wrap(help, "      "));
        }
    }
    text
}

/// Breaks a text into indented lines of at most `COLUMNS_MAX` columns.
fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= COLUMNS_MAX => *line += &format!(" {word}"),
            _ => lines.push(format!("{indent}{word}")),
        }
    }
    lines.join("\n") + "\n"
}

/// What a flag is for, and whether it has an effect.
pub fn description(flag: &ServerFlag) -> String {
    let status = match flag.status {
        FlagSupport::Supported => String::new(),
        FlagSupport::OnlyDefault => format!(" The only valid value is {}.", flag.default),
        FlagSupport::NoEffect(reason) => format!(" Has no effect: {reason}."),
        FlagSupport::Deprecated(_) => " Has no effect: the flag is deprecated.".to_owned(),
        FlagSupport::Unsupported => " Not supported yet.".to_owned(),
    };
    format!("{}{status}", flag.help)
}

/// The output of `--version`. The first line is that of etcd, because scripts read it.
pub fn version() -> String {
    format!("etcd Version: {ETCD_VERSION}\nHoldfast Version: {}\n", env!("CARGO_PKG_VERSION"))
}
