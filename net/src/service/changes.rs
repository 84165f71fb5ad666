//! Tells when changes were made, and by whom, for `holdfastctl blame`, `audit` and others.

use holdfast_api::convert;
use holdfast_api::proto::holdfast::v1::{self as pb, stamp::Lack};
use holdfast_core::base::{KeyRange, Revision};
use holdfast_core::changes::{self, NoStamp, Position, TrailEntry};
use holdfast_core::request::{self as core, RangeRequest};
use holdfast_core::seen::HistoryId;
use holdfast_core::stamp::{Author, Cause, Stamp};
use holdfast_core::state::State;
use tonic::{Request, Response, Status};

use super::{call_core, check_root, credentials, mismatched, read_state};
use crate::core_handle::CoreHandle;

/// Limit for the changes in a request for stamps.
const CHANGES_MAX: usize = 1000;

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

        // A count checks the right to read. It asks the leader only if this member lacks one of the revisions.
        let count = async |serializable| {
            let (key, range_end) = (key.clone(), range_end.clone());
            let range =
                RangeRequest { key, range_end, serializable, count_only: true, ..RangeRequest::default() };
            match call_core(core_handle, &metadata, &extensions, core::Request::Range(range)).await? {
                core::Response::Range(range) => Ok::<_, Status>(range.header),
                other => mismatched("Stamps", &other),
            }
        };
        let mut header = count(true).await?;
        if changes.iter().any(|change| change.revision > header.revision) {
            header = count(false).await?;
        }

        let hides_authors = core_handle.check_root(credentials(&metadata, &extensions)).await.is_err();
        let stamps = read_state(core_handle, move |state| {
            let stamp_of = |it: &pb::KeyRevision| changes::stamp_of(state, &it.key, Revision(it.revision));
            changes.iter().map(stamp_of).collect::<Vec<_>>()
        });

        let mut stamps: Vec<pb::Stamp> = stamps.await?.into_iter().map(stamp_message).collect();
        if hides_authors {
            stamps.iter_mut().for_each(|stamp| stamp.author = None);
        }
        let header = Some(convert::header(core_handle.identity(), header));
        Ok(Response::new(pb::StampsResponse { header, stamps, hides_authors }))
    }

    async fn trail(&self, request: Request<pb::TrailRequest>) -> Result<Response<pb::TrailResponse>, Status> {
        let ChangesService(core_handle) = self;
        let (metadata, extensions, pb::TrailRequest { after }) = request.into_parts();
        let after = (!after.is_empty()).then(|| parse_position(&after)).transpose()?;

        // Without this read, a member that is cut off would report for ever that nothing has changed.
        call_core(core_handle, &metadata, &extensions, core::Request::MemberList { linearizable: true })
            .await?;
        let header = check_root(core_handle, &metadata, &extensions).await?;

        let page = read_state(core_handle, move |state| read_page(state, after)).await?;
        let Some(Page { trail, entries }) = page? else {
            core_handle.want_time();
            // Clients repeat a request that is unavailable, and then report only their timeout.
            return Err(Status::aborted(
                "holdfast: the trail begins when all members have started, and run a release that records it",
            ));
        };

        let entries = entries.into_iter().map(|(entry, position)| entry_message(entry, trail, position));
        Ok(Response::new(pb::TrailResponse { header: Some(header), entries: entries.collect() }))
    }
}

fn check_changes(changes: &[pb::KeyRevision], range: &KeyRange) -> Result<(), Status> {
    if changes.len() > CHANGES_MAX {
        return Err(Status::invalid_argument(format!("holdfast: more than {CHANGES_MAX} changes")));
    }
    match changes.iter().position(|change| !range.contains(&change.key)) {
        Some(at) => {
            Err(Status::invalid_argument(format!("holdfast: the key of change {at} is not in the range")))
        }
        None => Ok(()),
    }
}

/// Identifies the trail of a cluster. Ids repeat after a reinstall, but the first time of the log does not.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TrailId {
    began_ms: u64,
    history: u64,
}

struct Page {
    trail: TrailId,
    entries: Vec<(TrailEntry, Position)>,
}

/// `None`: the log has no time yet.
fn read_page(state: &State, after: Option<(TrailId, Position)>) -> Result<Option<Page>, Status> {
    let Some(beginning) = state.kv.stamps.clock.beginning() else { return Ok(None) };
    let trail = TrailId {
        began_ms: beginning.unix_ms.cast_unsigned(),
        history: state.seen.epoch(HistoryId::FOUNDER),
    };

    let (earlier_trail, position) = after.unwrap_or((trail, Position::FIRST));
    if earlier_trail != trail || !position.is_within(state) {
        return Err(Status::failed_precondition(
            "holdfast: the position is from another cluster, or from before a restore, a forced start, a return to an \
             older copy or a move to etcd",
        ));
    }
    Ok(Some(Page { trail, entries: changes::trail(state, position) }))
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
            message.stamp = Some(stamp_message(stamp.ok_or(NoStamp::NotRecorded)));
            message.operation = if is_deletion { "delete" } else { "put" }.to_owned();
            message.key = key.to_vec().into();
        }
        TrailEntry::Admin(change) => {
            message.revision = change.revision.0;
            message.stamp = Some(stamp_message(Ok(change.stamp)));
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

fn stamp_message(stamp: Result<Stamp, NoStamp>) -> pb::Stamp {
    let (unix_ms, author) = match stamp {
        Ok(Stamp { unix_ms, author, .. }) => (unix_ms.ok_or(Lack::WrongClock), Some(author_message(author))),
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
