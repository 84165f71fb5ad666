//! What a member reports about itself in its responses.

use holdfast_core::base::{ClusterId, MemberId};

use crate::clock::WallClock;

/// Key in the metadata of a status response, with the release of Holdfast. The fields of the response are those of
/// etcd, so tools recognize the server by this key.
pub const VERSION_KEY: &str = "holdfast-version";

/// Key in the metadata of a status response while the memory of the member is short, with a text about its use.
pub const MEMORY_KEY: &str = "holdfast-memory";

/// Key in the metadata of a status response, once for each file with certificates that the member uses. The value is
/// when the first of them expires, in seconds since 1970, a space, and the flag for such a file.
pub const CERTIFICATE_KEY: &str = "holdfast-certificate";

/// Key in the metadata of a status response while the disk of the log is slow, with the mean time of a flush in ms.
pub const SLOW_FLUSH_KEY: &str = "holdfast-slow-flush";

/// Key in the metadata of a status response, with a hash of the rules in `--quotas-file`.
pub const QUOTA_RULES_KEY: &str = "holdfast-quota-rules";

/// Key in the metadata of a status response, with a sentence about each problem of these rules. Any user may read it,
/// so it names no prefix.
pub const QUOTA_PROBLEM_KEY: &str = "holdfast-quota-problem";

/// How the errors in a status begin that name what the member waits for.
pub const WAITS_FOR: &str = "this member waits for ";

/// The error in the status of a member that has not published its name in this run.
pub const NOT_SERVING: &str =
    "this member waits for a majority to confirm its start, and serves no keys until then";

/// The error with which a host refuses a request for its status while it runs no member.
pub const BEING_REPLACED: &str =
    "its data directory is damaged, and it waits for a majority of the members to replace it";

/// The same error if the host has no data, or data that the others have refused.
pub const NOT_ADMITTED: &str =
    "it has no usable data, and waits for the other hosts of --members-file to admit a new member";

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
