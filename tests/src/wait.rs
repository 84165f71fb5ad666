//! Waits for conditions. A test waits for the event that it needs, and never for a time in which it usually happens.

use std::time::{Duration, Instant};

use crate::process::Server;

/// Limit for anything that must happen. It only ends a test that would otherwise hang.
pub const WITHIN: Duration = Duration::from_secs(60);

/// Flags that give a command of etcdctl this limit instead of its own few seconds. Later flags override them.
pub const CTL_TIMEOUTS: [&str; 2] = ["--dial-timeout=60s", "--command-timeout=60s"];

pub(crate) const PAUSE: Duration = Duration::from_millis(20);

/// Waits until `holds` returns true. `what` describes the condition in the error message.
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let started = Instant::now();
    while !holds().await {
        assert!(started.elapsed() < WITHIN, "never happened: {what}");
        tokio::time::sleep(PAUSE).await;
    }
}

/// Blocks the thread until `holds` returns true. `what` describes the condition in the error message.
#[track_caller]
pub fn block_until(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < WITHIN, "never happened: {what}");
        std::thread::sleep(PAUSE);
    }
}

/// Waits for a line with all of these parts in the log of a server.
pub async fn until_logged(server: &Server, parts: &[&str]) {
    until_logged_after(server, 0, parts).await;
}

/// Like `until_logged`, but ignores the first `skipped` bytes of the log.
pub async fn until_logged_after(server: &Server, skipped: usize, parts: &[&str]) {
    let has_parts = |line: &str| parts.iter().all(|part| line.contains(part));
    let what = format!("{} logs {parts:?}", server.name());
    until(&what, async || server.log()[skipped..].lines().any(has_parts)).await;
}
