//! Parses the log flags.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use thiserror::Error;
use tracing::level_filters::LevelFilter;

use super::table::default_text;
use super::value::GivenFlags;

const JOURNAL: &str = "systemd/journal";
const MEGABYTE: u64 = 1 << 20;
const MEGABYTES_DEFAULT: u64 = 100;
const DAY: Duration = Duration::from_secs(24 * 3600);

/// `--log-level`, least to most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
    /// No event has this level, so that only fatal events are logged.
    Panic,
    Fatal,
}

impl LogLevel {
    /// The limit for ordinary events. With `Panic` and `Fatal`, none are logged.
    pub fn as_tracing(self) -> LevelFilter {
        match self {
            LogLevel::Debug => LevelFilter::DEBUG,
            LogLevel::Info => LevelFilter::INFO,
            LogLevel::Warn => LevelFilter::WARN,
            LogLevel::Error => LevelFilter::ERROR,
            LogLevel::Panic | LogLevel::Fatal => LevelFilter::OFF,
        }
    }
}

/// `--log-format`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    Json,
    Console,
}

/// An entry of `--log-outputs`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogOutput {
    Stderr,
    Stdout,
    /// systemd's journal.
    Journal,
    File(PathBuf),
}

/// The values of all log flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    pub level: LogLevel,
    pub format: LogFormat,
    /// Sorted, without duplicates. If empty, all lines are discarded.
    pub outputs: Vec<LogOutput>,
    /// Rotation of the only file among the outputs; `None` if files are not rotated.
    pub rotation: Option<Rotation>,
}

impl Default for LogSettings {
    /// The settings that apply until the flags have been parsed.
    fn default() -> LogSettings {
        let outputs = vec![LogOutput::Stderr];
        LogSettings { level: LogLevel::Info, format: LogFormat::Json, outputs, rotation: None }
    }
}

/// A mistake in the log flags. The texts are those of etcd, except for an unknown level, at which etcd panics.
#[derive(Debug, Error)]
pub enum LogFlagError {
    #[error("--logger=capnslog is removed in v3.5")]
    Capnslog,
    #[error("unknown logger option {0:?}")]
    Logger(String),
    #[error("unrecognized level: {0:?}")]
    Level(String),
    #[error("unknown log format: {0}, supported values json, console")]
    Format(String),
    #[error("multi logoutput for \"default\" is not supported yet")]
    DefaultAndOthers,
    #[error(
        "running with systemd/journal but other '--log-outputs' values ([{}]) are configured with 'default'; \
         override 'default' value with something else",
        .0.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(" ")
    )]
    JournalAndOthers(Vec<String>),
    #[error("--log-outputs requires a single file path when --log-rotate-config-json is defined")]
    NoFileToRotate,
    #[error("improperly formatted log rotation config: {0}")]
    RotationSyntax(serde_json::Error),
    #[error("invalid log rotation config: it is not an object")]
    RotationNotObject,
    #[error("invalid log rotation config: {name} must be {expected}")]
    RotationValue { name: &'static str, expected: &'static str },
}

impl LogSettings {
    /// Reads the log flags.
    /// Source: etcd v3.7.4 server/embed/config_logging.go (setupLogging).
    pub(super) fn read(settings: &GivenFlags) -> Result<LogSettings, LogFlagError> {
        match settings.text("logger").as_str() {
            "zap" => {}
            "capnslog" => return Err(LogFlagError::Capnslog),
            logger => return Err(LogFlagError::Logger(logger.to_owned())),
        }
        let rotation = settings.text("log-rotation-config-json");
        let mut outputs = settings.list("log-outputs");
        if outputs.is_empty() {
            // An empty list is probably a mistake. etcd refuses it as a flag, but uses the default if it is in a config
            // file.
            outputs.push(default_text("log-outputs").to_owned());
        }
        LogSettings::parse(
            &settings.text("log-level"),
            &settings.text("log-format"),
            &outputs,
            settings.bool("enable-log-rotation").then_some(&*rotation),
        )
    }

    /// Parses the log flags. `rotation`: the settings of the rotation, if it is enabled.
    pub fn parse(
        level: &str,
        format: &str,
        outputs: &[String],
        rotation: Option<&str>,
    ) -> Result<LogSettings, LogFlagError> {
        let level = match level.to_ascii_lowercase().as_str() {
            "debug" => LogLevel::Debug,
            "info" | "" => LogLevel::Info,
            "warn" | "warning" => LogLevel::Warn,
            "error" => LogLevel::Error,
            "panic" | "dpanic" => LogLevel::Panic,
            "fatal" => LogLevel::Fatal,
            _ => return Err(LogFlagError::Level(level.to_owned())),
        };
        let format = match format {
            "json" | "" => LogFormat::Json,
            "console" => LogFormat::Console,
            _ => return Err(LogFlagError::Format(format.to_owned())),
        };
        let rotation = rotation.map(|rotation| parse_rotation(rotation, outputs)).transpose()?;
        Ok(LogSettings { level, format, outputs: parse_outputs(outputs)?, rotation })
    }
}

/// Parses the settings of the rotation. At most one of the outputs may be a file, and a single output must be one.
/// Source: etcd 3.7.4 server/embed/config_logging.go (setupLogRotation).
fn parse_rotation(rotation: &str, outputs: &[String]) -> Result<Rotation, LogFlagError> {
    let is_file = |name: &&String| !matches!(name.as_str(), "default" | "stderr" | "stdout");
    match outputs.iter().filter(is_file).count() {
        0 if outputs.len() > 1 => {}
        1 => {}
        _ => return Err(LogFlagError::NoFileToRotate),
    }
    Rotation::parse(rotation)
}

fn parse_outputs(names: &[String]) -> Result<Vec<LogOutput>, LogFlagError> {
    if names.len() > 1 && names.iter().any(|name| name == "default") {
        return Err(LogFlagError::DefaultAndOthers);
    }
    if names.len() > 1 && names.iter().any(|name| name == JOURNAL) {
        return Err(LogFlagError::JournalAndOthers(names.to_vec()));
    }
    // A single /dev/null silences all outputs, as in etcd.
    if names.iter().any(|name| name == "/dev/null") {
        return Ok(Vec::new());
    }
    let mut outputs: Vec<LogOutput> = names
        .iter()
        .map(|name| match name.as_str() {
            "default" | "stderr" => LogOutput::Stderr,
            "stdout" => LogOutput::Stdout,
            JOURNAL => LogOutput::Journal,
            path => LogOutput::File(PathBuf::from(path)),
        })
        .collect();
    if outputs.is_empty() {
        outputs.push(LogOutput::Stderr);
    }
    outputs.sort();
    outputs.dedup();
    Ok(outputs)
}

/// `--log-rotation-config-json`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rotation {
    /// `maxsize`, which the flag contains in megabytes.
    pub bytes_max: u64,
    /// `maxage`, which the flag contains in days; `None` keeps files of any age.
    pub age_max: Option<Duration>,
    /// `maxbackups`; `None` keeps any number of files.
    pub backups_max: Option<usize>,
    /// `localtime`: whether the times in file names are local instead of UTC.
    pub is_local: bool,
    /// `compress`
    pub is_compressed: bool,
}

impl Rotation {
    /// Parses the settings. Unknown ones are ignored, as in etcd.
    pub fn parse(text: &str) -> Result<Rotation, LogFlagError> {
        let settings: Value = serde_json::from_str(text).map_err(LogFlagError::RotationSyntax)?;
        let settings = settings.as_object().ok_or(LogFlagError::RotationNotObject)?;
        // Go's JSON decoder ignores the case of names.
        let find = |name: &str| {
            let found =
                settings.iter().rfind(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
            found.map(|(_, value)| value)
        };
        let invalid = |name, expected| LogFlagError::RotationValue { name, expected };
        let number = |name| match find(name) {
            None => Ok(0),
            Some(value) if name != "maxsize" && value.as_i64().is_some_and(i64::is_negative) => Ok(0),
            Some(value) => value.as_u64().ok_or_else(|| invalid(name, "a number that is not negative")),
        };
        let boolean = |name| match find(name) {
            None => Ok(false),
            Some(value) => value.as_bool().ok_or_else(|| invalid(name, "true or false")),
        };
        let non_zero = |number: u64| Some(number).filter(|number| *number > 0);
        let days = |days: u64| DAY.saturating_mul(u32::try_from(days).unwrap_or(u32::MAX));
        Ok(Rotation {
            bytes_max: non_zero(number("maxsize")?).unwrap_or(MEGABYTES_DEFAULT).saturating_mul(MEGABYTE),
            age_max: non_zero(number("maxage")?).map(days),
            backups_max: non_zero(number("maxbackups")?)
                .map(|count| usize::try_from(count).unwrap_or(usize::MAX)),
            is_local: boolean("localtime")?,
            is_compressed: boolean("compress")?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(
        level: &str,
        format: &str,
        outputs: &[String],
        rotation: Option<&str>,
    ) -> Result<LogSettings, String> {
        LogSettings::parse(level, format, outputs, rotation).map_err(|error| error.to_string())
    }

    #[test]
    fn flags_determine_the_outputs_and_invalid_ones_are_refused() {
        let outputs = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            parse("info", "json", &names, None).map(|settings| settings.outputs)
        };
        assert_eq!(outputs(&["default"]), Ok(vec![LogOutput::Stderr]));
        assert_eq!(outputs(&[]), Ok(vec![LogOutput::Stderr]));
        assert_eq!(outputs(&["stdout", "stderr", "/a"]).map(|list| list.len()), Ok(3));
        assert_eq!(outputs(&["stderr", "/dev/null"]), Ok(vec![]));
        assert_eq!(
            outputs(&["default", "/a"]),
            Err("multi logoutput for \"default\" is not supported yet".to_owned())
        );
        assert_eq!(
        outputs(&["stderr", "systemd/journal"]),
        Err("running with systemd/journal but other '--log-outputs' values ([\"stderr\" \"systemd/journal\"]) are \
             configured with 'default'; override 'default' value with something else"
            .to_owned())
    );
        assert_eq!(outputs(&["systemd/journal"]), Ok(vec![LogOutput::Journal]));
        assert_eq!(parse("x", "", &[], None), Err("unrecognized level: \"x\"".to_owned()));
        assert_eq!(
            parse("", "xml", &[], None),
            Err("unknown log format: xml, supported values json, console".to_owned())
        );
        assert_eq!(parse("", "", &[], None), Ok(LogSettings::default()));
    }

    #[test]
    fn rotation_requires_a_single_file() {
        let rotates = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            parse("", "", &names, Some("{\"maxsize\": 1}")).map(|settings| settings.rotation.is_some())
        };
        let refused = "--log-outputs requires a single file path when --log-rotate-config-json is defined";
        for (names, expected) in [
            (&["default"][..], Err(refused)),
            (&["/a", "/b"], Err(refused)),
            (&["/a"], Ok(true)),
            (&["/a", "stderr"], Ok(true)),
        ] {
            assert_eq!(rotates(names), expected.map_err(str::to_owned), "{names:?}");
        }
    }

    #[test]
    fn settings_are_parsed_as_by_etcd() {
        let rotation = |text| Rotation::parse(text).map_err(|error| error.to_string());
        let default = Rotation {
            bytes_max: 100 << 20,
            age_max: None,
            backups_max: None,
            is_local: false,
            is_compressed: false,
        };
        assert_eq!(rotation("{}"), Ok(default.clone()));
        let text = "{\"maxsize\": 1, \"maxage\": 2, \"maxbackups\": 3, \"localtime\": true, \"compress\": true, \
            \"x\": 1}";
        let expected = Rotation {
            bytes_max: 1 << 20,
            age_max: Some(2 * DAY),
            backups_max: Some(3),
            is_local: true,
            is_compressed: true,
        };
        assert_eq!(rotation(text), Ok(expected));
        assert_eq!(
            rotation(r#"{"MaxSize": 1, "maxage": -1, "maxbackups": -1}"#),
            rotation(r#"{"maxsize": 1}"#)
        );
        for (text, expected) in [
            (
                "{\"maxsize\": true}",
                "invalid log rotation config: maxsize must be a number that is not negative",
            ),
            ("{\"compress\": 1}", "invalid log rotation config: compress must be true or false"),
            ("[]", "invalid log rotation config: it is not an object"),
        ] {
            assert_eq!(rotation(text), Err(expected.to_owned()));
        }
        let broken = rotation("{").expect_err("the text is not valid JSON");
        assert!(broken.starts_with("improperly formatted log rotation config: "), "{broken}");
    }
}
