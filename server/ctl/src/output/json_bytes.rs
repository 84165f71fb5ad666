//! Keys and other bytes in the JSON that only Holdfast prints.

use crate::go::json::{self, Object};

/// Adds bytes as a text if they are UTF-8, and otherwise in base64 under another name.
pub(crate) fn with_bytes(object: Object, name: &str, bytes: &[u8]) -> Object {
    match str::from_utf8(bytes) {
        Ok(text) => object.raw(name, json::string(text)),
        Err(_) => object.bytes(&format!("{name}_base64"), bytes),
    }
}
