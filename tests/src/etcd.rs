//! Finds a real etcd for comparisons: a given binary, an installed one, or one built from its published Go modules.
//!
//! A program of another version is never used, because a comparison with it would prove nothing. The errors are reasons
//! to skip a check.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock};

use holdfast_report::{on_path, or_skip};

use crate::foreign::{go, lock_go};
use crate::process::Program;

/// The version whose behaviour this server has.
pub const VERSION: &str = "v3.7.4";

/// The earlier releases that must start from a backup of this server.
pub const EARLIER_VERSIONS: [&str; 2] = ["v3.5.36", "v3.6.17"];

/// A real etcd: the binary in `HOLDFAST_ETCD`, else the one in the `PATH`, else one that Go builds.
pub fn real_etcd() -> Result<Program, String> {
    server_of(VERSION)
}

/// The programs to run a test with: this server and, if available, a real etcd.
pub fn all_programs() -> Vec<Program> {
    std::iter::once(Program::holdfast()).chain(or_skip(real_etcd())).collect()
}

/// etcd's command line client: the binary in `HOLDFAST_ETCDCTL`, else the one in the `PATH`, else one that Go builds.
pub fn etcdctl() -> Result<PathBuf, String> {
    find(VERSION, "etcdctl")
}

/// The server of one version.
pub fn server_of(version: &'static str) -> Result<Program, String> {
    find(version, "etcd").map(Program::Etcd)
}

/// etcd and etcdutl of one version.
pub fn release(version: &'static str) -> Result<(Program, PathBuf), String> {
    Ok((server_of(version)?, find(version, "etcdutl")?))
}

/// Searches once for each program. A build that fails for lack of a network would otherwise delay every test.
fn find(version: &'static str, binary: &'static str) -> Result<PathBuf, String> {
    type Search = Arc<OnceLock<Result<PathBuf, String>>>;
    static SEARCHES: Mutex<BTreeMap<(&str, &str), Search>> = Mutex::new(BTreeMap::new());
    let mut searches = SEARCHES.lock().expect("no thread panics while it holds the lock");
    let once = Arc::clone(searches.entry((version, binary)).or_default());
    drop(searches);
    once.get_or_init(|| search(version, binary)).clone()
}

fn search(version: &str, binary: &str) -> Result<PathBuf, String> {
    let variable = format!("HOLDFAST_{}", binary.to_uppercase());
    if let Some(path) = std::env::var_os(&variable).filter(|_| version == VERSION).map(PathBuf::from) {
        if !is_release(&path, binary, version) {
            return Err(format!("{} is not {binary} {version}; correct or unset {variable}", path.display()));
        }
        return Ok(path);
    }
    match on_path(binary) {
        Ok(path) if is_release(&path, binary, version) => Ok(path),
        _ => build(version, binary),
    }
}

/// Whether a program is etcd's own in this version. Holdfast's programs are often installed under the same names.
fn is_release(path: &Path, binary: &str, version: &str) -> bool {
    let is_ours = path.canonicalize().is_ok_and(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("holdfast"))
    });
    let argument = if binary == "etcd" { "--version" } else { "version" };
    let Ok(output) = Command::new(path).arg(argument).stdin(Stdio::null()).output() else { return false };
    let text = String::from_utf8_lossy(&output.stdout).to_lowercase();
    let expected = format!("{binary} version: {}", version.trim_start_matches('v'));
    !is_ours && !text.contains("holdfast") && text.lines().next() == Some(&expected)
}

/// Builds a program with Go, unless it was built earlier. That takes about a minute.
fn build(version: &str, binary: &str) -> Result<PathBuf, String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/etcd").join(version);
    let path = directory.join(binary);
    if path.is_file() {
        return Ok(path);
    }
    on_path("go").map_err(|_| "there is no etcd to compare with; install Go, which builds it")?;
    let _lock = lock_go();
    let module = format!("go.etcd.io/etcd/{}/v3", if binary == "etcd" { "server" } else { binary });
    let work = directory.join(format!("build-{binary}"));
    std::fs::create_dir_all(&work).expect("target/ is writable");
    std::fs::write(work.join("go.mod"), "module compare\n").expect("target/ is writable");
    // Built under another name and renamed, so that an aborted build leaves no incomplete program.
    let partial = directory.join(format!("{binary}.{}", std::process::id()));
    let get = ["get", &format!("{module}@{version}")];
    for args in [&get[..], &["build", "-mod=mod", "-o", &partial.to_string_lossy(), &module]] {
        let output = go(&work, args).stdin(Stdio::null()).output().expect("Go is installed");
        if !output.status.success() {
            let error = String::from_utf8_lossy(&output.stderr);
            let error = error.lines().last().unwrap_or_default();
            return Err(format!("{binary} {version} needs a recent Go and a network to be built: {error}"));
        }
    }
    std::fs::rename(&partial, &path).expect("Go has written the program");
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::built;

    #[test]
    fn holdfast_and_other_versions_are_no_reference() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        for (ours, binary) in [("holdfast", "etcd"), ("holdfastctl", "etcdctl"), ("holdfastutl", "etcdutl")] {
            let link = scratch.path().join(binary);
            std::os::unix::fs::symlink(built(ours), &link).expect("scratch is writable");
            assert!(!is_release(&link, binary, VERSION), "{binary}");
        }
        let Some(etcd) = or_skip(real_etcd()) else { return };
        assert!(is_release(etcd.path(), "etcd", VERSION));
        assert!(!is_release(etcd.path(), "etcd", "v3.7.1"));
    }
}
