//! `etcdserverpb.KV` of the proxy. Passes calls on to the cluster, and caches the results of serializable ranges.

use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use futures_util::Stream;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;
use tonic::{Request, Response, Status};

use super::cache::{Cache, CacheKey};
use super::caller::{respond, split_request, status};
use super::leasing::{Leasing, is_plain, may_write};
use super::metrics::ProxyMetrics;
use super::namespace::Namespace;
use super::order::Order;

#[derive(Clone)]
pub struct ProxyKvService {
    pub client: Client,
    pub namespace: Namespace,
    pub cache: Arc<Mutex<Cache>>,
    pub order: Order,
    pub leasing: Option<Arc<Leasing>>,
    pub metrics: ProxyMetrics,
}

impl ProxyKvService {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the keys of a write from the cache, whether or not the write succeeded. `header`: that of the response,
    /// if there is one.
    fn invalidate(&self, key: &[u8], range_end: &[u8], header: Option<pb::ResponseHeader>) {
        self.order.observe(header);
        let mut cache = self.cache();
        cache.invalidate(key, range_end, header.map_or(0, |header| header.revision));
        self.metrics.cached.set(cache.count() as i64);
    }

    fn invalidate_txn(&self, txn: &pb::TxnRequest, header: Option<pb::ResponseHeader>) {
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Op::RequestPut(put)) => self.invalidate(&put.key, &[], header),
                Some(Op::RequestDeleteRange(delete)) => {
                    self.invalidate(&delete.key, &delete.range_end, header)
                }
                Some(Op::RequestTxn(txn)) => self.invalidate_txn(txn, header),
                Some(Op::RequestRange(_)) | None => {}
            }
        }
        // If a comparison failed, the client's data was old, and the cached value may be old too.
        for compare in &txn.compare {
            self.invalidate(&compare.key, &compare.range_end, header);
        }
    }

    /// Performs a transaction. Its keys do not include the namespace.
    pub async fn execute_txn(
        &self,
        client: &Client,
        mut txn: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        self.namespace.add_prefix_to_txn(&mut txn)?;
        let mut response = client.txn(txn.clone()).await;
        self.invalidate_txn(&txn, response.as_ref().ok().and_then(|response| response.header));
        response.iter_mut().for_each(|response| self.namespace.remove_prefix_from_txn(response));
        response.map_err(status)
    }
}

/// Returns the error for a response that does not match its request. The cluster never sends one.
fn unexpected_response(other: &OpResponse) -> Status {
    Status::internal(format!("unexpected response: {other:?}"))
}

#[tonic::async_trait]
impl pb::kv_server::Kv for ProxyKvService {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let (caller, client, mut range) = split_request(&self.client, request);
        // Values in memory may be returned to all callers only if there are no users, and thus no tokens.
        if let Some(leasing) = self.leasing.as_ref().filter(|_| caller.token.is_none() && is_plain(&range))
            && let Some(cached) = leasing.read(self, &range.key).await?
        {
            return Ok(Response::new(cached));
        }
        self.namespace.add_prefix(&mut range.key, &mut range.range_end)?;
        let cache_key = range.serializable.then(|| CacheKey { caller, request: range.clone() });
        if let Some(cache_key) = &cache_key {
            let revision_min = self.order.revision_min();
            let cached = self.cache().get(cache_key, Instant::now()).cloned();
            if let Some(cached) =
                cached.filter(|cached| cached.header.is_some_and(|header| header.revision >= revision_min))
            {
                self.metrics.cache_hits.inc();
                return Ok(Response::new(cached));
            }
            self.metrics.cache_misses.inc();
        }
        let mut found = self.order.range(&client, range).await?;
        self.namespace.remove_prefix(&mut found.kvs);
        if let Some(cache_key) = cache_key {
            let mut cache = self.cache();
            cache.add(cache_key, found.clone(), Instant::now());
            self.metrics.cached.set(cache.count() as i64);
        }
        Ok(Response::new(found))
    }

    async fn range_stream(
        &self,
        _: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        Err(Status::unimplemented("RangeStream is not supported by the gRPC proxy"))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (_, client, mut put) = split_request(&self.client, request);
        if let Some(leasing) = &self.leasing {
            return match leasing.write(self, &client, Op::RequestPut(put)).await? {
                OpResponse::ResponsePut(response) => Ok(Response::new(response)),
                other => Err(unexpected_response(&other)),
            };
        }
        self.namespace.add_prefix_to_key(&mut put.key)?;
        let key = put.key.clone();
        let mut response = client.put(put).await;
        self.invalidate(&key, &[], response.as_ref().ok().and_then(|response| response.header));
        response.iter_mut().for_each(|response| self.namespace.remove_prefix(&mut response.prev_kv));
        respond(response)
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (_, client, mut delete) = split_request(&self.client, request);
        if let Some(leasing) = &self.leasing {
            return match leasing.write(self, &client, Op::RequestDeleteRange(delete)).await? {
                OpResponse::ResponseDeleteRange(response) => Ok(Response::new(response)),
                other => Err(unexpected_response(&other)),
            };
        }
        self.namespace.add_prefix(&mut delete.key, &mut delete.range_end)?;
        let (key, range_end) = (delete.key.clone(), delete.range_end.clone());
        let mut response = client.delete_range(delete).await;
        self.invalidate(&key, &range_end, response.as_ref().ok().and_then(|response| response.header));
        response.iter_mut().for_each(|response| self.namespace.remove_prefix(&mut response.prev_kvs));
        respond(response)
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let (_, client, txn) = split_request(&self.client, request);
        if let Some(leasing) = self.leasing.as_ref().filter(|_| may_write(&txn)) {
            return match leasing.write(self, &client, Op::RequestTxn(txn)).await? {
                OpResponse::ResponseTxn(response) => Ok(Response::new(response)),
                other => Err(unexpected_response(&other)),
            };
        }
        self.execute_txn(&client, txn).await.map(Response::new)
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (_, client, compaction) = split_request(&self.client, request);
        let response = client.compact(compaction).await;
        self.cache().clear();
        self.metrics.cached.set(0);
        respond(response)
    }
}
