//! What travels on a watch stream, in both directions.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::base::{KeyValue, WatchId};
use crate::encoded;
use crate::request::Credentials;

/// An operation of a client on its watch stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum StreamOp {
    /// The credentials of the client; if sent at all, the first operation. They are used to authorize each watcher when
    /// it is created.
    Open { credentials: Credentials },
    /// Create a watcher. The response is a `WatchResponse` with `created`.
    Create(WatchCreate),
    /// Cancel a watcher. The response has `canceled`; no events follow it.
    Cancel { watch_id: WatchId },
    /// A manual progress request (etcd's `WatchProgressRequest`). The response contains the current revision. It is
    /// sent only if every watcher of the stream has received all events up to that revision.
    Progress,
    /// The client has received responses that cost `bytes` (`WatchResponse::credit_bytes`). Events are delivered while
    /// the credit of the stream is positive.
    Credit { bytes: u64 },
    /// The stream has ended. Nothing more is delivered to it.
    Close,
}

/// A request for a new watcher: etcd's `WatchCreateRequest`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchCreate {
    /// `KeyRange::new` describes `key` and `range_end`.
    #[serde(with = "encoded")]
    pub key: Bytes,
    /// The end of the range; empty for a single key.
    #[serde(with = "encoded")]
    pub range_end: Bytes,
    /// The first revision whose events are delivered. 0: the next one.
    pub start_revision: i64,
    /// Send a response without events at intervals, while there are none.
    pub progress_notify: bool,
    /// Do not deliver puts.
    pub no_put: bool,
    /// Do not deliver deletions.
    pub no_delete: bool,
    /// Include the previous value of the key in each event, unless it is compacted.
    pub prev_kv: bool,
    /// 0: the node chooses the id.
    pub watch_id: WatchId,
    /// The client accepts large responses in fragments.
    pub fragment: bool,
}

/// A response on a watch stream: etcd's `WatchResponse`. The crate `net` splits large ones into fragments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchResponse {
    /// The revision in the header of the response.
    pub revision: i64,
    /// The term of the last applied entry.
    pub raft_term: u64,
    /// -1 in the response to a manual progress request, and if a watcher was refused.
    pub watch_id: WatchId,
    /// The response confirms or refuses a new watcher.
    pub created: bool,
    /// The watcher has ended, and receives no more events.
    pub canceled: bool,
    /// Not 0 if the watcher was canceled because its next revision is compacted.
    pub compact_revision: i64,
    /// Why a new watcher was refused; empty otherwise.
    pub cancel_reason: &'static str,
    /// The client accepts this response in fragments.
    pub fragment: bool,
    /// Shared by all watchers with the same range and options.
    pub events: Arc<Vec<WatchEvent>>,
}

impl WatchResponse {
    /// The credit that delivering this response takes from its stream; the client returns it with `StreamOp::Credit`.
    /// Responses without events cost nothing, since there are no more of them than requests of the client.
    pub fn credit_bytes(&self) -> u64 {
        self.events.iter().map(WatchEvent::credit_bytes).sum()
    }
}

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchEvent {
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// The key after the change.
    pub kv: KeyValue,
    /// The key before the change, if the watcher has requested it.
    pub prev_kv: Option<KeyValue>,
}

impl WatchEvent {
    /// The share of one event in `WatchResponse::credit_bytes`: the bytes of its keys and values, and a constant.
    pub fn credit_bytes(&self) -> u64 {
        let kv_bytes = |kv: &KeyValue| (kv.key.len() + kv.value.len()) as u64;
        64 + kv_bytes(&self.kv) + self.prev_kv.as_ref().map_or(0, kv_bytes)
    }
}

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or changed.
    Put,
    /// The key was deleted, or its lease has ended.
    Delete,
}
