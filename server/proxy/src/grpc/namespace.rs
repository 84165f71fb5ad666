//! Adds a prefix to all keys in the cluster, and removes it from responses, so that clients do not see it.
//!
//! Source: etcd 3.7.4 client/v3/namespace.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::wire::KeyValue;
use holdfast_client::keys::prefix_end;
use holdfast_core::Status as Refusal;
use holdfast_core::boundary::WatchEvent;
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;
use tonic::Status;

/// The prefix from `--namespace`, or empty.
#[derive(Clone, Debug, Default)]
pub struct Namespace(Bytes);

impl Namespace {
    pub fn new(prefix: &str) -> Namespace {
        Namespace(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    /// Adds the prefix to a key.
    /// Errors: the key is empty.
    pub fn add_prefix_to_key(&self, key: &mut Bytes) -> Result<(), Status> {
        if self.0.is_empty() {
            return Ok(());
        }
        if key.is_empty() {
            return Err(Status::invalid_argument(Refusal::EmptyKey.text()));
        }
        *key = self.with_prefix(key);
        Ok(())
    }

    /// Adds the prefix to a range. The end `\0`, which means all keys, becomes the end of the prefix.
    pub fn add_prefix(&self, key: &mut Bytes, range_end: &mut Bytes) -> Result<(), Status> {
        self.add_prefix_to_key(key)?;
        if !self.0.is_empty() && !range_end.is_empty() {
            *range_end = match &range_end[..] {
                [0] => Bytes::from(prefix_end(&self.0)),
                end => self.with_prefix(end),
            };
        }
        Ok(())
    }

    fn with_prefix(&self, key: &[u8]) -> Bytes {
        Bytes::from([&self.0, key].concat())
    }

    pub fn add_prefix_to_txn(&self, txn: &mut pb::TxnRequest) -> Result<(), Status> {
        if self.0.is_empty() {
            return Ok(());
        }
        for compare in &mut txn.compare {
            self.add_prefix(&mut compare.key, &mut compare.range_end)?;
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Op::RequestRange(range)) => self.add_prefix(&mut range.key, &mut range.range_end)?,
                Some(Op::RequestPut(put)) => self.add_prefix_to_key(&mut put.key)?,
                Some(Op::RequestDeleteRange(delete)) => {
                    self.add_prefix(&mut delete.key, &mut delete.range_end)?
                }
                // The recursion is bounded, because the decoder limits the depth of messages.
                Some(Op::RequestTxn(txn)) => self.add_prefix_to_txn(txn)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Removes the prefix from the keys of a response.
    pub fn remove_prefix<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        if !self.0.is_empty() {
            kvs.into_iter().for_each(|kv| self.remove_prefix_from_key(&mut kv.0.key));
        }
    }

    fn remove_prefix_from_key(&self, key: &mut Arc<[u8]>) {
        *key = Arc::from(key.strip_prefix(&self.0[..]).expect("only keys with the prefix were requested"));
    }

    pub fn remove_prefix_from_events(&self, events: &mut [WatchEvent]) {
        if !self.0.is_empty() {
            for event in events {
                self.remove_prefix_from_key(&mut event.kv.key);
                event.prev_kv.iter_mut().for_each(|kv| self.remove_prefix_from_key(&mut kv.key));
            }
        }
    }

    pub fn remove_prefix_from_txn(&self, txn: &mut pb::TxnResponse) {
        if self.0.is_empty() {
            return;
        }
        for response in txn.responses.iter_mut().filter_map(|op| op.response.as_mut()) {
            match response {
                OpResponse::ResponseRange(range) => self.remove_prefix(&mut range.kvs),
                OpResponse::ResponsePut(put) => self.remove_prefix(&mut put.prev_kv),
                OpResponse::ResponseDeleteRange(delete) => self.remove_prefix(&mut delete.prev_kvs),
                OpResponse::ResponseTxn(txn) => self.remove_prefix_from_txn(txn),
            }
        }
    }

    /// Removes the prefix from the keys of a lease. Keys without the prefix are left out.
    pub fn remove_prefix_from_lease_keys(&self, keys: &mut Vec<Bytes>) {
        let own_keys = keys.iter().filter(|key| key.starts_with(&self.0));
        *keys = own_keys.map(|key| key.slice(self.0.len()..)).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_ends_with_the_namespace() {
        let namespace = Namespace::new("app/");
        for (range, expected) in [
            (("k", ""), ("app/k", "")),
            (("k", "l"), ("app/k", "app/l")),
            (("k", "\0"), ("app/k", "app0")),
            (("\0", "\0"), ("app/\0", "app0")),
        ] {
            let (mut key, mut range_end) = (Bytes::from(range.0), Bytes::from(range.1));
            namespace.add_prefix(&mut key, &mut range_end).expect("the key is not empty");
            assert_eq!((&key[..], &range_end[..]), (expected.0.as_bytes(), expected.1.as_bytes()));
        }
        let refused = namespace.add_prefix_to_key(&mut Bytes::new()).expect_err("the key is empty");
        assert_eq!(refused.message(), "etcdserver: key is not provided");
        let mut keys = vec![Bytes::from("app/a"), Bytes::from("other")];
        namespace.remove_prefix_from_lease_keys(&mut keys);
        assert_eq!(keys, ["a"]);
    }
}
