//! The list of members, requested from another member. A joining member requests it over gRPC rather than from
//! `/members`, so that the simulated transport carries it too.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_api::proto::holdfast::peer_client::PeerClient;
use holdfast_api::proto::holdfast::{MembersRequest, MembersResponse};
use holdfast_core::base::{ClusterId, MemberId};
use holdfast_core::codec::{DecodeError, Decoder, Encoder};
use holdfast_core::peer::{decode_member, encode_member};
use holdfast_core::request::Member;
use tokio::time::timeout;

use super::transport::PeerTransport;
#[cfg(not(madsim))]
use crate::from_etcd::{Client, RequestError, is_etcd};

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
    pub(super) fn decode(response: MembersResponse) -> Result<MemberList, String> {
        let members = decode(response.members).map_err(|error| error.0.to_owned())?;
        let removed = response.removed.into_iter().map(MemberId).collect();
        Ok(MemberList { cluster_id: ClusterId(response.cluster_id), members, removed, has_etcd: false })
    }
}

/// Requests the list of members from the member at `url`. The timeout `time_limit` begins when the addresses of its
/// host are known. Errors: why there is no response, for a log line.
pub async fn request_members(
    transport: &PeerTransport,
    url: &str,
    time_limit: Duration,
) -> Result<MemberList, String> {
    let target = transport.look_up(url).await?;
    let request = async {
        let channel = transport.connect(&target).await?;
        let response = PeerClient::new(channel).members(MembersRequest {}).await;
        MemberList::decode(response.map_err(|status| super::dial::reason(&status))?.into_inner())
    };
    #[cfg(not(madsim))]
    let request = async {
        match request.await {
            Err(_) if is_etcd(transport, url).await => {
                request_from_etcd(transport, url).await.map_err(|error| error.to_string())
            }
            result => result,
        }
    };
    timeout(time_limit, request).await.unwrap_or_else(|_| Err("no response in time".to_owned()))
}

#[cfg(not(madsim))]
async fn request_from_etcd(transport: &PeerTransport, url: &str) -> Result<MemberList, RequestError> {
    let mut client = Client::connect(transport, url).await?;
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

fn decode(bytes: Bytes) -> Result<Vec<Member>, DecodeError> {
    let mut d = Decoder(bytes);
    let len = d.list_len()?;
    let members = (0..len).map(|_| decode_member(&mut d)).collect::<Result<_, _>>()?;
    d.finish()?;
    Ok(members)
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
        assert_eq!(decode(encode(&members)), Ok(members));
        assert!(decode(Bytes::from_static(b"\x02\0\0\0")).is_err());
    }
}
