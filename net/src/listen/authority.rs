//! Accepts requests whose `:authority` header is not a valid URI authority.
//!
//! Many clients send such headers, and etcd accepts them: `#initially=[http://10.0.0.1:2379]` (Go's clientv3 3.5.0),
//! `a:1,b:2` and `%2Frun%2Fetcd.sock` (gRPC's C core). h2 resets such a request before it reaches a service. Therefore
//! `AuthorityReader` replaces the header before h2 reads the request. No service uses it.
//!
//! Cost: a few comparisons for each frame and each header. The payload of other frames is skipped. Bytes are copied
//! only if a header block arrives in several parts.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, ReadBuf};

use super::header_block::HeaderBlocks;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Source: RFC 9113, sections 4.1 and 6.
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// Length limit of a frame's payload. h2 ends a connection with a longer one.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// The received bytes of a connection, in which h2 accepts every authority.
#[derive(Debug)]
pub struct AuthorityReader<R> {
    connection: R,
    frames: Frames,
    /// Received bytes that have not been passed on, because they may belong to an incomplete header block. The first
    /// `checked` of them can be passed on.
    buffered: BytesMut,
    checked: usize,
}

impl<R> AuthorityReader<R> {
    /// `block_bytes_max`: h2 refuses requests with more headers than this.
    pub fn new(connection: R, block_bytes_max: usize) -> AuthorityReader<R> {
        let frames = Frames {
            preface: PREFACE,
            skipped: 0,
            block_bytes: 0,
            block_bytes_max,
            blocks: HeaderBlocks::default(),
        };
        AuthorityReader { connection, frames, buffered: BytesMut::new(), checked: 0 }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AuthorityReader<R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let AuthorityReader { connection, frames, buffered, checked } = self.get_mut();
        while *checked == 0 {
            let before = buf.filled().len();
            ready!(Pin::new(&mut *connection).poll_read(cx, buf))?;
            let read = &mut buf.filled_mut()[before..];
            if read.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if buffered.is_empty() {
                let checked_now = frames.check(read);
                buffered.extend_from_slice(&read[checked_now..]);
                buf.set_filled(before + checked_now);
                if checked_now > 0 {
                    return Poll::Ready(Ok(()));
                }
            } else {
                buffered.extend_from_slice(read);
                buf.set_filled(before);
                *checked = frames.check(buffered);
            }
        }
        let len = buf.remaining().min(*checked);
        buf.put_slice(&buffered[..len]);
        buffered.advance(len);
        *checked -= len;
        Poll::Ready(Ok(()))
    }
}

/// The position in the frames of a connection, between two reads.
#[derive(Debug)]
struct Frames {
    /// The part of the HTTP/2 connection preface that has not been received yet.
    preface: &'static [u8],
    /// How many bytes to pass on without reading them before the next frame; `usize::MAX`: all further bytes.
    skipped: usize,
    /// Length of the frames of an incomplete header block, with which the next bytes begin.
    block_bytes: usize,
    block_bytes_max: usize,
    blocks: HeaderBlocks,
}

impl Frames {
    /// Returns how many of the bytes may be passed on. The next call must begin with the remaining bytes, followed by
    /// new ones.
    fn check(&mut self, bytes: &mut [u8]) -> usize {
        if !self.preface.is_empty() && self.skipped == 0 {
            let (expected, remaining) = self.preface.split_at(bytes.len().min(self.preface.len()));
            (self.preface, self.skipped) = (remaining, expected.len());
            if !bytes.starts_with(expected) {
                self.skipped = usize::MAX;
            }
        }
        let mut position = 0;
        loop {
            let skipped = self.skipped.min(bytes.len() - position);
            position += skipped;
            if self.skipped < usize::MAX {
                self.skipped -= skipped;
            }
            let frame = position + self.block_bytes;
            let Some(&[a, b, c, kind, flags, ..]) = bytes[frame..].first_chunk::<FRAME_HEADER_BYTES>() else {
                return position;
            };
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            let end = frame + FRAME_HEADER_BYTES + length;
            let is_first = self.block_bytes == 0;
            if is_first && kind != HEADERS {
                self.skipped = end - position;
                continue;
            }
            let is_refused = length > FRAME_BYTES_MAX
                || end - position > self.block_bytes_max
                || !(is_first || kind == CONTINUATION);
            if is_refused {
                (self.skipped, self.block_bytes) = (usize::MAX, 0);
                continue;
            }
            if end > bytes.len() {
                return position;
            }
            self.block_bytes = end - position;
            if flags & END_HEADERS != 0 {
                self.block_bytes = 0;
                let is_well_formed = self.replace_authorities(&mut bytes[position..end]).is_some();
                self.skipped = if is_well_formed { end - position } else { usize::MAX };
            }
        }
    }

    /// Replaces the authorities in a header block. `frames`: all frames of the block. `None`: the block is malformed.
    fn replace_authorities(&mut self, frames: &mut [u8]) -> Option<()> {
        let first = fragment(frames, 0)?;
        let mut next = first.frame_end;
        if next == frames.len() {
            return self.blocks.replace_authorities(&mut frames[first.bytes]);
        }
        let mut fragments = vec![first.bytes];
        while next < frames.len() {
            let fragment = fragment(frames, next)?;
            next = fragment.frame_end;
            fragments.push(fragment.bytes);
        }
        let parts: Vec<&[u8]> = fragments.iter().map(|bytes| &frames[bytes.clone()]).collect();
        let mut block = parts.concat();
        self.blocks.replace_authorities(&mut block)?;
        let mut rest = &block[..];
        for bytes in fragments {
            let part = rest.split_off(..bytes.len())?;
            frames[bytes].copy_from_slice(part);
        }
        Some(())
    }
}

/// The part of a header block that one frame contains.
struct Fragment {
    bytes: Range<usize>,
    frame_end: usize,
}

/// Finds the header block fragment in the frame at `start`, which must be complete.
fn fragment(frames: &[u8], start: usize) -> Option<Fragment> {
    let header = frames[start..].first_chunk::<FRAME_HEADER_BYTES>()?;
    let &[a, b, c, kind, flags, ..] = header;
    let mut bytes =
        start + FRAME_HEADER_BYTES..start + FRAME_HEADER_BYTES + u32::from_be_bytes([0, a, b, c]) as usize;
    let frame_end = bytes.end;
    if kind == HEADERS && flags & PADDED != 0 {
        bytes.end = bytes.end.checked_sub(usize::from(*frames.get(bytes.start)?))?;
        bytes.start += 1;
    }
    if kind == HEADERS && flags & PRIORITY != 0 {
        bytes.start += 5;
    }
    (bytes.start <= bytes.end).then_some(Fragment { bytes, frame_end })
}

#[cfg(test)]
mod properties;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use tokio::io::AsyncReadExt;

    use super::*;

    const BLOCK_BYTES_MAX: usize = 64 << 10;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).expect("the length fits").to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// A reader that returns each part in one or more reads of its own.
    struct Parts<'a>(VecDeque<&'a [u8]>);

    impl AsyncRead for Parts<'_> {
        fn poll_read(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            buf: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            while self.0.pop_front_if(|part| part.is_empty()).is_some() {}
            self.0.front_mut().map_or(Poll::Ready(Ok(())), |part| Pin::new(part).poll_read(cx, buf))
        }
    }

    async fn read<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
        let mut read = Vec::new();
        let mut reader = AuthorityReader::new(Parts(parts.into_iter().collect()), BLOCK_BYTES_MAX);
        reader.read_to_end(&mut read).await.expect("reading cannot fail");
        read
    }

    /// The frames of a connection in which all kinds of header frames contain the authority `name`. It also occurs in a
    /// message, which must not change.
    fn requests(name: &[u8; 4]) -> Vec<u8> {
        let header = [b"\x82\x41\x04", &name[..], b"\x84"].concat();
        let (early, late) = header.split_at(5);
        let (late, latest) = late.split_at(1);
        let message = frame(HEADERS, END_HEADERS, b"\x41\x04/a:b");
        [
            PREFACE.to_vec(),
            frame(4, 0, &[]),
            frame(HEADERS, END_HEADERS, &header),
            frame(0, 0, &message),
            frame(HEADERS, END_HEADERS | PADDED, &[&[3; 1][..], &header, &[0; 3]].concat()),
            frame(HEADERS, END_HEADERS | PRIORITY, &[&[0; 5][..], &header].concat()),
            frame(HEADERS, PADDED | PRIORITY, &[&[2; 1][..], &[0; 5], early, &[0; 2]].concat()),
            frame(CONTINUATION, 0, late),
            frame(CONTINUATION, END_HEADERS, latest),
            frame(0, 1, &message),
        ]
        .concat()
    }

    #[tokio::test]
    async fn authorities_are_replaced_in_all_kinds_of_frames() {
        let sent = requests(b"/a:b");
        let expected = requests(b"-a-b");
        assert_eq!(read([&sent[..]]).await, expected);
        assert_eq!(read(sent.chunks(1)).await, expected);
        for split in 1..sent.len() {
            let (early, late) = sent.split_at(split);
            assert_eq!(read([early, late]).await, expected, "split at {split}");
        }
    }

    #[tokio::test]
    async fn other_protocols_are_unchanged() {
        let request = frame(HEADERS, END_HEADERS, b"\x41\x04/a:b");
        for start in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PRI * HTTP/1.1\r\n\r\nabcdef", b""] {
            let sent = [start, &request].concat();
            assert_eq!(read([&sent[..]]).await, sent);
            assert_eq!(read(sent.chunks(1)).await, sent);
        }
    }

    /// Header blocks that h2 refuses are passed on before their end has arrived.
    #[tokio::test]
    async fn refused_header_blocks_are_not_buffered() {
        let endless = [
            PREFACE,
            &frame(HEADERS, 0, &[0; 100]),
            &frame(CONTINUATION, 0, &[0; FRAME_BYTES_MAX]).repeat(4),
        ];
        let long = [PREFACE, &[0, 0x40, 1, HEADERS, 0, 0, 0, 0, 1], &[0; 100]];
        let interrupted = [PREFACE, &frame(HEADERS, 0, &[0; 100]), &frame(0, 0, &[0; 100])];
        for sent in [endless, long, interrupted].map(|frames| frames.concat()) {
            assert_eq!(read([&sent[..]]).await, sent);
        }
    }
}
