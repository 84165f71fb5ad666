//! A form of nested data without lengths and checksums, so that it can be mutated anywhere.
//!
//! In DER, protobuf or frames, an inserted byte makes all lengths around it wrong, and the parser stops at the first.
//! An outline only marks where each part begins and ends, and the target adds the header that fits its contents. Bytes
//! outside of the marks are copied, so wrong lengths still occur.
//!
//! Shape of a part: `BEGIN`, a byte with its kind, its contents, `END`. The byte after `ESCAPE` is no mark.

use prost::encoding::{decode_varint, encode_varint};

use crate::pki::wrap;

const BEGIN: u8 = 0xf5;
const END: u8 = 0xf6;
const ESCAPE: u8 = 0xf7;

/// Deeper than the limit of protobuf's decoder.
const DEPTH_MAX: usize = 128;

/// Longer contents are cut, so that a length fits into two bytes.
const CONTENTS_BYTES_MAX: usize = 60_000;

/// Replaces each part by what `encode` returns for its kind and its contents, inner parts first.
pub fn expand(outline: &[u8], encode: &mut dyn FnMut(u8, &[u8]) -> Vec<u8>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(outline.len());
    // The kind of each part that has not ended, and where its contents begin.
    let mut open: Vec<(u8, usize)> = Vec::new();
    let mut rest = outline;
    loop {
        rest = match rest {
            [ESCAPE, byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
            [BEGIN, kind, rest @ ..] if open.len() < DEPTH_MAX => {
                open.push((*kind, bytes.len()));
                rest
            }
            [] | [END, ..] if !open.is_empty() => {
                let (kind, start) = open.pop().expect("a part is open");
                bytes.truncate(start + CONTENTS_BYTES_MAX);
                let encoded = encode(kind, &bytes[start..]);
                bytes.truncate(start);
                bytes.extend_from_slice(&encoded);
                rest.get(1..).unwrap_or_default()
            }
            [byte, rest @ ..] => {
                bytes.push(*byte);
                rest
            }
            [] => return bytes,
        };
    }
}

/// The outline of bytes that have no parts.
pub fn plain(bytes: &[u8]) -> Vec<u8> {
    let escape = |byte: &u8| matches!(*byte, BEGIN | END | ESCAPE).then_some(ESCAPE);
    bytes.iter().flat_map(|byte| escape(byte).into_iter().chain([*byte])).collect()
}

/// `contents` is an outline.
pub fn part(kind: u8, contents: &[u8]) -> Vec<u8> {
    [&[BEGIN, kind], contents, &[END]].concat()
}

/// The outline of DER values, with their tags as kinds. `wrap` encodes them.
pub fn of_der(der: &[u8]) -> Vec<u8> {
    let mut outline = Vec::new();
    // A bit string begins with the number of its unused bits.
    let mut rest = der.strip_prefix(&[0]).inspect(|_| outline.push(0)).unwrap_or(der);
    while !rest.is_empty() {
        let Some((tag, contents)) = take_der(&mut rest) else { return plain(der) };
        outline.extend(part(tag, &of_der(contents)));
    }
    outline
}

/// Takes the tag and the contents of the first DER value.
pub fn take_der<'a>(der: &mut &'a [u8]) -> Option<(u8, &'a [u8])> {
    let (tag, length, rest) = match **der {
        [tag, length @ ..=0x7f, ref rest @ ..] | [tag, 0x81, length, ref rest @ ..] => {
            (tag, length.into(), rest)
        }
        [tag, 0x82, high, low, ref rest @ ..] => (tag, u16::from_be_bytes([high, low]), rest),
        _ => return None,
    };
    let (contents, rest) = rest.split_at_checked(length.into())?;
    let is_canonical = der.starts_with(&wrap(tag, contents));
    *der = rest;
    is_canonical.then_some((tag, contents))
}

/// The outline of a protobuf message. Its parts have the kind 0, and `delimited` encodes them.
pub fn of_protobuf(message: &[u8]) -> Vec<u8> {
    const VARINT: u64 = 0;
    const DELIMITED: u64 = 2;
    let fields = || {
        let mut outline = Vec::new();
        let mut rest = message;
        while !rest.is_empty() {
            let field = rest;
            let key = decode_varint(&mut rest).ok()?;
            let after_key = rest;
            let number = decode_varint(&mut rest).ok()?;
            match key % 8 {
                VARINT => outline.extend(plain(&field[..field.len() - rest.len()])),
                DELIMITED => {
                    let contents = rest.split_off(..usize::try_from(number).ok()?)?;
                    outline.extend(plain(&field[..field.len() - after_key.len()]));
                    outline.extend(part(0, &of_protobuf(contents)));
                }
                _ => return None,
            }
        }
        Some(outline)
    };
    fields().unwrap_or_else(|| plain(message))
}

/// Puts the length before the contents of a protobuf field.
pub fn delimited(contents: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(contents.len() + 3);
    encode_varint(contents.len() as u64, &mut bytes);
    bytes.extend_from_slice(contents);
    bytes
}
