//! Runs the transactions of many keys as one.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::queue::op;
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;
use pb::request_op::Request as Op;
use tonic::Code;

/// Number of transactions in each one that only contains others. `--max-txn-ops` limits the sum of these numbers on
/// the way to a key, so a deep tree needs little of it: 33 for 65,536 keys.
///
/// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/key.go (checkTxnRequest).
const NESTED_COUNT: usize = 4;

/// The default of a server's `--max-request-bytes`. Clients cannot query that setting.
const REQUEST_BYTES_DEFAULT: usize = 1_572_864;

/// The size up to which writes are tried as one transaction.
pub fn bytes_max(client: &Client) -> usize {
    match client.config().send_bytes_max {
        0 => REQUEST_BYTES_DEFAULT,
        given => given,
    }
}

/// Runs transactions as one. Returns its revision, and whether each of them has succeeded.
pub async fn commit(client: &Client, mut txns: Vec<pb::TxnRequest>) -> Result<(i64, Vec<bool>), CallError> {
    let mut depth = 0;
    while txns.len() > 1 {
        txns = txns.chunks(NESTED_COUNT).map(containing).collect();
        depth += 1;
    }
    let request = txns.pop().expect("the caller passes a transaction");
    let response = client.txn(request).await?;
    let revision = response.header.unwrap_or_default().revision;
    let mut responses = vec![response];
    for _ in 0..depth {
        responses = responses.into_iter().flat_map(nested_responses).collect();
    }
    Ok((revision, responses.iter().map(|response| response.succeeded).collect()))
}

fn containing(txns: &[pb::TxnRequest]) -> pb::TxnRequest {
    let success = txns.iter().cloned().map(Op::RequestTxn).map(op).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn nested_responses(response: pb::TxnResponse) -> impl Iterator<Item = pb::TxnResponse> {
    response.responses.into_iter().filter_map(|nested| match nested.response? {
        pb::response_op::Response::ResponseTxn(txn) => Some(txn),
        _ => None,
    })
}

/// Whether a request was refused for its size: by the server, or by gRPC, which has only a text for that.
pub fn is_too_large(error: &CallError) -> bool {
    let is_long_message = matches!(error,
        CallError::Status { code: Code::ResourceExhausted, text } if text.contains("message larger than max"));
    is_long_message || error.is(Refusal::TooManyOps) || error.is(Refusal::RequestTooLarge)
}
