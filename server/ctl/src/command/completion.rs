//! `completion`: generates scripts for shells, and manual pages, from the table of commands.

use std::ffi::OsStr;
use std::path::Path;

use clap::Command;
use clap_complete::{Shell, generate};

use crate::cli::parse::argument;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{FlagSpec, Group, Spec, ValueKind};
use crate::exit::{CommandResult, Exit};
use crate::output::{print, print_error_line};

const SHELLS: &[&str] = &["bash", "zsh", "fish", "powershell"];

/// Stands in the place of a shell, before a directory for the manual pages.
const MANUAL: &str = "man";

pub static SPEC: Spec = Spec::leaf(
    "completion <bash|zsh|fish|powershell>",
    "Generates a shell completion script or manual pages",
    |parsed| Box::pin(async { completion(parsed) }),
)
.long(
    "Generates a shell completion script or manual pages.

To load the completions:

  bash:        source <({program} completion bash)
  zsh:         {program} completion zsh > \"${fpath[1]}/_{program}\"
  fish:        {program} completion fish | source
  powershell:  {program} completion powershell | Out-String | Invoke-Expression

To write a manual page for each command into an existing directory:

  {program} completion man /usr/local/share/man/man1",
)
.group(Group::Utility);

/// Where manual pages list the flags that a command has in common with others.
const COMMON: &str = "Common options";

fn completion(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.os_arguments();
    if let [word, directory] = words.as_slice()
        && *word == MANUAL
    {
        return write_pages(parsed, Path::new(directory));
    }
    let shell = match words.as_slice() {
        [word] => shell(word)
            .ok_or_else(|| format!("invalid argument {word:?} for \"{} completion\"", parsed.program)),
        _ => Err(format!("accepts 1 arg(s), received {}", words.len())),
    };
    let shell = shell.map_err(|why| {
        print_error_line(&format!(
            "Error: {why}\n{}",
            crate::cli::usage::usage(&parsed.program, &parsed.path)
        ));
        Exit::silent(1)
    })?;
    let mut script = Vec::new();
    generate(shell, &mut tree(parsed.path.root(), &parsed.program), &parsed.program, &mut script);
    print(&script)
}

/// Writes a manual page for each command into an existing directory.
fn write_pages(parsed: &ParsedArgs, directory: &Path) -> CommandResult {
    let tree = tree(parsed.path.root(), &parsed.program).display_name(&parsed.program);
    clap_mangen::generate_to(tree, directory).map_err(|error| {
        Exit::error(format!("cannot write manual pages into {}: {error}", directory.display()))
    })
}

fn shell(word: &OsStr) -> Option<Shell> {
    let all = [Shell::Bash, Shell::Zsh, Shell::Fish, Shell::PowerShell];
    SHELLS.iter().position(|name| word == *name).map(|at| all[at])
}

/// Converts the table of commands to clap's types. `words`: the program and the commands up to this one.
fn tree(spec: &'static Spec, words: &str) -> Command {
    let flag = |flag: &'static FlagSpec| {
        let arg =
            argument(flag).global(spec.flags_persist).help_heading(spec.flags_persist.then_some(COMMON));
        let arg = match flag.kind {
            ValueKind::Text if !flag.values.is_empty() => arg.value_parser(flag.values.to_vec()),
            _ => arg,
        };
        if ["", "0", "false"].contains(&flag.default) { arg } else { arg.default_value(flag.default) }
    };
    let program = words.split(' ').next().expect("a split has a first part");
    let command = Command::new(spec.name())
        .about(spec.about)
        .long_about(spec.description(program))
        .override_usage(spec.synopsis(words))
        .disable_help_subcommand(true)
        .disable_version_flag(true)
        .args(spec.flags.iter().map(flag))
        .subcommands(
            spec.commands.iter().map(|command| tree(command, &format!("{words} {}", command.name()))),
        );
    if spec.name() == "completion" {
        command.arg(clap::Arg::new("shell").value_parser(SHELLS.to_vec()))
    } else {
        command
    }
}
