//! `--members-file`. The tests of the chart add TLS, scaling and a restore.

use std::fs;

use holdfast_tests::client::Client;
use holdfast_tests::process::{Program, Server};
use holdfast_tests::wait::{until, until_logged};

#[tokio::test]
async fn empty_hosts_wait_for_a_silent_one_and_a_lost_member_is_replaced() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let file = scratch.path().join("members");
    let mut hosts =
        ["a", "b", "c"].map(|name| Server::new(Program::holdfast(), &scratch.path().join(name), name));
    let lines = hosts.each_ref().map(|host| format!("{}={}\n", host.name(), host.peer_url()));
    fs::write(&file, lines.concat()).expect("scratch is writable");
    let flag = format!("--members-file={}", file.display());
    hosts.iter_mut().for_each(|host| host.set_flags(&[&flag]));

    hosts[..2].iter_mut().for_each(Server::spawn);
    until_logged(&hosts[0], &["waits to join", "c does not respond"]).await;
    hosts[2].spawn();
    hosts.iter_mut().for_each(Server::wait_ready);
    Client::new(&hosts[0].endpoint()).put("colour", "blue").await.expect("there is a leader");

    hosts[0].kill();
    fs::remove_dir_all(hosts[0].directory()).expect("scratch is writable");
    hosts[0].spawn();
    // A learner refuses this read.
    let mut client = Client::new(&hosts[0].endpoint());
    until("the new member votes", async || client.get("colour", 0).await.is_ok_and(|found| found.is_some()))
        .await;
    assert!(hosts.iter().any(|host| host.log().contains("remove a, which has lost its data")));
}
