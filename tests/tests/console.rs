//! Runs the tests of the console, which are in `server/ctl/console/tests`, in a headless Chromium.

use std::path::Path;
use std::process::Command;
use std::sync::{LazyLock, Mutex, PoisonError};

use holdfast_report::{Group, chromium, is_installed, or_skip};
use holdfast_tests::etcd::{EARLIER_VERSIONS, VERSION, server_in_any_group};
use holdfast_tests::foreign::{WITHIN, run};
use holdfast_tests::process::{built, free_port};

const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../server/ctl/console");

/// Installs the library that drives the browser, once. Errors: it cannot be downloaded.
static LIBRARIES: LazyLock<Result<(), String>> = LazyLock::new(|| {
    let scratch = tempfile::tempdir().expect("a directory can be created");
    let mut npm = Command::new("npm");
    npm.args(["ci", "--prefer-offline"]).current_dir(PACKAGE);
    match run(npm, &scratch.path().join("npm"), WITHIN) {
        (Some(status), _) if status.success() => Ok(()),
        (_, output) => Err(format!("npm needs a network to download packages: {output}")),
    }
});

/// `etcd`: the server, if it is not Holdfast.
fn passes(file: &str, etcd: Option<&Path>) {
    // A browser keeps a processor busy.
    static BROWSER: Mutex<()> = Mutex::new(());
    let Some(chromium) = or_skip(chromium()) else { return };
    if !is_installed(&["node", "npm"]) || or_skip(LIBRARIES.clone()).is_none() {
        return;
    }
    let _browser = BROWSER.lock().unwrap_or_else(PoisonError::into_inner);
    let scratch = tempfile::tempdir().expect("a directory can be created");
    let mut node = Command::new("node");
    node.arg(format!("{PACKAGE}/tests/{file}.test.js"))
        .env("HOLDFAST", built("holdfast"))
        .env("HOLDFASTCTL", built("holdfastctl"))
        .env("HOLDFAST_CHROMIUM", chromium)
        .env("TEST_PORTS", format!("{},{}", free_port(), free_port()))
        .envs(etcd.map(|path| ("TEST_ETCD", path)));
    let (status, output) = run(node, &scratch.path().join("node"), WITHIN);
    assert!(status.is_some_and(|status| status.success()), "{etcd:?}: {status:?}\n{output}");
}

fn passes_with_etcd(file: &str, version: &'static str) {
    if Group::Console.is_selected()
        && let Some(etcd) = or_skip(server_in_any_group(version))
    {
        passes(file, Some(etcd.path()));
    }
}

#[test]
fn values_are_formatted_without_loss() {
    passes("formats", None);
}

#[test]
fn the_views_work_with_holdfast_and_each_release_of_etcd() {
    passes("views", None);
    for version in EARLIER_VERSIONS.into_iter().chain([VERSION]) {
        passes_with_etcd("views", version);
    }
}

#[test]
fn no_write_does_harm_unannounced() {
    passes("writes", None);
    passes_with_etcd("writes", VERSION);
}

#[test]
fn each_list_is_complete_or_says_what_it_leaves_out() {
    passes("lists", None);
    passes_with_etcd("lists", VERSION);
}

#[test]
fn a_lab_shows_an_election_in_both_themes_and_on_a_phone() {
    passes("lab", None);
}
