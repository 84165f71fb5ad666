//! `put`: writes a key.

use std::io::Read as _;

use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};

const LEASE: Flag<String> =
    Flag::text("lease", "0", "ID of the lease to attach the key to, in hexadecimal; 0 means none");
const PREV_KV: Flag<bool> = Flag::bool("prev-kv", "also print the key and its previous value");
pub const IGNORE_VALUE: Flag<bool> = Flag::bool("ignore-value", "keep the current value; the key must exist");
const IGNORE_LEASE: Flag<bool> = Flag::bool("ignore-lease", "keep the current lease; the key must exist");

pub static SPEC: Spec =
    Spec::leaf("put <key> [value]", "Sets the value of a key", |parsed| Box::pin(put(parsed)))
        .long(
            "Sets the value of a key.

If the value is omitted and --ignore-value is not set, the value is read from standard input:

  {program} put config < config.json

Write -- before a key or value that starts with a hyphen:

  {program} put -- offset -5",
        )
        .group(Group::KeyValue)
        .flags(&[LEASE.spec, PREV_KV.spec, IGNORE_VALUE.spec, IGNORE_LEASE.spec]);

pub const NEEDS: &str = "put command needs 1 argument and input from stdin or 2 arguments";

async fn put(parsed: &ParsedArgs) -> CommandResult {
    let request = request(parsed)?;
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&client.put(request).await?)
}

/// Converts the arguments to a request, also for a transaction. Without a value it is read from standard input.
pub fn request(parsed: &ParsedArgs) -> Result<pb::PutRequest, Exit> {
    let mut words = parsed.words().into_iter();
    let Some(key) = words.next() else { return Err(Exit::arguments(NEEDS)) };
    let value = words.next();
    let ignore_value = parsed.get(IGNORE_VALUE);
    let value = match value {
        Some(_) if ignore_value => {
            let text = "put command needs only 1 argument when 'ignore-value' is set";
            return Err(Exit::arguments(text));
        }
        Some(value) => value,
        None if ignore_value => Vec::new(),
        None => standard_input()?,
    };
    let lease = parse_int(&parsed.get(LEASE), 16)
        .map_err(|why| Exit::arguments(format!("bad lease ID ({why}), expecting ID in Hex")))?;
    Ok(pb::PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        prev_kv: parsed.get(PREV_KV),
        ignore_value,
        ignore_lease: parsed.get(IGNORE_LEASE),
    })
}

fn standard_input() -> Result<Vec<u8>, Exit> {
    let mut value = Vec::new();
    match std::io::stdin().lock().read_to_end(&mut value) {
        Ok(1..) => Ok(value),
        Ok(_) | Err(_) => Err(Exit::arguments(NEEDS)),
    }
}
