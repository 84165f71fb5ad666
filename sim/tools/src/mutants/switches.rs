//! Rewrites a file of the core so that it contains several changes, each behind a switch.
//!
//! A process reads from its environment which switches are on, and prints `reached 7` when it first asks for that one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde_json::Value;

use super::MutationError;

/// The file that receives the switches.
pub const ROOT_OF_CORE: &str = "core/src/lib.rs";

/// The variable with the numbers of the switches that are on, separated by commas.
pub const VARIABLE: &str = "HOLDFAST_SWITCHES";

/// Adds the switches with numbers below `count` to the root of the core. `pick` asks for its switch only if the two
/// values differ, so that a change of `<` to `<=` counts as reached only at the boundary.
pub fn with_switches(root: &str, count: usize) -> String {
    format!(
        r#"#![allow(warnings, arithmetic_overflow, unconditional_panic)] {root}
mod switches {{
    static SWITCHES: [std::sync::OnceLock<bool>; {count}] = [const {{ std::sync::OnceLock::new() }}; {count}];

    #[inline]
    pub fn on(number: usize) -> bool {{
        *SWITCHES[number].get_or_init(|| {{
            println!("reached {{number}}");
            std::env::var("{VARIABLE}").is_ok_and(|list| list.split(',').any(|on| on.parse() == Ok(number)))
        }})
    }}

    #[inline]
    pub fn pick(number: usize, original: bool, changed: bool) -> bool {{
        original != (original != changed && on(number))
    }}
}}
"#
    )
}

/// The text that puts one change behind its switch.
#[derive(Clone, Debug)]
pub struct Switch {
    pub number: usize,
    /// The bytes of the file that it encloses.
    pub bytes: Range<usize>,
    /// Among switches that enclose the same bytes, those with a lower depth are outside.
    pub depth: u8,
    pub before: String,
    /// Enclosed bytes that it replaces, and their new text.
    pub middle: Option<(Range<usize>, String)>,
    pub after: String,
}

impl Switch {
    /// Makes the function whose body has these bytes return the value of another expression.
    pub fn returning(number: usize, bytes: Range<usize>, expression: &str) -> Switch {
        let before = format!("if crate::switches::on({number}) {{ return {expression}; }} ");
        Switch { number, bytes, depth: 0, before, middle: None, after: String::new() }
    }

    /// Whether both replace the same bytes, so that a file cannot contain both.
    pub fn conflicts_with(&self, other: &Switch) -> bool {
        self.middle.is_some() && self.middle == other.middle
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
        switches.sort_by_key(|switch| (switch.bytes.start, Reverse(switch.bytes.end), switch.depth));
        let mut edits = Vec::new();
        for (at, switch) in switches.iter().enumerate() {
            let Range { start, end } = switch.bytes;
            // At the same byte, inner switches end first, and then outer ones begin first.
            let rank = at as isize + 1;
            edits.push((start..start, rank, at, &switch.before));
            edits.extend(switch.middle.iter().map(|(bytes, text)| (bytes.clone(), 0, at, text)));
            edits.push((end..end, -rank, at, &switch.after));
        }
        edits.sort_by_key(|(bytes, rank, ..)| (bytes.start, *rank));
        let mut text = String::new();
        let mut places: Vec<_> = switches.iter().map(|switch| (switch.number, 0..0)).collect();
        let mut copied = 0;
        for (bytes, rank, at, new) in edits {
            text.push_str(&source[copied..bytes.start]);
            if rank > 0 {
                places[at].1.start = text.len();
            }
            text.push_str(new);
            places[at].1.end = text.len();
            copied = bytes.end;
        }
        text.push_str(&source[copied..]);
        Rewritten { text, places }
    }

    /// The switch that most likely causes an error at this byte: the innermost one around it, or else the nearest.
    pub fn switch_at(&self, byte: usize) -> Option<usize> {
        let distance =
            |place: &Range<usize>| place.start.saturating_sub(byte) + byte.saturating_sub(place.end);
        self.places.iter().min_by_key(|(_, place)| (distance(place), place.len())).map(|(number, _)| *number)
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
        let switch = Switch::returning(4, 9..10, "vec![]");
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
