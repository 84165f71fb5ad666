//! Queries of the member's journal, and of the times in its log.

mod revision_at;

use holdfast_api::proto::holdfast::v1 as pb;
use holdfast_core::base::Revision;
use holdfast_core::changes;
use tonic::{Request, Response, Status};

use super::{check_root, check_user, read_state};
use crate::core_handle::CoreHandle;
use crate::journal::{JournalOwner, JournalRequest, Moment};

/// Limit for the leases, and for the revisions, that a request for the timeline names.
const SELECTED_MAX: usize = 1000;

/// Implements the gRPC service `holdfast.v1.Journal`.
#[derive(Clone, Debug)]
pub struct JournalService {
    core_handle: CoreHandle,
    journal: crate::journal::Journal,
}

impl JournalService {
    pub fn new(core_handle: CoreHandle, journal: crate::journal::Journal) -> JournalService {
        JournalService { core_handle, journal }
    }
}

fn no_journal() -> Status {
    Status::failed_precondition("holdfast: this member has no journal")
}

#[tonic::async_trait]
impl pb::journal_server::Journal for JournalService {
    async fn revision_at(
        &self,
        request: Request<pb::RevisionAtRequest>,
    ) -> Result<Response<pb::RevisionAtResponse>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let pb::RevisionAtRequest { unix_ms, client_unix_ms } = request;
        // Each user may request the current revision, and so may see earlier ones too. Access to the keys at a revision
        // is checked when they are read.
        let header = Some(check_user(&self.core_handle, &metadata, &extensions).await?);
        let Moment { unix_ms, revision } =
            revision_at::find(&self.core_handle, &self.journal, unix_ms, client_unix_ms).await?;
        Ok(Response::new(pb::RevisionAtResponse { header, revision, unix_ms }))
    }

    async fn events(
        &self,
        request: Request<pb::EventsRequest>,
    ) -> Result<Response<pb::EventsResponse>, Status> {
        let (metadata, extensions, pb::EventsRequest { since_unix_ms }) = request.into_parts();
        let header = Some(check_root(&self.core_handle, &metadata, &extensions).await?);
        let (events, gaps) = self
            .journal
            .request(|reply| JournalRequest::Events { since_unix_ms, reply })
            .await
            .ok_or_else(no_journal)?;
        let JournalOwner { name: member_name, client_urls } = self.journal.owner().clone();
        Ok(Response::new(pb::EventsResponse { header, events, member_name, client_urls, gaps }))
    }

    async fn timeline(
        &self,
        request: Request<pb::TimelineRequest>,
    ) -> Result<Response<pb::TimelineResponse>, Status> {
        let wall = self.core_handle.identity().wall;
        let received_unix_ms = wall.unix_ms();
        let (metadata, extensions, request) = request.into_parts();
        let header = Some(check_root(&self.core_handle, &metadata, &extensions).await?);
        if request.leases.len().max(request.revisions.len()) > SELECTED_MAX {
            return Err(Status::invalid_argument(format!(
                "holdfast: more than {SELECTED_MAX} leases or revisions"
            )));
        }
        let revisions = request.revisions.clone();
        let response = self.journal.request(|reply| JournalRequest::Timeline { request, reply }).await;
        let mut response = response.ok_or_else(no_journal)?;

        // The times of the log are exact, but earlier and compacted revisions have none.
        if !revisions.is_empty() {
            let stamps = read_state(&self.core_handle, move |state| {
                revisions
                    .iter()
                    .map(|it| changes::stamp_of_revision(state, Revision(*it)))
                    .collect::<Vec<_>>()
            });
            for (unix_ms, stamp) in response.revision_unix_ms.iter_mut().zip(stamps.await?) {
                *unix_ms = stamp.map_or(*unix_ms, |stamp| stamp.unix_ms.unwrap_or(0));
            }
        }
        Ok(Response::new(pb::TimelineResponse {
            header,
            received_unix_ms,
            sent_unix_ms: wall.unix_ms(),
            ..response
        }))
    }
}
