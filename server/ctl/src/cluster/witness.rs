//! What one endpoint reports about its cluster. Endpoints are not merged by the ids of their members, because a copy of
//! a data directory has the ids of its original.

use std::time::Duration;

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Endpoint};

use super::probe::Probe;

/// A linearizable read that is faster than this is not repeated, and never reported.
pub const READ_FAST: Duration = Duration::from_millis(300);

/// An endpoint that has returned its status.
#[derive(Clone)]
pub struct Witness {
    pub probe: Probe,
    /// The status and the header in `probe`. They are older than the `read` of every witness.
    pub status: pb::StatusResponse,
    pub header: pb::ResponseHeader,
    /// Whether the user has named this endpoint.
    pub is_given: bool,
    /// Sorted by id. `None`: the endpoint has not listed them; a learner never does.
    pub members: Option<Vec<pb::Member>>,
    /// `None`: it was not tried, because the member is a learner or knows no leader.
    pub read: Option<Result<QuorumRead, CallError>>,
}

/// A linearizable read, which proves that the member reaches a majority of its cluster.
#[derive(Clone)]
pub struct QuorumRead {
    /// Without the way between this machine and the member.
    pub took: Duration,
    /// The status after the read. `None`: a proxy has passed the two requests to different members.
    pub status: Option<pb::StatusResponse>,
}

impl Witness {
    /// Errors: the endpoint has returned no status.
    pub fn new(probe: Probe, is_given: bool) -> Result<Witness, Box<Probe>> {
        let Ok(status) = probe.status.clone() else { return Err(Box::new(probe)) };
        let header = status.header.unwrap_or_default();
        Ok(Witness { probe, status, header, is_given, members: None, read: None })
    }

    pub fn confirmed(&self) -> Option<&QuorumRead> {
        self.read.as_ref()?.as_ref().ok()
    }

    /// A member serves no keys until a majority has confirmed its start.
    pub fn serves_keys(&self) -> bool {
        self.confirmed().is_some() || !self.probe.software.is_starting()
    }

    /// The status after a linearizable read.
    pub fn confirmed_status(&self) -> Option<&pb::StatusResponse> {
        self.confirmed()?.status.as_ref()
    }

    /// The revision after a linearizable read, or else before it.
    pub fn revision(&self) -> i64 {
        self.confirmed_status().and_then(|status| status.header).unwrap_or(self.header).revision
    }

    pub fn id(&self) -> u64 {
        self.header.member_id
    }

    pub fn lists(&self, id: u64) -> bool {
        self.members.iter().flatten().any(|member| member.id == id)
    }
}

/// Whether two endpoints are spellings of one address, such as `host:2379` and `http://host:2379`.
pub fn is_same_address(one: &str, other: &str) -> bool {
    Endpoint::parse(one).address == Endpoint::parse(other).address
}
