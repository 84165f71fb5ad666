//! `make-mirror`: copies the keys of one cluster to another, and then each change.
//!
//! Source: etcd 3.7.4 client/v3/mirror/syncer.go.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::keys::prefix_range;
use holdfast_client::queue::op;
use holdfast_client::watch::Watcher;
use holdfast_client::{CallError, Client, Config, tls};
use holdfast_core::Status as Refusal;
use holdfast_core::boundary::{EventKind, WatchEvent};
use pb::request_op::Request as Op;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::print_line;

/// Number of keys in one response.
const BATCH: i64 = 1000;
/// How often the number of copied keys is printed.
const PRINT_INTERVAL: Duration = Duration::from_secs(30);

const PREFIX: Flag<String> = Flag::text("prefix", "", "mirror only keys with this prefix");
const REV: Flag<i64> = Flag::int(
    "rev",
    "0",
    "copy only the changes from this revision on (0 or 1: copy the existing keys first)",
);
const MAX_TXN_OPS: Flag<u64> = Flag::uint(
    "max-txn-ops",
    "128",
    "maximum number of operations in a transaction on the destination (0: no limit)",
);
const DEST_PREFIX: Flag<String> =
    Flag::text("dest-prefix", "", "prefix that replaces --prefix on the destination");
const NO_DEST_PREFIX: Flag<bool> =
    Flag::bool("no-dest-prefix", "remove --prefix from the keys on the destination");
const DEST_CERT: Flag<String> =
    Flag::text("dest-cert", "", "TLS client certificate file for the destination");
const DEST_KEY: Flag<String> = Flag::text("dest-key", "", "private key file of --dest-cert");
const DEST_CACERT: Flag<String> =
    Flag::text("dest-cacert", "", "CA file for verifying the destination's certificate");
const DEST_INSECURE_TRANSPORT: Flag<bool> = Flag::bool_on(
    "dest-insecure-transport",
    "connect without TLS unless the destination or a TLS flag requires it",
);
const DEST_USER: Flag<String> =
    Flag::text("dest-user", "", "user on the destination, name[:password]; prompts for a missing password");
const DEST_PASSWORD: Flag<String> = Flag::text("dest-password", "", "password of --dest-user");

pub static SPEC: Spec = Spec::leaf(
    "make-mirror <destination-endpoint>",
    "Mirrors keys to another cluster continuously",
    |parsed| Box::pin(make_mirror(parsed)),
)
.long(
    "Mirrors keys to another cluster continuously.

The command copies the existing keys from --endpoints, and then each change until it is interrupted.
Revisions, leases, users and roles are not copied. Every 30 seconds, it prints the number of puts and
deletes that it has copied.",
)
.group(Group::Utility)
.flags(&[
    PREFIX.spec,
    REV.spec,
    MAX_TXN_OPS.spec,
    DEST_PREFIX.spec,
    NO_DEST_PREFIX.spec,
    DEST_CERT.spec,
    DEST_KEY.spec,
    DEST_CACERT.spec,
    DEST_INSECURE_TRANSPORT.spec,
    DEST_USER.spec,
    DEST_PASSWORD.spec,
]);

/// Replaces the prefix of keys.
#[derive(Clone)]
struct Renaming {
    prefix: Vec<u8>,
    becomes: Vec<u8>,
}

impl Renaming {
    fn rename(&self, key: &[u8]) -> Vec<u8> {
        match key.strip_prefix(self.prefix.as_slice()) {
            Some(rest) => [&self.becomes, rest].concat(),
            None => key.to_vec(),
        }
    }
}

async fn make_mirror(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [destination] = words.as_slice() else {
        return Err(Exit::arguments("make-mirror takes one destination argument"));
    };
    let to = Client::connect(destination_config(parsed, destination)?).await.map_err(bad_connection)?;
    let (from, _) = parsed.connect_to_stay().await?;
    let no_prefix = parsed.get(NO_DEST_PREFIX);
    let dest_prefix = text(parsed, DEST_PREFIX);
    if no_prefix && !dest_prefix.is_empty() {
        let text = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
        return Err(Exit::arguments(text));
    }
    let prefix = text(parsed, PREFIX);
    let becomes = if dest_prefix.is_empty() && !no_prefix { prefix.clone() } else { dest_prefix };
    let ops_max = match parsed.get(MAX_TXN_OPS) {
        0 => usize::MAX,
        count => usize::try_from(count).unwrap_or(usize::MAX),
    };
    let copied = Arc::new(AtomicU64::new(0));
    let mirror =
        Mirror { from, to, renaming: Renaming { prefix, becomes }, ops_max, copied: Arc::clone(&copied) };
    let telling = tokio::spawn(print_count(copied));
    let ended = mirror.run(parsed.get(REV)).await;
    telling.abort();
    // The copy never ends without an error.
    ended.and_then(|()| Err(Exit::error("<nil>")))
}

fn text(parsed: &ParsedArgs, flag: Flag<String>) -> Vec<u8> {
    crate::cli::parse::bytes(&parsed.os_text(flag))
}

fn destination_config(parsed: &ParsedArgs, destination: &str) -> Result<Config, Exit> {
    let flags = tls::Flags {
        cert: parsed.get(DEST_CERT),
        key: parsed.get(DEST_KEY),
        cacert: parsed.get(DEST_CACERT),
        insecure_transport: parsed.get(DEST_INSECURE_TRANSPORT),
        ..tls::Flags::default()
    };
    let prompt = "Destination Password: ";
    let bytes = |flag: Flag<i64>| usize::try_from(parsed.get(flag)).unwrap_or(0);
    Ok(Config {
        endpoints: vec![destination.to_owned()],
        dial_timeout: parsed.get(globals::DIAL_TIMEOUT),
        connect_timeout: Duration::ZERO,
        keepalive_time: parsed.get(globals::KEEPALIVE_TIME),
        keepalive_timeout: parsed.get(globals::KEEPALIVE_TIMEOUT),
        send_bytes_max: bytes(globals::MAX_REQUEST_BYTES),
        receive_bytes_max: bytes(globals::MAX_RECV_BYTES),
        tls: tls::ClientTls::new(&flags).map_err(Exit::arguments)?.map(Arc::new),
        identity: globals::named(parsed.get(DEST_USER), parsed.get(DEST_PASSWORD), prompt)?,
    })
}

/// Prints the number of copied keys from time to time.
async fn print_count(copied: Arc<AtomicU64>) {
    loop {
        tokio::time::sleep(PRINT_INTERVAL).await;
        // If standard output is closed, the copy continues.
        print_line(&copied.load(Ordering::Relaxed).to_string()).ok();
    }
}

struct Mirror {
    from: Client,
    to: Client,
    renaming: Renaming,
    ops_max: usize,
    copied: Arc<AtomicU64>,
}

impl Mirror {
    async fn run(&self, revision: i64) -> CommandResult {
        let mut revision = revision.max(1) - 1;
        if revision == 0 {
            revision = self.copy_all().await?;
        }
        let (key, range_end) = prefix_range(self.renaming.prefix.clone());
        let create = pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: revision + 1,
            ..pb::WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(&self.from, create);
        while let Some(update) = watcher.next().await {
            if update.compact_revision != 0 {
                return Err(Exit::error(Refusal::Compacted.text()));
            }
            self.copy_events(&update.events).await?;
        }
        Ok(())
    }

    /// Copies all keys at one revision, and returns the revision.
    async fn copy_all(&self) -> Result<i64, CallError> {
        let probe = if self.renaming.prefix.is_empty() { b"foo" } else { self.renaming.prefix.as_slice() };
        let revision = self.from.get(probe).await?.header.map_or(0, |header| header.revision);
        let (mut key, range_end) = prefix_range(self.renaming.prefix.clone());
        loop {
            let request = pb::RangeRequest {
                key: key.into(),
                range_end: range_end.clone().into(),
                limit: BATCH,
                revision,
                ..pb::RangeRequest::default()
            };
            let response = self.from.range(request).await?;
            for kv in &response.kvs {
                let key = self.renaming.rename(&kv.key).into();
                let put = pb::PutRequest { key, value: kv.value.clone(), ..pb::PutRequest::default() };
                self.to.put(put).await?;
                self.copied.fetch_add(1, Ordering::Relaxed);
            }
            let Some(last) = response.kvs.last().filter(|_| response.more) else { return Ok(revision) };
            key = [&last.key[..], &[0]].concat();
        }
    }

    /// Copies the changes of each revision in one transaction, unless there are more than `ops_max`.
    async fn copy_events(&self, events: &[WatchEvent]) -> Result<(), CallError> {
        let mut ops = Vec::new();
        let mut revision = 0;
        for event in events {
            let is_next = revision != 0 && event.kv.mod_revision > revision;
            if is_next || ops.len() == self.ops_max {
                self.commit(std::mem::take(&mut ops)).await?;
            }
            revision = event.kv.mod_revision;
            let key = self.renaming.rename(&event.kv.key).into();
            ops.push(op(match event.kind {
                EventKind::Put => {
                    let value = event.kv.value.clone();
                    Op::RequestPut(pb::PutRequest { key, value, ..pb::PutRequest::default() })
                }
                EventKind::Delete => Op::RequestDeleteRange(pb::DeleteRangeRequest {
                    key,
                    ..pb::DeleteRangeRequest::default()
                }),
            }));
            self.copied.fetch_add(1, Ordering::Relaxed);
        }
        if ops.is_empty() { Ok(()) } else { self.commit(ops).await }
    }

    async fn commit(&self, success: Vec<pb::RequestOp>) -> Result<(), CallError> {
        self.to.txn(pb::TxnRequest { success, ..pb::TxnRequest::default() }).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_are_replaced_at_the_start_of_keys() {
        let renaming =
            |prefix: &str, becomes: &str| Renaming { prefix: prefix.into(), becomes: becomes.into() };
        assert_eq!(renaming("a/", "b/").rename(b"a/x"), b"b/x");
        assert_eq!(renaming("a/", "").rename(b"a/x"), b"x");
        assert_eq!(renaming("", "b/").rename(b"x"), b"b/x");
    }
}
