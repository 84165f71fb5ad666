//! Loads pages in a real browser.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

pub use holdfast_report::chromium;

/// The document of a page after a browser has loaded it.
pub fn loaded(chromium: &Path, folder: &Path, html: &str) -> String {
    let file = folder.join("page.html");
    std::fs::write(&file, html).expect("the folder was created by the test");
    // The file belongs to the user that runs the test. Chromium refuses to start its sandbox as root.
    let is_root = file.metadata().expect("it was just written").uid() == 0;
    let output = Command::new(chromium)
        .args(is_root.then_some("--no-sandbox"))
        .args(["--headless", "--disable-gpu", "--disable-quic", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .arg(format!("--user-data-dir={}", folder.join("profile").display()))
        .args(["--virtual-time-budget=2000", "--dump-dom"])
        .arg(format!("file://{}", file.display()))
        .output()
        .expect("the browser starts");
    assert!(output.status.success(), "{}: {}", output.status, String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).into_owned()
}
