//! Parses flags with clap, and reports errors in pflag's words.

use std::ffi::{OsStr, OsString};

use clap::builder::{OsStringValueParser, TypedValueParser, ValueParser};
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, ArgMatches, Command};
use holdfast_api::go::quote::quoted;
use holdfast_api::go::{duration, number};

use super::find::{self, Path};
use super::spec::{FlagSpec, ValueKind};
use crate::go::csv;

/// clap's name for the arguments that are not flags.
pub const ARGUMENTS: &str = "words";

/// The first mistake in the flags, with pflag's text. Unknown flags are all reported, one in each line.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\nError: "))]
    Unknown(Vec<UnknownFlag>),
    #[error("unknown shorthand flag: {letter:?} in {word}")]
    UnknownShorthand { letter: char, word: String },
    #[error("flag needs an argument: --{name}")]
    MissingValue { name: &'static str },
    #[error("flag needs an argument: {letter:?} in {word}")]
    MissingAfterShorthand { letter: char, word: String },
    #[error("invalid argument {} for \"{name}\" flag: {why}", quoted(.value.as_bytes()))]
    InvalidValue { name: String, value: String, why: String },
    /// A mistake for which pflag has no text.
    #[error("{0}")]
    OfClap(String),
}

#[derive(Debug, thiserror::Error)]
#[error("unknown flag: --{name}{}", .meant.map_or(String::new(), |meant| format!("; did you mean --{meant}?")))]
pub struct UnknownFlag {
    pub name: String,
    meant: Option<&'static str>,
}

/// Parses the flags of the command at `path`.
pub fn parse(path: &Path, words: &[OsString]) -> Result<ArgMatches, FlagError> {
    command(path).try_get_matches_from(words).map_err(|error| refusal(&error, path, words))
}

/// clap's command with all flags that are valid here. The words to parse do not begin with a program name.
fn command(path: &Path) -> Command {
    let flags = path.specs.iter().flat_map(|spec| spec.flags);
    let words = Arg::new(ARGUMENTS).num_args(0..).value_parser(OsStringValueParser::new());
    Command::new("command")
        .no_binary_name(true)
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args_override_self(true)
        .arg(Arg::new("help").long("help").short('h').action(ArgAction::SetTrue))
        .args(flags.map(argument))
        .arg(words)
}

/// Converts a flag to clap's type.
pub fn argument(flag: &FlagSpec) -> Arg {
    let mut arg = Arg::new(flag.name).long(flag.name).help(flag.about).value_parser(parser(flag.kind));
    if let Some(short) = flag.short {
        arg = arg.short(short);
    }
    match flag.kind {
        ValueKind::Bool => arg.num_args(0..=1).require_equals(true).default_missing_value("true"),
        _ if !flag.if_bare.is_empty() => {
            arg.num_args(0..=1).require_equals(true).default_missing_value(flag.if_bare)
        }
        ValueKind::Texts => arg.num_args(1).allow_hyphen_values(true).action(ArgAction::Append),
        _ => arg.num_args(1).allow_hyphen_values(true),
    }
}

fn parser(kind: ValueKind) -> ValueParser {
    match kind {
        ValueKind::Bool => ValueParser::from(|text: &str| number::parse_bool(text)),
        ValueKind::Duration => ValueParser::from(|text: &str| duration::parse(text)),
        ValueKind::Int => ValueParser::from(|text: &str| number::parse_int(text, 0)),
        ValueKind::Uint => ValueParser::from(|text: &str| number::parse_uint::<u64>(text, 0)),
        ValueKind::Text => ValueParser::from(OsStringValueParser::new()),
        ValueKind::Texts => ValueParser::from(
            OsStringValueParser::new().try_map(|text| csv::fields(&text.to_string_lossy()).map(|_| text)),
        ),
    }
}

/// Source: pflag 1.0.10 errors.go.
fn refusal(error: &clap::Error, path: &Path, words: &[OsString]) -> FlagError {
    let context = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        _ => String::new(),
    };
    // `--limit <limit>`, `-w, --write-out <write-out>`, or the word itself if there is no such flag.
    let argument = context(ContextKind::InvalidArg);
    let value = context(ContextKind::InvalidValue);
    let flag = path.specs.iter().flat_map(|spec| spec.flags).find(|flag| {
        argument.split([' ', ',', '=', '[']).any(|part| part.strip_prefix("--") == Some(flag.name))
    });
    match (error.kind(), flag) {
        (ErrorKind::UnknownArgument, _) if argument.starts_with("--") => {
            FlagError::Unknown(unknown_flags(path, words))
        }
        (ErrorKind::UnknownArgument, _) => unknown_shorthand(&argument, words),
        (ErrorKind::InvalidValue, Some(flag)) if value.is_empty() => missing(flag, words),
        (ErrorKind::ValueValidation, Some(flag)) => {
            let why = std::error::Error::source(error).map_or(String::new(), ToString::to_string);
            let name = match flag.short {
                Some(short) => format!("-{short}, --{}", flag.name),
                None => format!("--{}", flag.name),
            };
            let is_bare = flag.kind == ValueKind::Duration && value.parse::<u64>().is_ok();
            let advice = if is_bare { format!("; write {value}s") } else { String::new() };
            FlagError::InvalidValue { name, value, why: why + &advice }
        }
        _ => {
            let text = error.to_string();
            FlagError::OfClap(
                text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned(),
            )
        }
    }
}

fn unknown_flags(path: &Path, words: &[OsString]) -> Vec<UnknownFlag> {
    let mut unknown = Vec::new();
    let mut rest = words.iter().map(|word| word.to_string_lossy()).peekable();
    while let Some(word) = rest.next().filter(|word| word != "--") {
        let name = word.strip_prefix("--").map(|name| name.split('=').next().unwrap_or_default());
        let flags = || path.specs.iter().flat_map(|spec| spec.flags);
        let missing = name.filter(|name| *name != "help" && flags().all(|flag| flag.name != *name));
        if let Some(name) = missing {
            unknown.push(UnknownFlag { name: name.to_owned(), meant: find::nearest_flag(path, name) });
        }
        if word.starts_with('-') && find::takes_next(path, &word) {
            rest.next_if(|next| missing.is_none() || !next.starts_with('-'));
        }
    }
    unknown
}

fn unknown_shorthand(argument: &str, words: &[OsString]) -> FlagError {
    let letter = argument.trim_start_matches('-').chars().next().unwrap_or('-');
    let is_cluster = |word: &&OsString| {
        let word = word.to_string_lossy();
        word.starts_with('-') && !word.starts_with("--") && word.contains(letter)
    };
    let word = words.iter().find(is_cluster).map_or(argument.into(), |word| word.to_string_lossy());
    FlagError::UnknownShorthand { letter, word: word.into_owned() }
}

fn missing(flag: &FlagSpec, words: &[OsString]) -> FlagError {
    let last = words.last().map_or("".into(), |word| word.to_string_lossy());
    match flag.short {
        Some(short) if !last.starts_with("--") && last.ends_with(short) => {
            FlagError::MissingAfterShorthand { letter: short, word: last.into_owned() }
        }
        _ => FlagError::MissingValue { name: flag.name },
    }
}

/// The bytes of an argument, since etcd's keys need not be UTF-8.
pub fn bytes(word: &OsStr) -> Vec<u8> {
    use std::os::unix::ffi::OsStrExt as _;
    word.as_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::table;

    fn refused(line: &str) -> String {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let found = find::find(&table::ROOT, &words);
        parse(&found.path, &found.rest).expect_err("refused").to_string()
    }

    #[test]
    fn wrong_flags_are_refused_with_the_texts_of_pflag() {
        let invalid = "strconv.ParseInt: parsing \"x\": invalid syntax";
        for (line, text) in [
            ("get --limit=x foo", format!("invalid argument \"x\" for \"--limit\" flag: {invalid}")),
            ("get --foo", "unknown flag: --foo".to_owned()),
            ("get --foo=1 k", "unknown flag: --foo".to_owned()),
            (
                "get --prefx k --foo --limt=3 --rev 2",
                "unknown flag: --prefx; did you mean --prefix?\nError: unknown flag: --foo\nError: unknown flag: \
                 --limt; did you mean --limit?"
                    .to_owned(),
            ),
            ("get -x", "unknown shorthand flag: 'x' in -x".to_owned()),
            ("put k -value", "unknown shorthand flag: 'v' in -value".to_owned()),
            ("get --limit", "flag needs an argument: --limit".to_owned()),
            ("get -w", "flag needs an argument: 'w' in -w".to_owned()),
            (
                "get --dial-timeout=x foo",
                "invalid argument \"x\" for \"--dial-timeout\" flag: time: invalid duration \"x\"".to_owned(),
            ),
            (
                "get --prefix=maybe foo",
                "invalid argument \"maybe\" for \"--prefix\" flag: strconv.ParseBool: parsing \"maybe\": invalid syntax"
                    .to_owned(),
            ),
        ] {
            assert_eq!(refused(line), text, "{line}");
        }
    }

    #[test]
    fn the_last_of_a_flag_counts_and_values_may_begin_with_a_dash() {
        let words: Vec<OsString> =
            ["--rev", "-1", "a", "--limit=1", "--limit", "2", "--", "-b"].map(OsString::from).to_vec();
        let found = find::find(&table::ROOT, &["get".into()]);
        let matches = parse(&found.path, &words).expect("all is well");
        assert_eq!(matches.get_one::<i64>("rev"), Some(&-1));
        assert_eq!(matches.get_one::<i64>("limit"), Some(&2));
        let rest: Vec<_> = matches.get_many::<OsString>(ARGUMENTS).expect("words").collect();
        assert_eq!(rest, ["a", "-b"]);
    }
}
