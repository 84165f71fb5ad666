//! Finds a real etcd for comparisons: a given binary, an installed one, or one built from its published Go modules.
//!
//! A program of another version is never used, because a comparison with it would prove nothing. The errors are reasons
//! to skip a check. A program that no variable names is used only if its group of checks is selected.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, OnceLock};

use holdfast_report::{Group, Skip, find_program, or_skip};

use crate::foreign::{go, lock_go};
use crate::process::Program;

/// The version whose behaviour this server has.
pub const VERSION: &str = "v3.7.4";

/// The earlier releases that must start from a backup of this server.
pub const EARLIER_VERSIONS: [&str; 2] = ["v3.5.36", "v3.6.17"];

/// A real etcd: the binary in `HOLDFAST_ETCD`, else the one in the `PATH`, else one that Go builds.
pub fn real_etcd() -> Result<Program, Skip> {
    server_of(VERSION)
}

/// The programs to run a test with: this server and, if available, a real etcd.
pub fn all_programs() -> Vec<Program> {
    std::iter::once(Program::holdfast()).chain(or_skip(real_etcd())).collect()
}

/// etcd's command line client: the binary in `HOLDFAST_ETCDCTL`, else the one in the `PATH`, else one that Go builds.
pub fn etcdctl() -> Result<PathBuf, Skip> {
    find(VERSION, "etcdctl")
}

/// The server of one version.
pub fn server_of(version: &'static str) -> Result<Program, Skip> {
    find(version, "etcd").map(Program::Etcd)
}

/// etcd and etcdutl of one version.
pub fn release(version: &'static str) -> Result<(Program, PathBuf), Skip> {
    Ok((server_of(version)?, find(version, "etcdutl")?))
}

/// Like `server_of`, for benchmarks and for checks that belong to another group.
pub fn server_in_any_group(version: &'static str) -> Result<Program, Skip> {
    search_once(version, "etcd").map(Program::Etcd)
}

/// The variable that names a program of the reference version, and its value.
fn given(version: &str, binary: &str) -> Option<(String, PathBuf)> {
    let variable = format!("HOLDFAST_{}", binary.to_uppercase());
    let path = std::env::var_os(&variable).filter(|_| version == VERSION)?;
    Some((variable, path.into()))
}

fn find(version: &'static str, binary: &'static str) -> Result<PathBuf, Skip> {
    if given(version, binary).is_none() {
        let group = if version == VERSION { Group::Etcd } else { Group::Upgrades };
        group.check_selected()?;
    }
    search_once(version, binary)
}

/// Searches once for each program. A build that fails for lack of a network would otherwise delay every test.
fn search_once(version: &'static str, binary: &'static str) -> Result<PathBuf, Skip> {
    type Search = Arc<OnceLock<Result<PathBuf, Skip>>>;
    static SEARCHES: Mutex<BTreeMap<(&str, &str), Search>> = Mutex::new(BTreeMap::new());
    let mut searches = SEARCHES.lock().expect("no thread panics while it holds the lock");
    let once = Arc::clone(searches.entry((version, binary)).or_default());
    drop(searches);
    once.get_or_init(|| search(version, binary)).clone()
}

fn search(version: &str, binary: &str) -> Result<PathBuf, Skip> {
    if let Some((variable, path)) = given(version, binary) {
        if !is_release(&path, binary, version) {
            return Err(
                format!("{} is not {binary} {version}; correct or unset {variable}", path.display()).into()
            );
        }
        return Ok(path);
    }
    match find_program(binary) {
        Some(path) if is_release(&path, binary, version) => Ok(path),
        _ => build(version, binary),
    }
}

/// Whether a program is etcd's own in this version. Holdfast's programs are often installed under the same names.
pub fn is_release(path: &Path, binary: &str, version: &str) -> bool {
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
fn build(version: &str, binary: &str) -> Result<PathBuf, Skip> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/etcd").join(version);
    let path = directory.join(binary);
    if path.is_file() {
        return Ok(path);
    }
    find_program("go").ok_or("there is no etcd to compare with; install Go, which builds it")?;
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
            return Err(
                format!("{binary} {version} needs a recent Go and a network to be built: {error}").into()
            );
        }
    }
    std::fs::rename(&partial, &path).expect("Go has written the program");
    Ok(path)
}
