//! Restores the continuous backup beside the running cluster.

use std::fs;
use std::process::Command;

use holdfast_bench::uploader::await_revision;
use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Schemes, Server, run};

use crate::site::{SPARED, Site, USER, read_keys};

/// Restores the current revision from the archive, starts a server on it, and compares its keys with the cluster's.
pub async fn restore_beside(site: &Site) {
    let revision = site.header(SPARED).await.revision;
    let mut expected = read_keys(site.client(SPARED).await, revision).await;
    await_revision(&site.program("holdfastutl"), &site.path("archive"), revision).await;

    let scratch = site.path("restored");
    fs::create_dir(&scratch).expect("scratch is writable");
    let program = Program::Holdfast(site.program("holdfast"));
    let mut server = Server::new_as(program, Schemes::SECURE, &scratch.join("data"), "default");
    let cluster = format!("--initial-cluster=default={}", server.peer_url());
    let flags = [&format!("--rev={revision}"), &cluster, "--initial-advertise-peer-urls", &server.peer_url()];
    let mut restore = Command::new(site.program("holdfastutl"));
    restore.args(["snapshot", "restore"]).arg(site.path("archive"));
    run(restore.args(flags).arg("--data-dir").arg(server.directory()));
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
