//! The flags and arguments of a command, and how to connect to the cluster.

use std::ffi::{OsStr, OsString};
use std::sync::OnceLock;
use std::time::Duration;

use clap::ArgMatches;
use clap::parser::ValueSource;
use holdfast_api::go::{duration, number};
use holdfast_client::{Client, Config};
use tokio::time::Instant;

use super::find::Path;
use super::globals;
use super::parse::{self, ARGUMENTS};
use super::spec::{Flag, FlagSpec, ValueKind};
use crate::exit::{Exit, ExitKind, bad_connection};
use crate::go::csv;
use crate::output::Printer;

/// What a negative interval means. Without any pause, a task would take a whole processor.
const NEGATIVE_INTERVAL: Duration = Duration::from_millis(100);

/// The parsed command line.
pub struct ParsedArgs {
    /// The name under which the program was started.
    pub program: String,
    pub path: Path,
    matches: ArgMatches,
    /// When the deadline was first needed. The time in which a command has read its input does not count.
    began: OnceLock<Instant>,
}

impl ParsedArgs {
    pub fn new(program: String, path: Path, matches: ArgMatches) -> ParsedArgs {
        ParsedArgs { program, path, matches, began: OnceLock::new() }
    }

    /// The arguments that are not flags, as bytes.
    pub fn words(&self) -> Vec<Vec<u8>> {
        self.os_arguments().into_iter().map(parse::bytes).collect()
    }

    /// The arguments that are not flags, as text. Invalid UTF-8 is replaced, so that later checks refuse it.
    pub fn texts(&self) -> Vec<String> {
        self.os_arguments().into_iter().map(|word| word.to_string_lossy().into_owned()).collect()
    }

    pub fn os_arguments(&self) -> Vec<&OsStr> {
        let words = self.matches.get_many::<OsString>(ARGUMENTS);
        words.map_or(Vec::new(), |words| words.map(OsString::as_os_str).collect())
    }

    /// Returns whether the flag is on the command line.
    pub fn is_on_command_line(&self, flag: impl Into<FlagSpec>) -> bool {
        self.matches.value_source(flag.into().name) == Some(ValueSource::CommandLine)
    }

    /// Returns whether the flag is on the command line, or has a valid value in the environment.
    pub fn is_set<T>(&self, flag: Flag<T>) -> bool {
        let is_valid = |text: String| match flag.spec.kind {
            ValueKind::Bool => number::parse_bool(&text).is_ok(),
            ValueKind::Duration => duration::parse(&text).is_ok(),
            ValueKind::Int => number::parse_int(&text, 0).is_ok(),
            ValueKind::Uint => number::parse_uint::<u64>(&text, 0).is_ok(),
            ValueKind::Text | ValueKind::Texts => true,
        };
        self.is_on_command_line(flag) || self.environment(&flag.spec).is_some_and(is_valid)
    }

    /// The time between two runs of a task. Go's timers expire at once after a negative time, which `get` returns as 0,
    /// although 0 often has another meaning.
    pub fn interval(&self, flag: Flag<Duration>) -> Duration {
        let typed = self.matches.get_raw(flag.spec.name).and_then(Iterator::last);
        match typed.and_then(|text| duration::parse_ns(&text.to_string_lossy()).ok()) {
            Some(..0) => NEGATIVE_INTERVAL,
            _ => self.get(flag),
        }
    }

    /// The value from the command line, else from the environment, else the default.
    pub fn get<T: FlagValue>(&self, flag: Flag<T>) -> T {
        T::read(self, &flag.spec)
    }

    /// Like `get`, for a text that need not be UTF-8.
    pub fn os_text(&self, flag: Flag<String>) -> OsString {
        OsString::read(self, &flag.spec)
    }

    /// The value of any flag as text, in the form of pflag.
    pub(super) fn formatted(&self, flag: &FlagSpec) -> String {
        match flag.kind {
            ValueKind::Bool => bool::read(self, flag).to_string(),
            ValueKind::Duration => duration::format(Duration::read(self, flag)),
            ValueKind::Int => i64::read(self, flag).to_string(),
            ValueKind::Uint => u64::read(self, flag).to_string(),
            ValueKind::Text => String::read(self, flag),
            ValueKind::Texts => format!("[{}]", Vec::read(self, flag).join(",")),
        }
    }

    fn value<T: Clone + Default + Send + Sync + 'static>(
        &self,
        flag: &FlagSpec,
        parse: impl Fn(&str) -> Option<T>,
    ) -> T {
        if let Some(typed) = self.matches.get_one::<T>(flag.name) {
            return typed.clone();
        }
        match self.environment(flag).map(|text| parse(&text)) {
            Some(Some(value)) => value,
            // pflag stores 0 or false for an invalid variable, and etcdctl ignores the error. With that timeout, every
            // command would fail.
            Some(None) if flag.name != globals::COMMAND_TIMEOUT.spec.name => T::default(),
            _ => parse(flag.default).expect("defaults can be parsed"),
        }
    }

    /// The environment variable of a global flag, if the program has such variables.
    fn environment(&self, flag: &FlagSpec) -> Option<String> {
        let root = self.path.root();
        let is_global = root.flags.iter().any(|global| global.name == flag.name);
        let value = std::env::var(globals::variable(root.variables?, flag.name)).ok()?;
        (is_global && !value.is_empty()).then_some(value)
    }

    /// Errors: one of `flags` is on the command line, although what it needs is not.
    pub fn refuse_flags(&self, flags: &[FlagSpec], needed: &str) -> Result<(), Exit> {
        match flags.iter().find(|flag| self.is_on_command_line(**flag)) {
            Some(flag) => Err(Exit::arguments(format!("--{} can only be used with {needed}", flag.name))),
            None => Ok(()),
        }
    }

    /// When a command ends that is subject to `--command-timeout`.
    pub fn deadline(&self) -> Instant {
        *self.began.get_or_init(Instant::now) + self.get(globals::COMMAND_TIMEOUT)
    }

    /// Prints responses in the format of `--write-out`.
    ///
    /// Errors: the format is unknown.
    pub fn printer(&self) -> Result<Printer, Exit> {
        Printer::new(&self.get(globals::WRITE_OUT), self.get(globals::HEX))
            .ok_or_else(|| Exit::new(ExitKind::BadFeature, "unsupported output format"))
    }

    /// Reads all global flags and the environment, and creates a client. Errors are found in the same order as by
    /// etcdctl.
    pub async fn connect(&self) -> Result<(Client, Printer), Exit> {
        self.client(globals::config(self).await?).await
    }

    /// Like `connect`, for commands that run until they are stopped. They wait without limit for a server that is not
    /// available yet.
    pub async fn connect_to_stay(&self) -> Result<(Client, Printer), Exit> {
        let config = globals::config(self).await?;
        self.client(Config { connect_timeout: Duration::ZERO, ..config }).await
    }

    async fn client(&self, config: Config) -> Result<(Client, Printer), Exit> {
        let printer = self.printer()?;
        Ok((Client::connect(config).await.map_err(bad_connection)?, printer))
    }

    /// Like `connect`, but calls end at the deadline of `--command-timeout`.
    pub async fn connect_bounded(&self) -> Result<(Client, Printer), Exit> {
        let (client, printer) = self.connect().await?;
        Ok((client.until(self.deadline()), printer))
    }
}

/// The type of a flag's value.
pub trait FlagValue {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> Self;
}

impl FlagValue for bool {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> bool {
        parsed.value(flag, |text| number::parse_bool(text).ok())
    }
}

impl FlagValue for i64 {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> i64 {
        parsed.value(flag, |text| number::parse_int(text, 0).ok())
    }
}

impl FlagValue for u64 {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> u64 {
        parsed.value(flag, |text| number::parse_uint(text, 0).ok())
    }
}

impl FlagValue for Duration {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> Duration {
        parsed.value(flag, |text| duration::parse(text).ok())
    }
}

impl FlagValue for OsString {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> OsString {
        parsed.value(flag, |text| Some(text.into()))
    }
}

impl FlagValue for String {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> String {
        OsString::read(parsed, flag).to_string_lossy().into_owned()
    }
}

/// The flag of a list may be repeated, and each value is a record of CSV.
impl FlagValue for Vec<String> {
    fn read(parsed: &ParsedArgs, flag: &FlagSpec) -> Vec<String> {
        let typed: Vec<String> = match parsed.matches.get_many::<OsString>(flag.name) {
            Some(values) => values.map(|value| value.to_string_lossy().into_owned()).collect(),
            None => vec![parsed.environment(flag).unwrap_or_else(|| flag.default.to_owned())],
        };
        // Only a variable can be invalid here. etcdctl would use the default, and so perhaps another cluster.
        let split = |value: &str| value.split(',').map(str::to_owned).collect();
        typed.iter().flat_map(|value| csv::fields(value).unwrap_or_else(|_| split(value))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::find;
    use crate::command::table;

    #[test]
    fn command_timeout_begins_when_it_is_first_needed() {
        let found = find::find(&table::ROOT, &["put".into(), "--command-timeout=1s".into()]);
        let matches = parse::parse(&found.path, &found.rest).expect("the flag is valid");
        let parsed = ParsedArgs::new("etcdctl".to_owned(), found.path, matches);
        let input_read = Instant::now();
        let deadline = parsed.deadline();
        assert!(deadline >= input_read + Duration::from_secs(1));
        assert_eq!(parsed.deadline(), deadline);
    }
}
