//! `get`: reads keys.

use holdfast_api::go::quote::quoted;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::{prefix_range, range_from};
use holdfast_core::Status as Refusal;
use pb::range_request::{SortOrder, SortTarget};

use super::journal::revision_at;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::output::Format;

const ORDERS: &[&str] = &["ASCEND", "DESCEND"];
const TARGETS: &[&str] = &["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"];

const CONSISTENCY: Flag<String> =
    Flag::text("consistency", "l", "read consistency: l (linearizable), or s (serializable, may be stale)")
        .values(&["l", "s"]);
const ORDER: Flag<String> =
    Flag::text("order", "", "sort order: ASCEND (the default) or DESCEND").values(ORDERS);
const SORT_BY: Flag<String> =
    Flag::text("sort-by", "", "field to sort by: KEY (the default), CREATE, MODIFY, VALUE or VERSION")
        .values(TARGETS);
const LIMIT: Flag<i64> = Flag::int("limit", "0", "maximum number of keys to return (0: no limit)");
const PREFIX: Flag<bool> = Flag::bool("prefix", "read all keys that start with <key>");
const FROM_KEY: Flag<bool> = Flag::bool("from-key", "read <key> and all keys that sort after it");
const REV: Flag<i64> = Flag::int("rev", "0", "read at this revision (0: the latest)");
pub const AT: Flag<String> =
    Flag::text("at", "", "read at a past time, in RFC 3339 or relative as in -10m (Holdfast servers only)");
const KEYS_ONLY: Flag<bool> = Flag::bool("keys-only", "print keys without their values");
const COUNT_ONLY: Flag<bool> =
    Flag::bool("count-only", "print only the number of keys (requires --write-out=fields)");
const PRINT_VALUE_ONLY: Flag<bool> =
    Flag::bool("print-value-only", "print values without their keys (requires --write-out=simple)");
const MIN_CREATE_REV: Flag<i64> =
    Flag::int("min-create-rev", "0", "return only keys created at or after this revision");
const MAX_CREATE_REV: Flag<i64> =
    Flag::int("max-create-rev", "0", "return only keys created at or before this revision");
const MIN_MOD_REV: Flag<i64> =
    Flag::int("min-mod-rev", "0", "return only keys last modified at or after this revision");
const MAX_MOD_REV: Flag<i64> =
    Flag::int("max-mod-rev", "0", "return only keys last modified at or before this revision");
const STREAM: Flag<bool> =
    Flag::bool("stream", "receive the result in chunks (RangeStream); not with sorting or revision filters");

pub static SPEC: Spec =
    Spec::leaf("get <key> [range_end]", "Reads a key or a range of keys", |parsed| Box::pin(get(parsed)))
        .long(
            "Reads a key or a range of keys.

With range_end, the range is from key up to, but not including, range_end.",
        )
        .group(Group::KeyValue)
        .flags(&[
            CONSISTENCY.spec,
            ORDER.spec,
            SORT_BY.spec,
            LIMIT.spec,
            PREFIX.spec,
            FROM_KEY.spec,
            REV.spec,
            AT.spec,
            KEYS_ONLY.spec,
            COUNT_ONLY.spec,
            PRINT_VALUE_ONLY.spec,
            MIN_CREATE_REV.spec,
            MAX_CREATE_REV.spec,
            MIN_MOD_REV.spec,
            MAX_MOD_REV.spec,
            STREAM.spec,
        ]);

async fn get(parsed: &ParsedArgs) -> CommandResult {
    let mut request = request(parsed)?;
    let (client, printer) = parsed.connect_bounded().await?;
    let at = parsed.get(AT);
    if !at.is_empty() {
        request.revision = revision_at(&client, &at).await?.revision;
    }
    let revision = request.revision;
    let response =
        if parsed.get(STREAM) { client.range_stream(request).await } else { client.range(request).await };
    let response = response.map_err(|error| {
        if error.is(Refusal::Compacted) && !at.is_empty() {
            Exit::error(format!("{error} (revision {revision}, that of {at})"))
        } else {
            error.into()
        }
    })?;
    if parsed.get(COUNT_ONLY) && printer.format != Format::Fields {
        return Err(Exit::arguments("--count-only is only for `--write-out=fields`"));
    }
    if !parsed.get(PRINT_VALUE_ONLY) {
        return printer.print(&response);
    }
    if printer.format != Format::Simple {
        return Err(Exit::arguments("print-value-only is only for `--write-out=simple`"));
    }
    printer.value_only().print(&response)
}

/// Converts the arguments to a request, also for a transaction.
pub fn request(parsed: &ParsedArgs) -> Result<pb::RangeRequest, Exit> {
    let mut words = parsed.words().into_iter();
    let Some(key) = words.next() else {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Exit::arguments(text));
    };
    let prefix = parsed.get(PREFIX);
    let from_key = parsed.get(FROM_KEY);
    if prefix && from_key {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Exit::arguments(text));
    }
    if parsed.get(KEYS_ONLY) && parsed.get(COUNT_ONLY) {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Exit::arguments(text));
    }
    if parsed.is_on_command_line(AT) && parsed.is_on_command_line(REV) {
        return Err(Exit::arguments("`--at` and `--rev` cannot be set at the same time, choose one"));
    }
    let serializable = is_serializable(&parsed.get(CONSISTENCY))?;
    let range_end = words.next();
    if range_end.is_some() && (prefix || from_key) {
        let text = "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
        return Err(Exit::arguments(text));
    }
    let order = order(parsed)?;
    let target = target(parsed)?;
    let (key, range_end) = if prefix {
        prefix_range(key)
    } else if from_key {
        range_from(key)
    } else {
        (key, range_end.unwrap_or_default())
    };
    Ok(pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: parsed.get(LIMIT),
        revision: parsed.get(REV).max(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable,
        keys_only: parsed.get(KEYS_ONLY),
        count_only: parsed.get(COUNT_ONLY),
        min_create_revision: parsed.get(MIN_CREATE_REV).max(0),
        max_create_revision: bound(parsed, "CreateRev", MIN_CREATE_REV, MAX_CREATE_REV)?,
        min_mod_revision: parsed.get(MIN_MOD_REV).max(0),
        max_mod_revision: bound(parsed, "ModRev", MIN_MOD_REV, MAX_MOD_REV)?,
    })
}

pub fn is_serializable(consistency: &str) -> Result<bool, Exit> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        other => {
            let text = format!("unknown consistency flag {}", quoted(other.as_bytes()));
            Err(Exit::new(ExitKind::BadFeature, text))
        }
    }
}

/// The server sorts by key anyway, so that ascending keys need no order.
fn order(parsed: &ParsedArgs) -> Result<SortOrder, Exit> {
    let text = parsed.get(ORDER);
    match text.to_uppercase().as_str() {
        "" => Ok(SortOrder::None),
        "ASCEND" if target(parsed)? == SortTarget::Key => Ok(SortOrder::None),
        "ASCEND" => Ok(SortOrder::Ascend),
        "DESCEND" => Ok(SortOrder::Descend),
        _ => Err(Exit::new(ExitKind::BadFeature, format!("bad sort order {text}"))),
    }
}

fn target(parsed: &ParsedArgs) -> Result<SortTarget, Exit> {
    let text = parsed.get(SORT_BY);
    match text.to_uppercase().as_str() {
        "" | "KEY" => Ok(SortTarget::Key),
        "CREATE" => Ok(SortTarget::Create),
        "MODIFY" => Ok(SortTarget::Mod),
        "VALUE" => Ok(SortTarget::Value),
        "VERSION" => Ok(SortTarget::Version),
        _ => Err(Exit::new(ExitKind::BadFeature, format!("bad sort target {text}"))),
    }
}

/// Returns an upper bound. Errors: it is less than the lower bound.
fn bound(parsed: &ParsedArgs, name: &str, min: Flag<i64>, max: Flag<i64>) -> Result<i64, Exit> {
    let min = parsed.get(min);
    let max = parsed.get(max);
    if max > 0 && min > max {
        let text = format!("getMin{name}(={min}) > getMax{name}(={max})");
        return Err(Exit::new(ExitKind::BadFeature, text));
    }
    Ok(max.max(0))
}
