//! The stream on which this member receives the messages of an etcd.
//!
//! It never opens etcd's second stream, `msgapp`, so entries arrive on this one too.

use std::convert::Infallible;

use bytes::Bytes;
use holdfast_core::base::MemberId;
use http::Request;
use prost::Message;
use tokio::time::timeout;

use super::client::{CLUSTER_HEADER, TIMEOUT};
use super::frames::FrameReader;
use super::{Client, Connected, EtcdPeers, RequestError, Stage};

/// An open stream. Its member counts as connected until this value is dropped.
pub struct Stream<'a> {
    peers: &'a EtcdPeers,
    member: MemberId,
    frames: FrameReader,
}

impl EtcdPeers {
    /// Errors: `Holdfast` if the member does not run etcd.
    pub(crate) async fn dial(&self, member: MemberId, url: &str) -> Result<Stream<'_>, RequestError> {
        let mut client = Client::connect(&self.shared.transport, url).await?;
        let version = client.version().await?;
        timeout(TIMEOUT, self.stage.subscribe().wait_for(|stage| *stage != Stage::Unknown)).await?.ok();
        if !self.follows(member) {
            return Err(RequestError::Ended);
        }
        let identity = &self.shared.identity;
        let request = Request::get(format!("/raft/stream/message/{:x}", identity.member_id))
            .header(CLUSTER_HEADER, format!("{:x}", identity.cluster_id))
            .header("x-server-from", format!("{:x}", identity.member_id))
            .header("x-server-version", version.with_patch())
            .header("x-min-cluster-version", "3.0.0")
            .header("x-raft-to", format!("{member:x}"));
        let body = timeout(TIMEOUT, client.open(request, Bytes::new())).await??.into_body();
        self.connected().insert(member, Connected { url: url.to_owned(), version });
        self.shared.count_active(member, true);
        Ok(Stream { peers: self, member, frames: FrameReader::new(body, self.shared.timeouts.read) })
    }
}

impl Stream<'_> {
    /// Passes messages to the node until the stream fails, its member is removed, or Holdfast has taken over.
    pub async fn receive(mut self) -> Result<Infallible, RequestError> {
        let received_bytes =
            self.peers.shared.metrics.received_bytes.with_label_values(&[&format!("{:x}", self.member)]);
        while self.peers.follows(self.member) {
            let message = self.frames.message().await?;
            received_bytes.inc_by(message.encoded_len() as u64);
            self.peers.receive(self.member, message).await;
        }
        Err(RequestError::Ended)
    }
}

impl Drop for Stream<'_> {
    fn drop(&mut self) {
        self.peers.connected().remove(&self.member);
        self.peers.shared.count_active(self.member, false);
        self.peers.shared.count_disconnected(self.member);
    }
}
