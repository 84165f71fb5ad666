//! RangeStream: a large range in chunks, all of them at the same revision.
//!
//! The first chunk is read with the client's request, which is linearizable by default. The other chunks are
//! serializable reads at the revision of the first one. The node keeps no state between them, so a compaction may end
//! the stream with an error.
//!
//! Source: etcd 3.7.4 server/etcdserver/v3_server.go (rangeStream).

use std::pin::Pin;

use futures_util::{Stream, stream};
use holdfast_api::convert;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::Status as Refusal;
use holdfast_core::request::{
    Credentials, RangeRequest, RangeResponse, Request, Response, SortOrder, SortTarget,
};
use prost::Message;
use tonic::Status;

use super::mismatched;
use super::refusal::{read_refusal, refusal};
use crate::core_handle::{CoreHandle, HeldMemory, Origin};

/// Number of keys in the first chunk.
const FIRST_CHUNK_KEYS: i64 = 10;

/// The responses, one for each chunk.
pub type RangeStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

/// Opens a stream. Errors: the request has a sort order other than ascending keys, or a filter by revision, or is not a
/// valid range request. `on_held` receives the memory of each large chunk.
pub fn open(
    core_handle: CoreHandle,
    caller: (Origin, Credentials),
    request: RangeRequest,
    on_held: impl Fn(&HeldMemory) + Send + 'static,
) -> Result<RangeStream, Status> {
    check_request(&request).map_err(refusal)?;
    let chunks = Chunks::new(core_handle, caller, request);
    Ok(Box::pin(stream::try_unfold((chunks, on_held), |(mut chunks, on_held)| async move {
        let chunk = chunks.take_next().await?;
        chunks.held.iter().for_each(&on_held);
        Ok(chunk
            .map(|response| (pb::RangeStreamResponse { range_response: Some(response) }, (chunks, on_held))))
    })))
}

fn check_request(request: &RangeRequest) -> Result<(), Refusal> {
    if request.key.is_empty() {
        return Err(Refusal::EmptyKey);
    }
    let is_ordered = match (request.sort_order, request.sort_target) {
        (SortOrder::Unknown(_), _) | (_, SortTarget::Unknown(_)) => {
            return Err(Refusal::InvalidSortOption);
        }
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key) => true,
        _ => false,
    };
    if !is_ordered {
        return Err(Refusal::RangeStreamSort);
    }
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if filters != [0; 4] {
        return Err(Refusal::RangeStreamFilter);
    }
    Ok(())
}

/// The state of a stream between two chunks.
struct Chunks {
    core_handle: CoreHandle,
    origin: Origin,
    /// The credentials are checked for each chunk, so that the stream ends if the user loses the permission.
    credentials: Credentials,
    /// The range that has not been read yet.
    remaining: RangeRequest,
    /// Data of the first response that is sent with the last chunk.
    first: Option<First>,
    /// How many more keys may be sent, because of the request's limit.
    keys_left: i64,
    chunk_keys: i64,
    has_ended: bool,
    /// The memory of the last chunk, until the transport requests the next one.
    held: Option<HeldMemory>,
}

#[derive(Clone, Copy)]
struct First {
    header: pb::ResponseHeader,
    /// Number of keys in the whole range.
    count: i64,
}

impl Chunks {
    fn new(
        core_handle: CoreHandle,
        (origin, credentials): (Origin, Credentials),
        remaining: RangeRequest,
    ) -> Chunks {
        let keys_left = if remaining.limit > 0 { remaining.limit } else { i64::MAX };
        Chunks {
            core_handle,
            origin,
            credentials,
            remaining,
            first: None,
            keys_left,
            chunk_keys: FIRST_CHUNK_KEYS,
            has_ended: false,
            held: None,
        }
    }

    async fn take_next(&mut self) -> Result<Option<pb::RangeResponse>, Status> {
        self.held = None;
        if self.has_ended {
            return Ok(None);
        }
        if !self.remaining.count_only {
            self.remaining.limit = self.chunk_keys.min(self.keys_left);
        }
        let request = Request::Range(self.remaining.clone());
        let received = self.core_handle.call_holding(self.origin, self.credentials.clone(), request).await;
        let (response, held) = received.convert(read_refusal)?;
        self.held = held;
        let range = match response {
            Response::Range(range) => range,
            other => mismatched("RangeStream", &other),
        };
        let first = *self.first.get_or_insert_with(|| First {
            header: convert::header(self.core_handle.identity(), range.header),
            count: range.count,
        });
        Ok(Some(self.chunk(first, range)))
    }

    /// Converts a response to a chunk, and continues the range after its last key.
    fn chunk(&mut self, first: First, range: RangeResponse) -> pb::RangeResponse {
        self.keys_left -= range.kvs.len() as i64;
        let more = range.more && !range.kvs.is_empty();
        self.has_ended = !more || self.keys_left <= 0;
        if let Some(last) = range.kvs.last() {
            self.remaining.key = [&last.key[..], &[0]].concat().into();
        }
        let mut chunk = convert::range_response(range, pb::ResponseHeader::default());
        chunk.header = self.has_ended.then_some(first.header);
        chunk.more = self.has_ended && more;
        chunk.count = if self.has_ended { first.count } else { 0 };
        if !self.has_ended {
            self.chunk_keys = next_chunk_keys(
                self.chunk_keys,
                chunk.encoded_len() as u64,
                u64::from(self.core_handle.identity().request_bytes_max),
            );
            self.remaining.serializable = true;
            if self.remaining.revision <= 0 {
                self.remaining.revision = first.header.revision;
            }
        }
        chunk
    }
}

/// Adapts the number of keys, so that chunks are between half of `target_bytes` and twice `target_bytes` long.
fn next_chunk_keys(keys: i64, bytes: u64, target_bytes: u64) -> i64 {
    if bytes < target_bytes / 2 {
        keys.saturating_mul(2)
    } else if bytes > target_bytes.saturating_mul(2) {
        (keys / 2).max(1)
    } else {
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_grow_and_shrink_towards_the_target() {
        assert_eq!(next_chunk_keys(10, 49, 100), 20);
        assert_eq!(next_chunk_keys(10, 50, 100), 10);
        assert_eq!(next_chunk_keys(10, 200, 100), 10);
        assert_eq!(next_chunk_keys(10, 201, 100), 5);
        assert_eq!(next_chunk_keys(1, 1000, 100), 1);
    }

    #[test]
    fn requests_are_checked_in_the_order_of_etcd() {
        let request = RangeRequest { sort_order: SortOrder::Unknown(7), ..RangeRequest::default() };
        assert_eq!(check_request(&request), Err(Refusal::EmptyKey));
        let request = RangeRequest { key: "k".into(), min_mod_revision: 1, ..request };
        assert_eq!(check_request(&request), Err(Refusal::InvalidSortOption));
        let request = RangeRequest { sort_order: SortOrder::Descend, ..request };
        assert_eq!(check_request(&request), Err(Refusal::RangeStreamSort));
        let request = RangeRequest { sort_order: SortOrder::None, sort_target: SortTarget::Value, ..request };
        assert_eq!(check_request(&request), Err(Refusal::RangeStreamFilter));
        let request = RangeRequest { min_mod_revision: 0, ..request };
        assert_eq!(check_request(&request), Ok(()));
    }
}
