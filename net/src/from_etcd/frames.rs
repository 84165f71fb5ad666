//! The frames of etcd's streams.
//!
//! Shape: the length of a message in 8 bytes, big-endian, and the message. On the stream for entries, a byte with its
//! kind precedes each frame.
//! Source: etcd 3.7.4 server/etcdserver/api/rafthttp/msg_codec.go, msgappv2_codec.go.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_etcd_files::directory::messages::{Entry, RaftMessage};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use prost::Message;
use tokio::time::timeout;

use super::RequestError;
use crate::peer::RECEIVE_BYTES_MAX;

/// The kinds of frames on the stream for entries.
pub mod kind {
    /// Nothing follows.
    pub const HEARTBEAT: u8 = 0;
    /// The entries continue the last append: their number, each with its length, and the commit index.
    pub const ENTRIES: u8 = 1;
    pub const APPEND: u8 = 2;
}

/// Reads the body of a request or a response as it arrives.
pub struct FrameReader<B = Incoming> {
    body: B,
    buffer: BytesMut,
    silence_max: Duration,
    /// An append without entries that continues the last one.
    next_append: RaftMessage,
}

impl<B: Body<Data = Bytes, Error = hyper::Error> + Unpin> FrameReader<B> {
    pub fn new(body: B, silence_max: Duration) -> FrameReader<B> {
        FrameReader { body, buffer: BytesMut::new(), silence_max, next_append: RaftMessage::default() }
    }

    pub async fn message(&mut self) -> Result<RaftMessage, RequestError> {
        Ok(RaftMessage::decode(self.take_with_length(RECEIVE_BYTES_MAX).await?)?)
    }

    /// Reads a frame of the stream for entries. A heartbeat becomes a message without a receiver.
    pub async fn append(&mut self) -> Result<RaftMessage, RequestError> {
        let append = match self.take(1).await?[0] {
            kind::HEARTBEAT => return Ok(RaftMessage::default()),
            kind::ENTRIES => self.continued_append().await?,
            kind::APPEND => self.message().await?,
            _ => return Err(RequestError::Invalid),
        };
        let RaftMessage { kind, to, from, term, .. } = append;
        let index = append.entries.last().map_or(append.index, |entry| entry.index);
        self.next_append =
            RaftMessage { kind, to, from, term, log_term: term, index, ..RaftMessage::default() };
        Ok(append)
    }

    async fn continued_append(&mut self) -> Result<RaftMessage, RequestError> {
        let mut append = self.next_append.clone();
        let mut bytes_left = RECEIVE_BYTES_MAX;
        for _ in 0..self.number().await? {
            let entry = self.take_with_length(bytes_left).await?;
            bytes_left =
                bytes_left.checked_sub(entry.len() + size_of::<Entry>()).ok_or(RequestError::Invalid)?;
            append.entries.push(Entry::decode(entry)?);
        }
        append.commit = self.number().await?;
        Ok(append)
    }

    /// The next bytes after the frames. `None`: the body has ended.
    pub async fn rest(&mut self) -> Result<Option<Bytes>, RequestError> {
        if self.buffer.is_empty() { self.read().await } else { Ok(Some(self.buffer.split().freeze())) }
    }

    async fn number(&mut self) -> Result<u64, RequestError> {
        Ok(self.take(size_of::<u64>()).await?.get_u64())
    }

    async fn take_with_length(&mut self, len_max: usize) -> Result<Bytes, RequestError> {
        let len = usize::try_from(self.number().await?).ok().filter(|len| *len <= len_max);
        self.take(len.ok_or(RequestError::Invalid)?).await
    }

    async fn take(&mut self, len: usize) -> Result<Bytes, RequestError> {
        while self.buffer.len() < len {
            let bytes = self.read().await?.ok_or(RequestError::Ended)?;
            self.buffer.extend_from_slice(&bytes);
        }
        Ok(self.buffer.split_to(len).freeze())
    }

    async fn read(&mut self) -> Result<Option<Bytes>, RequestError> {
        let frame = timeout(self.silence_max, self.body.frame()).await?.transpose()?;
        Ok(frame.and_then(|frame| frame.into_data().ok()))
    }
}

pub fn encode(messages: impl IntoIterator<Item = RaftMessage>) -> Bytes {
    let mut buffer = BytesMut::new();
    for message in messages {
        buffer.put_u64(message.encoded_len() as u64);
        message.encode(&mut buffer).expect("the buffer grows");
    }
    buffer.freeze()
}
