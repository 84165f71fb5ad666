//! Parses a YAML document to a tree whose scalars are text.
//! The text is converted only by the parser of the flag. A YAML library would convert `007` to a number and `on` to a
//! boolean, so only the events of its parser are used.

use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError};
use thiserror::Error;

/// Files with deeper nesting are refused. The deepest key of etcd has depth 4.
const DEPTH_MAX: usize = 16;

/// Limit of the nodes that aliases copy. Aliases of aliases can double the size of the document with each line, while a
/// normal config file has at most a few hundred nodes.
const COPIED_NODES_MAX: usize = 10_000;

/// Limit of the text that aliases copy. A single node can be as long as the file.
const COPIED_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum YamlNode {
    /// `plain`: the text has no quotes. Only then do `null` and an empty text mean that there is no value.
    Scalar {
        text: String,
        plain: bool,
    },
    List(Vec<YamlNode>),
    /// The entries in the order of the file, including repeated keys.
    Map(Vec<YamlEntry>),
}

/// A key of a map, and its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct YamlEntry {
    pub key: String,
    /// Line of the key, counted from 1.
    pub line: usize,
    /// Whether the entry was copied from another map by `<<`.
    pub is_merged: bool,
    pub value: YamlNode,
}

impl YamlNode {
    /// The entry at a path of keys joined with `/`. If a key is repeated, the last entry is used. Case is ignored, as
    /// in etcd.
    pub fn entry(&self, path: &str) -> Option<&YamlEntry> {
        let (parent, key) = match path.rsplit_once('/') {
            Some((parent, key)) => (&self.entry(parent)?.value, key),
            None => (self, path),
        };
        parent.entries().iter().rev().find(|entry| entry.key.eq_ignore_ascii_case(key))
    }

    /// The entries of a map; empty for other nodes.
    pub fn entries(&self) -> &[YamlEntry] {
        match self {
            YamlNode::Map(entries) => entries,
            YamlNode::Scalar { .. } | YamlNode::List(_) => &[],
        }
    }

    pub fn is_null(&self) -> bool {
        match self {
            YamlNode::Scalar { text, plain: true } => {
                matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
            }
            _ => false,
        }
    }

    /// Whether the node is null, an empty text, false, 0, or an empty list or map.
    pub fn is_empty(&self) -> bool {
        match self {
            YamlNode::Scalar { text, .. } => self.is_null() || matches!(text.as_str(), "" | "0" | "false"),
            YamlNode::List(items) => items.is_empty(),
            YamlNode::Map(entries) => entries.is_empty(),
        }
    }

    /// The number of nodes in this subtree.
    fn count(&self) -> usize {
        1 + match self {
            YamlNode::Scalar { .. } => 0,
            YamlNode::List(items) => items.iter().map(YamlNode::count).sum(),
            YamlNode::Map(entries) => entries.iter().map(|entry| entry.value.count()).sum(),
        }
    }

    /// The length of the keys and scalars in this subtree.
    fn text_bytes(&self) -> usize {
        match self {
            YamlNode::Scalar { text, .. } => text.len(),
            YamlNode::List(items) => items.iter().map(YamlNode::text_bytes).sum(),
            YamlNode::Map(entries) => {
                entries.iter().map(|entry| entry.key.len() + entry.value.text_bytes()).sum()
            }
        }
    }
}

/// Why a text is not a document that can be used.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum YamlError {
    #[error("yaml: {0}")]
    Syntax(#[from] ScanError),
    #[error("yaml: line {line}: {error}")]
    Tree { line: usize, error: TreeError },
}

/// Why valid YAML is refused.
#[derive(Debug, Error, PartialEq, Eq)]
pub enum TreeError {
    #[error("a key must be a string")]
    Key,
    #[error("map merge requires map or sequence of maps as the value")]
    Merge,
    #[error("unexpected end of a list or map")]
    End,
    #[error("nested deeper than {DEPTH_MAX}")]
    Depth,
    #[error("the value of an anchor contains an alias of that anchor")]
    Cycle,
    #[error("document contains excessive aliasing")]
    Aliases,
}

/// A list or map that is not complete. A map also contains the key of the next value.
enum Incomplete {
    List(Vec<YamlNode>),
    Map(Vec<YamlEntry>, Option<Key>),
}

enum Key {
    /// The key, and its line.
    Text(String, usize),
    /// `<<` without quotes, which adds the entries of its value to this map.
    Merge,
}

impl Incomplete {
    /// Adds a node, which begins at `line`.
    fn take(&mut self, node: YamlNode, line: usize) -> Result<(), TreeError> {
        let (entries, key) = match self {
            Incomplete::List(items) => {
                items.push(node);
                return Ok(());
            }
            Incomplete::Map(entries, key) => (entries, key),
        };
        match (key.take(), node) {
            (Some(Key::Text(key, line)), value) => {
                entries.push(YamlEntry { key, line, is_merged: false, value });
            }
            (Some(Key::Merge), value) => merge(entries, value)?,
            (None, YamlNode::Scalar { text, plain: true }) if text == "<<" => *key = Some(Key::Merge),
            (None, YamlNode::Scalar { text, .. }) => *key = Some(Key::Text(text, line)),
            (None, _) => return Err(TreeError::Key),
        }
        Ok(())
    }

    fn end(self) -> YamlNode {
        match self {
            Incomplete::List(items) => YamlNode::List(items),
            Incomplete::Map(entries, _) => YamlNode::Map(entries),
        }
    }
}

/// Adds the entries of a map, or of a list of maps, in which the first map has precedence. The new entries replace
/// those before `<<`, and are replaced by those after it, as in etcd.
fn merge(entries: &mut Vec<YamlEntry>, value: YamlNode) -> Result<(), TreeError> {
    let maps = match value {
        YamlNode::List(maps) => maps,
        map => vec![map],
    };
    for map in maps.into_iter().rev() {
        let YamlNode::Map(merged) = map else {
            return Err(TreeError::Merge);
        };
        entries.extend(merged.into_iter().map(|entry| YamlEntry { is_merged: true, ..entry }));
    }
    Ok(())
}

/// Builds the tree from the events of the parser.
#[derive(Default)]
struct TreeBuilder {
    /// The incomplete lists and maps, each with the number of its anchor, or 0.
    open: Vec<(usize, Incomplete)>,
    anchors: HashMap<usize, YamlNode>,
    /// What aliases have copied.
    copied_nodes: usize,
    copied_bytes: usize,
}

impl TreeBuilder {
    /// Handles an event. Returns the document at its end.
    fn read(&mut self, event: Event<'_>, line: usize) -> Result<Option<YamlNode>, TreeError> {
        let (anchor, node) = match event {
            Event::Scalar(text, style, anchor, _) => {
                (anchor, YamlNode::Scalar { text: text.into_owned(), plain: style == ScalarStyle::Plain })
            }
            Event::SequenceStart(anchor, _) => return self.begin(anchor, Incomplete::List(Vec::new())),
            Event::MappingStart(anchor, _) => return self.begin(anchor, Incomplete::Map(Vec::new(), None)),
            Event::SequenceEnd | Event::MappingEnd => {
                let (anchor, open) = self.open.pop().ok_or(TreeError::End)?;
                (anchor, open.end())
            }
            Event::Alias(anchor) => (0, self.copy_alias(anchor)?),
            Event::Nothing | Event::StreamStart | Event::StreamEnd => return Ok(None),
            Event::DocumentStart(_) | Event::DocumentEnd => return Ok(None),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        match self.open.last_mut() {
            None => Ok(Some(node)),
            Some((_, open)) => open.take(node, line).map(|()| None),
        }
    }

    fn begin(&mut self, anchor: usize, open: Incomplete) -> Result<Option<YamlNode>, TreeError> {
        if self.open.len() == DEPTH_MAX {
            return Err(TreeError::Depth);
        }
        self.open.push((anchor, open));
        Ok(None)
    }

    /// Copies the node to which an alias refers. The parser has already refused aliases without an anchor.
    fn copy_alias(&mut self, anchor: usize) -> Result<YamlNode, TreeError> {
        let node = self.anchors.get(&anchor).ok_or(TreeError::Cycle)?;
        self.copied_nodes += node.count();
        self.copied_bytes += node.text_bytes();
        if self.copied_nodes > COPIED_NODES_MAX || self.copied_bytes > COPIED_BYTES_MAX {
            return Err(TreeError::Aliases);
        }
        Ok(node.clone())
    }
}

/// Parses the first document; `None` if the file has none.
pub fn parse(text: &str) -> Result<Option<YamlNode>, YamlError> {
    read(text).or_else(|why| {
        // YAML allows tabs between a key and its value, but the parser library does not.
        let spaced: String = text.split_inclusive('\n').map(without_inner_tabs).collect();
        read(&spaced).map_err(|_| why)
    })
}

/// Returns an addition to an error message if the text has non-breaking spaces. Texts from web pages often contain
/// them.
pub fn invisible_cause(text: &str) -> String {
    let at = text.lines().position(|line| line.contains('\u{a0}'));
    at.map_or(String::new(), |at| {
        format!("; line {} has a non-breaking space, which YAML does not treat as a space", at + 1)
    })
}

/// Replaces tabs with spaces, except in the indentation, where YAML forbids tabs.
fn without_inner_tabs(line: &str) -> String {
    let (indentation, rest) = line.split_at(line.len() - line.trim_start().len());
    format!("{indentation}{}", rest.replace('\t', " "))
}

fn read(text: &str) -> Result<Option<YamlNode>, YamlError> {
    let mut reader = TreeBuilder::default();
    for event in Parser::new_from_str(text) {
        let (event, span) = event?;
        let line = span.start.line();
        let read = reader.read(event, line).map_err(|error| YamlError::Tree { line, error })?;
        if read.is_some() {
            return Ok(read);
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scalar(text: &str, plain: bool) -> Option<YamlNode> {
        Some(YamlNode::Scalar { text: text.to_owned(), plain })
    }

    fn at(root: &YamlNode, path: &str) -> Option<YamlNode> {
        root.entry(path).map(|entry| entry.value.clone())
    }

    #[test]
    fn scalars_are_not_converted() {
        let root = parse("A: 007\nb: 'null'\nc:\nd: {e: [x, \"y\"]}\na: 8 # again\n")
            .expect("the YAML is valid")
            .expect("there is a document");
        assert_eq!(at(&root, "a"), scalar("8", true));
        assert_eq!(at(&root, "b"), scalar("null", false));
        assert!(at(&root, "c").is_some_and(|node| node.is_null()));
        assert!(!at(&root, "b").is_some_and(|node| node.is_null()));
        assert_eq!(at(&root, "d/e").map(|node| node.is_empty()), Some(false));
        assert_eq!(at(&root, "d/f"), None);
        assert_eq!(at(&root, "a/b"), None);
    }

    #[test]
    fn tabs_are_accepted_and_non_breaking_spaces_are_reported() {
        let root = parse("a:\tb\nc: 1\t# one\n").expect("the YAML is valid").expect("there is a document");
        assert_eq!((at(&root, "a"), at(&root, "c")), (scalar("b", true), scalar("1", true)));
        assert!(parse("a: 1\n\tb: 2\n").is_err());
        let text = "a: [1\nb:\u{a0}2\n";
        assert!(parse(text).is_err(), "a bracket is not closed");
        assert_eq!(
            invisible_cause(text),
            "; line 2 has a non-breaking space, which YAML does not treat as a space"
        );
    }

    #[test]
    fn keys_have_line_numbers() {
        let root = parse("a: 1\n\n# b\nb:\n  c: &c {d: 1}\ne: {<<: *c}\n")
            .expect("the YAML is valid")
            .expect("there is a document");
        let position = |path| root.entry(path).map(|entry| (entry.line, entry.is_merged));
        assert_eq!(
            [position("a"), position("b/c/d"), position("e/d")],
            [Some((1, false)), Some((5, false)), Some((5, true))]
        );
    }

    #[test]
    fn json_is_accepted() {
        let root = parse("{\n\t\"a\": \"x\\u0041\",\n\t\"b\": {\"c\": true}\n}\n")
            .expect("the JSON is valid")
            .expect("there is a document");
        assert_eq!(at(&root, "a"), scalar("xA", false));
        assert_eq!(at(&root, "b/c"), scalar("true", true));
    }

    #[test]
    fn empty_files_have_no_document() {
        assert_eq!(parse(""), Ok(None));
        assert_eq!(parse("# nothing\n"), Ok(None));
    }

    /// Config files often use an alias to set the same certificate for clients and members.
    #[test]
    fn aliases_are_copied_and_merged() {
        let text = "client: &tls {cert: c, key: k}\npeer: *tls\nother:\n  cert: x\n  <<: *tls\n  key: y\n\
                    both: {<<: [{a: 1}, {a: 2, b: 3}]}\nquoted: {'<<': 1}\n";
        let root = parse(text).expect("the YAML is valid").expect("there is a document");
        assert_eq!(at(&root, "client"), at(&root, "peer"));
        for (path, value) in [("other/cert", "c"), ("other/key", "y"), ("both/a", "1"), ("both/b", "3")] {
            assert_eq!(at(&root, path), scalar(value, true), "{path}");
        }
        assert!(at(&root, "quoted/<<").is_some());
    }

    #[test]
    fn aliases_of_a_long_text_are_limited() {
        let text = |aliases| format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), "*a,".repeat(aliases));
        assert!(parse(&text(40)).is_ok());
        assert_eq!(parse(&text(50)), Err(YamlError::Tree { line: 2, error: TreeError::Aliases }));
    }

    #[test]
    fn unsupported_documents_are_refused() {
        let nested_aliases: String =
            (1..16).map(|n| format!("a{n}: &x{n} [*x{0}, *x{0}, *x{0}]\n", n - 1)).collect();
        let nested_aliases = format!("a0: &x0 lol\n{nested_aliases}");
        for text in
            ["a: [b", "a: *x\n", "a: &x [*x]\n", "<<: 1\n", &nested_aliases, "? [a]\n: b\n", &"[".repeat(20)]
        {
            assert!(parse(text).is_err_and(|error| error.to_string().starts_with("yaml: ")), "{text}");
        }
    }
}
