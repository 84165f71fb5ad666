//! Tells when changes were made, and by whom, for `holdfastctl blame`, `audit` and others.

use holdfast_api::proto::holdfast::v1::{self as pb, stamp::Lack};
use holdfast_core::base::{KeyRange, Revision};
use holdfast_core::internal::changes::{
    ASKED_MAX, ChangesAnswer, ChangesQuery, NoStamp, NoTrail, Position, ShownStamp, TrailEntry, TrailId,
    TrailPage,
};
use holdfast_core::internal::stamp::{Author, Cause};
use tonic::{Request, Response, Status};

use super::ask_about_changes;
use crate::core_handle::CoreHandle;

/// Implements the gRPC service `holdfast.v1.Changes`.
#[derive(Clone, Debug)]
pub(crate) struct ChangesService(pub CoreHandle);

#[tonic::async_trait]
impl pb::changes_server::Changes for ChangesService {
    async fn stamps(
        &self,
        request: Request<pb::StampsRequest>,
    ) -> Result<Response<pb::StampsResponse>, Status> {
        let ChangesService(core_handle) = self;
        let (metadata, extensions, pb::StampsRequest { key, range_end, changes }) = request.into_parts();
        check_changes(&changes, &KeyRange::new(key.clone(), range_end.clone()))?;

        let last_revision = changes.iter().map(|change| change.revision).max();
        let changes: Vec<_> = changes.into_iter().map(|it| (it.key, Revision(it.revision))).collect();
        let ask = |is_linearizable| {
            let (key, range_end, changes) = (key.clone(), range_end.clone(), changes.clone());
            let query = ChangesQuery::Stamps { key, range_end, changes, is_linearizable };
            ask_about_changes(core_handle, &metadata, &extensions, query)
        };

        // The leader is asked only if this member lacks one of the revisions.
        let (header, answer) = match ask(false).await? {
            (header, _) if last_revision > Some(header.revision) => ask(true).await?,
            answered => answered,
        };
        let ChangesAnswer::Stamps { stamps, hides_authors } = answer else {
            unreachable!("it has the kind of its query")
        };

        let stamps = stamps.into_iter().map(stamp_message).collect();
        Ok(Response::new(pb::StampsResponse { header: Some(header), stamps, hides_authors }))
    }

    async fn trail(&self, request: Request<pb::TrailRequest>) -> Result<Response<pb::TrailResponse>, Status> {
        let ChangesService(core_handle) = self;
        let (metadata, extensions, pb::TrailRequest { after }) = request.into_parts();
        let after = (!after.is_empty()).then(|| parse_position(&after)).transpose()?;

        let (header, answer) =
            ask_about_changes(core_handle, &metadata, &extensions, ChangesQuery::Trail { after }).await?;
        let ChangesAnswer::Trail(page) = answer else { unreachable!("it has the kind of its query") };
        let TrailPage { trail, entries } = page.map_err(no_trail)?;

        let entries = entries.into_iter().map(|(entry, position)| entry_message(entry, trail, position));
        Ok(Response::new(pb::TrailResponse { header: Some(header), entries: entries.collect() }))
    }
}

fn check_changes(changes: &[pb::KeyRevision], range: &KeyRange) -> Result<(), Status> {
    if changes.len() > ASKED_MAX {
        return Err(Status::invalid_argument(format!("holdfast: more than {ASKED_MAX} changes")));
    }
    match changes.iter().position(|change| !range.contains(&change.key)) {
        Some(at) => {
            Err(Status::invalid_argument(format!("holdfast: the key of change {at} is not in the range")))
        }
        None => Ok(()),
    }
}

fn no_trail(why: NoTrail) -> Status {
    match why {
        // Clients repeat a request that is unavailable, and then report only their timeout.
        NoTrail::NotBegun => Status::aborted(
            "holdfast: the trail begins when all members have started, and run a release that records it",
        ),
        NoTrail::ForeignPosition => Status::failed_precondition(
            "holdfast: the position is from another cluster, or from before a restore, a forced start, a return to an \
             older copy or a move to etcd",
        ),
    }
}

fn position_text(TrailId { began_ms, history }: TrailId, position: Position) -> String {
    let Position { revision, sub, admin_number, revision_ms, admin_ms } = position;
    format!("{began_ms:x}-{history:x}-{revision}-{sub}-{admin_number}-{revision_ms:x}-{admin_ms:x}")
}

fn parse_position(text: &str) -> Result<(TrailId, Position), Status> {
    let parse = || {
        let parts: Vec<&str> = text.splitn(7, '-').collect();
        let [began_ms, history, revision, sub, admin_number, revision_ms, admin_ms] = parts[..] else {
            return None;
        };
        let hexadecimal = |part| u64::from_str_radix(part, 16).ok();

        let trail = TrailId { began_ms: hexadecimal(began_ms)?, history: hexadecimal(history)? };
        let position = Position {
            revision: Revision(revision.parse().ok()?),
            sub: sub.parse().ok()?,
            admin_number: admin_number.parse().ok()?,
            revision_ms: hexadecimal(revision_ms)?.cast_signed(),
            admin_ms: hexadecimal(admin_ms)?.cast_signed(),
        };
        Some((trail, position))
    };
    parse().ok_or_else(|| {
        Status::invalid_argument("holdfast: that is not the position of an entry in the trail")
    })
}

fn entry_message(entry: TrailEntry, trail: TrailId, position: Position) -> pb::TrailEntry {
    let detail = |name: &str, value: Vec<u8>| pb::Detail { name: name.to_owned(), value: value.into() };
    let mut message =
        pb::TrailEntry { position: position_text(trail, position), ..pb::TrailEntry::default() };

    match entry {
        TrailEntry::Key { revision, key, is_deletion, stamp } => {
            message.revision = revision.0;
            message.stamp = Some(stamp_message(stamp.map(ShownStamp::from).ok_or(NoStamp::NotRecorded)));
            message.operation = if is_deletion { "delete" } else { "put" }.to_owned();
            message.key = key.to_vec().into();
        }
        TrailEntry::Admin(change) => {
            message.revision = change.revision.0;
            message.stamp = Some(stamp_message(Ok(change.stamp.into())));
            message.operation = change.operation;
            message.details = change.details.into_iter().map(|it| detail(&it.name, it.value)).collect();
        }
        TrailEntry::CompactedRevisions { from, until } => {
            message.revision = from.0 - 1;
            message.operation = "gap".to_owned();
            message.details = vec![
                detail("from_revision", from.to_string().into()),
                detail("until_revision", until.to_string().into()),
            ];
        }
        TrailEntry::LostAdminChanges { count } => {
            message.revision = position.revision.0 - 1;
            message.operation = "gap".to_owned();
            message.details = vec![detail("lost_changes", count.to_string().into())];
        }
    }
    message
}

fn stamp_message(stamp: Result<ShownStamp, NoStamp>) -> pb::Stamp {
    let (unix_ms, author) = match stamp {
        Ok(ShownStamp { unix_ms, author }) => (unix_ms.ok_or(Lack::WrongClock), author.map(author_message)),
        Err(NoStamp::NotRecorded) => (Err(Lack::NotRecorded), None),
        Err(NoStamp::NoSuchChange) => (Err(Lack::Compacted), None),
    };
    pb::Stamp { unix_ms: unix_ms.unwrap_or(0), lack: unix_ms.err().unwrap_or(Lack::None).into(), author }
}

fn author_message(Author { cause, client, .. }: Author) -> pb::Author {
    let (cause, lease) = match cause {
        Cause::Request => (pb::author::Cause::Request, 0),
        Cause::Revocation(lease) => (pb::author::Cause::Revocation, lease.0),
        Cause::Expiry(lease) => (pb::author::Cause::Expiry, lease.0),
    };
    let address = client.address.map(|address| address.to_string()).unwrap_or_default();
    pb::Author { cause: cause.into(), user: client.user, address, lease }
}
