//! `history`: shows all changes of keys since the last compaction. etcdctl has no such command, but any etcd supports
//! it.
//!
//! The values at the compacted revision are read with a range, the later changes with a watch.

mod deletions;

use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client};
use holdfast_core::base::KeyValue;
use holdfast_core::boundary::{Event, EventKind};
use tokio::time::timeout;

use crate::cli::globals::COMMAND_TIMEOUT;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{History, Printer, StampedHistory, print_error_line};
use crate::read::stamps::{self, StampReader};

/// How often the server is asked whether all events have been sent.
const PROGRESS_PAUSE: Duration = Duration::from_millis(50);

const PREFIX: Flag<bool> = Flag::bool("prefix", "list the changes to all keys that start with <key>");
const LIMIT: Flag<i64> = Flag::int("limit", "0", "print only this many of the latest changes (0: no limit)");
const WHO: Flag<bool> = Flag::bool("who", "show the time and the author of each change (only Holdfast)");
const WHY: Flag<bool> =
    Flag::bool("why", "explain each of the latest 1000 deletions on standard error (only Holdfast)");

pub static SPEC: Spec = Spec::leaf(
    "history <key> [range_end]",
    "Lists the changes to a key or a range since the last compaction",
    |parsed| Box::pin(history(parsed)),
)
.extension()
.long(
    "Lists the changes to a key or a range since the last compaction.

Each put and delete is printed with its revision, oldest first.
With range_end, the range is from key up to, but not including, range_end.
If the expiry of a lease has deleted a key, Holdfast tells root so on standard error.",
)
.group(Group::KeyValue)
.flags(&[PREFIX.spec, LIMIT.spec, WHO.spec, WHY.spec]);

async fn history(parsed: &ParsedArgs) -> CommandResult {
    let range = range_of(parsed, parsed.get(PREFIX))?;
    let (client, printer) = parsed.connect_bounded().await?;
    let mut found = client.bounded(read(&client, range.clone())).await??;
    let mut deletions = deletions::find(&found.events);
    let limit = usize::try_from(parsed.get(LIMIT)).unwrap_or(0);
    if limit > 0 {
        found.events.drain(..found.events.len().saturating_sub(limit));
    }
    if found.compact_revision > 0 {
        print_error_line(&format!("what came before revision {} is compacted", found.compact_revision));
    }

    if parsed.get(WHO) {
        let reader = StampReader { client: &client, range: &range, timeout: parsed.get(COMMAND_TIMEOUT) };
        print_with_stamps(&printer, &reader, &found).await?;
    } else {
        printer.print(&found)?;
    }

    let first = found.events.first().map_or(0, |event| event.kv.mod_revision);
    deletions.retain(|deletion| deletion.revision >= first && (parsed.get(WHY) || deletion.lease != Some(0)));
    match deletions::explain(&client, &deletions, parsed.get(WHY)).await {
        Ok(lines) => lines.iter().for_each(|line| print_error_line(line)),
        Err(error) if parsed.get(WHY) => return Err(super::journal::explained(error)),
        // etcd has no timeline, and only root may read that of Holdfast.
        Err(_) => {}
    }
    Ok(())
}

/// The range in the arguments: a key, a prefix, or a key and the end of its range.
pub(super) fn range_of(parsed: &ParsedArgs, is_prefix: bool) -> Result<pb::RangeRequest, Exit> {
    let (key, range_end) = match &parsed.words()[..] {
        [key] if is_prefix => prefix_range(key.clone()),
        [key] => (key.clone(), Vec::new()),
        [key, end] if !is_prefix => (key.clone(), end.clone()),
        _ => {
            let name = parsed.path.spec().name();
            return Err(Exit::arguments(format!(
                "{name} command needs one argument as key and an optional range_end"
            )));
        }
    };
    Ok(pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() })
}

async fn print_with_stamps(printer: &Printer, reader: &StampReader<'_>, history: &History) -> CommandResult {
    let changes = history.events.iter().map(|event| stamps::change_of(&event.kv));
    let stamps = reader.read(changes).await.map_err(stamps::explained)?;
    if stamps.hides_authors {
        print_error_line(stamps::words::NEEDS_ROOT);
    }
    printer.print(&StampedHistory { history, stamps: &stamps })
}

/// Reads all changes of a range that the cluster still has.
pub async fn read(client: &Client, range: pb::RangeRequest) -> Result<History, CallError> {
    read_latest(client, range, usize::MAX).await
}

/// Reads the latest changes of a range, up to its revision if it has one.
pub async fn read_latest(
    client: &Client,
    range: pb::RangeRequest,
    count_max: usize,
) -> Result<History, CallError> {
    let header = client.range(pb::RangeRequest { count_only: true, ..range.clone() }).await?.header;
    let newest = if range.revision > 0 { range.revision } else { header.map_or(0, |header| header.revision) };
    let mut compact_revision = 0;
    loop {
        let mut events = Vec::new();
        if compact_revision > 0 {
            let request = pb::RangeRequest { revision: compact_revision, ..range.clone() };
            let then = match client.range(request).await {
                // The history has been compacted again in the meantime.
                Err(error) if error.is(holdfast_core::status::Status::Compacted) => {
                    compact_revision = 0;
                    continue;
                }
                response => response?,
            };
            events.extend(then.kvs.iter().map(|kv| Event {
                kind: EventKind::Put,
                kv: (**kv).clone(),
                prev_kv: None,
            }));
            events.sort_by_key(|event| event.kv.mod_revision);
        }
        let add = |new| {
            events.extend(new);
            events.drain(..events.len().saturating_sub(count_max));
            true
        };
        match watch(client, &range, compact_revision + 1, newest, add).await? {
            Some(compacted) => compact_revision = compacted,
            None => return Ok(History { header, compact_revision, events }),
        }
    }
}

/// Visits the puts and deletions of some revisions, oldest first. Returns false if it has skipped compacted ones.
pub(crate) async fn visit_changes(
    client: &Client,
    range: &pb::RangeRequest,
    revisions: RangeInclusive<i64>,
    mut visit: impl FnMut(&KeyValue),
) -> Result<bool, CallError> {
    let mut visit_all = |events: Vec<Event>| {
        events.iter().for_each(|event| visit(&event.kv));
        true
    };

    let mut from = *revisions.start();
    while let Some(compacted) = watch(client, range, from, *revisions.end(), &mut visit_all).await? {
        from = compacted.max(from + 1);
    }
    Ok(from == *revisions.start())
}

/// Visits the changes of the revisions `from` to `until`. If the first ones have been compacted, returns the compact
/// revision.
async fn watch(
    client: &Client,
    range: &pb::RangeRequest,
    from: i64,
    until: i64,
    visit: impl FnMut(Vec<Event>) -> bool,
) -> Result<Option<i64>, CallError> {
    if from > until {
        return Ok(None);
    }
    let create = pb::WatchCreateRequest {
        key: range.key.clone(),
        range_end: range.range_end.clone(),
        start_revision: from,
        ..pb::WatchCreateRequest::default()
    };
    follow(&mut Watcher::new(client, create), until, visit).await
}

/// Passes the events up to the revision `until` to `visit`, until it returns false. If the first ones have been
/// compacted, returns the compact revision.
pub async fn follow(
    watcher: &mut Watcher,
    until: i64,
    mut visit: impl FnMut(Vec<Event>) -> bool,
) -> Result<Option<i64>, CallError> {
    loop {
        let Ok(update) = timeout(PROGRESS_PAUSE, watcher.next()).await else {
            // The server responds when it has sent all events up to its current revision.
            watcher.request_progress();
            continue;
        };
        let update = update.ok_or_else(|| CallError::Own("the watch ended too early".to_owned()))?;
        if update.compact_revision > 0 {
            return Ok(Some(update.compact_revision));
        }
        if let Some(error) = update.error() {
            return Err(CallError::Own(error));
        }
        let is_over = update.header.is_some_and(|header| header.revision >= until) && update.is_progress();
        let is_beyond = update.events.last().is_some_and(|event| event.kv.mod_revision >= until);
        let goes_on =
            visit(update.events.into_iter().filter(|event| event.kv.mod_revision <= until).collect());
        if is_over || is_beyond || !goes_on {
            return Ok(None);
        }
    }
}
