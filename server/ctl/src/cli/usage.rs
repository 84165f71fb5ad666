//! Help and usage texts in cobra's format.
//!
//! Source: cobra 1.10.2 command.go (defaultUsageFunc), pflag 1.0.10 flag.go (FlagUsages).

use super::find::Path;
use super::spec::{FlagSpec, Group, Spec, ValueKind};

/// The output of `--help`.
pub fn help(program: &str, path: &Path) -> String {
    let help = format!("{}\n\n{}", path.spec().description(program), usage(program, path));
    if path.root().commands.iter().any(|command| command.name() == "options") {
        format!("{help}\nRun \"{program} options\" to list the global flags.\n")
    } else {
        help
    }
}

/// The text that follows the message of a usage error.
pub fn usage(program: &str, path: &Path) -> String {
    let spec = path.spec();
    let words = path.words(program);
    let mut out = String::from("Usage:\n");
    if spec.run.is_some() {
        out.push_str(&format!("  {}\n", spec.synopsis(&words)));
    }
    if !spec.commands.is_empty() {
        out.push_str(&format!("  {words} [command]\n"));
    }
    if !spec.example.is_empty() {
        out.push_str(&format!("\nExamples:\n{}\n", spec.examples(program)));
    }
    push_commands(&mut out, spec);
    // The global flags are listed by `options`.
    if path.specs.len() > 1 {
        out.push_str(&format!("\nFlags:\n{}", flag_lines(&visible_flags(path))));
    } else {
        out.push_str(
            "\nFlags:\n      --version   show the lines of `version`, and the release of Holdfast\n",
        );
    }
    if !spec.commands.is_empty() {
        out.push_str(&format!("\nRun \"{words} [command] --help\" to see the help of a command.\n"));
    }
    out
}

fn push_commands(out: &mut String, spec: &Spec) {
    let mut commands = spec.commands.to_vec();
    commands.sort_by_key(|command| command.name());
    let width = commands.iter().map(|command| command.name().len()).max().unwrap_or(0);
    let line = |command: &&Spec| format!("  {:width$}   {}\n", command.name(), command.about);
    for group in std::iter::once(None).chain(Group::ALL.map(Some)) {
        let of_group = commands.iter().copied().filter(|command| command.group == group);
        let lines: String = of_group.map(|command| line(&command)).collect();
        if !lines.is_empty() {
            let title = group.map_or("Available Commands:", Group::title);
            out.push_str(&format!("\n{title}\n{lines}"));
        }
    }
}

/// The command's own flags, and those that it inherits from its parents, except for global ones.
fn visible_flags(path: &Path) -> Vec<&'static FlagSpec> {
    let own = path.spec().flags.iter();
    let persistent = path.specs[1..path.specs.len() - 1].iter().filter(|spec| spec.flags_persist);
    own.chain(persistent.flat_map(|spec| spec.flags)).collect()
}

/// The output of `options`.
pub fn options(root: &Spec) -> String {
    let flags: Vec<&FlagSpec> = root.flags.iter().collect();
    let lines = lines_of(flags.iter().map(|flag| (head(flag), flag.name, tail(flag))).collect());
    let variables = root.variables.map_or(String::new(), |prefix| {
        format!(
            "\nAn environment variable can replace each flag: {prefix}WRITE_OUT for --write-out, and so on.\n"
        )
    });
    format!("Global flags, which every command accepts:\n\n{lines}{variables}")
}

fn flag_lines(flags: &[&FlagSpec]) -> String {
    let mut rows: Vec<_> = flags.iter().map(|flag| (head(flag), flag.name, tail(flag))).collect();
    rows.push(("  -h, --help".to_owned(), "help", "show this help".to_owned()));
    lines_of(rows)
}

/// Formats rows in two columns, sorted by name.
fn lines_of(mut rows: Vec<(String, &str, String)>) -> String {
    rows.sort_by_key(|(_, name, _)| *name);
    let width = rows.iter().map(|(head, _, _)| head.len()).max().unwrap_or(0);
    rows.iter().map(|(head, _, tail)| format!("{head:width$}   {tail}\n")).collect()
}

fn head(flag: &FlagSpec) -> String {
    let short = flag.short.map_or("      ".to_owned(), |short| format!("  -{short}, "));
    let kind = flag.kind.name();
    let gap = if kind.is_empty() { "" } else { " " };
    let if_bare = if flag.if_bare.is_empty() { String::new() } else { format!("[={}]", flag.if_bare) };
    format!("{short}--{}{gap}{kind}{if_bare}", flag.name)
}

fn tail(flag: &FlagSpec) -> String {
    let default = match (flag.kind, flag.default) {
        (_, "" | "0" | "false") if flag.kind != ValueKind::Text || flag.default.is_empty() => String::new(),
        (ValueKind::Text, default) => format!(" (default \"{default}\")"),
        (ValueKind::Texts, default) => format!(" (default [{default}])"),
        (_, default) => format!(" (default {default})"),
    };
    format!("{}{default}", flag.about)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::find::find;
    use crate::command::table::ROOT;

    fn help_of(line: &str) -> String {
        let words: Vec<_> = line.split_whitespace().map(std::ffi::OsString::from).collect();
        help("etcdctl", &find(&ROOT, &words).path)
    }

    #[test]
    fn help_lists_arguments_subcommands_and_flags() {
        let keep_alive = "Renews a lease until interrupted

Usage:
  etcdctl lease keep-alive [flags] <lease-id>

Flags:
  -h, --help   show this help
      --once   renew the lease once and exit

Run \"etcdctl options\" to list the global flags.
";
        assert_eq!(help_of("lease keep-alive"), keep_alive);
        let endpoint = "Queries the health, status or hash of each endpoint

Usage:
  etcdctl endpoint [command]

Available Commands:
  hashkv   Shows a hash of each endpoint's key-value history
  health   Checks the health of each endpoint
  status   Shows the status of each endpoint

Flags:
      --cluster   use the client URLs of all members in the member list
  -h, --help      show this help

Run \"etcdctl endpoint [command] --help\" to see the help of a command.

Run \"etcdctl options\" to list the global flags.
";
        assert_eq!(help_of("endpoint"), endpoint);
    }

    #[test]
    fn examples_use_the_name_by_which_the_program_was_called() {
        assert!(help_of("completion").contains("source <(etcdctl completion bash)"));
        assert!(help_of("snapshot save").contains("\n  etcdctl snapshot save - | gzip"));
    }

    #[test]
    fn help_shows_defaults_that_are_not_empty() {
        assert!(help_of("put").contains("0 means none (default \"0\")\n"));
        assert!(help_of("get").contains("maximum number of keys to return (0: no limit)\n"));
        let options = options(&ROOT);
        assert!(options.contains("  -w, --write-out string             output format"));
        assert!(options.contains("(default [127.0.0.1:2379])\n"));
        assert!(options.contains("(default 5s)\n"));
        assert!(!ROOT.commands.iter().any(|command| command.about.is_empty()));
    }
}
