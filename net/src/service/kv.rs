//! Reads and writes of keys.

#[cfg(not(madsim))]
use futures_util::future::Either;
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::request as core;
use tonic::{Request, Response, Status};

use super::call_options::{CallOptions, LimitedStream};
use super::credentials::credentials;
use super::range_stream::{self, RangeStream};
use super::{call_core, call_core_holding, mismatched, origin};
use crate::connection_memory::Connection;
use crate::core_handle::CoreHandle;
#[cfg(madsim)]
use crate::core_handle::HeldMemory;
#[cfg(not(madsim))]
use crate::listen::{respond_in_chunks, respond_with_stream};
use crate::readers::Reader;

/// The simulated transport does not encode messages, so it has no chunks.
#[cfg(madsim)]
fn respond_in_chunks<T>(
    message: T,
    _: Option<HeldMemory>,
    _: &tonic::metadata::MetadataMap,
) -> Result<Response<T>, Status> {
    Ok(Response::new(message))
}

/// Implements the gRPC service `etcdserverpb.KV`.
#[derive(Clone, Debug)]
pub struct KvService {
    core_handle: CoreHandle,
}

impl KvService {
    pub fn new(core_handle: CoreHandle) -> KvService {
        KvService { core_handle }
    }

    fn header(&self, header: core::Header) -> pb::ResponseHeader {
        convert::header(self.core_handle.identity(), header)
    }
}

#[tonic::async_trait]
impl pb::kv_server::Kv for KvService {
    type RangeStreamStream = LimitedStream<RangeStream>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = core::Request::Range(convert::range_request(message));
        let (response, held) = call_core_holding(&self.core_handle, &metadata, &extensions, request).await?;
        match response {
            core::Response::Range(range) => {
                let header = self.header(range.header);
                respond_in_chunks(convert::range_response(range, header), held, &metadata)
            }
            other => mismatched("Range", &other),
        }
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let options = CallOptions::check(&self.core_handle, &metadata).await?;
        let request = convert::range_request(message);
        let caller = (origin(&extensions), credentials(&metadata, &extensions));
        let reader = Reader::of(&extensions);
        let chunk_reader = reader.clone();
        let stream = range_stream::open(self.core_handle.clone(), caller, request, move |held| {
            held.read_by(&chunk_reader)
        })?;
        let stream = options.limit(&self.core_handle, stream);

        // tonic would keep a buffer of the longest chunk for each stream. Only our own ports can do without it.
        let mut response = match extensions.get::<Connection>() {
            #[cfg(not(madsim))]
            Some(_) => respond_with_stream(stream, &metadata).map(|stream| match stream {
                Either::Left(stream) => stream,
                Either::Right(empty) => {
                    CallOptions::default().limit(&self.core_handle, Box::pin(empty) as RangeStream)
                }
            }),
            _ => Response::new(stream),
        };
        response.extensions_mut().insert(reader);
        Ok(response)
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = core::Request::Put(convert::put_request(message));
        match call_core(&self.core_handle, &metadata, &extensions, request).await? {
            core::Response::Put(put) => {
                let header = self.header(put.header);
                Ok(Response::new(convert::put_response(put, header)))
            }
            other => mismatched("Put", &other),
        }
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = core::Request::DeleteRange(convert::delete_range_request(message));
        let (response, held) = call_core_holding(&self.core_handle, &metadata, &extensions, request).await?;
        match response {
            core::Response::DeleteRange(delete) => {
                let header = self.header(delete.header);
                respond_in_chunks(convert::delete_range_response(delete, header), held, &metadata)
            }
            other => mismatched("DeleteRange", &other),
        }
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let request = core::Request::Txn(convert::txn_request(message)?);
        let (response, held) = call_core_holding(&self.core_handle, &metadata, &extensions, request).await?;
        match response {
            core::Response::Txn(txn) => {
                let header = self.header(txn.header);
                respond_in_chunks(convert::txn_response(txn, header), held, &metadata)
            }
            other => mismatched("Txn", &other),
        }
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (metadata, extensions, message) = request.into_parts();
        let compact = core::CompactRequest { revision: message.revision, physical: message.physical };
        match call_core(&self.core_handle, &metadata, &extensions, core::Request::Compact(compact)).await? {
            core::Response::Compact { header } => {
                Ok(Response::new(pb::CompactionResponse { header: Some(self.header(header)) }))
            }
            other => mismatched("Compact", &other),
        }
    }
}
