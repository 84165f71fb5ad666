//! All writes of the console. Each succeeds only if its key is still as the user has seen it.

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use holdfast_core::status::Status as Refusal;
use holdfast_net::proto::etcdserverpb as pb;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use serde_json::json;

use super::past::Span;
use super::text::escaped;
use super::{Answer, Console, REQUESTS_AT_ONCE};
use crate::client::CallError;
use crate::client::queue::op;
use crate::command::diff;
use crate::exit::Exit;

/// A console that may write.
pub struct Editor<'a>(&'a Console);

impl Editor<'_> {
    pub fn new(console: &Console) -> Result<Editor<'_>, Exit> {
        if !console.may_write {
            return Err(Exit::error("this console only reads; start it with --write"));
        }
        Ok(Editor(console))
    }

    /// Changes a key and keeps its lease. With the revision 0, creates it.
    pub async fn put(&self, key: &[u8], value: String, mod_revision: i64) -> Answer {
        let put =
            pb::PutRequest { value: value.into(), ignore_lease: mod_revision != 0, ..Default::default() };
        Ok(json!({ "succeeded": self.swap(key, mod_revision, Some(put)).await? }))
    }

    pub async fn delete(&self, key: &[u8], mod_revision: i64) -> Answer {
        Ok(json!({ "succeeded": self.swap(key, mod_revision, None).await? }))
    }

    /// Undoes the changes in the first page of a span. Each key has a transaction of its own, so that neither the size
    /// of the prefix nor one busy key prevents the others.
    pub async fn restore(&self, span: &Span) -> Answer {
        if !span.is_fixed() {
            return Err(Exit::error("a restore needs the two revisions of its preview"));
        }
        let page = span.first_page(self.0).await?;
        let swaps = stream::iter(&page.keys)
            .map(async |(key, [_, seen])| (key, self.restore_key(key, span.from, *seen).await));
        let mut swaps = swaps.buffered(REQUESTS_AT_ONCE);
        let mut kept = Vec::new();
        while let Some((key, swapped)) = swaps.next().await {
            let why = match swapped {
                Ok(true) => continue,
                Ok(false) => "It has changed in the meantime.",
                // Without its lease, a lock or a registration would stay for ever.
                Err(error) if error.is(Refusal::LeaseNotFound) => "Its lease has ended.",
                Err(error) => return Err(error.into()),
            };
            kept.push(json!({ "key": escaped(key), "why": why }));
        }
        Ok(
            json!({ "restored": page.keys.len() - kept.len(), "kept": kept, "next": page.next.as_deref().map(escaped) }),
        )
    }

    async fn restore_key(&self, key: &Bytes, revision: i64, mod_revision: i64) -> Result<bool, CallError> {
        let then = diff::at(&self.0.client(), key, revision).await?;
        let put = then.map(|kv| pb::PutRequest {
            value: kv.value.to_vec().into(),
            lease: kv.lease.0,
            ..Default::default()
        });
        self.swap(key, mod_revision, put).await
    }

    /// Writes or, without `put`, deletes a key. Returns false if it has another `mod_revision`.
    async fn swap(
        &self,
        key: &[u8],
        mod_revision: i64,
        put: Option<pb::PutRequest>,
    ) -> Result<bool, CallError> {
        let key = Bytes::copy_from_slice(key);
        let is_unchanged = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(mod_revision)),
            ..Default::default()
        };
        let write = match put {
            Some(put) => Op::RequestPut(pb::PutRequest { key, ..put }),
            None => Op::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
        };
        let request =
            pb::TxnRequest { compare: vec![is_unchanged], success: vec![op(write)], failure: Vec::new() };
        Ok(self.0.client().txn(request).await?.succeeded)
    }
}
