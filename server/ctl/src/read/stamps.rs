//! Reads the stamps of changes: when they were made, and by whom. Only Holdfast records them.

pub mod words;

use std::iter::Peekable;
use std::time::Duration;

use bytes::Bytes;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{KeyRevision, Stamp, StampsRequest};
use holdfast_client::keys::successor;
use holdfast_client::{CallError, Client};
use holdfast_core::base::KeyValue;
use prost::Message as _;
use tokio::time::Instant;
use tonic::Code;

use crate::exit::Exit;

/// The number of changes that a server accepts in one request.
const PAGE_CHANGES_MAX: usize = 1000;

/// A server receives messages of this size whatever its `--max-request-bytes` is, since it adds 512 KiB to that.
const PAGE_BYTES_MAX: usize = 256 << 10;

/// What the encoding adds to a change in a request, at most.
const FRAMING_BYTES: usize = 6;

/// Reads the stamps of changes in one range of keys.
pub struct StampReader<'a> {
    pub client: &'a Client,
    /// It contains the keys of all changes, and the user may read it.
    pub range: &'a pb::RangeRequest,
    /// The limit for each request. It replaces the deadline of `client`.
    pub timeout: Duration,
}

/// The stamps of some changes.
#[derive(Debug, Default)]
pub struct FetchedStamps {
    /// One for each change, in their order.
    pub each: Vec<Stamp>,
    /// The user lacks the role root, so no stamp has an author.
    pub hides_authors: bool,
}

impl StampReader<'_> {
    /// Sends a request even without changes, so that the result shows what the server and the user's roles allow.
    pub async fn read(
        &self,
        changes: impl IntoIterator<Item = KeyRevision>,
    ) -> Result<FetchedStamps, CallError> {
        let mut changes = changes.into_iter().peekable();
        let mut stamps = FetchedStamps::default();
        loop {
            let request = self.next_page(&mut changes);
            let response = self.client.clone().until(Instant::now() + self.timeout).stamps(&request).await?;

            let (expected, got) = (request.changes.len(), response.stamps.len());
            if got != expected {
                return Err(CallError::Own(format!(
                    "the server has sent {got} stamps for {expected} changes"
                )));
            }
            stamps.each.extend(response.stamps);
            stamps.hides_authors |= response.hides_authors;

            if changes.peek().is_none() {
                return Ok(stamps);
            }
        }
    }

    /// Takes the changes that fit into a request, and at least one.
    fn next_page(&self, changes: &mut Peekable<impl Iterator<Item = KeyRevision>>) -> StampsRequest {
        let bytes_max = match self.client.config().send_bytes_max {
            0 => PAGE_BYTES_MAX,
            given => given.min(PAGE_BYTES_MAX),
        };

        // The other half is for the range, which consists of two of the keys.
        let mut page = Vec::new();
        let mut bytes = 0;
        while page.len() < PAGE_CHANGES_MAX {
            let fits = |change: &KeyRevision| {
                bytes += change.encoded_len() + FRAMING_BYTES;
                bytes <= bytes_max / 2 || page.is_empty()
            };
            let Some(change) = changes.next_if(fits) else { break };
            page.push(change);
        }

        let (key, range_end) = narrow_range(&page)
            .filter(|(key, range_end)| key.len() + range_end.len() <= bytes_max / 2)
            .unwrap_or_else(|| (self.range.key.clone(), self.range.range_end.clone()));
        StampsRequest { key, range_end, changes: page }
    }
}

/// The smallest range with the keys of some changes. A server counts the keys of the range in each request.
fn narrow_range(changes: &[KeyRevision]) -> Option<(Bytes, Bytes)> {
    let first = changes.iter().map(|change| &change.key).min()?;
    let last = changes.iter().map(|change| &change.key).max()?;
    Some((first.clone(), if first == last { Bytes::new() } else { successor(last).into() }))
}

/// The change of a key at a revision.
pub fn change(key: &[u8], revision: i64) -> KeyRevision {
    KeyRevision { key: Bytes::copy_from_slice(key), revision }
}

/// The put or the deletion that has produced a key-value pair.
pub fn change_of(kv: &KeyValue) -> KeyRevision {
    change(&kv.key, kv.mod_revision)
}

/// Returns whether the error means that the server records no stamps.
pub fn is_unsupported(error: &CallError) -> bool {
    matches!(error, CallError::Status { code: Code::Unimplemented, .. })
}

/// Explains the error of a server that records no stamps.
pub fn explained(error: CallError) -> Exit {
    if is_unsupported(&error) { Exit::error(words::UNSUPPORTED) } else { error.into() }
}

#[cfg(test)]
mod tests {
    use holdfast_client::Config;

    use super::*;

    /// The number of changes in each request.
    async fn page_sizes(send_bytes_max: usize, key_bytes: usize, count: usize) -> Vec<usize> {
        let config = Config { send_bytes_max, ..Config::new(vec!["unix:///nonexistent".to_owned()]) };
        let client = Client::connect(config).await.expect("a client without a password does not wait");
        let reader = StampReader { client: &client, range: &Default::default(), timeout: Duration::ZERO };

        let mut changes = std::iter::repeat_n(change(&vec![b'k'; key_bytes], 7), count).peekable();
        let pages = std::iter::repeat_with(|| reader.next_page(&mut changes).changes.len());
        pages.take_while(|size| *size > 0).collect()
    }

    #[tokio::test]
    async fn pages_are_bounded_in_changes_and_in_bytes() {
        assert_eq!(page_sizes(0, 10, 2001).await, [1000, 1000, 1]);
        assert_eq!(page_sizes(0, 50_000, 5).await, [2, 2, 1]);
        assert_eq!(page_sizes(0, 1_000_000, 2).await, [1, 1]);
        assert_eq!(page_sizes(700, 100, 4).await, [3, 1]);
    }
}
