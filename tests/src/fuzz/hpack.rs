//! Fuzz target for the reader that replaces authorities in the header blocks of HTTP/2, before h2 reads them.
//!
//! Shape of an input: the size of each read, then an outline of the frames after the preface.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use holdfast_net::listen::authority::AuthorityReader;
use holdfast_net::listen::huffman;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

use super::outline::{delimited, expand, part, plain};

/// The preface of a client, and its empty settings.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

const BLOCK_BYTES_MAX: usize = 4096;

/// The kinds of parts. A frame contains its header after the length, and its payload.
const FRAME: u8 = 0;
const STRING: u8 = 1;
const HUFFMAN_STRING: u8 = 2;

const HEADER_BYTES: usize = 9;
const LENGTH_BYTES: usize = 3;
const HEADERS: u8 = 1;

/// A connection on which at most `read_bytes_max` arrive at a time, and which stays open after its bytes.
struct Connection<'a> {
    bytes: &'a [u8],
    read_bytes_max: usize,
}

impl AsyncRead for Connection<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.bytes.is_empty() {
            return Poll::Pending;
        }
        let length = self.bytes.len().min(self.read_bytes_max).min(buf.remaining());
        buf.put_slice(self.bytes.split_off(..length).expect("it has that many"));
        Poll::Ready(Ok(()))
    }
}

fn encode(kind: u8, contents: &[u8]) -> Vec<u8> {
    let string = |flag: u8, text: &[u8]| match u8::try_from(text.len()) {
        Ok(length @ ..0x7f) => [&[flag | length], text].concat(),
        _ => {
            let rest = delimited(&text[0x7f..]);
            [&[flag | 0x7f], &rest[..rest.len() - (text.len() - 0x7f)], text].concat()
        }
    };
    match kind % 3 {
        FRAME => {
            let payload_bytes = contents.len().saturating_sub(HEADER_BYTES - LENGTH_BYTES) as u32;
            [&payload_bytes.to_be_bytes()[1..], contents].concat()
        }
        STRING => string(0, contents),
        _ => {
            // The code can be four times as long as its text, and parts can be nested.
            let text = &contents[..contents.len().min(200)];
            let coded = huffman::encode(text);
            assert_eq!(huffman::decode(&coded).as_deref(), Some(text));
            string(0x80, &coded)
        }
    }
}

/// What the reader passes on before it waits for more.
fn pass(bytes: &[u8], read_bytes_max: usize) -> Vec<u8> {
    let mut reader = AuthorityReader::new(Connection { bytes, read_bytes_max }, BLOCK_BYTES_MAX);
    let mut passed = Vec::new();
    let mut buffer = [0; 256];
    while let Some(length) = reader.read(&mut buffer).now_or_never() {
        passed.extend_from_slice(&buffer[..length.expect("the connection does not fail")]);
    }
    passed
}

/// The number of requests that h2 accepts.
fn accepted(bytes: &[u8]) -> usize {
    let connection = tokio::io::join(Connection { bytes, read_bytes_max: usize::MAX }, tokio::io::sink());
    let Some(Ok(mut server)) = h2::server::handshake(connection).now_or_never() else { return 0 };
    std::iter::from_fn(|| server.accept().now_or_never()??.ok()).count()
}

/// The number of header blocks that begin in these frames.
fn block_count(mut frames: &[u8]) -> usize {
    let mut count = 0;
    while let Some(&[a, b, c, kind]) = frames.first_chunk() {
        count += usize::from(kind == HEADERS);
        frames = frames.get(HEADER_BYTES + u32::from_be_bytes([0, a, b, c]) as usize..).unwrap_or_default();
    }
    count
}

pub fn run(input: &[u8]) -> String {
    let Some((read_bytes, outline)) = input.split_first() else { return "nothing".to_owned() };
    let frames = expand(outline, &mut encode);
    let sent = [PREFACE, &frames].concat();
    let passed = pass(&sent, usize::MAX);
    assert_eq!(pass(&sent, usize::from(*read_bytes) + 1), passed, "the result depends on the size of reads");
    let held_bytes = sent.len().checked_sub(passed.len()).expect("no bytes are added");
    assert!(held_bytes < BLOCK_BYTES_MAX + HEADER_BYTES, "{held_bytes} bytes are buffered");
    let changed_bytes = sent.iter().zip(&passed).filter(|(before, after)| before != after).count();
    if changed_bytes == 0 {
        return format!("unchanged, waits: {}", held_bytes > 0);
    }
    assert_eq!(pass(&passed, usize::MAX), passed, "a replacement is replaced again");
    let (before, after) = (accepted(&sent), accepted(&passed));
    assert!(before < block_count(&frames), "requests are changed although h2 accepts all of them");
    format!("{} changed, {} then {} requests", changed_bytes.ilog2(), before.min(3), after.min(3))
}

pub fn seeds() -> Vec<Vec<u8>> {
    const CONTINUATION: u8 = 9;
    const END_HEADERS: u8 = 0x4;
    const PADDED_WITH_PRIORITY: u8 = 0x28;
    /// `:method: POST`, `:scheme: http` and `:path: /` in the static table.
    const START: &[u8] = b"\x83\x86\x84";
    let frame = |kind, flags, stream, payload: &[&[u8]]| {
        part(FRAME, &[&[kind, flags, 0, 0, 0, stream], &payload.concat()[..]].concat())
    };
    let mut seeds = Vec::new();
    for authority in ["a.test:2379", "#initially=[http://a:1]", "%2Frun/größe", ""] {
        for kind in [STRING, HUFFMAN_STRING] {
            let value = &part(kind, &plain(authority.as_bytes()));
            let name = &part(kind, b":authority");
            // The second request refers to the entry of the first, and the third to its name.
            let indexed = [
                frame(HEADERS, END_HEADERS, 1, &[START, b"\x41", value]),
                frame(0, 0, 1, &[b"\x41\x01/"]),
                frame(HEADERS, END_HEADERS, 3, &[START, b"\xbe"]),
                frame(HEADERS, END_HEADERS, 5, &[b"\x3f\xe1\x1f", START, b"\x0f\x2f", value]),
            ];
            let split = [
                frame(
                    HEADERS,
                    PADDED_WITH_PRIORITY,
                    1,
                    &[&[2, 0, 0, 0, 0, 9], START, b"\x40", name, &[0; 2]],
                ),
                frame(CONTINUATION, END_HEADERS, 1, &[value, b"\x10", &part(kind, b"token"), value]),
            ];
            seeds.extend([indexed.concat(), split.concat()].map(|frames| [&[20], &frames[..]].concat()));
        }
    }
    seeds
}
