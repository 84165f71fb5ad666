//! The list of members, requested from another member. A joining member requests it over gRPC rather than from
//! `/members`, so that the simulated transport carries it too.
//!
//! A member that has data names itself in the request. An introduction then follows the list, and shows whether that
//! list belongs to its own history.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_api::proto::holdfast::peer_client::PeerClient;
use holdfast_api::proto::holdfast::{MembersRequest, MembersResponse};
use holdfast_core::base::{ClusterId, MemberId};
use holdfast_core::internal::codec::{DecodeError, Decoder, Encoder};
use holdfast_core::introduction::Introduction;
use holdfast_core::peer::{decode_member, encode_member};
use holdfast_core::request::Member;
use tokio::time::timeout;
use tonic::Request;

use super::error::PeerRequestError;
use super::transport::PeerTransport;
#[cfg(not(madsim))]
use crate::from_etcd::{EtcdConnection, RequestError, is_etcd};

/// The metadata with the id of the member that asks, in hexadecimal.
const ASKER_KEY: &str = "holdfast-asking-member";

/// The members of a cluster, as one of them reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberList {
    pub cluster_id: ClusterId,
    /// Ascending by id.
    pub members: Vec<Member>,
    /// Members that were removed from the cluster.
    pub removed: Vec<MemberId>,
    /// Whether the list is from an etcd.
    pub has_etcd: bool,
}

impl MemberList {
    pub(super) fn decode(
        response: MembersResponse,
    ) -> Result<(MemberList, Option<Introduction>), PeerRequestError> {
        let (members, introduction) = decode(response.members).map_err(PeerRequestError::Unreadable)?;
        let removed = response.removed.into_iter().map(MemberId).collect();
        let cluster_id = ClusterId(response.cluster_id);
        Ok((MemberList { cluster_id, members, removed, has_etcd: false }, introduction))
    }
}

/// A request for the list, and for an introduction to `asker`.
pub(super) fn request_of(asker: Option<MemberId>) -> Request<MembersRequest> {
    let mut request = Request::new(MembersRequest {});
    if let Some(asker) = asker {
        request
            .metadata_mut()
            .insert(ASKER_KEY, format!("{asker:x}").parse().expect("it consists of digits"));
    }
    request
}

pub(super) fn asker_of(request: &Request<MembersRequest>) -> Option<MemberId> {
    let id = request.metadata().get(ASKER_KEY)?.to_str().ok()?;
    u64::from_str_radix(id, 16).ok().map(MemberId)
}

/// Requests the list of members from the member at `url`. The timeout `time_limit` begins when the addresses of its
/// host are known. Also returns the introduction of that member to `asker`, if it sends one.
pub async fn request_members(
    asker: Option<MemberId>,
    transport: &PeerTransport,
    url: &str,
    time_limit: Duration,
) -> Result<(MemberList, Option<Introduction>), PeerRequestError> {
    let target = transport.look_up(url).await?;
    let request = async {
        let channel = transport.connect(&target).await?;
        let response = PeerClient::new(channel).members(request_of(asker)).await;
        MemberList::decode(response.map_err(PeerRequestError::Refused)?.into_inner())
    };
    #[cfg(not(madsim))]
    let request = async {
        match request.await {
            Err(_) if is_etcd(transport, url).await => request_from_etcd(transport, url)
                .await
                .map(|list| (list, None))
                .map_err(PeerRequestError::Etcd),
            result => result,
        }
    };
    timeout(time_limit, request).await.unwrap_or(Err(PeerRequestError::Timeout))
}

#[cfg(not(madsim))]
async fn request_from_etcd(transport: &PeerTransport, url: &str) -> Result<MemberList, RequestError> {
    let mut client = EtcdConnection::connect(transport, url).await?;
    client.version().await?;
    client.members().await
}

pub fn encode(members: &[Member]) -> Bytes {
    let mut buffer = BytesMut::new();
    let mut e = Encoder(&mut buffer);
    e.list_len(members.len());
    for member in members {
        encode_member(&mut e, member);
    }
    buffer.freeze()
}

fn decode(bytes: Bytes) -> Result<(Vec<Member>, Option<Introduction>), DecodeError> {
    let mut d = Decoder(bytes);
    let len = d.list_len()?;
    let members = (0..len).map(|_| decode_member(&mut d)).collect::<Result<_, _>>()?;

    let introduction = Some(d.0).filter(|rest| !rest.is_empty()).map(Introduction::decode).transpose()?;
    Ok((members, introduction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_list_is_decoded() {
        let member = |id, name: &str| Member {
            id: MemberId(id),
            name: name.to_owned(),
            peer_urls: vec!["http://a:1".to_owned()],
            is_learner: id == 2,
            ..Member::default()
        };
        let members = vec![member(1, "one"), member(2, "")];
        assert_eq!(decode(encode(&members)), Ok((members.clone(), None)));

        let introduced = [encode(&members), Introduction::default().encode()].concat();
        assert_eq!(decode(introduced.into()), Ok((members, Some(Introduction::default()))));
        assert!(decode(Bytes::from_static(b"\x02\0\0\0")).is_err());
    }
}
