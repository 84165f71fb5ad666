//! Values of flags, and their parsers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_api::go::number::{NumberError, NumberFault, parse_bool, parse_int, parse_uint};
use holdfast_core::internal::url::UrlError;
use thiserror::Error;

use super::gates::{self, GateError};
use super::size;
use super::table::{FlagSyntax, ServerFlag};
use super::url::Url;

/// A parsed value of a flag, checked against the syntax of its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParsedValue {
    Bool(bool),
    Int(i64),
    Uint(u64),
    /// Nanoseconds. Negative durations are valid here, as in Go.
    Duration(i64),
    Text(String),
    Urls(Vec<Url>),
    List(Vec<String>),
    /// Gates whose value differs from their default.
    Gates(Vec<(&'static str, bool)>),
}

/// Why a text is no value of its kind, in the words of Go's flag package or of etcd's flag types.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum ValueError {
    #[error("parse error")]
    Syntax,
    #[error("value out of range")]
    Range,
    #[error(transparent)]
    Uint32(NumberError),
    #[error("{0}")]
    Url(UrlError),
    #[error("invalid value")]
    UnknownWord,
    #[error("invalid value {0:?}")]
    UnknownItem(String),
    #[error(transparent)]
    Gate(#[from] GateError),
    #[error("expected true or false")]
    NotYamlBool,
}

impl From<NumberFault> for ValueError {
    fn from(fault: NumberFault) -> ValueError {
        if fault == NumberFault::Range { ValueError::Range } else { ValueError::Syntax }
    }
}

impl ParsedValue {
    pub fn parse(kind: FlagSyntax, text: &str) -> Result<ParsedValue, ValueError> {
        let fault = |error: NumberError| error.fault;
        let urls = || Url::parse_list(text).map_err(ValueError::Url);
        match kind {
            FlagSyntax::Bool => Ok(ParsedValue::Bool(parse_bool(text).map_err(fault)?)),
            FlagSyntax::Int => Ok(ParsedValue::Int(parse_int(text, 0).map_err(fault)?)),
            FlagSyntax::Uint => Ok(ParsedValue::Uint(parse_uint(text, 0).map_err(fault)?)),
            FlagSyntax::Bytes => match size::with_unit(text) {
                Some(bytes) => i64::try_from(bytes?).map(ParsedValue::Int).map_err(|_| ValueError::Range),
                None => ParsedValue::parse(FlagSyntax::Int, text),
            },
            FlagSyntax::UnsignedBytes => match size::with_unit(text) {
                Some(bytes) => Ok(ParsedValue::Uint(bytes?)),
                None => ParsedValue::parse(FlagSyntax::Uint, text),
            },
            FlagSyntax::Uint32 => {
                Ok(ParsedValue::Uint(parse_uint::<u32>(text, 0).map_err(ValueError::Uint32)?.into()))
            }
            FlagSyntax::Duration => {
                duration::parse_ns(text).map(ParsedValue::Duration).map_err(|_| ValueError::Syntax)
            }
            FlagSyntax::Text => Ok(ParsedValue::Text(text.to_owned())),
            FlagSyntax::Urls if text.is_empty() => Ok(ParsedValue::Urls(Vec::new())),
            FlagSyntax::Urls => urls().map(ParsedValue::Urls),
            FlagSyntax::Origins if text == "*" => Ok(ParsedValue::List(vec![text.to_owned()])),
            FlagSyntax::Origins => Ok(ParsedValue::List(urls()?.iter().map(Url::to_string).collect())),
            FlagSyntax::Set => {
                let mut list = split(text);
                list.sort();
                list.dedup();
                Ok(ParsedValue::List(list))
            }
            FlagSyntax::List => Ok(ParsedValue::List(split(text))),
            FlagSyntax::OneOf(words) if words.contains(&text) => Ok(ParsedValue::Text(text.to_owned())),
            FlagSyntax::OneOf(_) => Err(ValueError::UnknownWord),
            FlagSyntax::SomeOf(words) => match text.split(',').find(|word| !words.contains(word)) {
                Some(word) => Err(ValueError::UnknownItem(word.to_owned())),
                None => Ok(ParsedValue::Text(text.to_owned())),
            },
            FlagSyntax::Gates => Ok(ParsedValue::Gates(gates::parse(text)?)),
        }
    }
}

fn split(text: &str) -> Vec<String> {
    if text.is_empty() { Vec::new() } else { text.split(',').map(str::to_owned).collect() }
}

/// The source of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueSource {
    Argument,
    Variable,
    /// A line of the config file, counted from 1.
    Line(usize),
}

/// The original text of a value, and its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceText {
    pub text: String,
    pub source: ValueSource,
}

impl SourceText {
    pub fn new(text: impl fmt::Display, source: ValueSource) -> SourceText {
        SourceText { text: text.to_string(), source }
    }
}

/// The flags that were set. All other flags have their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenFlags {
    values: BTreeMap<&'static str, (ParsedValue, SourceText)>,
}

macro_rules! getters {
    ($($method:ident $variant:ident $type:ty;)*) => {
        $(pub fn $method(&self, name: &str) -> $type {
            match self.value(name) {
                ParsedValue::$variant(value) => value,
                other => panic!("--{name} has a value of another kind: {other:?}"),
            }
        })*
    };
}

impl GivenFlags {
    pub fn set(&mut self, flag: &'static ServerFlag, value: ParsedValue, written: SourceText) {
        // An empty URL list does not clear the default.
        // Source: etcd v3.7.4 pkg/flags/unique_urls.go (Set, Allowed).
        let effective = if flag.kind == FlagSyntax::Urls && value == ParsedValue::Urls(Vec::new()) {
            flag.default_value()
        } else {
            value
        };
        self.values.insert(flag.name, (effective, written));
    }

    /// Whether the flag was set, to any value.
    pub fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub fn get(&self, name: &str) -> Option<&ParsedValue> {
        self.values.get(name).map(|(value, _)| value)
    }

    /// The original texts of all flags that were set, sorted by name.
    pub fn written(&self) -> impl Iterator<Item = (&'static str, &SourceText)> {
        self.values.iter().map(|(name, (_, written))| (*name, written))
    }

    /// Whether a feature gate is enabled.
    pub fn is_gate_open(&self, name: &str) -> bool {
        let is_changed = match self.get("feature-gates") {
            Some(ParsedValue::Gates(changed)) => changed.iter().any(|(gate, _)| *gate == name),
            _ => false,
        };
        gates::GATES.iter().any(|gate| gate.name == name && gate.default != is_changed)
    }

    /// A negative duration is 0. The few flags for which etcd distinguishes the two use `duration_ns`.
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_nanos(self.duration_ns(name).max(0).cast_unsigned())
    }

    fn value(&self, name: &str) -> ParsedValue {
        let flag = super::table::find_any(name).expect("callers use only flags in the table");
        self.get(name).cloned().unwrap_or_else(|| flag.default_value())
    }

    getters! {
        bool Bool bool;
        int Int i64;
        uint Uint u64;
        duration_ns Duration i64;
        text Text String;
        urls Urls Vec<Url>;
        list List Vec<String>;
    }
}
