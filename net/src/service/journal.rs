//! Queries of the member's journal, and of the times in its log.

mod revision_at;

use holdfast_api::proto::holdfast::v1 as pb;
use holdfast_core::base::Revision;
use holdfast_core::internal::changes::{ASKED_MAX, ChangesAnswer, ChangesQuery};
use tonic::{Request, Response, Status};

use self::revision_at::TimeQuestion;
use super::{ask_about_changes, check_root};
use crate::core_handle::CoreHandle;
use crate::journal::{JournalOwner, JournalRequest, Moment};

/// Limit for the leases, and for the revisions, that a request for the timeline names.
const SELECTED_MAX: usize = ASKED_MAX;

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
        let question = TimeQuestion { core_handle: &self.core_handle, metadata, extensions, unix_ms };
        let (header, Moment { unix_ms, revision }) = question.answer(&self.journal, client_unix_ms).await?;
        let header = Some(header);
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
        let revisions = request.revisions.iter().copied().map(Revision).collect::<Vec<_>>();
        let response = self.journal.request(|reply| JournalRequest::Timeline { request, reply }).await;
        let mut response = response.ok_or_else(no_journal)?;

        // The times of the log are exact, but earlier and compacted revisions have none.
        if !revisions.is_empty() {
            let query = ChangesQuery::Times(revisions);
            let (_, answer) = ask_about_changes(&self.core_handle, &metadata, &extensions, query).await?;
            let ChangesAnswer::Times(times) = answer else { unreachable!("it has the kind of its query") };
            for (unix_ms, logged_ms) in response.revision_unix_ms.iter_mut().zip(times) {
                *unix_ms = logged_ms.map_or(*unix_ms, |logged_ms| logged_ms.unwrap_or(0));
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
