//! The writes of the console. Each succeeds only if its key is still as the user has seen it.

use holdfast_api::proto::etcdserverpb as pb;
use serde::Deserialize;
use serde_json::json;

use super::failure::ConsoleFailure;
use super::text::EscapedName;
use super::{Answer, Console, keys};
use crate::undo::swap;

/// A console that may write.
pub struct Editor<'a>(&'a Console);

/// A new value for a key or, with the revision 0, a new key.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyEdit {
    key: EscapedName,
    value: String,
    mod_revision: i64,
    /// The `keys::digest` of what the user has seen.
    digest: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Delete {
    key: EscapedName,
    mod_revision: i64,
    digest: Option<String>,
    /// The user knows that the key has a lease.
    #[serde(default)]
    with_lease: bool,
}

impl<'a> Editor<'a> {
    pub fn new(console: &'a Console) -> Result<Editor<'a>, ConsoleFailure> {
        if !console.may_write {
            return Err(ConsoleFailure::new("this console only reads; start it with --write"));
        }
        Ok(Editor(console))
    }

    pub fn console(&self) -> &'a Console {
        self.0
    }

    /// Changes a key and keeps its lease, or creates it.
    pub async fn put(&self, KeyEdit { key, value, mod_revision, digest }: KeyEdit) -> Answer {
        if self.lease_if_unchanged(&key, mod_revision, digest).await?.is_none() {
            return Ok(json!({ "succeeded": false }));
        }
        let put =
            pb::PutRequest { value: value.into(), ignore_lease: mod_revision != 0, ..Default::default() };
        self.send(swap(&key, mod_revision, Some(put))).await
    }

    pub async fn delete(&self, Delete { key, mod_revision, digest, with_lease }: Delete) -> Answer {
        match self.lease_if_unchanged(&key, mod_revision, digest).await? {
            None => Ok(json!({ "succeeded": false })),
            Some(lease) if lease != 0 && !with_lease => Err(ConsoleFailure::new(
                "This key has a live lease, and may be a lock that a client holds. Nothing was deleted.",
            )),
            Some(_) => self.send(swap(&key, mod_revision, None)).await,
        }
    }

    /// The lease of a key, or 0. `None`: it is not the key that the user has seen. The revision alone does not prove
    /// that, because another cluster, or one that was restored, may have taken the place of the first.
    async fn lease_if_unchanged(
        &self,
        key: &[u8],
        mod_revision: i64,
        digest: Option<String>,
    ) -> Result<Option<i64>, ConsoleFailure> {
        if mod_revision == 0 {
            return Ok(Some(0));
        }
        let response = self.0.client().get(key).await?;
        let is_seen = digest.is_none_or(|seen| seen == keys::digest(&response));
        Ok(response.kvs.first().filter(|kv| is_seen && kv.mod_revision == mod_revision).map(|kv| kv.lease.0))
    }

    async fn send(&self, request: pb::TxnRequest) -> Answer {
        let response = self.0.client().txn(request).await.map_err(ConsoleFailure::of_write)?;
        Ok(json!({ "succeeded": response.succeeded }))
    }
}
