//! `watch`: prints events as they arrive, or runs a command for each.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::process::Stdio;

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;
use holdfast_client::keys::prefix_range;
use holdfast_client::watch::{WatchUpdate, Watcher};
use holdfast_core::boundary::WatchEvent;
use tokio::sync::broadcast;

use super::argify::argify;
use crate::cli::parse;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::output::{Printer, event_kind, print_error_line, print_line};

const INTERACTIVE: Flag<bool> = Flag::bool(
    "interactive",
    "read the commands \"watch [flags] <key> [range_end]\" and \"progress\" from standard input",
)
.short('i');
const PREFIX: Flag<bool> = Flag::bool("prefix", "watch all keys that start with <key>");
const REV: Flag<i64> = Flag::int("rev", "0", "start at this revision (0: only future changes)");
const PREV_KV: Flag<bool> = Flag::bool("prev-kv", "also print the previous value with each event");
const PROGRESS_NOTIFY: Flag<bool> =
    Flag::bool("progress-notify", "print the current revision periodically while there are no events");

pub static SPEC: Spec = Spec::leaf(
    "watch [key] [range_end] [-- command [argument...]]",
    "Prints the changes to a key or a range as they happen",
    |parsed| Box::pin(watch(parsed)),
)
.long(
    "Prints the changes to a key or a range as they happen.

With range_end, the range is from key up to, but not including, range_end.
The variables ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END can replace these two arguments.

A command after -- runs once for each event, with the variables ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY,
ETCD_WATCH_VALUE and ETCD_WATCH_REVISION. If the command fails, the watch ends.",
)
.group(Group::KeyValue)
.flags(&[INTERACTIVE.spec, PREFIX.spec, REV.spec, PREV_KV.spec, PROGRESS_NOTIFY.spec]);

const BAD_NUMBER: &str = "bad number of arguments";
const CONFLICT: &str = "bad number of arguments (found conflicting environment key)";
const NO_COMMAND: &str = "bad number of arguments (found separator --, but no commands)";

/// The range to watch, and the command to run for each event.
#[derive(Debug, PartialEq, Eq)]
struct WatchArgs {
    /// The key, and possibly the end of its range.
    words: Vec<Vec<u8>>,
    /// Empty if events are only printed.
    command: Vec<OsString>,
}

/// The values of `ETCDCTL_WATCH_KEY` and `ETCDCTL_WATCH_RANGE_END`.
#[derive(Clone, Default)]
struct Environment {
    key: Vec<u8>,
    range_end: Vec<u8>,
}

impl Environment {
    fn read() -> Result<Environment, Exit> {
        let bytes = |name| std::env::var_os(name).map_or(Vec::new(), OsString::into_vec);
        let environment =
            Environment { key: bytes("ETCDCTL_WATCH_KEY"), range_end: bytes("ETCDCTL_WATCH_RANGE_END") };
        if environment.key.is_empty() && !environment.range_end.is_empty() {
            let end = quoted(&environment.range_end);
            let text = format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={end}");
            return Err(Exit::arguments(text));
        }
        Ok(environment)
    }
}

async fn watch(parsed: &ParsedArgs) -> CommandResult {
    let environment = Environment::read()?;
    if parsed.get(INTERACTIVE) {
        return interactive(parsed, &environment).await;
    }
    let typed: Vec<OsString> = std::env::args_os().skip(1).collect();
    let command = typed.iter().position(|word| word == "--").map(|at| typed[at + 1..].to_vec());
    let asked = parse_args(parsed.words(), command, &environment).map_err(Exit::arguments)?;
    let (client, printer) = parsed.connect_to_stay().await?;
    let request = request(parsed, &asked.words).map_err(Exit::arguments)?;
    // A broken stream is opened again, but the first connection must succeed.
    client.channel().await.map_err(|error| Exit::new(ExitKind::BadConnection, error))?;
    let mut watcher = Watcher::new(&client, request).requiring_leader();
    while let Some(update) = watcher.next().await {
        show(&update, printer, &asked.command).await?;
    }
    Err(Exit::new(ExitKind::Interrupted, "watch is canceled by the server"))
}

/// `words`: all arguments that are not flags, including those of the command.
fn parse_args(
    mut words: Vec<Vec<u8>>,
    command: Option<Vec<OsString>>,
    environment: &Environment,
) -> Result<WatchArgs, &'static str> {
    let named = !environment.key.is_empty();
    match &command {
        Some(command) if command.is_empty() => return Err(NO_COMMAND),
        Some(command) => words.truncate(words.len().saturating_sub(command.len())),
        None if words.is_empty() && !named => return Err(BAD_NUMBER),
        None => {}
    }
    if named {
        if !words.is_empty() {
            return Err(CONFLICT);
        }
        words.push(environment.key.clone());
        if !environment.range_end.is_empty() {
            words.push(environment.range_end.clone());
        }
    }
    Ok(WatchArgs { words, command: command.unwrap_or_default() })
}

fn request(parsed: &ParsedArgs, words: &[Vec<u8>]) -> Result<pb::WatchCreateRequest, &'static str> {
    let prefix = parsed.get(PREFIX);
    let (key, range_end) = match words {
        [] => return Err(BAD_NUMBER),
        [_, _] if prefix => return Err("`range_end` and `--prefix` are mutually exclusive"),
        [key, ..] if prefix => prefix_range(key.clone()),
        [key, range_end] => (key.clone(), range_end.clone()),
        [key, ..] => (key.clone(), Vec::new()),
    };
    Ok(pb::WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: parsed.get(REV),
        prev_kv: parsed.get(PREV_KV),
        progress_notify: parsed.get(PROGRESS_NOTIFY),
        ..pb::WatchCreateRequest::default()
    })
}

async fn show(update: &WatchUpdate, printer: Printer, command: &[OsString]) -> CommandResult {
    if update.canceled {
        print_error_line(&format!("watch was canceled ({})", update.error().unwrap_or_default()));
    }
    if update.is_progress() {
        print_line(&format!("progress notify: {}", update.header.map_or(0, |header| header.revision)))?;
    }
    printer.print(update)?;
    if command.is_empty() {
        return Ok(());
    }
    for event in &update.events {
        run(command, update, event).await?;
    }
    Ok(())
}

/// Runs the command with the event in its environment.
async fn run(command: &[OsString], update: &WatchUpdate, event: &WatchEvent) -> CommandResult {
    let revision = update.header.map_or(0, |header| header.revision);
    let status = tokio::process::Command::new(&command[0])
        .args(&command[1..])
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", format!("{:?}", event_kind(event)))
        .env("ETCD_WATCH_KEY", quoted(&event.kv.key))
        .env("ETCD_WATCH_VALUE", quoted(&event.kv.value))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await;
    let why = match status {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => status.to_string().replace("exit status: ", "exit status "),
        Err(error) => holdfast_api::go::system::start_error(&command[0], &error),
    };
    let words: Vec<String> = command.iter().map(|word| quoted(word.as_encoded_bytes())).collect();
    print_error_line(&format!("command [{}] error ({why})", words.join(" ")));
    Err(Exit::silent(1))
}

/// Reads commands from standard input. `watch` adds a watch, `progress` requests the current revision for all of them.
async fn interactive(parsed: &ParsedArgs, environment: &Environment) -> CommandResult {
    let (client, printer) = parsed.connect_to_stay().await?;
    let (progress, _) = broadcast::channel(16);
    let (failed, mut failure) = tokio::sync::mpsc::channel(1);
    loop {
        let line = tokio::select! {
            line = tokio::task::spawn_blocking(crate::terminal::read_line) => line.map_err(Exit::error)?,
            Some(exit) = failure.recv() => return Err(exit),
        };
        let line = line.map_err(|error| line_error(&error.to_string()))?;
        let Some(line) = line.lines().next() else { return Err(line_error("EOF")) };

        let words = argify(line)?;
        match words.first().and_then(|word| word.to_str()) {
            None => print_error_line(&format!("Invalid command: {line} (watch and progress supported)")),
            Some("watch") if words.len() < 2 && environment.key.is_empty() => {
                print_error_line(&format!("Invalid command {line} (command type or key is not provided)"));
            }
            Some("watch") => match line_request(parsed, &words[1..], environment)? {
                Ok((request, command)) => {
                    let watcher = Watcher::new(&client, request).requiring_leader();
                    let asked = progress.subscribe();
                    let failed = failed.clone();
                    tokio::spawn(async move {
                        if let Err(exit) = show_all(watcher, printer, command, asked).await {
                            // The first error ends the program. Others are ignored.
                            failed.try_send(exit).ok();
                        }
                    });
                }
                Err(why) => print_error_line(&format!("Invalid command {line} ({why})")),
            },
            Some("progress") => request_progress(&client, &progress).await?,
            Some(_) => print_error_line(&format!("Invalid command {line} (only support watch)")),
        }
    }
}

fn line_error(why: &str) -> Exit {
    Exit::new(ExitKind::InvalidInput, format!("error reading watch request line: {why}"))
}

/// Requests the current revision for all watches. Even if there are none, the connection must succeed.
async fn request_progress(client: &Client, progress: &broadcast::Sender<()>) -> CommandResult {
    client.channel().await?;
    progress.send(()).ok();
    Ok(())
}

type ParsedRequest = Result<(pb::WatchCreateRequest, Vec<OsString>), &'static str>;

/// Parses a line, which has its own flags.
///
/// Errors: the outer one ends the program. The inner one only concerns the range, and is printed.
fn line_request(
    parsed: &ParsedArgs,
    words: &[OsString],
    environment: &Environment,
) -> Result<ParsedRequest, Exit> {
    let separator = words.iter().position(|word| word == "--");
    let command = separator.map(|at| words[at + 1..].to_vec());
    if command.as_ref().is_some_and(Vec::is_empty) {
        return Err(Exit::arguments(NO_COMMAND));
    }
    let matches = parse::parse(&parsed.path, words).map_err(Exit::arguments)?;
    let line = ParsedArgs::new(String::new(), parsed.path.clone(), matches);
    let asked = parse_args(line.words(), command, environment).map_err(Exit::arguments)?;
    Ok(request(&line, &asked.words).map(|request| (request, asked.command)))
}

async fn show_all(
    mut watcher: Watcher,
    printer: Printer,
    command: Vec<OsString>,
    mut asked: broadcast::Receiver<()>,
) -> CommandResult {
    loop {
        tokio::select! {
            update = watcher.next() => match update {
                Some(update) => show(&update, printer, &command).await?,
                None => return Ok(()),
            },
            Ok(()) = asked.recv() => watcher.request_progress(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(words: &[&str]) -> Vec<Vec<u8>> {
        words.iter().map(|word| word.as_bytes().to_vec()).collect()
    }

    fn words(words: &[&str]) -> Vec<OsString> {
        words.iter().map(OsString::from).collect()
    }

    fn environment(key: &str, range_end: &str) -> Environment {
        Environment { key: key.into(), range_end: range_end.into() }
    }

    #[test]
    fn arguments_environment_and_command_are_distinguished() {
        let ask = |all: &[&str], command: Option<&[&str]>, environment: &Environment| {
            parse_args(bytes(all), command.map(words), environment)
        };
        let plain = environment("", "");
        let named = environment("foo", "bar");
        let both =
            |all: &[&str], command: &[&str]| Ok(WatchArgs { words: bytes(all), command: words(command) });
        assert_eq!(ask(&["a"], None, &plain), both(&["a"], &[]));
        assert_eq!(
            ask(&["a", "b", "echo", "hi"], Some(&["echo", "hi"]), &plain),
            both(&["a", "b"], &["echo", "hi"])
        );
        assert_eq!(ask(&[], None, &named), both(&["foo", "bar"], &[]));
        assert_eq!(ask(&["echo"], Some(&["echo"]), &named), both(&["foo", "bar"], &["echo"]));
        assert_eq!(ask(&[], None, &plain), Err(BAD_NUMBER));
        assert_eq!(ask(&["a"], Some(&[]), &plain), Err(NO_COMMAND));
        assert_eq!(ask(&["a"], None, &named), Err(CONFLICT));
        assert_eq!(ask(&["a", "echo"], Some(&["echo"]), &named), Err(CONFLICT));
    }
}
