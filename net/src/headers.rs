//! Looks up the headers of a call.

use http::{HeaderMap, HeaderValue};

/// The first value of the header `name`, which must be in lower case.
///
/// A call has only a few headers, and most of those that are looked up are missing. Comparing the names is then
/// faster than `HeaderMap::get`, which validates and hashes its argument.
pub fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    headers.get(headers.keys().find(|known| known.as_str() == name)?)
}
