//! The bytes of a file that arrives in chunks, for decoders whose records may begin in one chunk and end in another.

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

/// Bytes that have arrived and are not decoded yet. Only those of a record that spans chunks are copied.
#[derive(Debug, Default)]
pub struct ByteQueue {
    chunks: VecDeque<Bytes>,
    len: usize,
}

impl ByteQueue {
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, chunk: Bytes) {
        self.len += chunk.len();
        self.chunks.extend((!chunk.is_empty()).then_some(chunk));
    }

    /// The first `len` bytes, which stay in the queue; `None` if there are fewer.
    pub fn peek(&mut self, len: usize) -> Option<Bytes> {
        match self.chunks.front() {
            _ if len > self.len => return None,
            None => return Some(Bytes::new()),
            Some(first) if first.len() >= len => return Some(first.slice(..len)),
            Some(_) => {}
        }
        let mut joined = BytesMut::with_capacity(len);
        self.drain(len, |part| joined.extend_from_slice(part));
        let joined = joined.freeze();
        self.len += len;
        self.chunks.push_front(joined.clone());
        Some(joined)
    }

    /// Removes the first `len` bytes, or all if there are fewer.
    pub fn skip(&mut self, len: usize) {
        self.drain(len, |_| {});
    }

    fn drain(&mut self, mut len: usize, mut take: impl FnMut(&[u8])) {
        while let Some(first) = self.chunks.front_mut() {
            let part = len.min(first.len());
            take(&first[..part]);
            first.advance(part);
            self.len -= part;
            len -= part;
            if !first.is_empty() {
                return;
            }
            self.chunks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_copied_only_if_they_span_chunks() {
        let mut queue = ByteQueue::default();
        let first = Bytes::from_static(b"0123");
        assert_eq!((queue.peek(0), queue.peek(1)), (Some(Bytes::new()), None));
        for chunk in [first.clone(), Bytes::new(), "45".into(), "6789".into()] {
            queue.push(chunk);
        }
        assert_eq!(queue.peek(4).map(|bytes| bytes.as_ptr()), Some(first.as_ptr()));
        queue.skip(3);
        assert_eq!((queue.peek(4), queue.peek(8), queue.len), (Some("3456".into()), None, 7));
        queue.skip(2);
        assert_eq!(queue.peek(5), Some("56789".into()));
        queue.skip(6);
        assert!(queue.is_empty());
    }
}
