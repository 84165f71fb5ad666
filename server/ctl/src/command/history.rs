//! `history`: shows all changes of keys since the last compaction. etcdctl has no such command, but any etcd supports
//! it.

mod deletions;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;

use crate::cli::globals::COMMAND_TIMEOUT;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{Printer, StampedHistory, print_error_line};
use crate::read::history::{History, read_latest};
use crate::read::stamps::{self, StampReader};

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
    let mut found = client.bounded(read_latest(&client, range.clone(), usize::MAX)).await??;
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
