//! A mutant as stored in `sim/mutants/`: a header with comments, and a unified diff against the current sources.
//!
//! Shape: the lines `What:` and `Fires:`; `Origin:`, if the bug has really happened; `Aim:` with the profile that
//! triggers it, if the mutant is rarely triggered; `Survives:` with the reason, if no seed is known to detect it; an
//! empty line; the diff. `git apply` ignores everything before the diff.

use std::fs;
use std::path::{Path, PathBuf};

use super::MutationError;

/// One mutant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Patch {
    /// Name of its file, without the extension.
    pub name: String,
    pub path: PathBuf,
    /// What is wrong with the mutant, in one sentence.
    pub what: String,
    /// Where the bug has really happened, such as an issue of etcd.
    pub origin: Option<String>,
    /// The check that should detect it.
    pub fires: String,
    /// The profile whose seeds are tried first, since its runs trigger the bug.
    pub profile: Option<String>,
    /// Why it is known to survive.
    pub survives: Option<String>,
    /// Files that it changes, relative to the root of the workspace.
    pub files: Vec<String>,
    /// The diff without the header, so that editing the header does not change the mutant.
    pub diff: String,
}

impl Patch {
    /// Reads all mutants of a folder, sorted by name. Errors: a file without a header or a diff, and what is missing.
    pub fn read_all(folder: &Path) -> Result<Vec<Patch>, MutationError> {
        let mut paths = Vec::new();
        for entry in fs::read_dir(folder).map_err(|error| MutationError::io(folder, error))? {
            let path = entry.map_err(|error| MutationError::io(folder, error))?.path();
            if path.extension().is_some_and(|ending| ending == "patch") {
                paths.push(path);
            }
        }
        paths.sort();
        paths.into_iter().map(Patch::read).collect()
    }

    fn read(path: PathBuf) -> Result<Patch, MutationError> {
        let text = fs::read_to_string(&path).map_err(|error| MutationError::io(&path, error))?;
        Patch::parse(path, &text)
    }

    fn parse(path: PathBuf, text: &str) -> Result<Patch, MutationError> {
        let (header, diff) = text.split_at(text.find("\n--- a/").map_or(text.len(), |at| at + 1));
        let field = |name: &str| header.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let required = |name: &str| {
            let found = field(name).filter(|value| !value.is_empty()).map(str::to_owned);
            found.ok_or_else(|| MutationError::File {
                path: path.clone(),
                what: format!("it has no line `{name}`"),
            })
        };
        let files: Vec<String> =
            diff.lines().filter_map(|line| line.strip_prefix("+++ b/")).map(str::to_owned).collect();
        if files.is_empty() {
            return Err(MutationError::File { path, what: "it changes no file".to_owned() });
        }
        Ok(Patch {
            name: path.file_stem().unwrap_or_default().to_string_lossy().into_owned(),
            what: required("What:")?,
            origin: field("Origin:").map(str::to_owned),
            fires: required("Fires:")?,
            profile: field("Aim:").map(str::to_owned),
            survives: field("Survives:").map(str::to_owned),
            files,
            diff: diff.to_owned(),
            path,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIFF: &str = "--- a/core/src/x.rs\n+++ b/core/src/x.rs\n@@ -1,1 +1,1 @@\n-a\n+b\n";

    fn parse(header: &str) -> Result<Patch, MutationError> {
        Patch::parse(PathBuf::from("sim/mutants/B18-x.patch"), &format!("{header}\n{DIFF}"))
    }

    #[test]
    fn header_and_files_are_read() {
        let patch = parse("What: a vote\nOrigin: etcd\nFires: votes\n").expect("the patch is complete");
        assert_eq!((patch.name.as_str(), patch.what.as_str()), ("B18-x", "a vote"));
        assert_eq!((&patch.files[..], patch.diff.as_str()), (&["core/src/x.rs".to_owned()][..], DIFF));
        assert_eq!((patch.origin.as_deref(), patch.survives), (Some("etcd"), None));
    }

    #[test]
    fn missing_header_line_is_reported() {
        let error = parse("What: a vote\n").expect_err("it names no check").to_string();
        assert_eq!(error, "sim/mutants/B18-x.patch: it has no line `Fires:`");
    }
}
