//! Sends messages to the service manager that started this process: systemd, or any program that sets NOTIFY_SOCKET.
//!
//! Source: sd_notify(3), systemd.service(5). etcd sends READY=1 and nothing else.

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use holdfast_core::request::Request;
use holdfast_net::core_handle::CoreHandle;
use sd_notify::NotifyState;
use tracing::{info, warn};

use crate::host::Progress;
use crate::host::system;

const SOCKET: &str = "NOTIFY_SOCKET";

/// Limit for the time that this process waits for a service manager that reads no messages.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time between two checks of whether a start has made progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// A start may take this long without progress after its time limit has passed.
const EXTENSION_US: u32 = 60_000_000;

const SERVING: &str = "serving clients";

/// The scripts in ci/packages look for these words.
const NEEDED: &str = "serving clients; the majority needs this member, because another one is down";

pub(crate) fn has_service_manager() -> bool {
    std::env::var_os(SOCKET).is_some_and(|name| !name.is_empty())
}

/// Reports whether the cluster would lose its majority if this member stopped.
pub(crate) fn notify_needed(is_needed: bool) -> io::Result<()> {
    notify(&[NotifyState::Status(if is_needed { NEEDED } else { SERVING })]).map(drop)
}

/// Reports that clients are served. Does nothing if no service manager waits for messages.
pub fn notify_ready() {
    match notify(&[NotifyState::Ready, NotifyState::Status(SERVING)]) {
        Ok(true) => info!("successfully notified init daemon"),
        Ok(false) => {}
        Err(error) => warn!(%error, "failed to notify systemd for readiness"),
    }
}

/// Reports that the process ends on purpose.
pub fn notify_stopping() {
    // If the service manager cannot be reached, that was already logged when the start ended.
    notify(&[NotifyState::Stopping, NotifyState::Status("closing connections")]).ok();
}

/// Extends the time limit of the start while it makes progress, until the returned value is dropped.
///
/// A large data directory takes longer to read than the 90 seconds that systemd allows by default. Waiting for other
/// members is no progress: the service's own limit decides how long that may take.
pub fn extend_start(progress: Progress) -> Option<mpsc::Sender<()>> {
    let manager = std::env::var_os(SOCKET).filter(|name| !name.is_empty())?;
    let (start, ended) = mpsc::channel();
    let report = move || report_progress(&manager, &progress, &ended);
    match std::thread::Builder::new().name("start".into()).spawn(report) {
        Ok(_) => Some(start),
        Err(error) => {
            warn!(%error, "a start that takes long may be ended by the service manager");
            None
        }
    }
}

/// Runs until the other end of `ended` is dropped.
fn report_progress(manager: &OsStr, progress: &Progress, ended: &mpsc::Receiver<()>) {
    let mut last_steps = 0;
    let mut is_waiting = false;
    while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let steps = progress.steps();
        let has_advanced = steps != last_steps;
        // If a message is lost, the next one replaces it.
        if has_advanced {
            let extension = NotifyState::ExtendTimeoutUsec(EXTENSION_US);
            send(manager, &[extension, NotifyState::Status("reading data")]).ok();
        } else if !is_waiting {
            send(manager, &[NotifyState::Status("waiting for other members")]).ok();
        }
        (last_steps, is_waiting) = (steps, !has_advanced);
    }
}

/// Reports twice in each interval that the member responds, if the service manager has a watchdog (`WatchdogSec=`).
pub async fn feed_watchdog(core_handle: CoreHandle) {
    let Some(interval) = sd_notify::watchdog_enabled().filter(|interval| !interval.is_zero()) else { return };
    let mut ticks = tokio::time::interval(interval / 2);
    loop {
        ticks.tick().await;
        if core_handle.call_as_root(Request::Status).await.is_ok()
            && let Err(error) = notify(&[NotifyState::Watchdog])
        {
            warn!(%error, "cannot reach the service manager's watchdog");
        }
    }
}

/// Warns about sockets that systemd has opened for this process. They are not used, but occupy their ports.
pub fn warn_of_passed_sockets() {
    if sd_notify::listen_fds().is_ok_and(|sockets| sockets.len() > 0) {
        warn!("sockets that systemd passes (LISTEN_FDS) are not used; remove the service's socket unit");
    }
}

/// Sends `states` as one message. Returns false if no service manager waits for messages.
fn notify(states: &[NotifyState<'_>]) -> io::Result<bool> {
    match std::env::var_os(SOCKET) {
        Some(name) if !name.is_empty() => send(&name, states).map(|()| true),
        _ => Ok(false),
    }
}

fn send(name: &OsStr, states: &[NotifyState<'_>]) -> io::Result<()> {
    let message: String = states.iter().map(|state| format!("{state}\n")).collect();
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(WRITE_TIMEOUT))?;
    socket.send_to_addr(message.as_bytes(), &address(name)?)?;
    Ok(())
}

/// Parses the address in NOTIFY_SOCKET. The `sd-notify` crate treats every name as a path.
/// Errors: the address is that of a virtual machine's host, which systemd sets only for process 1.
fn address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_bytes() {
        [b'@', name @ ..] => system::abstract_address(name),
        name if name.starts_with(b"vsock") => {
            let text = format!("{SOCKET} is no Unix socket: {}", String::from_utf8_lossy(name));
            Err(io::Error::new(io::ErrorKind::Unsupported, text))
        }
        _ => SocketAddr::from_pathname(OsString::from(name)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(socket: &UnixDatagram) -> String {
        let mut message = [0; 200];
        let length = socket.recv(&mut message).expect("a message was sent");
        String::from_utf8_lossy(&message[..length]).into_owned()
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn socket_can_be_a_path_or_an_abstract_name() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("notify");
        let abstract_name = format!("holdfast-test-{}", std::process::id());
        let on_path = UnixDatagram::bind(&path).expect("the directory is writable");
        let address = system::abstract_address(abstract_name.as_bytes()).expect("the name is short enough");
        let on_name = UnixDatagram::bind_addr(&address).expect("the name is unique");
        for (name, socket) in [(path.into(), on_path), (OsString::from(format!("@{abstract_name}")), on_name)]
        {
            send(&name, &[NotifyState::Ready, NotifyState::Status("x")]).expect("the socket is open");
            assert_eq!(received(&socket), "READY=1\nSTATUS=x\n");
        }
    }

    #[test]
    fn time_limit_of_the_start_is_extended_only_while_it_makes_progress() {
        let directory = tempfile::tempdir().expect("a temporary directory is created");
        let path = directory.path().join("notify");
        let manager = UnixDatagram::bind(&path).expect("the directory is writable");
        let (progress, (start, ended)) = (Progress::default(), mpsc::channel());
        progress.advance();
        let reported = progress.clone();
        std::thread::scope(|threads| {
            threads.spawn(move || report_progress(path.as_os_str(), &reported, &ended));
            assert_eq!(received(&manager), "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=reading data\n");
            assert_eq!(received(&manager), "STATUS=waiting for other members\n");
            progress.advance();
            assert_eq!(received(&manager), "EXTEND_TIMEOUT_USEC=60000000\nSTATUS=reading data\n");
            drop(start);
        });
    }

    #[test]
    fn vsock_addresses_are_refused() {
        for name in ["vsock:CID:PORT", "vsock-stream:CID:PORT"] {
            let error = address(OsStr::new(name)).expect_err("a vsock address is not a Unix socket");
            assert_eq!(error.to_string(), format!("NOTIFY_SOCKET is no Unix socket: {name}"));
        }
    }
}
