//! Servers and command line clients of Holdfast and etcd, in each combination: their own keys, and the authorities that
//! they trust by default.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use holdfast_report::or_skip;
use holdfast_tests::etcd::{all_programs, etcdctl, real_etcd};
use holdfast_tests::pki::draft::{Draft, chain, sequence};
use holdfast_tests::pki::key::Key;
use holdfast_tests::pki::{Pair, pem, wrap};
use holdfast_tests::process::{Program, Schemes, Server, built};

use super::{CLIENTS, HERE, Pki, ctl, is_ok, text};

fn all_clients() -> Vec<PathBuf> {
    let real = or_skip(etcdctl());
    std::iter::once(built("holdfastctl")).chain(real).collect()
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).expect("scratch is writable");
}

#[test]
fn servers_and_clients_sign_handshakes_with_each_kind_of_key() {
    let pki = Pki::new();
    let root = Draft { key: Key::P521, ..Draft::authority() };
    write(&pki.ca, &pem("CERTIFICATE", &chain("keys", std::slice::from_ref(&root))[0]));
    let pair = Pair { cert: pki.path("both.pem"), key: pki.path("both.pem"), serial: 1 };
    // Servers read the file again for each connection, and clients use it too.
    let issue = |key: Key| {
        let leaf =
            Draft { key, ..Draft::leaf() }.with("2.5.29.17", &sequence(&[&wrap(0x87, &[127, 0, 0, 1])]));
        write(&pair.cert, &(pem("CERTIFICATE", &chain("keys", &[root.clone(), leaf])[1]) + &key.pem()));
    };
    issue(Key::P521);
    let (both, ca) = (text(&pair.cert), text(&pki.ca));
    for program in all_programs() {
        for version in ["--tls-max-version=TLS1.2", "--tls-min-version=TLS1.3"] {
            let scratch = tempfile::tempdir().expect("a scratch directory");
            let flags = ["--cert-file", &both, "--key-file", &both, "--trusted-ca-file", &ca, version];
            let server = Server::start_as(program.clone(), CLIENTS, scratch.path(), &flags);
            for key in Key::FOR_HANDSHAKES {
                issue(key);
                for client in all_clients() {
                    let output = ctl(&client, &server, &pki.ca, Some(&pair), &["put", "k", "v"]);
                    assert!(
                        output.status.success(),
                        "{key:?}, {version}, {client:?}, {program:?}: {output:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn certificates_of_etcds_auto_tls_are_verified_and_served() {
    let Some(etcd) = or_skip(real_etcd()) else { return };
    let flags = ["--auto-tls", "--peer-auto-tls"];
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let mut server = Server::start_as(etcd, Schemes::SECURE, scratch.path(), &flags);
    let created = server.directory().join("fixtures/client/cert.pem");
    let before = fs::read(&created).expect("etcd has created it");
    assert!(is_ok(&ctl(&built("holdfastctl"), &server, &created, None, &["put", "k", "v"]), "OK"));
    server.kill();
    fs::remove_dir_all(server.directory().join("member")).expect("etcd has created it");
    server.set_program(Program::holdfast());
    server.spawn();
    server.wait_ready();
    assert_eq!(fs::read(&created).expect("it exists"), before);
    for client in all_clients() {
        assert!(is_ok(&ctl(&client, &server, &created, None, &["put", "k", "v"]), "OK"));
    }
}

#[test]
fn variables_name_the_authorities_of_the_system() {
    let pki = Pki::new();
    let own = pki.issue("server", HERE);
    for directory in ["trusted", "linked", "nested/deeper"] {
        fs::create_dir_all(pki.path(directory)).expect("scratch is writable");
    }
    let damaged = pem("CERTIFICATE", &[0]);
    write(&pki.path("trusted/notes"), "not a certificate");
    write(&pki.path("trusted/any name"), &(damaged + pki.authority.pem()));
    pki.authority.write(&pki.path("nested/deeper/ca.pem"));
    std::os::unix::fs::symlink("../ca.pem", pki.path("linked/ca.pem")).expect("scratch is writable");
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let flags = ["--cert-file", &text(&own.cert), "--key-file", &text(&own.key)];
    let server = Server::start_as(Program::holdfast(), CLIENTS, scratch.path(), &flags);
    for (file, directories, is_trusted) in [
        ("ca.pem", "missing", true),
        ("", "trusted", true),
        ("missing", "missing::linked", true),
        ("server.key", "nested", false),
    ] {
        for client in all_clients() {
            let mut run = Command::new(&client);
            run.env_clear()
                .env("SSL_CERT_FILE", file)
                .env("SSL_CERT_DIR", directories)
                .current_dir(pki.path(""));
            let timeout = if is_trusted { "20s" } else { "1s" };
            run.args(["--endpoints", &server.endpoint(), "--command-timeout", timeout, "put", "k", "v"]);
            let output = run.output().expect("it can be started");
            assert_eq!(output.status.success(), is_trusted, "{file}, {directories}, {client:?}: {output:?}");
        }
    }
}
