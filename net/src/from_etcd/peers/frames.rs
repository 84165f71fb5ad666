//! The frames of etcd's streams.
//!
//! Shape: the length of a message in 8 bytes, big-endian, and the message.
//! Source: etcd 3.7.4 server/etcdserver/api/rafthttp/msg_codec.go.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;
use tokio::time::timeout;

use super::RequestError;
use crate::from_etcd::messages::RaftMessage;
use crate::peer::RECEIVE_BYTES_MAX;

/// Reads the body of a request or a response as it arrives.
pub struct FrameReader {
    body: Incoming,
    buffer: BytesMut,
    silence_max: Duration,
}

impl FrameReader {
    pub fn new(body: Incoming, silence_max: Duration) -> FrameReader {
        FrameReader { body, buffer: BytesMut::new(), silence_max }
    }

    pub async fn message(&mut self) -> Result<RaftMessage, RequestError> {
        let len = self.take(size_of::<u64>()).await?.get_u64();
        if len > RECEIVE_BYTES_MAX as u64 {
            return Err(RequestError::Invalid);
        }
        Ok(RaftMessage::decode(self.take(len as usize).await?)?)
    }

    /// The next bytes after the frames. `None`: the body has ended.
    pub async fn rest(&mut self) -> Result<Option<Bytes>, RequestError> {
        if self.buffer.is_empty() { self.read().await } else { Ok(Some(self.buffer.split().freeze())) }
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
