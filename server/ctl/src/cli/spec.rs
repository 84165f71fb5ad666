//! The types of commands and flags.

use std::marker::PhantomData;
use std::pin::Pin;
use std::time::Duration;

use super::parsed_args::ParsedArgs;
use crate::exit::CommandResult;

/// The type of a flag's value. Integers have 64 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// Without a value it is true. A value must follow `=`.
    Bool,
    Duration,
    Int,
    Text,
    /// A list, separated by commas. If the flag is repeated, the values are added.
    Texts,
    Uint,
}

impl ValueKind {
    /// The name of the type in help texts.
    pub fn name(self) -> &'static str {
        match self {
            ValueKind::Bool => "",
            ValueKind::Duration => "duration",
            ValueKind::Int => "int",
            ValueKind::Text => "string",
            ValueKind::Texts => "strings",
            ValueKind::Uint => "uint",
        }
    }
}

/// A flag in the table of a command, from which parsers, help texts and completion scripts are created.
#[derive(Clone, Copy, Debug)]
pub struct FlagSpec {
    pub name: &'static str,
    pub short: Option<char>,
    pub kind: ValueKind,
    /// The value as it would be typed.
    pub default: &'static str,
    /// The value of a flag that is given without one, as in `--watch`. Another value then needs an equals sign. Empty:
    /// the flag needs a value.
    pub if_bare: &'static str,
    pub about: &'static str,
    /// Values that shell completion suggests. Others are valid, too.
    pub values: &'static [&'static str],
}

/// A flag whose value has the type `T`. A command lists its `spec`, and reads the value with `ParsedArgs::get`.
#[derive(Debug)]
pub struct Flag<T> {
    pub spec: FlagSpec,
    value: PhantomData<fn() -> T>,
}

impl<T> Clone for Flag<T> {
    fn clone(&self) -> Flag<T> {
        *self
    }
}

impl<T> Copy for Flag<T> {}

impl<T> From<Flag<T>> for FlagSpec {
    fn from(flag: Flag<T>) -> FlagSpec {
        flag.spec
    }
}

impl<T> Flag<T> {
    const fn new(name: &'static str, kind: ValueKind, default: &'static str, about: &'static str) -> Flag<T> {
        let spec = FlagSpec { name, short: None, kind, default, if_bare: "", about, values: &[] };
        Flag { spec, value: PhantomData }
    }

    #[must_use]
    pub const fn short(mut self, short: char) -> Flag<T> {
        self.spec.short = Some(short);
        self
    }

    #[must_use]
    pub const fn if_bare(mut self, value: &'static str) -> Flag<T> {
        self.spec.if_bare = value;
        self
    }

    #[must_use]
    pub const fn values(mut self, values: &'static [&'static str]) -> Flag<T> {
        self.spec.values = values;
        self
    }
}

impl Flag<bool> {
    pub const fn bool(name: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Bool, "false", about)
    }

    /// A flag that is true by default.
    pub const fn bool_on(name: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Bool, "true", about)
    }
}

impl Flag<Duration> {
    pub const fn duration(name: &'static str, default: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Duration, default, about)
    }
}

impl Flag<i64> {
    pub const fn int(name: &'static str, default: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Int, default, about)
    }
}

impl Flag<u64> {
    pub const fn uint(name: &'static str, default: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Uint, default, about)
    }
}

impl Flag<String> {
    pub const fn text(name: &'static str, default: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Text, default, about)
    }
}

impl Flag<Vec<String>> {
    pub const fn texts(name: &'static str, default: &'static str, about: &'static str) -> Self {
        Flag::new(name, ValueKind::Texts, default, about)
    }
}

/// The section of a command in the list of all commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    KeyValue,
    ClusterMaintenance,
    Concurrency,
    Authentication,
    Utility,
}

impl Group {
    pub const ALL: [Group; 5] = [
        Group::KeyValue,
        Group::ClusterMaintenance,
        Group::Concurrency,
        Group::Authentication,
        Group::Utility,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Group::KeyValue => "Key-value commands",
            Group::ClusterMaintenance => "Cluster maintenance commands",
            Group::Concurrency => "Concurrency commands",
            Group::Authentication => "Authentication commands",
            Group::Utility => "Utility commands",
        }
    }
}

pub type Running<'a> = Pin<Box<dyn Future<Output = CommandResult> + 'a>>;
pub type Run = for<'a> fn(&'a ParsedArgs) -> Running<'a>;

/// Stands for the name of the program in help texts.
const PROGRAM: &str = "{program}";

/// A command with its help texts.
#[derive(Debug)]
pub struct Spec {
    /// The name, followed by the names of the arguments.
    pub usage: &'static str,
    pub about: &'static str,
    /// The full help text; empty if `about` is sufficient. Here and in `example`, `{program}` stands for the name by
    /// which the program was called.
    pub long: &'static str,
    pub example: &'static str,
    pub group: Option<Group>,
    pub flags: &'static [FlagSpec],
    /// The flags are also valid for the subcommands.
    pub flags_persist: bool,
    pub commands: &'static [&'static Spec],
    /// `None`: the command only has subcommands.
    pub run: Option<Run>,
    /// Set at the root: the prefix of the environment variables for its flags.
    pub variables: Option<&'static str>,
    /// etcdctl does not have this command.
    pub is_extension: bool,
}

impl Spec {
    pub(crate) const EMPTY: Spec = Spec {
        usage: "",
        about: "",
        long: "",
        example: "",
        group: None,
        flags: &[],
        flags_persist: false,
        commands: &[],
        run: None,
        variables: None,
        is_extension: false,
    };

    /// A command without subcommands.
    pub const fn leaf(usage: &'static str, about: &'static str, run: Run) -> Spec {
        Spec { usage, about, run: Some(run), ..Spec::EMPTY }
    }

    /// Marks a command that etcdctl does not have.
    pub const fn extension(self) -> Spec {
        Spec { is_extension: true, ..self }
    }

    /// A command that only has subcommands.
    pub const fn holder(
        usage: &'static str,
        about: &'static str,
        commands: &'static [&'static Spec],
    ) -> Spec {
        Spec { usage, about, commands, ..Spec::EMPTY }
    }

    #[must_use]
    pub const fn flags(self, flags: &'static [FlagSpec]) -> Spec {
        Spec { flags, ..self }
    }

    #[must_use]
    pub const fn persistent_flags(self, flags: &'static [FlagSpec]) -> Spec {
        Spec { flags, flags_persist: true, ..self }
    }

    #[must_use]
    pub const fn long(self, long: &'static str) -> Spec {
        Spec { long, ..self }
    }

    #[must_use]
    pub const fn example(self, example: &'static str) -> Spec {
        Spec { example, ..self }
    }

    #[must_use]
    pub const fn group(self, group: Group) -> Spec {
        Spec { group: Some(group), ..self }
    }

    pub fn name(&self) -> &'static str {
        self.usage.split(' ').next().expect("a split has a first part")
    }

    /// How the command is called. `words`: the program and the commands up to this one.
    pub fn synopsis(&self, words: &str) -> String {
        let arguments = &self.usage[self.name().len()..];
        let flags = if arguments.contains("[flags]") { "" } else { " [flags]" };
        format!("{words}{flags}{arguments}")
    }

    /// The text with which the help and the manual page begin.
    pub fn description(&self, program: &str) -> String {
        let text = if self.long.is_empty() { self.about } else { self.long };
        text.replace(PROGRAM, program)
    }

    /// The examples, with the name of the program.
    pub fn examples(&self, program: &str) -> String {
        self.example.replace(PROGRAM, program)
    }
}
