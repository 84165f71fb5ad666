//! What a restore does with each key, and the preview of that.

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_core::base::KeyValue;
use prost::Message as _;
use serde_json::{Value, json};

use crate::command::diff;
use crate::console::edits::swap;
use crate::console::leases::lock_name;
use crate::console::past::Span;
use crate::console::text::escaped;
use crate::console::{Answer, Console, REQUESTS_AT_ONCE};

/// Number of keys that a list names. The others are counted.
const LISTED_MAX: usize = 100;
/// The default of a server's `--max-request-bytes`. Clients cannot query that setting.
const REQUEST_BYTES_DEFAULT: usize = 1_572_864;
/// What a key adds to the transactions around its own, at most.
const NESTING_BYTES: usize = 12;

pub const CHANGED: &str = "It has changed in the meantime.";
pub const LEASE_ENDED: &str = "Its earlier lease has ended.";

pub enum Step {
    /// The key stays as it is, for this reason.
    Keep(&'static str),
    Write(Write),
}

pub struct Write {
    pub txn: pb::TxnRequest,
    /// How a live client depends on the key. Such a key is written only if the user asks for it.
    pub lease_use: Option<LeaseUse>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LeaseUse {
    Lock,
    Current,
    Earlier,
}

impl Write {
    pub fn bytes(&self) -> usize {
        self.txn.encoded_len() + NESTING_BYTES
    }
}

impl LeaseUse {
    pub fn reason(self) -> &'static str {
        match self {
            LeaseUse::Lock => "A client holds this lock or election, or waits for it.",
            LeaseUse::Current => "It has a live lease.",
            LeaseUse::Earlier => "Its earlier lease is still alive.",
        }
    }
}

/// The first keys of a kind with their reasons, and the number of all.
#[derive(Default)]
pub struct KeyList {
    pub listed: Vec<Value>,
    pub count: usize,
}

impl KeyList {
    pub fn add(&mut self, key: &[u8], why: &str) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            self.listed.push(json!({ "key": escaped(key), "why": why }));
        }
    }
}

/// The size up to which a restore is tried as one transaction.
pub fn bytes_max(console: &Console) -> usize {
    match console.client.config().send_bytes_max {
        0 => REQUEST_BYTES_DEFAULT,
        given => given,
    }
}

/// The steps that undo the changes in a page since the revision `from`.
pub fn steps<'a>(
    console: &'a Console,
    page: &'a diff::Page,
    from: i64,
) -> impl Stream<Item = Result<(&'a Bytes, Step), CallError>> {
    let each = stream::iter(&page.keys)
        .map(move |(key, revisions)| async move { Ok((key, step(console, key, *revisions, from).await?)) });
    each.buffered(REQUESTS_AT_ONCE)
}

/// `earlier`, `seen`: the `mod_revision` of the key at both ends of the span.
async fn step(
    console: &Console,
    key: &Bytes,
    [earlier, seen]: [i64; 2],
    from: i64,
) -> Result<Step, CallError> {
    let now = diff::at(&console.client(), key, 0).await?;
    if now.as_ref().map_or(0, |kv| kv.mod_revision) != seen {
        return Ok(Step::Keep(CHANGED));
    }
    let then = if earlier == 0 { None } else { diff::at(&console.client(), key, from).await? };
    let lease_of = |kv: &Option<KeyValue>| kv.as_ref().map_or(0, |kv| kv.lease.0);
    let lease = lease_of(&now);
    let earlier_lease = lease_of(&then);
    if earlier_lease != 0 && earlier_lease != lease {
        // Without its lease, a lock or a registration would stay for ever.
        if !is_alive(console, earlier_lease).await? {
            return Ok(Step::Keep(LEASE_ENDED));
        }
        // Its client would not release the lock again, so all others would wait until that client ends.
        if lock_name(key, earlier_lease).is_some() {
            return Ok(Step::Keep("Its client has released this lock or election."));
        }
    }
    let lease_use = match (lease, earlier_lease) {
        (0, 0) => None,
        (0, _) => Some(LeaseUse::Earlier),
        _ if lock_name(key, lease).is_some() => Some(LeaseUse::Lock),
        _ => Some(LeaseUse::Current),
    };
    let put = then.map(|kv| pb::PutRequest {
        value: kv.value.to_vec().into(),
        lease: earlier_lease,
        ..Default::default()
    });
    Ok(Step::Write(Write { txn: swap(key, seen, put), lease_use }))
}

async fn is_alive(console: &Console, id: i64) -> Result<bool, CallError> {
    let response =
        console.client().lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false }).await?;
    Ok(response.granted_ttl > 0)
}

#[derive(Default)]
struct Counts {
    deletes: usize,
    changes: usize,
    creates: usize,
    bytes: usize,
}

impl Counts {
    fn add(&mut self, revisions: [i64; 2], write: &Write) {
        match revisions {
            [0, _] => self.deletes += 1,
            [_, 0] => self.creates += 1,
            _ => self.changes += 1,
        }
        self.bytes += write.bytes();
    }

    fn json(&self) -> Value {
        json!({ "deletes": self.deletes, "changes": self.changes, "creates": self.creates, "bytes": self.bytes })
    }
}

/// What a restore would do in the first page of a span: in any case, and to keys with leases if the user asks.
pub async fn preview(console: &Console, span: &Span) -> Answer {
    span.check_fixed()?;
    let page = span.first_page(console).await?;
    let mut plain = Counts::default();
    let mut with_leases = Counts::default();
    let mut kept = KeyList::default();
    let mut leased = KeyList::default();
    let mut lock_count = 0;
    let mut steps = steps(console, &page, span.from);
    while let Some((key, step)) = steps.try_next().await? {
        match step {
            Step::Keep(why) => kept.add(key, why),
            Step::Write(write) => {
                with_leases.add(page.keys[key], &write);
                match write.lease_use {
                    Some(lease_use) => leased.add(key, lease_use.reason()),
                    None => plain.add(page.keys[key], &write),
                }
                lock_count += usize::from(write.lease_use == Some(LeaseUse::Lock));
            }
        }
    }
    Ok(json!({
        "plain": plain.json(),
        "with_leases": with_leases.json(),
        "bytes_max": bytes_max(console),
        "kept": kept.listed,
        "kept_count": kept.count,
        "leased": leased.listed,
        "leased_count": leased.count,
        "lock_count": lock_count,
        "next": page.next.as_deref().map(escaped),
    }))
}
