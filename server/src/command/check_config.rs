//! The subcommand `check-config`, which prints what a start would refuse.

use std::process::ExitCode;

use holdfast_ctl::output::{print, print_error_line};
use holdfast_member::check_config::{ConfigFindings, check};
use holdfast_member::config::{LogFormat, LogLevel, LogSettings, with_process_context};
use holdfast_member::logs;

/// The flag with which `check-config` also prints the settings that differ from their defaults.
const SHOW_SETTINGS: &str = "--show-settings";

pub const USAGE: &str = "Usage:

  holdfast check-config [--show-settings] [flags]
    Validate the flags, ETCD_ variables or --config-file of a server, and report all problems.
    No server is started and no file is changed. The exit code is 0 if there are no problems, and 1 otherwise.
    --show-settings also prints each setting that differs from its default, and where it was set.
    With --from-etcd and the directory of an etcd, it also checks the release and the size of that member.
";

/// Runs `check-config` with the arguments of this process.
pub fn main() -> ExitCode {
    // The code that reads the files may log warnings.
    let settings =
        LogSettings { level: LogLevel::Warn, format: LogFormat::Console, ..LogSettings::default() };
    logs::init(&settings).ok();
    let (findings, is_shown) = with_process_context(|mut arguments, context| {
        // The first argument is the name of the subcommand.
        arguments.remove(0);
        let count = arguments.len();
        arguments.retain(|argument| argument != SHOW_SETTINGS);
        (check(&arguments, context), arguments.len() < count)
    });
    let Some(ConfigFindings { problems, warnings, settings }) = findings else {
        return holdfast_ctl::end(print(USAGE.as_bytes()));
    };
    warnings.iter().for_each(|warning| print_error_line(&format!("warning: {warning}")));
    problems.iter().for_each(|problem| print_error_line(&format!("problem: {problem}")));
    let result = match problems.len() {
        0 => "the configuration is valid\n".to_owned(),
        1 => "1 problem\n".to_owned(),
        count => format!("{count} problems\n"),
    };
    let text = if is_shown { settings + &result } else { result };
    match holdfast_ctl::end(print(text.as_bytes())) {
        ExitCode::SUCCESS if !problems.is_empty() => ExitCode::FAILURE,
        code => code,
    }
}
