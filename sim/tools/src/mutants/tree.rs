//! A copy of the workspace in which mutants are planted and built.
//!
//! The copy is below `target/`, so an interrupted run leaves the sources unchanged. Its build is kept, so for each
//! mutant only the changed crate is built again.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use holdfast_sim::rng::mix;

use super::MutationError;
use super::patch::Patch;
use super::ring::Ring;

/// The copy of the workspace.
pub struct Tree {
    root: PathBuf,
    build: PathBuf,
    ring: Ring,
    /// Digest of all files that affect the results of seeds.
    pub digest: u64,
    /// The commit that was copied, with a plus sign if files differ from it, and its date.
    pub commit: String,
    pub day: String,
}

/// A mutant that was applied to the copy, and must be removed again.
pub struct Planted {
    /// The original files.
    before: BTreeMap<PathBuf, Vec<u8>>,
}

impl Tree {
    /// Updates the copy in `folder` from `workspace`, for seeds of a ring.
    pub fn refresh(workspace: &Path, folder: &Path, ring: Ring) -> Result<Tree, MutationError> {
        let root = folder.join("tree");
        let build = folder.join(ring.builds());
        let mut digest = 0;
        let listing = git(workspace, &["ls-files", "--cached", "--others", "--exclude-standard"])?;
        let mut files: Vec<&str> = listing.lines().filter(|file| workspace.join(file).is_file()).collect();
        files.sort_unstable();
        for file in &files {
            let bytes = read(&workspace.join(file))?;
            if ring.affects_results(file) {
                digest = mix(mix(digest, file.as_bytes()), &bytes);
            }
            let copy = root.join(file);
            // Cargo checks the modification times of files, so an unchanged file is not written again.
            if fs::read(&copy).ok().as_deref() != Some(&bytes[..]) {
                write(&copy, &bytes)?;
            }
        }
        remove_obsolete_files(&root, &root, &files)?;
        let (commit, day) = commit(workspace)?;
        Ok(Tree { root, build, ring, digest, commit, day })
    }

    /// Applies a mutant. Errors: the diff does not apply, with file and line.
    pub fn plant(&self, patch: &Patch) -> Result<Planted, MutationError> {
        let mut before = BTreeMap::new();
        for file in &patch.files {
            let path = self.root.join(file);
            before.insert(path.clone(), read(&path)?);
        }
        let path = fs::canonicalize(&patch.path).map_err(|error| MutationError::io(&patch.path, error))?;
        let output = Command::new("git")
            .args(["apply", "--whitespace=nowarn"])
            .arg(path)
            .current_dir(&self.root)
            // Otherwise git would use the repository around the copy, and skip files that are ignored there.
            .env("GIT_CEILING_DIRECTORIES", self.root.parent().unwrap_or(&self.root))
            .output()
            .map_err(|error| MutationError::io(Path::new("git"), error))?;
        let planted = Planted { before };
        let is_changed =
            planted.before.iter().all(|(path, bytes)| fs::read(path).is_ok_and(|current| current != *bytes));
        if output.status.success() && is_changed {
            return Ok(planted);
        }
        self.remove(planted)?;
        let message = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        Err(MutationError::File { path: patch.path.clone(), what: format!("it does not apply: {message}") })
    }

    /// The text of each file of a mutant, with the mutant.
    pub fn read_with(&self, patch: &Patch) -> Result<Vec<String>, MutationError> {
        let planted = self.plant(patch)?;
        let texts = patch.files.iter().map(|file| self.read(file)).collect();
        self.remove(planted)?;
        texts
    }

    /// Restores the files that a mutant changed.
    pub fn remove(&self, planted: Planted) -> Result<(), MutationError> {
        planted.before.iter().try_for_each(|(path, bytes)| write(path, bytes))
    }

    /// Builds the tool with a mutant, and then removes the mutant. Errors: it does not apply or build.
    pub fn build_with_patch(&self, patch: &Patch) -> Result<PathBuf, MutationError> {
        let planted = self.plant(patch)?;
        let tool = self.build();
        self.remove(planted)?;
        tool.map_err(|error| match error {
            MutationError::Build { output } => MutationError::File {
                path: patch.path.clone(),
                what: format!("it cannot be built:\n{output}"),
            },
            other => other,
        })
    }

    /// Builds the tool and returns its path. Errors: the compiler's output.
    pub fn build(&self) -> Result<PathBuf, MutationError> {
        let output = self.run_cargo("human")?;
        if output.status.success() {
            Ok(self.build.join(self.ring.tool()))
        } else {
            Err(MutationError::Build { output: String::from_utf8_lossy(&output.stderr).into_owned() })
        }
    }

    /// Builds the tool and returns its path, or the compiler's diagnostics as lines of JSON. Errors: cargo fails.
    pub fn build_with_diagnostics(&self) -> Result<Result<PathBuf, String>, MutationError> {
        let output = self.run_cargo("json")?;
        let diagnostics = String::from_utf8_lossy(&output.stdout);
        if output.status.success() {
            Ok(Ok(self.build.join(self.ring.tool())))
        } else if diagnostics.contains(r#""level":"error""#) {
            Ok(Err(diagnostics.into_owned()))
        } else {
            Err(MutationError::Build { output: String::from_utf8_lossy(&output.stderr).into_owned() })
        }
    }

    fn run_cargo(&self, message_format: &str) -> Result<Output, MutationError> {
        let mut cargo = holdfast_sim::workspace::cargo(&self.root);
        cargo.args(["build", "--locked", "--quiet", "--message-format", message_format]);
        cargo.arg("--target-dir").arg(&self.build);
        self.ring.select_tool(&mut cargo);
        // Only the unit of code that contains the mutant is compiled again.
        cargo.env("CARGO_PROFILE_DEV_CODEGEN_UNITS", "256").env("CARGO_INCREMENTAL", "1");
        cargo.output().map_err(|error| MutationError::io(Path::new("cargo"), error))
    }

    /// The text of a file of the copy.
    pub fn read(&self, file: &str) -> Result<String, MutationError> {
        let path = self.root.join(file);
        fs::read_to_string(&path).map_err(|error| MutationError::io(&path, error))
    }

    /// Changes a file of the copy until the next `refresh`.
    pub fn write(&self, file: &str, text: &str) -> Result<(), MutationError> {
        write(&self.root.join(file), text.as_bytes())
    }
}

fn commit(workspace: &Path) -> Result<(String, String), MutationError> {
    let text = git(workspace, &["log", "-1", "--format=%h %cs"])?;
    let (hash, day) = text.trim().split_once(' ').unwrap_or((text.trim(), ""));
    let is_clean = git(workspace, &["status", "--porcelain", "--untracked-files=no"])?.is_empty();
    Ok((format!("{hash}{}", if is_clean { "" } else { "+" }), day.to_owned()))
}

fn git(workspace: &Path, args: &[&str]) -> Result<String, MutationError> {
    let output = Command::new("git").args(args).current_dir(workspace).output();
    let output = output.map_err(|error| MutationError::io(Path::new("git"), error))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        Err(MutationError::Git { output: String::from_utf8_lossy(&output.stderr).trim().to_owned() })
    }
}

/// Removes files of the copy that the workspace no longer has. Recursion is as deep as the folders.
fn remove_obsolete_files(root: &Path, folder: &Path, files: &[&str]) -> Result<(), MutationError> {
    for entry in fs::read_dir(folder).map_err(|error| MutationError::io(folder, error))? {
        let path = entry.map_err(|error| MutationError::io(folder, error))?.path();
        if path.is_dir() {
            remove_obsolete_files(root, &path, files)?;
        } else {
            let name = path
                .strip_prefix(root)
                .expect("the path is in the copy")
                .to_string_lossy()
                .replace('\\', "/");
            if files.binary_search(&name.as_str()).is_err() {
                fs::remove_file(&path).map_err(|error| MutationError::io(&path, error))?;
            }
        }
    }
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>, MutationError> {
    fs::read(path).map_err(|error| MutationError::io(path, error))
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), MutationError> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder).map_err(|error| MutationError::io(folder, error))?;
    }
    fs::write(path, bytes).map_err(|error| MutationError::io(path, error))
}
