//! Parses flags from the command line, as Go's flag package does.
//!
//! Go accepts long names with one dash or two. It treats `--flag` without a value as true, `--flag false` as an invalid
//! argument, and allows values that begin with a dash. Scripts search for the exact texts of its errors. With clap,
//! most features would have to be disabled, and the texts would still differ. Go stops at the first mistake. This
//! parser reports all mistakes, and the first one determines the exit code.
//! Source: Go flag/flag.go (parseOne).

use std::iter::Peekable;
use std::slice::Iter;

use super::hint::hint;
use super::report::ConfigReport;
use super::suggest::{self, did_you_mean};
use super::table::{FlagSyntax, IGNORED, ServerFlag, find};
use super::value::{GivenFlags, ParsedValue, SourceText, ValueSource};

/// First arguments that select another program than the server.
pub const SUBCOMMANDS: [&str; 5] = ["check-config", "completion", "gateway", "grpc-proxy", "lab"];

/// The commands of holdfastctl, which people pass to the server by mistake.
#[rustfmt::skip]
pub const CLIENT_COMMANDS: &[&str] = &[
    "get", "put", "del", "txn", "compaction", "alarm", "defrag", "endpoint", "move-leader", "watch",
    "version", "lease", "member", "snapshot", "make-mirror", "lock", "elect", "auth", "user", "role", "check",
    "completion", "downgrade", "history", "diff", "revert", "blame", "audit", "journal", "cluster", "top",
    "client", "why", "split", "incident", "console", "options", "help",
];

/// Characters with which word processors and web pages replace `--`.
const OTHER_DASHES: [char; 4] = ['\u{2010}', '\u{2013}', '\u{2014}', '\u{2212}'];

/// The settings on the command line, and whether help was requested.
#[derive(Debug, Default)]
pub struct CommandLine {
    pub settings: GivenFlags,
    pub is_help: bool,
}

type Arguments<'a> = Peekable<Iter<'a, String>>;

/// Parses all arguments, and reports invalid ones.
pub fn parse(arguments: &[String], report: &mut ConfigReport) -> CommandLine {
    let mut line = CommandLine::default();
    let mut remaining = arguments.iter().peekable();
    let mut last_bool_flag = None;
    while let Some(argument) = remaining.next() {
        let bool_flag = last_bool_flag.take();
        let (name, inline) = match split(argument) {
            Argument::Flag(name, inline) => (name, inline),
            Argument::Other => {
                let advice = argument_advice(argument, bool_flag, arguments.first() == Some(argument));
                report.refuse(format!("{argument:?} is not a valid flag{advice}"));
                if argument.starts_with(OTHER_DASHES) {
                    skip_value(argument.contains('='), &mut remaining);
                }
                continue;
            }
            Argument::End => {
                remaining
                    .next()
                    .into_iter()
                    .for_each(|argument| report.refuse(format!("{argument:?} is not a valid flag")));
                break;
            }
            Argument::Malformed => {
                report.refuse_argument(format!("bad flag syntax: {argument}"));
                continue;
            }
        };
        if IGNORED.contains(&name) {
            report.warnings.push(format!(
                "flag is no longer supported - ignoring: --{name} is no longer supported and is ignored"
            ));
            continue;
        }
        let Some(flag) = find(name) else {
            if name != "help" && name != "h" {
                let advice = did_you_mean(suggest::flag(name));
                report.refuse_argument(format!("flag provided but not defined: -{name}{advice}"));
                skip_value(inline.is_some() || is_bool_flag(name), &mut remaining);
            } else if report.problems.is_empty() {
                return CommandLine { is_help: true, ..line };
            }
            continue;
        };
        let text = match inline {
            Some(text) => text,
            None if flag.kind == FlagSyntax::Bool => {
                last_bool_flag = Some(flag);
                "true"
            }
            None => match remaining.next() {
                Some(text) => text,
                None => {
                    report.refuse_argument(format!("flag needs an argument: -{name}"));
                    continue;
                }
            },
        };
        read_value(flag, text, &mut line.settings, report);
    }
    line
}

fn read_value(flag: &'static ServerFlag, text: &str, settings: &mut GivenFlags, report: &mut ConfigReport) {
    let value = ParsedValue::parse(flag.kind, text).unwrap_or_else(|reason| {
        let name = flag.name;
        let advice = hint(flag, text);
        report.refuse_argument(match flag.kind {
            FlagSyntax::Bool => format!("invalid boolean value {text:?} for -{name}: {reason}{advice}"),
            _ => format!("invalid value {text:?} for flag -{name}: {reason}{advice}"),
        });
        report.unreadable.insert(name);
        flag.default_value()
    });
    settings.set(flag, value, SourceText::new(text, ValueSource::Argument));
}

enum Argument<'a> {
    /// The name, and the value after `=`, if there is one.
    Flag(&'a str, Option<&'a str>),
    /// `--`: the arguments after it are not flags.
    End,
    /// Not a flag.
    Other,
    Malformed,
}

fn split(argument: &str) -> Argument<'_> {
    let Some(name) = argument.strip_prefix('-').filter(|name| !name.is_empty()) else {
        return Argument::Other;
    };
    if name == "-" {
        return Argument::End;
    }
    let name = name.strip_prefix('-').unwrap_or(name);
    if name.starts_with(['-', '=']) {
        return Argument::Malformed;
    }
    match name.split_once('=') {
        Some((name, value)) => Argument::Flag(name, Some(value)),
        None => Argument::Flag(name, None),
    }
}

/// Returns whether the flag that the user probably meant needs no separate value.
fn is_bool_flag(name: &str) -> bool {
    let suggestion = suggest::flag(name).unwrap_or_default();
    find(suggestion.trim_start_matches('-')).is_none_or(|flag| flag.kind == FlagSyntax::Bool)
        && !suggestion.is_empty()
}

/// Skips the value of an unknown flag, which would otherwise be reported as a second mistake.
fn skip_value(has_no_value: bool, remaining: &mut Arguments<'_>) {
    if !has_no_value {
        remaining.next_if(|next| !next.starts_with('-') && !next.starts_with(OTHER_DASHES));
    }
}

/// Returns advice for an argument that is not a flag.
fn argument_advice(argument: &str, bool_flag: Option<&ServerFlag>, is_first: bool) -> String {
    if let Some(flag) = bool_flag.filter(|_| ["true", "false", "0", "1", "yes", "no"].contains(&argument)) {
        return format!("; a boolean flag takes its value after an equals sign: --{}={argument}", flag.name);
    }
    let name = argument.trim_start_matches(OTHER_DASHES).trim_start_matches('-');
    let flag_name = name.split('=').next().unwrap_or_default();
    if let Some(dash) = argument.chars().next().filter(|first| OTHER_DASHES.contains(first)) {
        return format!("; it begins with {dash:?}, not with --{}", did_you_mean(suggest::flag(flag_name)));
    }
    if argument.contains('=') || find(flag_name).is_some() {
        return did_you_mean(suggest::flag(flag_name));
    }
    if is_first && CLIENT_COMMANDS.contains(&argument) {
        return match argument {
            "help" | "options" => did_you_mean(Some("--help")),
            _ => format!("; this program is the server, and `{argument}` is a command of holdfastctl"),
        };
    }
    let subcommand = suggest::nearest(argument, SUBCOMMANDS.into_iter()).filter(|_| is_first);
    did_you_mean(subcommand)
}
