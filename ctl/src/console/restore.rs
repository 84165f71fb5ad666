//! Undoes the changes of a prefix between two revisions, in one transaction unless the user accepts several.
//!
//! Each key has a transaction that compares it, so a later change is never lost, and a busy key prevents no other. One
//! transaction contains all of these.

pub mod plan;

use bytes::Bytes;
use futures_util::stream::TryStreamExt as _;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::CallError;
use holdfast_client::queue::op;
use holdfast_core::status::Status as Refusal;
use pb::request_op::Request as Op;
use serde::Deserialize;
use serde_json::json;
use tonic::Code;

use self::plan::{CHANGED, KeyList, LEASE_ENDED, Step, Write};
use super::edits::Editor;
use super::failure::Failure;
use super::past::{self, Span};
use super::text::escaped;
use super::{Answer, Console, REQUESTS_AT_ONCE};
use crate::command::diff;

/// Number of transactions in each one that only contains others. `--max-txn-ops` limits the sum of these numbers on
/// the way to a key, so a deep tree needs little of it: 33 for 65,536 keys.
///
/// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/key.go (checkTxnRequest).
const NESTED_COUNT: usize = 4;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restore {
    span: Span,
    /// The `past::digest` of each page that the user has seen, from the start of the span on.
    digests: Option<Vec<String>>,
    /// Keys with a live lease are written too.
    #[serde(default)]
    with_leases: bool,
    /// Only the first page is restored, with a request for each key.
    #[serde(default)]
    in_parts: bool,
}

impl Restore {
    pub async fn run(self, editor: &Editor<'_>) -> Answer {
        self.span.check_fixed()?;
        if self.in_parts { self.first_page(editor.console()).await } else { self.all(editor.console()).await }
    }

    /// Errors: the limit of `too_large`, before anything is written.
    async fn all(mut self, console: &Console) -> Answer {
        let mut kept = KeyList::default();
        let mut keys = Vec::new();
        let mut txns = Vec::new();
        let mut bytes = 0;
        for index in 0.. {
            let page = self.seen_page(console, index).await?;
            let mut steps = plan::steps(console, &page, self.span.from);
            while let Some((key, step)) = steps.try_next().await? {
                match self.permitted(step) {
                    Ok(write) => {
                        bytes += write.bytes();
                        keys.push(key.clone());
                        txns.push(write.txn);
                    }
                    Err(why) => kept.add(key, why),
                }
                if bytes > plan::bytes_max(console) {
                    return Err(too_large(format!("it has more than {} bytes", plan::bytes_max(console))));
                }
            }
            let Some(next) = &page.next else { break };
            self.span.advance(next);
        }
        let (revision, results) =
            if txns.is_empty() { (0, Vec::new()) } else { commit(console, txns).await? };
        let mut restored = 0;
        for (key, has_succeeded) in keys.iter().zip(results) {
            if has_succeeded { restored += 1 } else { kept.add(key, CHANGED) }
        }
        Ok(outcome(restored, &kept, (restored > 0).then_some(revision), None))
    }

    async fn first_page(&self, console: &Console) -> Answer {
        let page = self.seen_page(console, 0).await?;
        let writes = plan::steps(console, &page, self.span.from).map_err(Failure::from).map_ok(
            |(key, step)| async move {
                let why = match self.permitted(step) {
                    Ok(write) => write_alone(console, write).await?,
                    Err(why) => Some(why),
                };
                Ok((key, why))
            },
        );
        let mut writes = writes.try_buffered(REQUESTS_AT_ONCE);
        let mut kept = KeyList::default();
        while let Some((key, why)) = writes.try_next().await? {
            if let Some(why) = why {
                kept.add(key, why);
            }
        }
        Ok(outcome(page.keys.len() - kept.count, &kept, None, page.next.as_ref()))
    }

    /// The page at the start of the span. Errors: the same revisions showed the user other changes.
    async fn seen_page(&self, console: &Console, index: usize) -> Result<diff::Page, Failure> {
        let page = self.span.first_page(console).await?;
        if self.digests.as_ref().is_some_and(|seen| seen.get(index) != Some(&past::digest(&page))) {
            return Err(Failure::new(
                "The cluster has another history than in the comparison. It may have been replaced or restored.",
            ));
        }
        Ok(page)
    }

    /// Errors: why the key stays as it is.
    fn permitted(&self, step: Step) -> Result<Write, &'static str> {
        match step {
            Step::Keep(why) => Err(why),
            Step::Write(Write { lease_use: Some(lease_use), .. }) if !self.with_leases => {
                Err(lease_use.reason())
            }
            Step::Write(write) => Ok(write),
        }
    }
}

fn outcome(
    restored: usize,
    kept: &KeyList,
    revision: Option<i64>,
    next: Option<&Bytes>,
) -> serde_json::Value {
    json!({
        "restored": restored,
        "kept": kept.listed,
        "kept_count": kept.count,
        "revision": revision,
        "next": next.map(|next| escaped(next)),
    })
}

/// Returns why the key stays as it is, if it does.
async fn write_alone(console: &Console, write: Write) -> Result<Option<&'static str>, Failure> {
    match console.client().txn(write.txn).await {
        Ok(response) => Ok((!response.succeeded).then_some(CHANGED)),
        Err(error) if error.is(Refusal::LeaseNotFound) => Ok(Some(LEASE_ENDED)),
        Err(error) if is_too_large(&error) => Ok(Some("Its earlier value is too large for a request.")),
        Err(error) => Err(Failure::of_write(error)),
    }
}

/// Runs transactions as one. Returns its revision, and whether each of them has succeeded.
async fn commit(console: &Console, mut txns: Vec<pb::TxnRequest>) -> Result<(i64, Vec<bool>), Failure> {
    let mut depth = 0;
    while txns.len() > 1 {
        txns = txns.chunks(NESTED_COUNT).map(containing).collect();
        depth += 1;
    }
    let request = txns.pop().expect("the caller passes a transaction");
    let response = match console.client().txn(request).await {
        Err(error) if is_too_large(&error) => return Err(too_large(error.to_string())),
        response => response.map_err(Failure::of_write)?,
    };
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
fn is_too_large(error: &CallError) -> bool {
    let is_long_message = matches!(error,
        CallError::Status { code: Code::ResourceExhausted, text } if text.contains("message larger than max"));
    is_long_message || error.is(Refusal::TooManyOps) || error.is(Refusal::RequestTooLarge)
}

fn too_large(error: String) -> Failure {
    Failure::limit(error, "This restore is too large for one transaction. Nothing was written.")
}
