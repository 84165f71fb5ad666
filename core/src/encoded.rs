//! Lets serde store a field as bytes, with `#[serde(with = "encoded")]`. Recordings keep inputs in this way.

use bytes::{Bytes, BytesMut};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serializer};

use crate::codec::{DecodeError, Decoder, Encoder};

/// A value with an encoding of its own. Decoding never panics, and limits its recursion.
pub trait Encoded: Sized {
    fn to_bytes(&self) -> Bytes;

    fn from_bytes(bytes: Bytes) -> Result<Self, DecodeError>;
}

pub fn serialize<S: Serializer>(value: &impl Encoded, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(&value.to_bytes())
}

pub fn deserialize<'de, T: Encoded, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    let bytes = Bytes::copy_from_slice(<&[u8]>::deserialize(deserializer)?);
    T::from_bytes(bytes).map_err(|error| D::Error::custom(error.0))
}

/// The bytes that a function encodes.
pub fn bytes_of(encode: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut bytes = BytesMut::new();
    encode(&mut Encoder(&mut bytes));
    bytes.freeze()
}

impl Encoded for Bytes {
    fn to_bytes(&self) -> Bytes {
        self.clone()
    }

    fn from_bytes(bytes: Bytes) -> Result<Bytes, DecodeError> {
        Ok(bytes)
    }
}

impl<T: Encoded> Encoded for Option<T> {
    fn to_bytes(&self) -> Bytes {
        let Some(value) = self else { return Bytes::new() };
        bytes_of(|e| {
            e.bytes(&value.to_bytes());
        })
    }

    fn from_bytes(bytes: Bytes) -> Result<Option<T>, DecodeError> {
        if bytes.is_empty() {
            return Ok(None);
        }
        T::from_bytes(Decoder(bytes).bytes()?).map(Some)
    }
}
