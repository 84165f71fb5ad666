//! The two streams on which this member receives from an etcd: one for entries, and one for all other messages.
//!
//! etcd could send everything on the second. But it would first write to the stream for entries that this member's
//! previous program has left, and count the member as inactive when that fails. It then does not hand over when it
//! stops.

use std::convert::Infallible;

use bytes::Bytes;
use holdfast_core::base::MemberId;
use holdfast_core::internal::cluster_version::ClusterVersion;
use http::Request;
use prost::Message;
use tokio::time::timeout;

use super::client::{CLUSTER_HEADER, TIMEOUT};
use super::frames::FrameReader;
use super::{Connected, EtcdConnection, EtcdPeers, RequestError, Stage};

/// Open streams. Their member counts as connected until this value is dropped.
pub struct EtcdStreams<'a> {
    peers: &'a EtcdPeers,
    member: MemberId,
    messages: FrameReader,
    entries: FrameReader,
}

impl EtcdPeers {
    /// Errors: `Holdfast` if the member does not run etcd.
    pub(crate) async fn dial(&self, member: MemberId, url: &str) -> Result<EtcdStreams<'_>, RequestError> {
        let mut client = EtcdConnection::connect(&self.shared.transport, url).await?;
        let version = client.version().await?;
        timeout(TIMEOUT, self.stage.subscribe().wait_for(|stage| *stage != Stage::Unknown)).await?.ok();
        if !self.follows(member) {
            return Err(RequestError::Ended);
        }
        let messages = self.open(client, "message", member, version).await?;
        let entries = self
            .open(EtcdConnection::connect(&self.shared.transport, url).await?, "msgapp", member, version)
            .await?;
        self.connected().insert(member, Connected { url: url.to_owned(), version });
        self.shared.count_active(member, true);
        Ok(EtcdStreams { peers: self, member, messages, entries })
    }

    async fn open(
        &self,
        mut client: EtcdConnection,
        name: &str,
        member: MemberId,
        version: ClusterVersion,
    ) -> Result<FrameReader, RequestError> {
        let identity = &self.shared.identity;
        let request = Request::get(format!("/raft/stream/{name}/{:x}", identity.member_id))
            .header(CLUSTER_HEADER, format!("{:x}", identity.cluster_id))
            .header("x-server-from", format!("{:x}", identity.member_id))
            .header("x-server-version", version.with_patch())
            .header("x-min-cluster-version", "3.0.0")
            .header("x-raft-to", format!("{member:x}"));
        let body = timeout(TIMEOUT, client.open(request, Bytes::new())).await??.into_body();
        Ok(FrameReader::new(body, self.shared.timeouts.read))
    }
}

impl EtcdStreams<'_> {
    /// Passes messages to the node until a stream fails, the member is removed, or Holdfast has taken over.
    pub async fn receive(mut self) -> Result<Infallible, RequestError> {
        tokio::select! {
            biased;
            ended = receive_all(self.peers, self.member, &mut self.messages, false) => ended,
            ended = receive_all(self.peers, self.member, &mut self.entries, true) => ended,
        }
    }
}

async fn receive_all(
    peers: &EtcdPeers,
    from: MemberId,
    frames: &mut FrameReader,
    is_for_entries: bool,
) -> Result<Infallible, RequestError> {
    let received_bytes = peers.shared.metrics.received_bytes.with_label_values(&[&format!("{from:x}")]);
    while peers.follows(from) {
        let message = if is_for_entries { frames.append().await? } else { frames.message().await? };
        received_bytes.inc_by(message.encoded_len() as u64);
        peers.receive(from, message).await;
    }
    Err(RequestError::Ended)
}

impl Drop for EtcdStreams<'_> {
    fn drop(&mut self) {
        self.peers.connected().remove(&self.member);
        self.peers.shared.count_active(self.member, false);
        self.peers.shared.count_disconnected(self.member);
    }
}
