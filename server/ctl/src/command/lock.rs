//! `lock`: holds a lock while a command runs, or until a signal arrives.

use std::process::Stdio;

use holdfast_api::go::system::{signal_text, start_error};
use holdfast_client::lease::Session;
use holdfast_client::queue::QueueEntry;
use holdfast_client::{CallError, Client};

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::signals::Signals;

const TTL: Flag<i64> = Flag::int("ttl", "10", "time to live of the lock's lease in seconds");

pub static SPEC: Spec =
    Spec::leaf("lock <lock-name> [-- command [argument...]]", "Acquires a distributed lock", |parsed| {
        Box::pin(lock(parsed))
    })
    .long(
        "Acquires a distributed lock.

Without a command, the lock's key is printed, and the lock is held until the program is interrupted.

With a command, the lock is held until the command exits, and its exit code is returned. The command
receives the lock's key in ETCD_LOCK_KEY, and in ETCD_LOCK_REV a revision for use as a fencing token.
It is not stopped if the lock's lease expires.",
    )
    .group(Group::Concurrency)
    .flags(&[TTL.spec]);

async fn lock(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.words();
    let Some(name) = words.first() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Exit::arguments(text));
    };
    let (client, printer) = parsed.connect_to_stay().await?;
    let ttl_s = match parsed.get(TTL) {
        ttl_s @ 1.. => ttl_s,
        _ => 60,
    };
    let mut session = Session::new(&client, ttl_s).await?;
    // Before this, there is nothing to clean up, and a signal ends the program.
    let mut signals = Signals::new().map_err(Exit::error)?;
    let prefix = [name.as_slice(), b"/"].concat();
    let (entry, revision) = acquire(&client, &session, &prefix, &mut signals).await?;
    let command = &parsed.os_arguments()[1..];
    if !command.is_empty() {
        let ran = run(command, &entry, revision).await;
        let left = client.leave(&entry).await;
        ran?;
        return Ok(left?);
    }
    let response = client.get(&entry.key).await?;
    if response.kvs.is_empty() {
        return Err(Exit::error("lock lost on init"));
    }
    printer.print(&response)?;
    tokio::select! {
        () = signals.recv() => Ok(client.leave(&entry).await?),
        () = session.ended() => Err(Exit::error("session expired")),
    }
}

/// Waits for the lock. Returns the key, and a revision at which this client held the lock. If a signal arrives, the key
/// is deleted.
async fn acquire(
    client: &Client,
    session: &Session,
    prefix: &[u8],
    signals: &mut Signals,
) -> Result<(QueueEntry, i64), CallError> {
    // A signal also ends the wait for a server that does not respond. If it creates the key later, the key is deleted
    // with its lease.
    let entry = tokio::select! {
        entry = client.join_queue(prefix, session.lease, b"") => entry?,
        () = signals.recv() => return Err(CallError::Canceled),
    };
    let waited = tokio::select! {
        waited = client.wait_turn(prefix, entry.create_revision) => waited,
        () = signals.recv() => Err(CallError::Canceled),
    };
    match waited {
        Ok(false) => {
            let revision = entry.create_revision;
            return Ok((entry, revision));
        }
        Ok(true) => {}
        Err(error) => {
            client.leave(&entry).await?;
            return Err(error);
        }
    }
    // The lease may have expired in the meantime.
    let response = client.get(&entry.key).await?;
    if response.kvs.is_empty() {
        return Err(CallError::Own("mutex: session is expired".to_owned()));
    }
    Ok((entry, response.header.map_or(0, |header| header.revision)))
}

/// Runs the command while the lock is held. Errors: the exit code of the command.
async fn run(command: &[&std::ffi::OsStr], entry: &QueueEntry, revision: i64) -> CommandResult {
    use std::os::unix::{ffi::OsStrExt as _, process::ExitStatusExt as _};
    let status = tokio::process::Command::new(command[0])
        .args(&command[1..])
        .env("ETCD_LOCK_KEY", std::ffi::OsStr::from_bytes(&entry.key))
        .env("ETCD_LOCK_REV", revision.to_string())
        .stdin(Stdio::null())
        .status()
        .await;
    let status = status.map_err(|error| Exit::error(start_error(command[0], &error)))?;
    match status.code() {
        Some(0) => Ok(()),
        Some(code) => {
            let text = Some(format!("exit status {code}"));
            Err(Exit { code: u8::try_from(code).unwrap_or(1), text })
        }
        // A command that was killed by a signal has the code -1 in Go, which becomes the exit code 255.
        None => {
            let signal = status.signal().expect("it has a code or a signal");
            Err(Exit { code: 255, text: Some(signal_text(signal, status.core_dumped())) })
        }
    }
}
