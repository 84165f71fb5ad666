//! The continuous backup, and its restore beside the running cluster.

use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Schemes, Server};
use holdfast_tests::wait::until;

use crate::site::{SPARED, Site, USER, read_keys, run};

pub struct Uploader(Child);

impl Uploader {
    /// Returns when the first base is checked.
    pub async fn start(site: &Site) -> Uploader {
        let log = site.path("uploader.log");
        fs::create_dir(site.path("archive")).expect("scratch is writable");
        let mut command = site.ctl();
        command
            .args(["snapshot", "save", "--every=3m", "--keep=2", "--changes-every=2s"])
            .arg(site.path("archive"));
        command.stdout(Stdio::null()).stderr(File::create(&log).expect("scratch is writable"));
        let uploader = Uploader(command.spawn().expect("it has run before"));
        until("a base is checked", async || fs::read_to_string(&log).is_ok_and(|log| log.contains("passed")))
            .await;
        uploader
    }

    pub fn pid(&mut self) -> u32 {
        assert!(matches!(self.0.try_wait(), Ok(None)), "the uploader has ended");
        self.0.id()
    }
}

impl Drop for Uploader {
    fn drop(&mut self) {
        self.0.kill().expect("it is a child process");
        self.0.wait().expect("it is a child process");
    }
}

/// Restores the current revision from the archive, starts a server on it, and compares its keys with the cluster's.
pub async fn restore_beside(site: &Site) {
    let utl = |action| {
        let mut command = Command::new(site.program("holdfastutl"));
        command.args(["snapshot", action]).arg(site.path("archive"));
        command
    };
    let revision = site.header(SPARED).await.revision;
    let mut expected = read_keys(site.client(SPARED).await, revision).await;
    until("the archive has the revision", async || {
        let status = run(&mut utl("status"));
        assert!(!status.contains("Generation 2"), "the cluster is the same, but:\n{status}");
        let revisions = status.split("(revision ").filter_map(|rest| rest.split_once(')')?.0.parse().ok());
        revisions.max() >= Some(revision)
    })
    .await;

    let scratch = site.path("restored");
    fs::create_dir(&scratch).expect("scratch is writable");
    let program = Program::Holdfast(site.program("holdfast"));
    let mut server = Server::new_as(program, Schemes::SECURE, &scratch.join("data"), "default");
    let cluster = format!("--initial-cluster=default={}", server.peer_url());
    let flags = [&format!("--rev={revision}"), &cluster, "--initial-advertise-peer-urls", &server.peer_url()];
    run(utl("restore").args(flags).arg("--data-dir").arg(server.directory()));
    server.bootstrap(&[&cluster]);
    server.set_flags(&site.flags().each_ref().map(String::as_str));
    server.spawn();
    server.wait_ready();
    let channel = site.transport(USER).channel(&server.endpoint()).await.expect("the server is ready");
    let mut restored = read_keys(Client::over(channel), 0).await;
    // A short lease may have expired since the start.
    for keys in [&mut expected, &mut restored] {
        keys.retain(|kv| !kv.key.starts_with(crate::activities::LOCK.as_bytes()));
    }
    assert!(restored == expected, "the restored keys differ from those of revision {revision}");
    drop(server);
    fs::remove_dir_all(scratch).expect("scratch is writable");
}
