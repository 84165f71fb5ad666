//! The process of a continuous backup into a directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use holdfast_tests::process::{memory_mb, run};
use holdfast_tests::wait::until;

/// Its process is killed when this value is dropped.
pub struct Uploader {
    pub process: Child,
    pub archive: PathBuf,
}

impl Uploader {
    /// Creates the archive, and returns when the first base is checked. `ctl` has the flags of the connection.
    pub async fn start(mut ctl: Command, flags: &[&str], archive: PathBuf) -> Uploader {
        let log = archive.with_extension("log");
        fs::create_dir(&archive).expect("scratch is writable");
        ctl.args(["snapshot", "save"]).args(flags).arg(&archive);
        ctl.stdout(Stdio::null()).stderr(File::create(&log).expect("scratch is writable"));
        let uploader = Uploader { process: ctl.spawn().expect("it was built"), archive };
        until("a base is checked", async || fs::read_to_string(&log).is_ok_and(|log| log.contains("passed")))
            .await;
        uploader
    }

    /// `field`: a line of `/proc/PID/status`.
    pub fn memory_mb(&self, field: &str) -> f64 {
        memory_mb(self.process.id(), field)
    }

    /// The links, and then the base.
    pub fn objects(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.archive.join("generations/1")).expect("it exists");
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("it is readable").path()).collect();
        paths.sort();
        paths
    }
}

impl Drop for Uploader {
    fn drop(&mut self) {
        // Fails if the process has ended.
        self.process.kill().ok();
        self.process.wait().expect("the process is ours");
    }
}

/// Waits until the only generation of an archive has a revision. `utl` is the path of `holdfastutl`.
pub async fn await_revision(utl: &Path, archive: &Path, revision: i64) {
    until("the archive has the revision", async || {
        let status = run(Command::new(utl).args(["snapshot", "status"]).arg(archive));
        assert!(!status.contains("Generation 2"), "the cluster is the same, but:\n{status}");
        let revisions = status.split("(revision ").filter_map(|rest| rest.split_once(')')?.0.parse().ok());
        revisions.max() >= Some(revision)
    })
    .await;
}
