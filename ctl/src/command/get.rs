//! `get`: reads keys.

use holdfast_net::proto::etcdserverpb as pb;
use pb::range_request::{SortOrder, SortTarget};

use holdfast_core::status::Status as Refusal;

use super::journal::revision_at;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::client::keys::{prefix_range, range_from};
use crate::exit::{Code, CommandResult, Exit};
use crate::go::quote::quoted;
use crate::output::Format;

const ORDERS: &[&str] = &["ASCEND", "DESCEND"];
const TARGETS: &[&str] = &["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"];

pub static SPEC: Spec =
    Spec::leaf("get <key> [range_end]", "Reads a key or a range of keys", |parsed| Box::pin(get(parsed)))
        .long(
            "Reads a key or a range of keys.

With range_end, the range is from key up to, but not including, range_end.",
        )
        .group(Group::KeyValue)
        .flags(&[
            Flag::text(
                "consistency",
                "l",
                "read consistency: l (linearizable), or s (serializable, may be stale)",
            )
            .values(&["l", "s"]),
            Flag::text("order", "", "sort order: ASCEND (the default) or DESCEND").values(ORDERS),
            Flag::text(
                "sort-by",
                "",
                "field to sort by: KEY (the default), CREATE, MODIFY, VALUE or VERSION",
            )
            .values(TARGETS),
            Flag::int("limit", "0", "maximum number of keys to return (0: no limit)"),
            Flag::bool("prefix", "read all keys that start with <key>"),
            Flag::bool("from-key", "read <key> and all keys that sort after it"),
            Flag::int("rev", "0", "read at this revision (0: the latest)"),
            Flag::text(
                "at",
                "",
                "read at a past time, in RFC 3339 or relative as in -10m (Holdfast servers only)",
            ),
            Flag::bool("keys-only", "print keys without their values"),
            Flag::bool("count-only", "print only the number of keys (requires --write-out=fields)"),
            Flag::bool("print-value-only", "print values without their keys (requires --write-out=simple)"),
            Flag::int("min-create-rev", "0", "return only keys created at or after this revision"),
            Flag::int("max-create-rev", "0", "return only keys created at or before this revision"),
            Flag::int("min-mod-rev", "0", "return only keys last modified at or after this revision"),
            Flag::int("max-mod-rev", "0", "return only keys last modified at or before this revision"),
            Flag::bool(
                "stream",
                "receive the result in chunks (RangeStream); not with sorting or revision filters",
            ),
        ]);

async fn get(parsed: &ParsedArgs) -> CommandResult {
    let mut request = request(parsed)?;
    let (client, printer) = parsed.connect_bounded().await?;
    let at = parsed.text("at");
    if !at.is_empty() {
        request.revision = revision_at(&client, &at).await?.revision;
    }
    let revision = request.revision;
    let response = match parsed.bool("stream") {
        true => client.range_stream(request).await,
        false => client.range(request).await,
    };
    let response = response.map_err(|error| match error.is(Refusal::Compacted) && !at.is_empty() {
        true => Exit::error(format!("{error} (revision {revision}, that of {at})")),
        false => error.into(),
    })?;
    if parsed.bool("count-only") && printer.format != Format::Fields {
        return Err(Exit::arguments("--count-only is only for `--write-out=fields`"));
    }
    if !parsed.bool("print-value-only") {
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
    let (prefix, from_key) = (parsed.bool("prefix"), parsed.bool("from-key"));
    if prefix && from_key {
        let text = "`--prefix` and `--from-key` cannot be set at the same time, choose one";
        return Err(Exit::arguments(text));
    }
    if parsed.bool("keys-only") && parsed.bool("count-only") {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Exit::arguments(text));
    }
    if parsed.is_on_command_line("at") && parsed.is_on_command_line("rev") {
        return Err(Exit::arguments("`--at` and `--rev` cannot be set at the same time, choose one"));
    }
    let serializable = is_serializable(&parsed.text("consistency"))?;
    let range_end = words.next();
    if range_end.is_some() && (prefix || from_key) {
        let text = "too many arguments, only accept one argument when `--prefix` or `--from-key` is set";
        return Err(Exit::arguments(text));
    }
    let (order, target) = (order(parsed)?, target(parsed)?);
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
        limit: parsed.int("limit"),
        revision: parsed.int("rev").max(0),
        sort_order: order.into(),
        sort_target: target.into(),
        serializable,
        keys_only: parsed.bool("keys-only"),
        count_only: parsed.bool("count-only"),
        min_create_revision: parsed.int("min-create-rev").max(0),
        max_create_revision: bound(parsed, "CreateRev", "create-rev")?,
        min_mod_revision: parsed.int("min-mod-rev").max(0),
        max_mod_revision: bound(parsed, "ModRev", "mod-rev")?,
    })
}

pub fn is_serializable(consistency: &str) -> Result<bool, Exit> {
    match consistency {
        "s" => Ok(true),
        "l" => Ok(false),
        other => {
            let text = format!("unknown consistency flag {}", quoted(other.as_bytes()));
            Err(Exit::new(Code::BadFeature, text))
        }
    }
}

/// The server sorts by key anyway, so that ascending keys need no order.
fn order(parsed: &ParsedArgs) -> Result<SortOrder, Exit> {
    let text = parsed.text("order");
    match text.to_uppercase().as_str() {
        "" => Ok(SortOrder::None),
        "ASCEND" if target(parsed)? == SortTarget::Key => Ok(SortOrder::None),
        "ASCEND" => Ok(SortOrder::Ascend),
        "DESCEND" => Ok(SortOrder::Descend),
        _ => Err(Exit::new(Code::BadFeature, format!("bad sort order {text}"))),
    }
}

fn target(parsed: &ParsedArgs) -> Result<SortTarget, Exit> {
    let text = parsed.text("sort-by");
    match text.to_uppercase().as_str() {
        "" | "KEY" => Ok(SortTarget::Key),
        "CREATE" => Ok(SortTarget::Create),
        "MODIFY" => Ok(SortTarget::Mod),
        "VALUE" => Ok(SortTarget::Value),
        "VERSION" => Ok(SortTarget::Version),
        _ => Err(Exit::new(Code::BadFeature, format!("bad sort target {text}"))),
    }
}

/// Returns an upper bound. Errors: it is less than the lower bound.
fn bound(parsed: &ParsedArgs, name: &str, flag: &str) -> Result<i64, Exit> {
    let (min, max) = (parsed.int(&format!("min-{flag}")), parsed.int(&format!("max-{flag}")));
    if max > 0 && min > max {
        let text = format!("getMin{name}(={min}) > getMax{name}(={max})");
        return Err(Exit::new(Code::BadFeature, text));
    }
    Ok(max.max(0))
}
