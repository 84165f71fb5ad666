//! `blame`: shows when each key was last changed, and by whom. Only Holdfast supports it.
//!
//! Cost: memory for one page of keys. All pages are read at one revision, without values.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::successor;
use tokio::time::Instant;

use super::history::range_of;
use crate::cli::globals::COMMAND_TIMEOUT;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::CommandResult;
use crate::output::{BlamePage, print_error_line};
use crate::read::stamps::{self, StampReader, words};

/// The number of keys in the first page, when their sizes are not known yet, and the highest one. A server counts the
/// rest of the range for each page, so large pages are cheaper.
const PAGE_KEYS_FIRST: i64 = 1000;
const PAGE_KEYS_MAX: usize = 10_000;
/// The size that the keys of later pages should have together.
const PAGE_BYTES: usize = 1 << 20;

const PREFIX: Flag<bool> = Flag::bool("prefix", "list all keys that start with <key>");
const REVISION: Flag<i64> =
    Flag::int("rev", "0", "list the keys as they were at this revision (0: the latest)");

pub static SPEC: Spec =
    Spec::leaf("blame <key> [range_end]", "Shows when each key was last changed, and by whom", |parsed| {
        Box::pin(blame(parsed))
    })
    .extension()
    .long(
        "Shows when each key was last changed, and by whom.

Each key has a line with the revision, the time and the author of its last put, also if that is compacted.
With range_end, the range is from key up to, but not including, range_end.
Only Holdfast records times and authors. With authentication, authors need the role root.",
    )
    .example("  {program} blame --prefix /config/")
    .group(Group::KeyValue)
    .flags(&[PREFIX.spec, REVISION.spec]);

async fn blame(parsed: &ParsedArgs) -> CommandResult {
    let range = range_of(parsed, parsed.get(PREFIX))?;
    let (client, printer) = parsed.connect().await?;
    let timeout = parsed.get(COMMAND_TIMEOUT);
    let reader = StampReader { client: &client, range: &range, timeout };

    let revision = parsed.get(REVISION);
    let mut request = pb::RangeRequest { revision, limit: PAGE_KEYS_FIRST, keys_only: true, ..range.clone() };
    let mut is_first = true;
    loop {
        let response = client.clone().until(Instant::now() + timeout).range(request.clone()).await?;
        let header = response.header.unwrap_or_default();
        if request.revision <= 0 {
            request.revision = header.revision;
        }

        let puts: Vec<_> = response.kvs.iter().map(|kv| stamps::change_of(kv)).collect();
        let stamps = reader.read(puts.iter().cloned()).await.map_err(stamps::explained)?;
        if is_first && stamps.hides_authors {
            print_error_line(words::NEEDS_ROOT);
        }

        let next = puts.last().filter(|_| response.more).map(|last| successor(&last.key));
        let page =
            BlamePage { header, revision: request.revision, puts, stamps, is_first, is_last: next.is_none() };
        page.print(&printer)?;

        let Some(next) = next else { return Ok(()) };
        let bytes: usize = page.puts.iter().map(|put| put.key.len()).sum();
        request.key = next.into();
        request.limit = (page.puts.len() * PAGE_BYTES / bytes.max(1)).clamp(1, PAGE_KEYS_MAX) as i64;
        is_first = false;
    }
}
