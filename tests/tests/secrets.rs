//! Passwords, tokens and the files with users' data stay where the user has put them.

use std::io::Read;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_tests::etcd::all_programs;
use holdfast_tests::http;
use holdfast_tests::pki::Authority;
use holdfast_tests::process::{
    Program, Schemes, Server, built, clear_settings, ctl_command, http_get, run_ctl,
};
use serde_json::{Value, json};

/// Each command that contacts the URLs that members advertise. The console uses the code of `cluster` and `why`.
const COMMANDS: [&str; 12] = [
    "cluster",
    "defrag --cluster",
    "endpoint hashkv --cluster",
    "endpoint health --cluster",
    "endpoint status --cluster",
    "incident save incident.json",
    "journal",
    "journal --timeline",
    "top",
    "why key k",
    "why leader",
    "why lease 1",
];

/// Listens without TLS, and closes each connection. Returns its URL, and a message for each client that begins gRPC.
fn plain_port() -> (String, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let (sender, receiver) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut start = [0; 3];
            if stream.read_exact(&mut start).is_ok() && start == *b"PRI" {
                sender.send(()).ok();
            }
        }
    });
    (url, receiver)
}

#[test]
fn no_command_sends_a_token_to_an_advertised_url_without_tls() {
    for advertises_tls in [true, false] {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let authority = Authority::new("authority");
        let cacert = authority.write(&scratch.path().join("ca.crt"));
        let pair = authority.issue(&scratch.path().join("server"), "server", &["127.0.0.1"]);
        let (plain, calls) = plain_port();
        let schemes = Schemes { client: "https", peer: "http" };
        let mut server =
            Server::new_as(Program::holdfast(), schemes, &scratch.path().join("data"), "default");
        let advertised =
            if advertises_tls { format!("{plain},{}", server.endpoint()) } else { plain.clone() };
        server.set_flags(&[
            &format!("--cert-file={}", pair.cert.display()),
            &format!("--key-file={}", pair.key.display()),
            &format!("--advertise-client-urls={advertised}"),
            &format!("--initial-cluster=default={}", server.peer_url()),
        ]);
        server.spawn();
        server.wait_ready();
        let run = |endpoints: &str, line: &str| {
            let mut command = ctl_command(&built("holdfastctl"), endpoints);
            command.current_dir(scratch.path()).arg("--cacert").arg(&cacert).arg("--auth-jwt-token=secret");
            command.args(line.split(' ')).output().expect("the tool was built")
        };
        for line in COMMANDS {
            let output = run(&server.endpoint(), line);
            assert!(calls.try_recv().is_err(), "`{line}` has used {plain}");
            let is_refused = String::from_utf8_lossy(&output.stderr).contains("add it to --endpoints");
            assert_eq!(is_refused, line.ends_with("--cluster") && !advertises_tls, "{line}: {output:?}");
        }
        run(&format!("{},{plain}", server.endpoint()), "journal");
        assert!(calls.try_recv().is_ok(), "an endpoint that the user names is contacted");
    }
}

/// The files under `directory` that are not empty, and that another user can read.
fn readable_by_others(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).expect("the directory exists").flatten() {
        // The member may have removed the file meanwhile.
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.permissions().mode() & 0o077 == 0 {
            continue;
        }
        if metadata.is_dir() {
            found.extend(readable_by_others(&entry.path()));
        } else if metadata.is_file() && metadata.len() > 0 {
            found.push(entry.path());
        }
    }
    found
}

#[test]
fn files_with_keys_users_or_addresses_are_for_their_owner_alone() {
    const WITHOUT_UMASK: [&str; 4] = ["sh", "-c", "umask 0 && exec \"$@\"", "sh"];
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let files = scratch.path().join("files");
    std::fs::create_dir(&files).expect("scratch is writable");
    let path = |name: &str| files.join(name).display().to_string();
    let mut server = Server::new(Program::holdfast(), &files.join("data"), "default");
    server.set_launcher(&WITHOUT_UMASK);
    server.set_flags(&[
        &format!("--initial-cluster=default={}", server.peer_url()),
        &format!("--log-outputs=stderr,{}", path("member.txt")),
        &format!("--recording-dir={}", path("recordings")),
        &format!("--wal-dir={}", path("wal")),
    ]);
    server.spawn();
    server.wait_ready();
    // Files that are replaced do not keep their mode.
    for name in ["backup.db.part", "incident.json"] {
        std::fs::write(path(name), "old").expect("scratch is writable");
    }
    for line in [
        "holdfastctl put key value",
        "holdfastctl snapshot save backup.db",
        "holdfastctl incident save incident.json",
        "holdfastctl incident explain incident.json --output again.html",
        "holdfastutl snapshot restore backup.db --data-dir restored",
    ] {
        let (program, arguments) = line.split_once(' ').expect("there are arguments");
        let mut command = Command::new(WITHOUT_UMASK[0]);
        clear_settings(&mut command);
        command.args(&WITHOUT_UMASK[1..]).arg(built(program)).args(arguments.split(' ')).current_dir(&files);
        command.env("ETCDCTL_ENDPOINTS", server.endpoint()).env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        let output = command.output().expect("the tool was built");
        assert!(output.status.success(), "{line}: {output:?}");
    }
    // The test itself has created the file for the member's standard error.
    let readable = readable_by_others(&files);
    let readable: Vec<_> =
        readable.iter().filter(|path| path.extension().is_none_or(|it| it != "log")).collect();
    assert!(readable.is_empty(), "{readable:?}");
}

#[test]
fn diagnostic_output_contains_no_password() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = ["--discovery-password", "hunter1", "-discovery-user=ann:hunter2"];
    let server = Server::start(Program::holdfast(), scratch.path(), &flags);
    let variables = http_get(server.client_port, "/debug/vars").expect("the member serves it");
    assert!(variables.contains(r#""--discovery-password","...","-discovery-user=...""#), "{variables}");
    assert!(!server.log().contains("hunter"), "{}", server.log());
    for flags in ["--user=ann:hunter1", "--user=ann --password=hunter1", "--auth-jwt-token=hunter1"] {
        let arguments: Vec<&str> = flags.split(' ').chain(["--debug", "get", "key"]).collect();
        let (_, printed) = run_ctl(&built("holdfastctl"), &server, &arguments);
        assert!(printed.contains("***") && !printed.contains("hunter"), "{printed}");
    }
}

#[tokio::test]
async fn password_can_be_changed_by_its_hash() {
    const HASH_OF_NEW: &str = "$2b$04$JNeT3JFlxvDdE7lf1TPqEe67IVvI6K6Pl.hKHJ0XWitWVBF3r8DTO";
    for program in all_programs() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let server = Server::start(program.clone(), scratch.path(), &["--bcrypt-cost=4"]);
        let call = async |path: &str, token: &str, body: Value| -> Value {
            let headers = [("authorization", token)];
            let headers = if token.is_empty() { &[][..] } else { &headers };
            let path = format!("/v3/auth/{path}");
            let reply = http::send(server.client_port, "POST", &path, headers, &body.to_string()).await;
            serde_json::from_str(&reply.text().await).expect("the response is JSON")
        };
        let log_in = async |password: &str| {
            let response = call("authenticate", "", json!({"name": "root", "password": password})).await;
            response["token"].as_str().map(str::to_owned)
        };
        call("user/add", "", json!({"name": "root", "password": "old"})).await;
        call("user/grant", "", json!({"user": "root", "role": "root"})).await;
        call("enable", "", json!({})).await;
        let token = log_in("old").await.expect("the password is correct");
        let change = async |hash: &str| {
            call("user/changepw", &token, json!({"name": "root", "hashedPassword": hash})).await
        };
        let refused = change(HASH_OF_NEW).await;
        assert!(
            refused["message"].to_string().contains("no password user"),
            "it is not in base64: {refused}"
        );
        if matches!(program, Program::Holdfast(_)) {
            let refused = change(&STANDARD.encode("new")).await;
            assert!(refused["message"].to_string().contains("not a bcrypt hash"), "{refused}");
        }
        assert!(change(&STANDARD.encode(HASH_OF_NEW)).await["header"].is_object());
        for (password, is_valid) in [("new", true), ("old", false), ("", false), (HASH_OF_NEW, false)] {
            assert_eq!(log_in(password).await.is_some(), is_valid, "{} {password:?}", program.name());
        }
    }
}
