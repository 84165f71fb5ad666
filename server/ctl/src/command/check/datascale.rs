//! `check datascale`: measures how much memory of a server a number of keys takes.

use holdfast_client::page::page;
use holdfast_client::{Client, Config};

use super::load::{Load, Puts};
use super::{AUTO_COMPACT, AUTO_DEFRAG, LOAD, check_no_keys, compact, defragment, delete_keys, load};
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::print_line;
use crate::terminal;

const PREFIX: Flag<String> =
    Flag::text("prefix", "/etcdctl-check-datascale/", "prefix of the test keys; no existing key may have it");

pub static SPEC: Spec =
    Spec::leaf("datascale", "Measures how much memory a member needs for a number of keys", |parsed| {
        Box::pin(datascale(parsed))
    })
    .long(
        "Measures how much memory a member needs for a number of keys.

The test writes 10,000 (s), 100,000 (m), 1,000,000 (l) or 3,000,000 (xl) keys of 1 KiB each, including
the value. It prints the growth of the first endpoint's resident memory, and deletes the keys.",
    )
    .flags(&[LOAD.spec, PREFIX.spec, AUTO_COMPACT.spec, AUTO_DEFRAG.spec]);

const METRIC: &str = "process_resident_memory_bytes";
const KEY_BYTES: usize = 512;
const VALUE_BYTES: usize = 512;
const BYTES_PER_MB: f64 = 1024.0 * 1024.0;

struct Size {
    keys: u64,
    clients: usize,
}

const SIZES: [Size; 4] = [
    Size { keys: 10_000, clients: 50 },
    Size { keys: 100_000, clients: 200 },
    Size { keys: 1_000_000, clients: 500 },
    Size { keys: 3_000_000, clients: 1000 },
];

async fn datascale(parsed: &ParsedArgs) -> CommandResult {
    let size = &SIZES[load(parsed)?];
    let prefix = parsed.get(PREFIX);
    let config = globals::config(parsed).await?;
    parsed.printer()?;
    let mut clients = Vec::new();
    for _ in 0..size.clients {
        clients.push(Client::connect(config.clone()).await.map_err(bad_connection)?);
    }
    check_no_keys(&clients[0], &prefix, "").await?;
    let before = memory(&config, "before").await?;
    let keys = size.keys;
    let bytes = KEY_BYTES + VALUE_BYTES;
    let count = size.clients;
    print_line(&format!(
        "Start data scale check for work load [{keys} key-value pairs, {bytes} bytes per key-value, {count} \
         concurrent clients]."
    ))?;
    let puts = Puts { prefix: prefix.clone(), key_bytes: KEY_BYTES, value_bytes: VALUE_BYTES };
    let load = Load::start(&clients);
    let show = terminal::shows_progress();
    for done in 1..=keys {
        load.put(puts.next()).await;
        if show && (done * 100).is_multiple_of(keys) {
            terminal::progress(done, keys);
        }
    }
    let report = load.finish().await;
    let after = memory(&config, "after").await?;
    let revision = delete_keys(&clients[0], &prefix).await?;
    if parsed.get(AUTO_COMPACT) {
        compact(&clients[0], revision).await?;
    }
    if parsed.get(AUTO_DEFRAG) {
        defragment(&clients[0]).await?;
    }
    if !report.failures.is_empty() {
        print_line("FAIL: too many errors")?;
        for (text, count) in &report.failures {
            print_line(&format!("FAIL: ERROR({text}) -> {count}"))?;
        }
        return Err(Exit::silent(1));
    }
    print_line(&format!("PASS: Approximate system memory used : {:.2} MB.", (after - before) / BYTES_PER_MB))
}

/// Reads the memory usage from the server's metrics.
async fn memory(config: &Config, when: &str) -> Result<f64, Exit> {
    let text = page(&config.endpoints[0], config.tls.as_deref(), "/metrics")
        .await
        .map_err(|error| format!("fetch error: {error}"));
    let found = text.and_then(|text| {
        let line = text.lines().find_map(|line| line.strip_prefix(METRIC));
        let value = line.ok_or_else(|| format!("could not find: {METRIC}"))?;
        value.trim().parse::<f64>().map_err(|error| format!("parse error: {error}"))
    });
    match found {
        Ok(bytes) if bytes > 0.0 => Ok(bytes),
        other => {
            if let Err(why) = other {
                print_line(&why)?;
            }
            print_line(&format!("FAIL: Could not read {METRIC} {when} the put operations."))?;
            Err(Exit::silent(1))
        }
    }
}
