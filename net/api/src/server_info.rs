//! What a member reports about itself in its responses.

use holdfast_core::base::{ClusterId, MemberId};

use crate::clock::WallClock;
use crate::proto::holdfast::v1::Vacancy;

/// Key in the metadata of a status response, with the release of Holdfast. The fields of the response are those of
/// etcd, so tools recognize the server by this key.
pub const VERSION_KEY: &str = "holdfast-version";

/// The error in the status of a member that has not published its name in this run.
pub const NOT_SERVING: &str =
    "this member waits for a majority to confirm its start, and serves no keys until then";

impl Vacancy {
    /// The error with which the host refuses requests for its status and its health.
    pub fn text(self) -> &'static str {
        match self {
            Vacancy::None => "it runs no member",
            Vacancy::BeingReplaced => {
                "its data directory is damaged, and it waits for a majority of the members to replace it"
            }
            Vacancy::NotAdmitted => {
                "it has no usable data, and waits for the other hosts of --members-file to admit a new member"
            }
        }
    }
}

/// Ids and settings that do not change while a member runs.
#[derive(Clone, Copy, Debug)]
pub struct ServerInfo {
    pub cluster_id: ClusterId,
    pub member_id: MemberId,
    /// `--max-request-bytes`: determines the chunks of RangeStream, the fragments of watch responses and the limit of
    /// received messages.
    pub request_bytes_max: u32,
    /// `--election-timeout`. After three times this long without a leader, streams that require a leader end with
    /// `etcdserver: no leader`.
    pub election_timeout_ms: u64,
    /// The clock whose time is part of the id of an added member.
    pub wall: WallClock,
}
