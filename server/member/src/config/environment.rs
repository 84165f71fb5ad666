//! Reads flags from environment variables.
//!
//! Source: etcd v3.7.4 pkg/flags/flag.go (SetFlagsFromEnv, verifyEnv).

use super::flags::FLAGS;
use super::hint::hint;
use super::report::ConfigReport;
use super::suggest::nearest_spelling;
use super::table::{IGNORED, ServerFlag, find};
use super::value::{GivenFlags, ParsedValue, SourceText, ValueSource};

/// Flags whose values are credentials. Logs and reports contain only their names.
const SECRETS: [&str; 3] = ["discovery-auth-token", "discovery-password", "discovery-user"];

/// Returns the value of a flag for the log, or `...` if it contains credentials.
pub fn redacted<'a>(name: &str, text: &'a str) -> &'a str {
    if SECRETS.contains(&name) { "..." } else { text }
}

/// Returns a command line with `...` in the place of credentials.
pub(crate) fn redacted_arguments(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let is_secret = |flag: &str| flag.starts_with('-') && SECRETS.contains(&flag.trim_start_matches('-'));
    let mut follows_secret_flag = false;
    let redact = |argument: String| {
        if std::mem::replace(&mut follows_secret_flag, is_secret(&argument)) {
            return "...".to_owned();
        }
        match argument.split_once('=') {
            Some((flag, _)) if is_secret(flag) => format!("{flag}=..."),
            _ => argument,
        }
    };
    arguments.map(redact).collect()
}

/// Returns the flag that this environment variable sets.
pub fn flag_of(variable: &str) -> Option<&'static ServerFlag> {
    let name = variable.strip_prefix("ETCD_")?;
    find(&name.to_ascii_lowercase().replace('_', "-")).filter(|flag| flag.variable() == variable)
}

/// Sets flags from their `ETCD_` variables. Empty variables are ignored. If a flag is also set on the command line,
/// its variable is reported as a problem, even if the values are equal.
pub fn read(variables: &[(String, String)], settings: &mut GivenFlags, report: &mut ConfigReport) {
    let on_command_line = settings.clone();
    let mut unknown = Vec::new();
    for (variable, text) in variables {
        let Some(name) = variable.strip_prefix("ETCD_") else { continue };
        if name == "VERSION" {
            if !text.is_empty() {
                report.warnings.push(format!("cannot set special environment variable: {variable}={text}"));
            }
            continue;
        }
        let Some(flag) = flag_of(variable) else {
            if !is_ignored(name) {
                unknown.push(variable.as_str());
            }
            continue;
        };
        if on_command_line.is_set(flag.name) {
            report.refuse(format!(
                "conflicting environment variable is shadowed by corresponding command-line flag \
                 (either unset environment variable or disable flag)): {variable}"
            ));
            continue;
        }
        if text.is_empty() {
            continue;
        }
        let value = ParsedValue::parse(flag.kind, text).unwrap_or_else(|reason| {
            report.refuse(format!("invalid value {text:?} for {variable}: {reason}{}", hint(flag, text)));
            report.unreadable.insert(flag.name);
            flag.default_value()
        });
        settings.set(flag, value, SourceText::new(text, ValueSource::Variable));
        let redacted = redacted(flag.name, text);
        report.notes.push(format!("recognized and used environment variable: {variable}={redacted}"));
    }
    report_unknown(&unknown, report);
}

/// Reports the variables that belong to no flag, in one line. Their values are omitted, because container images of
/// etcd store passwords in some of them. If no variable resembles a flag, they are probably for another program, and
/// cause only a warning.
fn report_unknown(unknown: &[&str], report: &mut ConfigReport) {
    if unknown.is_empty() {
        return;
    }
    let mut texts = Vec::new();
    let mut is_misspelt = false;
    for variable in unknown {
        let suggestion = nearest_spelling(&variable["ETCD_".len()..], FLAGS.iter().map(|flag| flag.name));
        is_misspelt |= suggestion.is_some();
        texts.push(match suggestion.and_then(find) {
            Some(flag) => format!("{variable} (did you mean {}?)", flag.variable()),
            None => (*variable).to_owned(),
        });
    }
    let text = format!("unrecognized environment variable: {}", texts.join(", "));
    if is_misspelt { report.misspelt.push(text) } else { report.warnings.push(text) }
}

fn is_ignored(name: &str) -> bool {
    IGNORED.iter().any(|ignored| ignored.to_ascii_uppercase().replace('-', "_") == name)
}
