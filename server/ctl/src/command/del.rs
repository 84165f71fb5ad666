//! `del`: deletes keys.

use std::time::Duration;

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::{prefix_range, range_from};

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};

/// Time to cancel the deletion of a range, which the user may have meant as two keys.
const SECOND_THOUGHT: Duration = Duration::from_secs(2);

const PREFIX: Flag<bool> = Flag::bool("prefix", "delete all keys that start with <key>");
const PREV_KV: Flag<bool> = Flag::bool("prev-kv", "also print the deleted keys and their values");
const FROM_KEY: Flag<bool> = Flag::bool("from-key", "delete <key> and all keys that sort after it");
const RANGE: Flag<bool> =
    Flag::bool("range", "with range_end, skip the warning and the delay of two seconds");

pub static SPEC: Spec =
    Spec::leaf("del <key> [range_end]", "Deletes a key or a range of keys", |parsed| Box::pin(del(parsed)))
        .long(
            "Deletes a key or a range of keys.

With range_end, the range is from key up to, but not including, range_end.
The output is the number of deleted keys.",
        )
        .group(Group::KeyValue)
        .flags(&[PREFIX.spec, PREV_KV.spec, FROM_KEY.spec, RANGE.spec]);

async fn del(parsed: &ParsedArgs) -> CommandResult {
    let request = request(parsed).await?;
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&client.delete_range(request).await?)
}

/// Converts the arguments to a request, also for a transaction. Before a range is deleted, this prints a warning and
/// waits.
pub async fn request(parsed: &ParsedArgs) -> Result<pb::DeleteRangeRequest, Exit> {
    let words = parsed.words();
    let (key, range_end) = match words.as_slice() {
        [key] => (key.clone(), None),
        [key, range_end] => (key.clone(), Some(range_end.clone())),
        _ => {
            let text = "del command needs one argument as key and an optional argument as range_end";
            return Err(Exit::arguments(text));
        }
    };
    let prefix = parsed.get(PREFIX);
    let from_key = parsed.get(FROM_KEY);
    if prefix && from_key {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Exit::arguments(text));
    }
    if let Some(range_end) = &range_end {
        if prefix || from_key {
            let text = "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
            return Err(Exit::arguments(text));
        }
        if !parsed.get(RANGE) {
            crate::output::print_error_line(&format!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 \
                 seconds to cancel. You can provide `--range` flag to avoid the delay.",
                quoted(&key),
                quoted(range_end)
            ));
            tokio::time::sleep(SECOND_THOUGHT).await;
        }
    }
    let (key, range_end) = if prefix {
        prefix_range(key)
    } else if from_key {
        range_from(key)
    } else {
        (key, range_end.unwrap_or_default())
    };
    Ok(pb::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: parsed.get(PREV_KV) })
}
