//! Finds the command in a command line: words that are not flags select commands by their name or a unique prefix.
//!
//! Source: cobra 1.10.2 command.go (Find, stripFlags, SuggestionsFor), EnablePrefixMatching.

use std::ffi::{OsStr, OsString};

use super::spec::{Spec, ValueKind};

/// A command with its parent commands.
#[derive(Clone, Debug)]
pub struct Path {
    /// The commands from the root down; never empty.
    pub specs: Vec<&'static Spec>,
}

impl Path {
    /// The command of the program itself.
    pub fn root(&self) -> &'static Spec {
        self.specs[0]
    }

    pub fn spec(&self) -> &'static Spec {
        self.specs.last().expect("never empty")
    }

    /// The command as it is typed, such as `etcdctl lease grant`.
    pub fn words(&self, program: &str) -> String {
        let below = self.specs[1..].iter().map(|spec| spec.name());
        std::iter::once(program).chain(below).collect::<Vec<_>>().join(" ")
    }
}

/// The command that the words select.
#[derive(Debug)]
pub struct FoundCommand {
    pub path: Path,
    /// All words except for the names of commands.
    pub rest: Vec<OsString>,
    /// A word in the place of a command that is not the name of one.
    pub unknown: Option<String>,
}

pub fn find(root: &'static Spec, words: &[OsString]) -> FoundCommand {
    let mut path = Path { specs: vec![root] };
    let mut rest = words.to_vec();
    loop {
        let spec = path.spec();
        let Some(at) = first_argument(&path, &rest) else {
            return FoundCommand { path, rest, unknown: None };
        };
        match named(spec, &rest[at]) {
            Some(next) => {
                rest.remove(at);
                path.specs.push(next);
            }
            None => {
                let is_due = path.specs.len() == 1 || spec.run.is_none();
                let unknown = is_due.then(|| rest[at].to_string_lossy().into_owned());
                return FoundCommand { path, rest, unknown };
            }
        }
    }
}

/// Finds a subcommand of `spec` by its name, or by a prefix that no other subcommand has. Prefixes of etcdctl's
/// commands never select an extension, so that abbreviations in scripts keep their meaning.
pub fn named(spec: &'static Spec, word: &OsStr) -> Option<&'static Spec> {
    let word = word.to_str()?;
    let by_name = spec.commands.iter().find(|command| command.name() == word);
    by_name.copied().or_else(|| {
        let (extensions, known): (Vec<&Spec>, Vec<&Spec>) = spec
            .commands
            .iter()
            .filter(|command| command.name().starts_with(word))
            .partition(|command| command.is_extension);
        match if known.is_empty() { &extensions } else { &known }[..] {
            [command] => Some(command),
            _ => None,
        }
    })
}

/// The index of the first word that is neither a flag nor the value of one.
fn first_argument(path: &Path, words: &[OsString]) -> Option<usize> {
    let mut at = 0;
    while at < words.len() {
        let word = words[at].to_string_lossy();
        if word == "--" {
            return None;
        }
        if !word.starts_with('-') || word == "-" {
            return (!word.is_empty()).then_some(at);
        }
        at += if takes_next(path, &word) { 2 } else { 1 };
    }
    None
}

/// Returns whether the next word is the value of this flag. Unknown flags are assumed to have a value.
pub fn takes_next(path: &Path, word: &str) -> bool {
    if word.contains('=') {
        return false;
    }
    let flags = || path.specs.iter().flat_map(|spec| spec.flags);
    let known = match word.strip_prefix("--") {
        Some("help") => return false,
        Some(name) => flags().find(|flag| flag.name == name),
        None if word.chars().count() != 2 || word == "-h" => return false,
        None => flags().find(|flag| flag.short == word.chars().nth(1)),
    };
    known.is_none_or(|flag| flag.kind != ValueKind::Bool && flag.if_bare.is_empty())
}

/// Commands that the user may have meant: `word` differs from them in at most two letters, or is the start of their
/// name.
pub fn suggestions(spec: &'static Spec, word: &str) -> Vec<&'static str> {
    let lower = word.to_lowercase();
    let is_near = |name: &str| strsim::levenshtein(&lower, name) <= 2 || name.starts_with(&lower);
    spec.commands.iter().map(|command| command.name()).filter(|name| is_near(name)).collect()
}

/// The flag that the user probably meant: the one that differs from `name` in the fewest letters.
pub fn nearest_flag(path: &Path, name: &str) -> Option<&'static str> {
    let name = name.to_lowercase().replace('_', "-");
    let letters_max = (1 + name.chars().count() / 6).min(3);
    let flags = path.specs.iter().flat_map(|spec| spec.flags).map(|flag| flag.name);
    let near = flags.map(|flag| (strsim::osa_distance(&name, flag), flag));
    near.filter(|(letters, _)| *letters <= letters_max)
        .min_by_key(|(letters, _)| *letters)
        .map(|(_, flag)| flag)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table::ROOT;

    fn found(line: &str) -> (String, String, Option<String>) {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let found = find(&ROOT, &words);
        let rest: Vec<String> = found.rest.iter().map(|word| word.to_string_lossy().into_owned()).collect();
        (found.path.words("etcdctl"), rest.join(" "), found.unknown)
    }

    fn three(path: &str, rest: &str, unknown: Option<&str>) -> (String, String, Option<String>) {
        (path.to_owned(), rest.to_owned(), unknown.map(str::to_owned))
    }

    #[test]
    fn commands_are_found_between_flags_and_by_unique_prefix() {
        assert_eq!(found("get foo"), three("etcdctl get", "foo", None));
        assert_eq!(found("-w json mem --hex l x"), three("etcdctl member list", "-w json --hex x", None));
        assert_eq!(found("compact 5"), three("etcdctl compaction", "5", None));
        assert_eq!(found("--endpoints get put a b"), three("etcdctl put", "--endpoints get a b", None));
        assert_eq!(found("t"), three("etcdctl txn", "", None));
        assert_eq!(found("to"), three("etcdctl top", "", None));
        assert_eq!(found("e"), three("etcdctl", "e", Some("e")));
        assert_eq!(found("nonesuch get"), three("etcdctl", "nonesuch get", Some("nonesuch")));
        assert_eq!(found("endpoint bogus"), three("etcdctl endpoint", "bogus", Some("bogus")));
        assert_eq!(found("get bogus"), three("etcdctl get", "bogus", None));
        assert_eq!(found("-- get"), three("etcdctl", "-- get", None));
    }

    #[test]
    fn near_commands_are_suggested() {
        assert_eq!(suggestions(&ROOT, "e"), ["get", "del", "endpoint", "elect"]);
        assert_eq!(suggestions(&ROOT, "gett"), ["get"]);
        assert_eq!(suggestions(&ROOT, "nonesuch"), Vec::<&str>::new());
    }
}
