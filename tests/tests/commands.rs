//! The four programs keep every command and flag that they have had.
//!
//! `tests/golden/commands.txt` lists them, and `ci/api/check` refuses a commit that removes a line. The test reads the
//! help texts, so a flag that is hidden counts as removed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_tests::process::{built, built_simulator, clear_settings, run};

const LIST: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/commands.txt");

#[test]
fn programs_have_exactly_the_listed_commands_and_flags() {
    let mut offered = BTreeSet::new();
    for program in [built("holdfast"), built("holdfastctl"), built("holdfastutl"), built_simulator()] {
        Help { program, lines: &mut offered }.add_command(&[]);
    }
    let text = fs::read_to_string(LIST).expect("it is in the repository");
    let listed: BTreeSet<String> = text.lines().map(str::to_owned).collect();

    let removed: Vec<_> = listed.difference(&offered).collect();
    assert!(removed.is_empty(), "scripts may use these, so they must stay: {removed:#?}");

    if std::env::var_os("UPDATE").is_some() {
        let text: String = offered.iter().map(|line| format!("{line}\n")).collect();
        fs::write(LIST, text).expect("the repository is writable");
    } else {
        let new: Vec<_> = offered.difference(&listed).collect();
        assert!(new.is_empty(), "add these with `UPDATE=1 cargo test listed_commands`: {new:#?}");
    }
}

/// Collects a line for each command and flag of a program, such as `holdfastctl lease keep-alive --once`.
struct Help<'a> {
    program: PathBuf,
    lines: &'a mut BTreeSet<String>,
}

impl Help<'_> {
    /// Adds a command, its flags and its subcommands.
    fn add_command(&mut self, words: &[&str]) {
        self.add(words, &[]);
        match words {
            [.., "help"] => {}
            // It lists the global flags.
            ["options"] => self.add_text(&[], &output(&self.program, words)),
            _ => self.add_text(words, &output(&self.program, &[words, &["-h"]].concat())),
        }
    }

    fn add_text(&mut self, words: &[&str], text: &str) {
        let mut heading = String::new();
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            let first_word = line.split_whitespace().next().expect("the line is not blank");
            if !line.starts_with(' ') {
                heading = line.trim_end_matches(':').to_lowercase();
            } else if heading.ends_with("commands") {
                self.add_command(&[words, &[first_word]].concat());
            } else if heading == "usage" && first_word == "holdfast" && words.is_empty() {
                self.add_usage_of_server(line);
            } else if heading != "examples" {
                flags(line).for_each(|flag| self.add(words, &[flag]));
            }
            aliases(line).for_each(|alias| self.add(words, &[alias]));
        }
    }

    /// The server lists its commands as etcd does, in lines such as `holdfast check-config [--show-settings] [flags]`.
    fn add_usage_of_server(&mut self, line: &str) {
        let command = line.split_whitespace().nth(1).filter(|word| word.starts_with(char::is_alphabetic));
        for flag in line.split([' ', '[', ']']).filter(|word| word.starts_with('-')) {
            self.add(command.as_slice(), &[flag]);
        }

        match command {
            None => {}
            // Its other flags are those of the server.
            Some("check-config") => self.add(command.as_slice(), &[]),
            Some(command) => self.add_command(&[command]),
        }
    }

    fn add(&mut self, words: &[&str], last: &[&str]) {
        let name = self.program.file_name().and_then(|name| name.to_str()).expect("a program has a name");
        self.lines.insert([&[name], words, last].concat().join(" "));
    }
}

fn output(program: &Path, arguments: &[&str]) -> String {
    let mut command = Command::new(program);
    clear_settings(&mut command);
    run(command.args(arguments))
}

/// The names that a line such as `  -w, --write-out string` introduces, except those of the help itself.
fn flags(line: &str) -> impl Iterator<Item = &str> {
    // A description that happens to begin with a flag has another indentation.
    let is_entry = line.starts_with("  -") || line.starts_with("      --");
    let words = line.split_whitespace().take_while(move |word| is_entry && word.starts_with('-'));
    words
        .filter_map(|word| word.split([',', '[', '=']).next())
        .filter(|name| !["-h", "--help"].contains(name))
}

/// The names in `[alias: a]` or `[aliases: a, b]`.
fn aliases(line: &str) -> impl Iterator<Item = &str> {
    let names = line.split_once("[alias").and_then(|(_, rest)| rest.split([':', ']']).nth(1));
    names.into_iter().flat_map(|names| names.split(',')).map(str::trim)
}
