//! The columns of the flag table, and functions that find a row. The rows are in `flags.rs`. The parsers of the command
//! line, the environment and the config file all use the table, and so does the help. Therefore no flag can be missing
//! in one of them.

use super::flags::{FILE_ONLY, FLAGS};
use super::value::ParsedValue;

/// The syntax of a flag's value. Each kind follows the Go type with which etcd declares the flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagSyntax {
    /// The flag needs no value on the command line. In `--flag false`, `false` is an invalid argument.
    Bool,
    /// `int`, `int64`.
    Int,
    /// `uint`, `uint64`.
    Uint,
    /// `int64` bytes, optionally with a unit: `8GiB`.
    Bytes,
    /// `uint` bytes, optionally with a unit.
    UnsignedBytes,
    /// A `uint32`, whose parse errors have the text of Go's `strconv`.
    Uint32,
    Duration,
    Text,
    /// Comma-separated URLs, sorted, without duplicates. An empty list does not replace the default.
    Urls,
    /// `*`, or comma-separated URLs.
    Origins,
    /// Comma-separated texts, sorted, without duplicates.
    Set,
    /// Comma-separated texts in the given order.
    List,
    /// Exactly one of these words.
    OneOf(&'static [&'static str]),
    /// Comma-separated, each one of these words.
    SomeOf(&'static [&'static str]),
    /// `Name=bool,Name=bool`.
    Gates,
}

/// How far this server supports a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagSupport {
    /// The flag has the effect that its help text states. `tests/tests/flags/effects.txt` names a test that shows it.
    Supported,
    /// The default is the only value that etcd still accepts. `check.rs` refuses others with etcd's texts.
    OnlyDefault,
    /// The flag concerns a part of etcd that this server does not have, for the given reason. A value other than the
    /// default causes a warning and has no effect.
    NoEffect(&'static str),
    /// The flag is deprecated in etcd 3.7, which only logs this warning.
    Deprecated(&'static str),
    /// A value other than the default is refused, because the member would run without the requested feature.
    Unsupported,
}

/// The heading of the flag in `--help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FlagGroup {
    Member,
    Clustering,
    Security,
    Auth,
    Monitoring,
    Logging,
    Tracing,
    Features,
    Unsafe,
    Program,
}

impl FlagGroup {
    pub const ALL: [FlagGroup; 10] = [
        FlagGroup::Member,
        FlagGroup::Clustering,
        FlagGroup::Security,
        FlagGroup::Auth,
        FlagGroup::Monitoring,
        FlagGroup::Logging,
        FlagGroup::Tracing,
        FlagGroup::Features,
        FlagGroup::Unsafe,
        FlagGroup::Program,
    ];

    pub fn title(self) -> &'static str {
        match self {
            FlagGroup::Member => "Member",
            FlagGroup::Clustering => "Clustering",
            FlagGroup::Security => "Security",
            FlagGroup::Auth => "Authentication",
            FlagGroup::Monitoring => "Monitoring",
            FlagGroup::Logging => "Logging",
            FlagGroup::Tracing => "Distributed tracing",
            FlagGroup::Features => "Maintenance",
            FlagGroup::Unsafe => "Unsafe",
            FlagGroup::Program => "General",
        }
    }
}

/// A flag of etcd 3.7.4.
/// Source: etcd v3.7.4 server/embed/config.go (AddFlags) and server/etcdmain/config.go (newConfig).
#[derive(Debug)]
pub struct ServerFlag {
    pub name: &'static str,
    pub kind: FlagSyntax,
    /// The default as it would be written on the command line; valid for `kind`.
    pub default: &'static str,
    pub group: FlagGroup,
    pub status: FlagSupport,
    /// Path to the value in the config file, keys joined with `/`. Empty if the file has no such key.
    pub file_key: &'static str,
    pub help: &'static str,
}

impl ServerFlag {
    /// The flag's environment variable: `listen-client-urls` -> `ETCD_LISTEN_CLIENT_URLS`.
    pub fn variable(&self) -> String {
        format!("ETCD_{}", self.name.to_ascii_uppercase().replace('-', "_"))
    }

    pub fn default_value(&self) -> ParsedValue {
        ParsedValue::parse(self.kind, self.default).expect("a test checks that every default is valid")
    }

    /// Whether `value` is the same as the default.
    pub fn means_default(&self, value: &ParsedValue) -> bool {
        *value == self.default_value()
    }
}

/// Finds a flag by its name.
pub fn find(name: &str) -> Option<&'static ServerFlag> {
    FLAGS.iter().find(|flag| flag.name == name)
}

/// Finds a flag or a setting that exists only in the config file by its name.
pub fn find_any(name: &str) -> Option<&'static ServerFlag> {
    find(name).or_else(|| FILE_ONLY.iter().find(|flag| flag.name == name))
}

/// The default of a flag, as it would be typed.
pub fn default_text(name: &str) -> &'static str {
    find(name).expect("the table has this flag").default
}

/// Flags of older releases. They are accepted, alone or with `=value`, and ignored.
/// Source: etcd v3.7.4 server/etcdmain/config.go (`ignored`), without its two names for coverage runs.
pub const IGNORED: [&str; 13] = [
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-heartbeat-interval",
    "peer-election-timeout",
    "retry-interval",
    "snapshot",
    "v",
    "vv",
];

/// Keys that exist only in the config file and are not supported yet: a config file that sets one is refused.
/// Shape: paths as in `ServerFlag::file_key`.
/// Source: etcd v3.7.4 server/embed/config.go (Config).
pub const FILE_ONLY_UNSUPPORTED: [&str; 1] = ["grpc-additional-server-options"];

/// Keys of the config file whose values are maps of settings.
pub const SECTIONS: [&str; 4] =
    ["client-transport-security", "peer-transport-security", "discovery-config", "socket-options"];
