//! The lines of the trail.

use std::io::Read;

use holdfast_api::proto::holdfast::v1::{Detail, TrailEntry};
use serde::Deserialize;

use crate::go::json::{self, Object};
use crate::output::json_bytes::with_bytes;
use crate::read::stamps::words;
use crate::screen::plain;

/// How each line begins.
pub const START: &str = r#"{"position":"#;

/// The details that are numbers or booleans. All others are texts.
const LITERALS: [&str; 4] = ["from_revision", "until_revision", "lost_changes", "learner"];

/// A line for each entry. They have only printable characters, since a file reaches a terminal too.
pub fn lines(entries: &[TrailEntry]) -> String {
    entries.iter().map(|entry| json::printable(&object(entry).to_string()) + "\n").collect()
}

/// How the line of an entry begins.
pub fn start_of(position: &str) -> String {
    format!("{START}{},", json::printable(&json::string(position)))
}

fn object(entry: &TrailEntry) -> Object {
    let object = Object::new().raw("position", json::string(&entry.position)).raw("revision", entry.revision);
    let object = match &entry.stamp {
        Some(stamp) => words::with_stamp(object, stamp),
        None => object.raw("time", "null").text("time_unknown", "gap").raw("author", "null"),
    };

    let mut object = object.raw("operation", json::string(&entry.operation));
    if !entry.key.is_empty() {
        object = with_bytes(object, "key", &entry.key);
    }
    entry.details.iter().fold(object, with_detail)
}

fn with_detail(object: Object, Detail { name, value }: &Detail) -> Object {
    // An object does not escape the names of its fields.
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let is_literal = LITERALS.contains(&name.as_str());

    match serde_json::from_slice::<serde_json::Value>(value) {
        Ok(literal) if is_literal => object.raw(&name, literal),
        _ => with_bytes(object, &name, value),
    }
}

/// The position in a line. `None`: it is no line of a trail.
pub fn position_in(line: impl Read) -> Option<String> {
    #[derive(Deserialize)]
    struct Line {
        position: String,
        operation: String,
    }

    let Line { position, operation } = serde_json::from_reader(line).ok()?;
    (!position.is_empty() && !operation.is_empty()).then_some(position)
}

/// `None`: the entry is no gap.
pub fn gap_warning(entry: &TrailEntry) -> Option<String> {
    if entry.operation != "gap" {
        return None;
    }

    let detail = |name: &str| entry.details.iter().find(|it| it.name == name).map(|it| plain(&it.value));
    let missing = match (detail("from_revision"), detail("until_revision"), detail("lost_changes")) {
        (Some(from), Some(until), _) => format!("a compaction has removed the revisions {from} to {until}"),
        (_, _, Some(count)) => format!("{count} changes of users, roles and members are no longer kept"),
        _ => "changes are missing".to_owned(),
    };
    Some(format!("Warning: the trail has a gap: {missing}"))
}

#[cfg(test)]
mod tests {
    use holdfast_api::proto::holdfast::v1::{Author, Stamp};

    use super::*;

    fn entry(operation: &str, key: &'static [u8], details: &[(&str, &'static [u8])]) -> TrailEntry {
        let author = Author { user: "ann\u{9b}".to_owned(), ..Author::default() };
        let stamp = Stamp { unix_ms: 1_800_000_000_500, lack: 0, author: Some(author) };
        let details =
            details.iter().map(|&(name, value)| Detail { name: name.to_owned(), value: value.into() });
        TrailEntry {
            position: "p".to_owned(),
            revision: 7,
            stamp: (operation != "gap").then_some(stamp),
            operation: operation.to_owned(),
            key: key.into(),
            details: details.collect(),
        }
    }

    #[test]
    fn line_has_only_printable_characters_and_its_position() {
        let line = lines(&[entry("put", b"a\x1b\n", &[])]);
        let expected = concat!(
            r#"{"position":"p","revision":7,"time":"2027-01-15T08:00:00.500Z","#,
            r#""author":{"cause":"request","user":"ann\u009b","address":null,"lease":null},"#,
            r#""operation":"put","key":"a\u001b\n"}"#,
            "\n"
        );
        assert_eq!(line, expected);
        assert!(line.starts_with(&start_of("p")));
        assert_eq!(position_in(line.as_bytes()).as_deref(), Some("p"));
    }

    #[test]
    fn bytes_that_are_no_text_are_in_base64() {
        assert!(lines(&[entry("delete", b"\xff", &[])]).ends_with("\"key_base64\":\"/w==\"}\n"));

        let grant = entry("role grant-permission", b"", &[("role", b"12"), ("range_end", b"\xff")]);
        assert!(lines(&[grant]).ends_with("\"role\":\"12\",\"range_end_base64\":\"/w==\"}\n"));
    }

    #[test]
    fn gap_has_numbers_and_a_warning() {
        let gap = entry("gap", b"", &[("from_revision", b"2"), ("until_revision", b"7")]);
        assert!(gap_warning(&gap).is_some_and(|warning| warning.ends_with("the revisions 2 to 7")));
        assert!(lines(&[gap]).ends_with("\"operation\":\"gap\",\"from_revision\":2,\"until_revision\":7}\n"));
    }
}
