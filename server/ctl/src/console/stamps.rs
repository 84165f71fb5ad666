//! The times and authors of the changes that the page shows.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::holdfast::v1::{KeyRevision, Stamp};
use serde_json::{Value, json};

use super::Console;
use crate::read::stamps::{FetchedStamps, StampReader, words};

/// The stamps of changes in a range. There are none if the server has not returned them, as etcd never does.
pub async fn read(
    console: &Console,
    range: &pb::RangeRequest,
    changes: Vec<KeyRevision>,
) -> Option<FetchedStamps> {
    let reader = StampReader { client: &console.client, range, timeout: console.timeouts.dial };
    reader.read(changes).await.ok()
}

/// The stamp at an index for the page, or null.
pub fn json(stamps: Option<&FetchedStamps>, index: usize) -> Value {
    let describe = |stamp: &Stamp| {
        let lack = words::lack(stamp);
        let author = stamp.author.as_ref().map(words::author);
        json!({ "at": lack.is_none().then_some(stamp.unix_ms), "lack": lack, "author": author })
    };
    stamps.and_then(|stamps| stamps.each.get(index)).map_or(Value::Null, describe)
}

/// What the page notes about all stamps.
pub fn note(stamps: Option<&FetchedStamps>) -> Option<&'static str> {
    stamps.is_some_and(|stamps| stamps.hides_authors).then_some(words::NEEDS_ROOT)
}
