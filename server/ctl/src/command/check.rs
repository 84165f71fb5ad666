//! `check`: measures how much load a cluster can handle.

pub mod datascale;
pub mod load;
pub mod perf;
pub mod report;

use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;
use holdfast_client::{CallError, Client};
use tokio::time::Instant;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind, bad_connection};
use crate::output::print_line;

/// Timeout of each request that cleans up.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

pub static SPEC: Spec = Spec::holder(
    "check <subcommand>",
    "Runs load tests against the cluster",
    &[&perf::SPEC, &datascale::SPEC],
)
.group(Group::Utility);

const LOADS: &[&str] = &["s", "m", "l", "xl"];
const LOAD: Flag<String> = Flag::text("load", "s", "size of the workload: s, m, l or xl").values(LOADS);
const AUTO_COMPACT: Flag<bool> =
    Flag::bool("auto-compact", "after the test, compact the history of all keys, not only of the test keys");
const AUTO_DEFRAG: Flag<bool> = Flag::bool("auto-defrag", "after the test, defragment each endpoint");

/// The index of the chosen load in the tables of loads.
fn load(parsed: &ParsedArgs) -> Result<usize, Exit> {
    match parsed.get(LOAD).as_str() {
        "s" | "small" => Ok(0),
        "m" | "medium" => Ok(1),
        "l" | "large" => Ok(2),
        "xl" | "xLarge" => Ok(3),
        other => Err(Exit::new(ExitKind::BadFeature, format!("unknown load option {other}"))),
    }
}

/// Errors: there are keys with the prefix, which the check would delete.
async fn check_no_keys(client: &Client, prefix: &str, quote: &str) -> CommandResult {
    let (key, range_end) = prefix_range(prefix.into());
    let request = pb::RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        limit: 1,
        ..pb::RangeRequest::default()
    };
    if client.range(request).await?.kvs.is_empty() {
        return Ok(());
    }
    let text = format!(
        "prefix {prefix:?} has keys. Delete with {quote}etcdctl del --prefix {prefix}{quote} first, but only if an \
         earlier check has left them; otherwise choose another --prefix"
    );
    Err(Exit::new(ExitKind::InvalidInput, text))
}

/// Deletes the keys of the check. Returns the revision of the deletion.
async fn delete_keys(client: &Client, prefix: &str) -> Result<i64, CallError> {
    let (key, range_end) = prefix_range(prefix.into());
    let request = pb::DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: false };
    let response = client.unbounded().until(Instant::now() + CLEANUP_TIMEOUT).delete_range(request).await?;
    Ok(response.header.map_or(0, |header| header.revision))
}

async fn compact(client: &Client, revision: i64) -> CommandResult {
    print_line(&format!("Compacting with revision {revision}"))?;
    let client = client.unbounded().until(Instant::now() + CLEANUP_TIMEOUT);
    client.compact(pb::CompactionRequest { revision, physical: true }).await?;
    print_line(&format!("Compacted with revision {revision}"))
}

async fn defragment(client: &Client) -> CommandResult {
    for endpoint in &client.config().endpoints {
        print_line(&format!("Defragmenting {endpoint:?}"))?;
        let one = Client::connect(client.config().at(endpoint)).await.map_err(bad_connection)?;
        one.until(Instant::now() + CLEANUP_TIMEOUT).defragment(pb::DefragmentRequest {}).await?;
        print_line(&format!("Defragmented {endpoint:?}"))?;
    }
    Ok(())
}
