//! The files of the repository in memory, and the findings of checks.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::{fs, io};

/// The files that are checked: path from the root, with `/`, and text.
#[derive(Debug, Default)]
pub struct Tree {
    pub files: BTreeMap<String, String>,
}

impl Tree {
    /// Reads Rust sources, pages, manifests, the lock file, cargo's settings and the lists in `ci/`.
    pub fn read(root: &Path) -> io::Result<Tree> {
        let mut tree = Tree::default();
        let mut folders = vec![String::new()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(root.join(&folder))? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let path = if folder.is_empty() { name.clone() } else { format!("{folder}/{name}") };
                let kind = entry.file_type()?;
                if kind.is_dir()
                    && (name == ".cargo"
                        || !(name == "target" || name == "node_modules" || name.starts_with('.')))
                {
                    folders.push(path);
                } else if kind.is_file() && is_read(&path) {
                    tree.files.insert(path, fs::read_to_string(entry.path())?);
                }
            }
        }
        Ok(tree)
    }

    /// Creates a tree for a test.
    pub fn of(files: &[(&str, &str)]) -> Tree {
        Tree { files: files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect() }
    }

    pub fn get(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    /// The Rust sources in a folder; all of them for an empty text.
    pub fn sources<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.files
            .iter()
            .map(|(path, text)| (path.as_str(), text.as_str()))
            .filter(move |(path, _)| path.ends_with(".rs") && path.starts_with(folder))
    }
}

fn is_read(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.ends_with(".rs")
        || name.ends_with(".md")
        || matches!(name, "Cargo.toml" | "Cargo.lock")
        || path.starts_with(".cargo/")
        || (path.starts_with("ci/") && name.ends_with(".txt"))
}

/// An error that a check has found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub file: String,
    /// Counted from 1.
    pub line: usize,
    pub text: String,
    /// The entry in `ci/exceptions.txt` that would allow it; `None` if there can be no exception.
    pub excuse: Option<Excuse>,
}

/// The key of an exception, and the size that it must allow.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Excuse {
    pub key: String,
    pub size: Option<usize>,
}

impl Finding {
    pub fn new(file: &str, line: usize, text: impl Into<String>) -> Finding {
        Finding { file: file.to_owned(), line, text: text.into(), excuse: None }
    }

    pub fn excused_by(self, key: String, size: Option<usize>) -> Finding {
        Finding { excuse: Some(Excuse { key, size }), ..self }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.text)
    }
}

/// The findings as text, for tests.
pub fn lines(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(Finding::to_string).collect()
}
