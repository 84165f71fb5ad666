//! Reads settings from the config file.
//! Every scalar is kept as text until it is parsed for its flag, so that `name: 007` and `auto-compaction-retention: 1`
//! have the same meaning as on the command line.
//! Source: etcd v3.7.4 server/embed/config.go (configYAML, configFromFile).

use super::flags::{FILE_ONLY, FLAGS};
use super::hint::hint;
use super::report::ConfigReport;
use super::table::{FILE_ONLY_UNSUPPORTED, FlagSyntax, ServerFlag};
use super::value::{GivenFlags, ParsedValue, SourceText, ValueError, ValueSource};
use super::yaml::{self, YamlEntry, YamlNode};
use super::{misspelt_keys, table};

/// Parses YAML, of which JSON is a subset. Problems are reported with `path` and the line. Unknown keys are reported as
/// misspelt names, although etcd ignores them.
pub fn read(path: &str, text: &str, report: &mut ConfigReport) -> GivenFlags {
    let mut settings = GivenFlags::default();
    let root = match yaml::parse(text) {
        Ok(root) => root.filter(|root| !root.is_null()),
        Err(why) => {
            report.refuse(format!("{path}: {why}{}", yaml::invisible_cause(text)));
            return settings;
        }
    };
    let Some(root) = root else { return settings };
    if !matches!(root, YamlNode::Map(_)) {
        report.refuse(format!("{path}: the config file is not a map{}", yaml::invisible_cause(text)));
        return settings;
    }
    let mut refuse = |line: usize, why: String| report.refuse(format!("{path}:{line}: {why}"));
    for entry in table::SECTIONS.iter().filter_map(|section| root.entry(section)) {
        if !matches!(entry.value, YamlNode::Map(_)) && !entry.value.is_null() {
            refuse(entry.line, format!("invalid {}", entry.key));
        }
    }
    for entry in FILE_ONLY_UNSUPPORTED.iter().filter_map(|path| root.entry(path)) {
        if !entry.value.is_empty() {
            refuse(entry.line, format!("{} in the config file is not supported yet", entry.key));
        }
    }
    for flag in FLAGS.iter().chain(FILE_ONLY).filter(|flag| !flag.file_key.is_empty()) {
        let Some(entry) = root.entry(flag.file_key).filter(|entry| !entry.value.is_null()) else { continue };
        let value = match read_value(flag, &entry.value) {
            Ok(value) => value,
            Err(why) => {
                refuse(entry.line, refusal(flag, entry, &why));
                continue;
            }
        };
        settings.set(flag, value, SourceText::new(text_of(&entry.value), ValueSource::Line(entry.line)));
    }
    for (line, text) in misspelt_keys::find(&root) {
        report.misspelt.push(format!("{path}:{line}: {text}"));
    }
    settings
}

fn refusal(flag: &ServerFlag, entry: &YamlEntry, why: &NodeError) -> String {
    let advice = match &entry.value {
        YamlNode::Scalar { text, .. } => hint(flag, text),
        YamlNode::List(_) | YamlNode::Map(_) => String::new(),
    };
    match (flag.name, &entry.value) {
        ("initial-cluster-state", YamlNode::Scalar { text, .. }) => {
            format!("unexpected clusterState {text:?}{advice}")
        }
        _ => format!("{}: {why}{advice}", flag.file_key.replace('/', ".")),
    }
}

/// The value as it would be written on the command line.
fn text_of(node: &YamlNode) -> String {
    match node {
        YamlNode::Scalar { text, .. } => text.clone(),
        YamlNode::List(items) => items.iter().map(text_of).collect::<Vec<String>>().join(","),
        YamlNode::Map(_) => String::new(),
    }
}

/// Why a node of the file is no value for its flag.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error("expected a list of strings")]
    NestedList,
    #[error("a list is not expected here")]
    List,
    #[error("a map is not expected here")]
    Map,
    #[error("invalid value {text:?}: {error}")]
    Value { text: String, error: ValueError },
}

/// Parses a value of the file for its flag.
fn read_value(flag: &ServerFlag, node: &YamlNode) -> Result<ParsedValue, NodeError> {
    match node {
        YamlNode::Scalar { .. } => {}
        YamlNode::List(items) if matches!(flag.kind, FlagSyntax::Set | FlagSyntax::List) => {
            if !items.iter().all(|item| matches!(item, YamlNode::Scalar { .. })) {
                return Err(NodeError::NestedList);
            }
        }
        YamlNode::List(_) => return Err(NodeError::List),
        YamlNode::Map(_) => return Err(NodeError::Map),
    }
    let text = text_of(node);
    let invalid = |error| NodeError::Value { text: text.clone(), error };
    match flag.kind {
        FlagSyntax::Bool => {
            read_bool(&text).map(ParsedValue::Bool).ok_or_else(|| invalid(ValueError::NotYamlBool))
        }
        // In a config file, etcd accepts durations only as nanoseconds. This server also accepts texts such as `10m`.
        FlagSyntax::Duration => match whole_number(&text).as_deref().unwrap_or(&text).parse() {
            Ok(nanoseconds) => Ok(ParsedValue::Duration(nanoseconds)),
            Err(_) => ParsedValue::parse(flag.kind, &text).map_err(invalid),
        },
        // etcd ignores the value of `v2-deprecation`, and checks it only on the command line.
        FlagSyntax::SomeOf(_) => Ok(ParsedValue::Text(text)),
        // In the file, these values mean the default, as in etcd.
        FlagSyntax::Uint if flag.name == "self-signed-cert-validity" && text == "0" => {
            Ok(flag.default_value())
        }
        FlagSyntax::OneOf(_) | FlagSyntax::Origins if text.is_empty() => Ok(flag.default_value()),
        FlagSyntax::Int
        | FlagSyntax::Uint
        | FlagSyntax::Uint32
        | FlagSyntax::Bytes
        | FlagSyntax::UnsignedBytes => {
            let digits = whole_number(&text);
            ParsedValue::parse(flag.kind, digits.as_deref().unwrap_or(&text)).map_err(invalid)
        }
        _ => ParsedValue::parse(flag.kind, &text).map_err(invalid),
    }
}

/// The digits of a whole number that is written with a decimal point or an exponent. Templates write large numbers as
/// `8.589934592e+09`.
fn whole_number(text: &str) -> Option<String> {
    let number: f64 = text.parse().ok().filter(|_| text.contains(['.', 'e', 'E']))?;
    // An `f64` cannot represent every whole number from 2^53 on.
    (number.fract() == 0.0 && number.abs() < 2f64.powi(53)).then(|| format!("{number:.0}"))
}

/// The booleans of YAML 1.1, which etcd's parser accepts.
fn read_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Some(true),
        "false" | "no" | "off" | "n" => Some(false),
        _ => None,
    }
}
