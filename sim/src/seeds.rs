//! The base from which tests derive their seeds.
//!
//! It is a hash of the sources. So a checkout always runs the same seeds, and every change of the code runs new ones.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use crate::rng::{mix, parse_seed};
use crate::workspace::workspace;

/// The folders with the code that the rings run.
const FOLDERS: [&str; 7] = ["archive", "core", "incident", "net", "scenarios", "server", "sim"];

/// The base of this workspace, or the one in `HOLDFAST_SIM_BASE`.
pub fn base() -> u64 {
    match env::var("HOLDFAST_SIM_BASE") {
        Ok(text) => parse_seed(&text).unwrap_or_else(|error| panic!("HOLDFAST_SIM_BASE={text}: {error}")),
        Err(_) => {
            hash_sources(&workspace()).unwrap_or_else(|error| panic!("cannot read the sources: {error}"))
        }
    }
}

/// Hashes the Rust files and `Cargo.lock`. The place of the checkout and its line endings make no difference.
fn hash_sources(workspace: &Path) -> io::Result<u64> {
    let mut files = vec![workspace.join("Cargo.lock")];
    let mut folders: Vec<PathBuf> = FOLDERS.iter().map(|folder| workspace.join(folder)).collect();
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || name == "target" {
                continue;
            }
            if entry.file_type()?.is_dir() {
                folders.push(entry.path());
            } else if name.ends_with(".rs") {
                files.push(entry.path());
            }
        }
    }
    files.sort();
    files.iter().try_fold(0, |hash, file| {
        let mut bytes = fs::read(file)?;
        bytes.retain(|byte| *byte != b'\r');
        Ok(mix(hash, &bytes))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_of(files: &[(&str, &str)]) -> u64 {
        let workspace = tempfile::tempdir().expect("there is a temporary folder");
        let empty_folders = FOLDERS.map(|folder| (format!("{folder}/README.md"), ""));
        let given = files.iter().map(|(path, text)| (path.to_string(), *text));
        for (path, text) in empty_folders.into_iter().chain([("Cargo.lock".to_owned(), "")]).chain(given) {
            let path = workspace.path().join(path);
            fs::create_dir_all(path.parent().expect("it is in the workspace")).expect("the folder is made");
            fs::write(path, text).expect("the file is written");
        }
        hash_sources(workspace.path()).expect("the files can be read")
    }

    #[test]
    fn only_a_change_of_the_code_changes_the_base() {
        let code = ("core/src/node.rs", "a\nb\n");
        let base = hash_of(&[code]);
        assert_ne!(hash_of(&[("core/src/node.rs", "a\nc\n")]), base);
        assert_ne!(hash_of(&[code, ("server/member/src/new.rs", "a")]), base);
        assert_ne!(hash_of(&[code, ("Cargo.lock", "raft 0.8")]), base);

        assert_eq!(hash_of(&[("core/src/node.rs", "a\r\nb\r\n")]), base);
        assert_eq!(hash_of(&[code, ("core/notes.md", "a"), ("core/src/.#node.rs", "a")]), base);
        assert_eq!(hash_of(&[code, ("sim/target/generated.rs", "a")]), base);
    }
}
