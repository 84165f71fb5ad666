//! Values of flags, and their parsers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use holdfast_api::go::duration;
use holdfast_api::go::number::{NumberError, NumberFault, parse_bool, parse_int, parse_uint};
use thiserror::Error;

use super::gates::{self, GateError};
use super::size;
use super::table::{Flag, Kind};
use super::url::Url;

/// A parsed value of a flag, checked against the syntax of its kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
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
    Url(String),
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

impl Value {
    pub fn parse(kind: Kind, text: &str) -> Result<Value, ValueError> {
        let fault = |error: NumberError| error.fault;
        let urls = || Url::parse_list(text).map_err(ValueError::Url);
        match kind {
            Kind::Bool => Ok(Value::Bool(parse_bool(text).map_err(fault)?)),
            Kind::Int => Ok(Value::Int(parse_int(text, 0).map_err(fault)?)),
            Kind::Uint => Ok(Value::Uint(parse_uint(text, 0).map_err(fault)?)),
            Kind::Bytes => match size::with_unit(text) {
                Some(bytes) => i64::try_from(bytes?).map(Value::Int).map_err(|_| ValueError::Range),
                None => Value::parse(Kind::Int, text),
            },
            Kind::UnsignedBytes => match size::with_unit(text) {
                Some(bytes) => Ok(Value::Uint(bytes?)),
                None => Value::parse(Kind::Uint, text),
            },
            Kind::Uint32 => Ok(Value::Uint(parse_uint::<u32>(text, 0).map_err(ValueError::Uint32)?.into())),
            Kind::Duration => duration::parse_ns(text).map(Value::Duration).map_err(|_| ValueError::Syntax),
            Kind::Text => Ok(Value::Text(text.to_owned())),
            Kind::Urls if text.is_empty() => Ok(Value::Urls(Vec::new())),
            Kind::Urls => urls().map(Value::Urls),
            Kind::Origins if text == "*" => Ok(Value::List(vec![text.to_owned()])),
            Kind::Origins => Ok(Value::List(urls()?.iter().map(Url::to_string).collect())),
            Kind::Set => {
                let mut list = split(text);
                list.sort();
                list.dedup();
                Ok(Value::List(list))
            }
            Kind::List => Ok(Value::List(split(text))),
            Kind::OneOf(words) if words.contains(&text) => Ok(Value::Text(text.to_owned())),
            Kind::OneOf(_) => Err(ValueError::UnknownWord),
            Kind::SomeOf(words) => match text.split(',').find(|word| !words.contains(word)) {
                Some(word) => Err(ValueError::UnknownItem(word.to_owned())),
                None => Ok(Value::Text(text.to_owned())),
            },
            Kind::Gates => Ok(Value::Gates(gates::parse(text)?)),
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
pub struct Settings {
    values: BTreeMap<&'static str, (Value, SourceText)>,
}

macro_rules! getters {
    ($($method:ident $variant:ident $type:ty;)*) => {
        $(pub fn $method(&self, name: &str) -> $type {
            match self.value(name) {
                Value::$variant(value) => value,
                other => panic!("--{name} has a value of another kind: {other:?}"),
            }
        })*
    };
}

impl Settings {
    pub fn set(&mut self, flag: &'static Flag, value: Value, written: SourceText) {
        // An empty URL list does not clear the default.
        // Source: etcd v3.7.4 pkg/flags/unique_urls.go (Set, Allowed).
        let effective = if flag.kind == Kind::Urls && value == Value::Urls(Vec::new()) {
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

    pub fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(name).map(|(value, _)| value)
    }

    /// The original texts of all flags that were set, sorted by name.
    pub fn written(&self) -> impl Iterator<Item = (&'static str, &SourceText)> {
        self.values.iter().map(|(name, (_, written))| (*name, written))
    }

    /// Whether a feature gate is enabled.
    pub fn is_gate_open(&self, name: &str) -> bool {
        let is_changed = match self.get("feature-gates") {
            Some(Value::Gates(changed)) => changed.iter().any(|(gate, _)| *gate == name),
            _ => false,
        };
        gates::GATES.iter().any(|gate| gate.name == name && gate.default != is_changed)
    }

    /// A negative duration is 0. The few flags for which etcd distinguishes the two use `duration_ns`.
    pub fn duration(&self, name: &str) -> Duration {
        Duration::from_nanos(self.duration_ns(name).max(0).cast_unsigned())
    }

    fn value(&self, name: &str) -> Value {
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
