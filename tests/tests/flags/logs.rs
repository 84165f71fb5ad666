//! Flags for the log.

use std::fs;

use holdfast_tests::client::Client;
use holdfast_tests::wait::until;
use holdfast_tests::wait::until_logged;

use super::setup::Site;

#[tokio::test]
async fn slow_requests_are_logged_in_the_configured_format_and_level() {
    let site = Site::new();
    let slow = ["--warning-apply-duration=1ns", "--warning-unary-request-duration=1ns"];
    let server = site.start("one", &[&slow[..], &["--log-level=warn", "--log-format=console"]].concat());
    Client::new(&server.endpoint()).put("k", "v").await.expect("it serves");
    until_logged(&server, &["apply request took too long"]).await;
    until_logged(&server, &["/etcdserverpb.KV/Put"]).await;
    let log = server.log();
    assert!(log.contains("\"expected-duration\": \"1ns\""), "{log}");
    assert!(log.contains("\twarn\t") && !log.contains("\tinfo\t"), "{log}");
}

#[tokio::test]
async fn full_log_file_is_rotated_and_compressed() {
    let site = Site::new();
    let path = site.write("full.txt", &"\n".repeat(1 << 20));
    let rotation = r#"--log-rotation-config-json={"maxsize": 1, "compress": true}"#;
    let server = site.start("one", &["--log-outputs", &path, "--enable-log-rotation", rotation]);
    until("the full file is compressed", async || {
        let mut names =
            fs::read_dir(site.path("")).expect("ours").map(|entry| entry.expect("ours").file_name());
        names.any(|name| name.to_string_lossy().ends_with(".txt.gz"))
    })
    .await;
    let written = fs::read_to_string(path).expect("the server created a new file");
    assert!(written.starts_with('{') && written.contains("starting an etcd server"), "{written}");
    assert_eq!(server.log(), "", "nothing is written to standard error");
}
