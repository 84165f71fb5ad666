//! Finds a real etcd for comparisons: a given binary, an installed one, or one built from its published Go modules.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use crate::foreign::{go, lock_go};
use crate::process::Program;

/// The version whose behaviour this server has.
const VERSION: &str = "v3.7.4";

/// A real etcd, or the reason why there is none.
///
/// Order: the binary in `HOLDFAST_ETCD`; one that was built earlier; a build with Go and its module proxy; `etcd` in
/// the PATH.
pub fn real_etcd() -> Result<Program, String> {
    find("etcd", "HOLDFAST_ETCD", "go.etcd.io/etcd/server/v3").map(Program::Etcd)
}

/// The programs to run a test with: this server and, if available, a real etcd.
pub fn all_programs() -> Vec<Program> {
    let mut programs = vec![Program::holdfast()];
    match real_etcd() {
        Ok(etcd) => programs.push(etcd),
        Err(why) => eprintln!("SKIPPED: no comparison with a real etcd: {why}"),
    }
    programs
}

/// etcd's command line client. The order of the search is that of `real_etcd`.
pub fn etcdctl() -> Result<PathBuf, String> {
    find("etcdctl", "HOLDFAST_ETCDCTL", "go.etcd.io/etcd/etcdctl/v3")
}

/// etcd's tool for files. The order of the search is that of `real_etcd`.
pub fn etcdutl() -> Result<PathBuf, String> {
    find("etcdutl", "HOLDFAST_ETCDUTL", "go.etcd.io/etcd/etcdutl/v3")
}

fn find(binary: &str, variable: &str, module: &str) -> Result<PathBuf, String> {
    if let Some(path) = std::env::var_os(variable) {
        return Ok(PathBuf::from(path));
    }
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/etcd").join(VERSION);
    let path = directory.join(binary);
    if path.is_file() {
        return Ok(path);
    }
    build(&directory, binary, module).or_else(|why| {
        let on_path = std::env::var_os("PATH").and_then(|path| {
            std::env::split_paths(&path).map(|dir| dir.join(binary)).find(|path| path.is_file())
        });
        on_path.ok_or_else(|| format!("no {binary}: set {variable}, or install Go or {binary} ({why})"))
    })
}

/// Builds `module` with Go in a separate directory. The first build takes about a minute.
fn build(directory: &Path, binary: &str, module: &str) -> Result<PathBuf, String> {
    let (_lock, path) = (lock_go(), directory.join(binary));
    // Another test may have built it in the meantime.
    if path.is_file() {
        return Ok(path);
    }
    let work = directory.join(format!("build-{binary}"));
    std::fs::create_dir_all(&work).map_err(|e| e.to_string())?;
    std::fs::write(work.join("go.mod"), "module compare\n").map_err(|e| e.to_string())?;
    let go = |args: &[&str]| -> Result<(), String> {
        let output = go(&work, args).stdin(Stdio::null()).output().map_err(|e| format!("go: {e}"))?;
        let text = String::from_utf8_lossy(&output.stderr);
        output.status.success().then_some(()).ok_or_else(|| format!("go {}: {text}", args.join(" ")))
    };
    go(&["get", &format!("{module}@{VERSION}")])?;
    // Built under another name and renamed, because concurrent tests must not see an incomplete file.
    let partial = directory.join(format!("{binary}.{}", std::process::id()));
    go(&["build", "-mod=mod", "-o", &partial.to_string_lossy(), module])?;
    std::fs::rename(&partial, &path).map_err(|e| e.to_string())?;
    Ok(path)
}
