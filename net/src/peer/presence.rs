//! Whether a host runs a member, or waits until it can become one.

use std::time::Duration;

use holdfast_api::proto::holdfast::peer_client::PeerClient;
use holdfast_core::base::MemberId;
use holdfast_core::introduction::Introduction;
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::error::PeerRequestError;
use super::{MemberList, PeerTransport, members};

/// The metadata with the name of a waiting host. With an old DNS record, another host may respond than was meant.
const EMPTY_KEY: &str = "holdfast-empty-host-bin";
const OUTDATED_KEY: &str = "holdfast-outdated-host-bin";
/// The metadata with the id of the outdated member, in hexadecimal.
const MEMBER_KEY: &str = "holdfast-outdated-member";

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a host reports on its peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It runs a member of this cluster.
    Member(MemberList),
    /// It has no data.
    Empty,
    /// The member with this id has stopped, because its data is outdated or damaged.
    Lost(MemberId),
    /// It does not respond, for this reason.
    Silent(String),
}

/// Asks the host `name` at `url`. Also returns the introduction of its member to `asker`.
pub async fn probe(
    asker: Option<MemberId>,
    transport: &PeerTransport,
    name: &str,
    url: &str,
) -> (Presence, Option<Introduction>) {
    let has_name = |status: &Status, key| {
        let reported = status.metadata().get_bin(key).and_then(|value| value.to_bytes().ok());
        reported.is_some_and(|reported| reported == name)
    };
    let request = async {
        let channel = transport.connect(&transport.look_up(url).await?).await?;
        match PeerClient::new(channel).members(members::request_of(asker)).await {
            Ok(response) => MemberList::decode(response.into_inner())
                .map(|(list, introduction)| (Presence::Member(list), introduction)),
            Err(status) if has_name(&status, EMPTY_KEY) => Ok((Presence::Empty, None)),
            Err(status) => match lost_member(&status) {
                Some(member) if has_name(&status, OUTDATED_KEY) => Ok((Presence::Lost(member), None)),
                _ => Err(PeerRequestError::Refused(status)),
            },
        }
    };
    let response = timeout(PROBE_TIMEOUT, request).await;
    response
        .unwrap_or(Err(PeerRequestError::Timeout))
        .unwrap_or_else(|why| (Presence::Silent(why.to_string()), None))
}

fn lost_member(status: &Status) -> Option<MemberId> {
    let id = status.metadata().get(MEMBER_KEY)?.to_str().ok()?;
    u64::from_str_radix(id, 16).ok().map(MemberId)
}

/// The service on the peer port of a host that runs no member. It refuses every request.
#[derive(Clone, Debug)]
pub struct WaitingHost {
    pub(crate) refusal: Status,
}

impl WaitingHost {
    pub fn empty(name: &str) -> WaitingHost {
        WaitingHost::new(name, EMPTY_KEY, "has no data, and waits to join")
    }

    /// It names its member, so that a late response cannot remove the successor.
    pub fn lost(name: &str, member_id: MemberId) -> WaitingHost {
        let mut host = WaitingHost::new(name, OUTDATED_KEY, "cannot use its data, and waits for its removal");
        let id = format!("{member_id:x}").parse().expect("it consists of digits");
        host.refusal.metadata_mut().insert(MEMBER_KEY, id);
        host
    }

    /// A host that requests nothing, because it does not know yet whose data it has. It counts as silent.
    pub fn damaged(name: &str) -> WaitingHost {
        WaitingHost { refusal: Status::unavailable(format!("{name} has damaged data")) }
    }

    fn new(name: &str, key: &'static str, situation: &str) -> WaitingHost {
        let mut refusal = Status::unavailable(format!("{name} {situation}"));
        refusal.metadata_mut().insert_bin(key, MetadataValue::from_bytes(name.as_bytes()));
        WaitingHost { refusal }
    }
}
