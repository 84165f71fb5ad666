//! The server's settings: the flags of etcd 3.7.4 from the command line, the environment or a config file. One table
//! has all flags.
//!
//! `read` is a pure function of the arguments and the `FlagContext`. It returns the settings together with all
//! problems. Both a start (`parse`) and `check-config` (`crate::check_config`) use it:
//! - A flag that cannot be parsed causes exit code 2, any other problem exit code 1, as in etcd.
//! - A flag that switches on a feature that is not supported yet is refused, never ignored.
//! - A flag for a part of etcd that is off or does not exist here causes a warning.
//! - A misspelt name in the config file or the environment causes a warning at a start, and is refused by
//!   `check-config`.

mod auth;
mod check;
mod clients;
mod cluster;
mod command_line;
mod discovery;
pub(crate) mod environment;
mod file;
pub mod flags;
mod gates;
pub mod help;
mod hint;
mod listen;
mod logs;
mod machine;
mod memory;
mod misspelt_keys;
mod monitoring;
pub(crate) mod quotas;
mod raft;
pub(crate) mod report;
pub mod security;
mod server;
mod size;
mod storage;
mod store;
pub mod suggest;
pub mod table;
mod traces;
pub(crate) mod value;
mod yaml;

#[cfg(test)]
mod tests;

pub use auth::{AuthSettings, JwtOptions};
pub use clients::ClientSettings;
pub use clients::PING_INTERVAL_MIN;
pub use cluster::{ClusterError, ClusterSettings, ClusterState, MemberUrls, parse_initial_cluster};
pub use command_line::CLIENT_COMMANDS;
pub use discovery::{Discovery, DiscoveryService};
pub use help::ETCD_VERSION;
use holdfast_api::text_file::{self, TextFileError};
pub use holdfast_core::internal::url::{self, Url};
pub use listen::ListenUrls;
pub use logs::{LogFormat, LogLevel, LogOutput, LogSettings, Rotation};
pub use machine::Machine;
pub use machine::default_host;
pub use memory::MemorySettings;
pub use monitoring::Monitoring;
pub use raft::RaftSettings;
use report::ConfigReport;
pub use security::TlsFlags;
pub use server::{Remarks, ServerConfig};
pub use storage::{RecordingSettings, StorageSettings};
pub use store::StoreSettings;
pub(crate) use traces::TraceSettings;
use value::GivenFlags;

/// Returns this machine's address in its network.
pub type DefaultHost<'a> = &'a dyn Fn() -> Option<String>;

/// Inputs of `read` besides the arguments.
pub struct FlagContext<'a> {
    /// All environment variables.
    pub environment: &'a [(String, String)],
    /// Returns the text of a file, or why it cannot be read.
    pub read_file: &'a dyn Fn(&str) -> Result<String, TextFileError>,
    /// Called only if a listener has 0.0.0.0 and no advertised URL was given.
    pub default_host: DefaultHost<'a>,
}

impl FlagContext<'_> {
    /// A context without variables, files or an address, so that only the arguments count.
    pub const EMPTY: FlagContext<'static> = FlagContext {
        environment: &[],
        read_file: &|path| {
            Err(TextFileError::Refused { path: path.to_owned(), reason: "no file is read here" })
        },
        default_host: &|| None,
    };
}

/// The action of the program after the settings were parsed.
#[derive(Debug)]
pub enum StartAction {
    Run(Box<ServerConfig>),
    /// Print this text to standard output, and exit with code 0.
    Print(String),
}

/// Why the program does not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", problems.join("\n"))]
pub struct StartRefusal {
    /// The exit code. 2: a flag could not be parsed; the problems and the usage are printed to standard error. 1: any
    /// other problem. It is logged as the `error` of a warning `failed to verify flags`, as in etcd.
    pub code: u8,
    /// One line for each problem; at least one.
    pub problems: Vec<String>,
}

/// The result of reading the settings.
pub(crate) enum Reading {
    /// Text of `--help` or `--version`.
    Print(String),
    Settings(Box<Checked>),
}

#[cfg_attr(madsim, expect(dead_code, reason = "only `check-config` reads all fields"))]
pub(crate) struct Checked {
    pub settings: GivenFlags,
    /// The path of the config file, if there is one.
    pub file: Option<String>,
    /// The configuration for a start, valid if the report contains no problems. It has no remarks yet.
    pub config: ServerConfig,
    pub report: ConfigReport,
}

/// Parses the settings for a start. `arguments` does not include the program's name.
pub fn parse(arguments: &[String], context: &FlagContext<'_>) -> Result<StartAction, StartRefusal> {
    let Checked { mut config, report, .. } = match read(arguments, context) {
        Reading::Print(text) => return Ok(StartAction::Print(text)),
        Reading::Settings(checked) => *checked,
    };
    if let Some(first) = report.problems.first() {
        let code = first.code;
        return Err(StartRefusal {
            code,
            problems: report.problems.into_iter().map(|problem| problem.text).collect(),
        });
    }
    config.remarks = Remarks { warnings: [report.misspelt, report.warnings].concat(), notes: report.notes };
    Ok(StartAction::Run(Box::new(config)))
}

/// Reads the settings from all sources, and checks them.
/// Source: etcd v3.7.4 server/etcdmain/config.go (parse, configFromCmdLine, configFromFile).
pub(crate) fn read(arguments: &[String], context: &FlagContext<'_>) -> Reading {
    let mut report = ConfigReport::default();
    let mut line = command_line::parse(arguments, &mut report);
    if line.is_help {
        return Reading::Print(help::help());
    }
    if line.settings.bool("version") && report.problems.is_empty() {
        return Reading::Print(help::version());
    }
    let file = config_file(&line.settings, context);
    let settings = match &file {
        Some(path) => {
            report_ignored(&line.settings, context, &mut report);
            let settings = match (context.read_file)(path) {
                Ok(text) => file::read(path, &text, &mut report),
                Err(why) => {
                    report.refuse(why);
                    GivenFlags::default()
                }
            };
            report.notes.push(format!(
                "loaded server configuration, other configuration command line flags and environment variables \
                 will be ignored if provided: {path}"
            ));
            settings
        }
        None => {
            environment::read(context.environment, &mut line.settings, &mut report);
            line.settings
        }
    };
    let config = ServerConfig::read(&settings, context.default_host, &mut report);
    cluster::check_bootstrap_methods(&settings, file.is_some(), &mut report);
    if file.is_none() {
        check::check_flags_only(&settings, &mut report);
    }
    Reading::Settings(Box::new(Checked { settings, file, config, report }))
}

/// Returns the path of the config file, from the flag or otherwise from the environment.
fn config_file(settings: &GivenFlags, context: &FlagContext<'_>) -> Option<String> {
    let from_flag = settings.text("config-file");
    if !from_flag.is_empty() {
        return Some(from_flag);
    }
    let from_variable = context.environment.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
    from_variable.map(|(_, path)| path.clone()).filter(|path| !path.is_empty())
}

/// Warns of flags and variables that are ignored because there is a config file. etcd ignores them silently.
fn report_ignored(settings: &GivenFlags, context: &FlagContext<'_>, report: &mut ConfigReport) {
    let flags = settings.written().map(|(name, _)| name).filter(|name| *name != "config-file");
    let variables = context.environment.iter().filter(|(name, text)| {
        let flag = environment::flag_of(name);
        !text.is_empty() && flag.is_some_and(|flag| flag.name != "config-file")
    });
    let flags = flags.map(|name| format!("--{name}"));
    let ignored: Vec<String> = flags.chain(variables.map(|(name, _)| name.clone())).collect();
    if !ignored.is_empty() {
        report
            .warnings
            .push(format!("ignored, as all settings come from the config file: {}", ignored.join(", ")));
    }
}

/// Calls `reader` with the arguments and the context of this process. Arguments and variables that are not valid
/// Unicode contain replacement characters.
pub fn with_process_context<T>(reader: impl FnOnce(Vec<String>, &FlagContext<'_>) -> T) -> T {
    let arguments = std::env::args_os().skip(1).map(|text| text.to_string_lossy().into_owned()).collect();
    let environment: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, text)| (name.to_string_lossy().into_owned(), text.to_string_lossy().into_owned()))
        .collect();
    let read_file = |path: &str| text_file::read(path.as_ref());
    let context =
        FlagContext { environment: &environment, read_file: &read_file, default_host: &default_host };
    reader(arguments, &context)
}

/// Parses the settings of this process for a start.
pub fn parse_process() -> Result<StartAction, StartRefusal> {
    with_process_context(|arguments, context| parse(&arguments, context))
}
