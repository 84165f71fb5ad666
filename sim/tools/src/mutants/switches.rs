//! Rewrites a file of the core so that it contains several changes, each behind a switch.
//!
//! A process reads from its environment which switch is on.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;

use super::MutationError;

/// The file that receives the switches.
pub const ROOT_OF_CORE: &str = "core/src/lib.rs";

/// The variable with the number of the switch that is on.
pub const VARIABLE: &str = "HOLDFAST_SWITCH";

/// Adds the switches to the root of the core.
pub fn with_switches(root: &str) -> String {
    format!(
        r#"#![allow(warnings, arithmetic_overflow, unconditional_panic)] {root}
mod switches {{
    static CHOSEN: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();

    #[inline]
    pub fn on(number: usize) -> bool {{
        *CHOSEN.get_or_init(|| std::env::var("{VARIABLE}").ok()?.parse().ok()) == Some(number)
    }}
}}
"#
    )
}

/// The text that puts one change behind its switch.
#[derive(Clone, Debug)]
pub struct Switch {
    number: usize,
    /// The byte of the file before which the text is inserted.
    at: usize,
    text: String,
}

impl Switch {
    /// Makes the function whose body begins at this byte return the value of another expression.
    pub fn returning(number: usize, at: usize, expression: &str) -> Switch {
        Switch { number, at, text: format!("if crate::switches::on({number}) {{ return {expression}; }} ") }
    }
}

/// A file with its switches.
#[derive(Debug, Default)]
pub struct Rewritten {
    pub text: String,
    /// The number of each switch, and the bytes of `text` that it covers.
    places: Vec<(usize, Range<usize>)>,
}

impl Rewritten {
    pub fn new(source: &str, mut switches: Vec<&Switch>) -> Rewritten {
        switches.sort_by_key(|switch| switch.at);

        let mut text = String::new();
        let mut places = Vec::new();
        let mut copied = 0;
        for switch in switches {
            text.push_str(&source[copied..switch.at]);
            places.push((switch.number, text.len()..text.len() + switch.text.len()));
            text.push_str(&switch.text);
            copied = switch.at;
        }
        text.push_str(&source[copied..]);
        Rewritten { text, places }
    }

    /// The switch that most likely causes an error at this byte: the one around it, or else the nearest.
    pub fn switch_at(&self, byte: usize) -> Option<usize> {
        let distance =
            |place: &Range<usize>| place.start.saturating_sub(byte) + byte.saturating_sub(place.end);
        self.places.iter().min_by_key(|(_, place)| distance(place)).map(|(number, _)| *number)
    }
}

/// The switches that cause the errors of a build. Errors: no switch does.
pub fn at_fault(
    diagnostics: &str,
    files: &BTreeMap<&str, Rewritten>,
) -> Result<BTreeSet<usize>, MutationError> {
    let lines = diagnostics.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let errors: Vec<Value> = lines.filter(|line| line["message"]["level"] == "error").collect();
    let switch_of = |error: &Value| {
        let primary = error["message"]["spans"].as_array()?.iter().find(|span| span["is_primary"] == true);
        // An error inside of a macro names the place of the call last.
        let span = std::iter::successors(primary, |span| span["expansion"].get("span")).last()?;
        files.get(span["file_name"].as_str()?)?.switch_at(usize::try_from(span["byte_start"].as_u64()?).ok()?)
    };
    let switches: BTreeSet<usize> = errors.iter().filter_map(switch_of).collect();
    if switches.is_empty() {
        let output = errors.iter().filter_map(|error| error["message"]["rendered"].as_str()).collect();
        return Err(MutationError::Build { output });
    }
    Ok(switches)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_are_traced_to_switches_also_through_macros() {
        let source = "fn f() { 1 }";
        let switch = Switch::returning(4, 9, "vec![]");
        let files = BTreeMap::from([("a.rs", Rewritten::new(source, vec![&switch]))]);
        let at_fault = |level: &str, span: &Value| {
            let line = json!({"message": {"level": level, "spans": [span], "rendered": "it is wrong"}});
            at_fault(&line.to_string(), &files).map(Vec::from_iter).map_err(|error| error.to_string())
        };
        let call = json!({"file_name": "a.rs", "byte_start": 20, "is_primary": true, "expansion": null});
        let in_macro = json!({"file_name": "macros.rs", "is_primary": true, "expansion": {"span": call}});
        let elsewhere = json!({"file_name": "b.rs", "byte_start": 20, "is_primary": true});
        assert_eq!(at_fault("error", &call), Ok(vec![4]));
        assert_eq!(at_fault("error", &in_macro), Ok(vec![4]));
        assert_eq!(at_fault("error", &elsewhere), Err("the tree cannot be built:\nit is wrong".into()));
        assert!(at_fault("warning", &call).is_err());
    }
}
