//! Whether a host runs a member, or waits without data until it can become one.

use std::time::Duration;

use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::{MemberList, PeerTransport, dial};
use crate::proto::holdfast::MembersRequest;
use crate::proto::holdfast::peer_client::PeerClient;

/// The metadata with the name of an empty host. With an outdated DNS record, another host may respond than was meant.
const NAME_KEY: &str = "holdfast-empty-host-bin";

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// What a host reports on its peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Presence {
    /// It runs a member of this cluster.
    Member(MemberList),
    /// It has no data.
    Empty,
    /// It does not respond, for this reason.
    Silent(String),
}

/// Asks the host `name` at `url`.
pub async fn probe(transport: &PeerTransport, name: &str, url: &str) -> Presence {
    let is_empty = |status: &Status| {
        let reported = status.metadata().get_bin(NAME_KEY).and_then(|value| value.to_bytes().ok());
        reported.is_some_and(|reported| reported == name)
    };
    let request = async {
        let channel = transport.connect(&transport.look_up(url).await?).await?;
        match PeerClient::new(channel).members(MembersRequest {}).await {
            Ok(response) => MemberList::decode(response.into_inner()).map(Presence::Member),
            Err(status) if is_empty(&status) => Ok(Presence::Empty),
            Err(status) => Err(dial::reason(&status)),
        }
    };
    let response = timeout(PROBE_TIMEOUT, request).await;
    response.unwrap_or_else(|_| Err("no response in time".to_owned())).unwrap_or_else(Presence::Silent)
}

/// The service on the peer port of an empty host. It refuses every request.
#[derive(Clone, Debug)]
pub(crate) struct EmptyHost {
    pub name: String,
}

impl EmptyHost {
    pub fn refusal(&self) -> Status {
        let mut status = Status::unavailable(format!("{} has no data, and waits to join", self.name));
        status.metadata_mut().insert_bin(NAME_KEY, MetadataValue::from_bytes(self.name.as_bytes()));
        status
    }
}
