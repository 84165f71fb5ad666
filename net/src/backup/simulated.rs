//! Replaces snapshots in the simulator, which has no files: every request for one is refused.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_core::request::Credentials;
use tonic::Status;

use crate::core_handle::CoreHandle;

/// The simulator's replacement for the type that creates snapshots.
#[derive(Clone, Debug, Default)]
pub struct Snapshots;

/// The messages of a snapshot.
pub type SnapshotStream = futures_util::stream::Empty<Result<pb::SnapshotResponse, Status>>;

impl Snapshots {
    /// Errors: always `Unimplemented`.
    pub async fn begin(
        &self,
        _core_handle: &CoreHandle,
        _credentials: Credentials,
    ) -> Result<SnapshotStream, Status> {
        Err(Status::unimplemented("etcdserver: snapshots need files"))
    }
}
