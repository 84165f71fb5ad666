//! The files of the repository in memory, and the findings of checks.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

use serde_json::Value;

use crate::source;

/// The repository.
#[derive(Debug, Default)]
pub struct Tree {
    /// The text of each file that is checked, by its path from the root.
    pub files: BTreeMap<String, String>,
    /// What `cargo metadata` reports about each package of the workspace, by the path of its manifest.
    pub packages: BTreeMap<String, Value>,
}

impl Tree {
    /// Reads Rust sources, pages, manifests and cargo's settings.
    pub fn read(root: &Path) -> io::Result<Tree> {
        let mut tree = Tree { packages: read_packages(root)?, ..Tree::default() };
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
        Tree {
            files: files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect(),
            ..Tree::default()
        }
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

    /// The code in the source folder of a library, without comments, strings, and what only its tests compile.
    pub fn code_without_tests<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a str, String)> {
        let root = self.get(&format!("{folder}lib.rs")).unwrap_or_default();
        let is_test = move |path: &str| {
            let names: Vec<&str> = path[folder.len()..].trim_end_matches(".rs").split('/').collect();
            names.contains(&"tests") || root.contains(&format!("#[cfg(test)]\nmod {};", names[0]))
        };
        self.sources(folder)
            .filter(move |(path, _)| !is_test(path))
            .map(|(path, text)| (path, source::code_without_tests(text)))
    }
}

/// A command for the cargo that has started this program.
pub fn cargo(root: &Path) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.current_dir(root);
    command
}

fn read_packages(root: &Path) -> io::Result<BTreeMap<String, Value>> {
    let output = cargo(root).args(["metadata", "--no-deps", "--format-version=1"]).output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    let metadata: Value = serde_json::from_slice(&output.stdout)?;
    let with_path = |package: &Value| {
        let path = package["manifest_path"].as_str()?.strip_prefix(metadata["workspace_root"].as_str()?)?;
        Some((path.trim_start_matches('/').to_owned(), package.clone()))
    };
    Ok(metadata["packages"].as_array().into_iter().flatten().filter_map(with_path).collect())
}

fn is_read(path: &str) -> bool {
    [".rs", ".md", "Cargo.toml"].iter().any(|end| path.ends_with(end)) || path.starts_with(".cargo/")
}

/// An error that a check has found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub file: String,
    /// Counted from 1.
    pub line: usize,
    pub text: String,
}

impl Finding {
    pub fn new(file: &str, line: usize, text: impl Into<String>) -> Finding {
        Finding { file: file.to_owned(), line, text: text.into() }
    }

    /// Creates a finding for the line of `code` that contains `offset`.
    pub fn at(file: &str, code: &str, offset: usize, text: impl Into<String>) -> Finding {
        Finding::new(file, 1 + code[..offset].matches('\n').count(), text)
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
