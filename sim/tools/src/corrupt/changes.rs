//! The changes that can be made to a history, by name.

use holdfast_core::base::LeaseId;
use holdfast_core::command::RequestId;
use holdfast_core::request::{
    AuthRequest, AuthResponse, DeleteRangeResponse, Header, PutResponse, Request, Response, Secret,
    TxnResponse,
};
use holdfast_core::status::Status;
use holdfast_scenarios::is_unknown;

use super::fields::{Changer, VARIANTS};
use holdfast_sim::check::AppliedLog;
use holdfast_sim::check::matching::goes_through_log;
use holdfast_sim::check::order::is_local;
use holdfast_sim::history::{Digest, History, Moment, Op, RecordedResponse, StreamMessage};
use holdfast_sim::oracle::model::{Model, ModelCommand};

/// Refusals to use as the response to a valid request.
const REFUSALS: [Status; 10] = [
    Status::EmptyKey,
    Status::Compacted,
    Status::FutureRev,
    Status::NoSpace,
    Status::LeaseNotFound,
    Status::LeaseExist,
    Status::PermissionDenied,
    Status::InvalidAuthToken,
    Status::NotSupportedForLearner,
    Status::MemberNotFound,
];

/// One change of a history.
#[derive(Clone, Debug)]
pub enum Change {
    /// A field of a response.
    Field {
        op: usize,
        field: usize,
        variant: usize,
    },
    /// A field of a delivery on a stream.
    Delivery {
        stream: usize,
        position: usize,
        field: usize,
        variant: usize,
    },
    /// Another result for a request.
    Result {
        op: usize,
        result: Box<Result<Response, Status>>,
    },
    /// The client receives the response when the request reaches its member, before its entry is committed.
    EarlyResponse {
        op: usize,
    },
    /// The request is sent as late as its response.
    LateRequest {
        op: usize,
    },
    /// A login has another password.
    Password {
        op: usize,
    },
    /// The request is missing in the history, so its entry belongs to no client.
    MissingRequest {
        op: usize,
    },
    /// A message on a stream is lost, repeated, or exchanged with the next one.
    LostDelivery {
        stream: usize,
        position: usize,
    },
    RepeatedDelivery {
        stream: usize,
        position: usize,
    },
    SwappedDeliveries {
        stream: usize,
        position: usize,
    },
    /// An entry of the log is lost, repeated, or exchanged with the next one.
    LostEntry {
        entry: usize,
    },
    RepeatedEntry {
        entry: usize,
    },
    SwappedEntries {
        entry: usize,
    },
    /// A lease ends two seconds earlier.
    EarlyExpiry {
        entry: usize,
    },
    /// The entry is from another user.
    OtherUser {
        entry: usize,
    },
    /// Two digests of one state differ.
    Digest {
        digest: usize,
    },
}

fn change_password(login: &mut Request) {
    if let Request::Auth(AuthRequest::Authenticate { password, .. }) = login {
        *password = Secret::new("another");
    }
}

impl Change {
    pub fn apply(&self, history: &mut History) {
        match self {
            Change::Field { op, field, variant } => {
                let known = history.ops[*op].response.as_mut().map(|known| &mut known.result);
                if let Some(Ok(response)) = known {
                    Changer::new(*field, *variant).response(response);
                }
            }
            Change::Delivery { stream, position, field, variant } => {
                if let StreamMessage::Delivered(response, _) =
                    &mut history.streams[*stream].messages[*position].1
                {
                    Changer::new(*field, *variant).delivery(response);
                }
            }
            Change::Result { op, result } => {
                if let Some(response) = &mut history.ops[*op].response {
                    response.result = (**result).clone();
                }
            }
            Change::EarlyResponse { op } => {
                let Op { arrived: Some(arrived), response: Some(response), .. } = &mut history.ops[*op]
                else {
                    return;
                };
                let committed =
                    history.log.iter().take_while(|entry| entry.seen.seq < arrived.seq).count() as u64;
                (response.at, response.applied, response.committed) = (*arrived, committed, committed);
            }
            Change::LateRequest { op } => {
                let response_at = history.ops[*op].response.as_ref().map(|response| response.at);
                let Some(at) = response_at else { return };
                let late = Moment { seq: at.seq, ..at };
                (history.ops[*op].call, history.ops[*op].arrived) = (late, Some(late));
            }
            Change::Password { op } => change_password(&mut history.ops[*op].request),
            Change::MissingRequest { op } => {
                history.ops.remove(*op);
            }
            Change::LostDelivery { stream, position } => {
                history.streams[*stream].messages.remove(*position);
            }
            Change::RepeatedDelivery { stream, position } => {
                let again = history.streams[*stream].messages[*position].clone();
                history.streams[*stream].messages.insert(*position, again);
            }
            Change::SwappedDeliveries { stream, position } => {
                history.streams[*stream].messages.swap(*position, *position + 1)
            }
            Change::LostEntry { entry } => {
                history.log.remove(*entry);
            }
            Change::RepeatedEntry { entry } => {
                let mut again = history.log[*entry].clone();
                // With the same request id the entry would be a repeat, which has no effect.
                again.id = again.id.map(|id| RequestId { counter: id.counter + (1 << 40), ..id });
                history.log.insert(*entry + 1, again);
            }
            Change::SwappedEntries { entry } => history.log.swap(*entry, *entry + 1),
            Change::EarlyExpiry { entry } => {
                let seen = &mut history.log[*entry].seen;
                seen.at_ns = seen.at_ns.saturating_sub(2_000_000_000);
            }
            Change::OtherUser { entry } => history.log[*entry].by.user.push('?'),
            Change::Digest { digest } => {
                let known = history.digests[*digest];
                history.digests.push(Digest { hash: !known.hash, ..known });
            }
        }
    }
}

/// All changes that can be made to a history, each with the name of its row.
pub fn find_all(history: &History) -> Vec<(String, Change)> {
    let mut found = Vec::new();
    let applied_log = AppliedLog::of(history);
    for (o, op) in history.ops.iter().enumerate() {
        if let Some(response) = &op.response {
            add_response_changes(history, &applied_log.model, (o, op, response), &mut found);
        }
    }
    for (s, stream) in history.streams.iter().enumerate() {
        add_stream_changes(s, &stream.messages, &mut found);
    }
    add_log_changes(history, &mut found);
    found.extend(
        (0..history.digests.len())
            .step_by(7)
            .map(|digest| ("digest: changed".to_owned(), Change::Digest { digest })),
    );
    found
}

fn add_response_changes(
    history: &History,
    model: &Model,
    (o, op, recorded): (usize, &Op, &RecordedResponse),
    found: &mut Vec<(String, Change)>,
) {
    let kind = kind_of_request(&op.request);
    // The latest revision that any client had seen when the request was sent.
    let responses = history.ops.iter().filter_map(|other| other.response.as_ref());
    let before = responses.filter(|response| response.at.seq < op.call.seq);
    let newest_seen = before.filter_map(RecordedResponse::revision).max().unwrap_or(0);
    match &recorded.result {
        Ok(response) => {
            fields(
                |changer| changer.response(&mut response.clone()),
                |field, variant, name| {
                    found.push((name, Change::Field { op: o, field, variant }));
                },
            );
            found.extend(REFUSALS.iter().map(|status| {
                (
                    format!("{kind}: refused {status:?}"),
                    Change::Result { op: o, result: Box::new(Err(*status)) },
                )
            }));
            let is_write = goes_through_log(&op.request);
            let is_login = matches!(op.request, Request::Auth(AuthRequest::Authenticate { .. }));
            if is_login {
                found.push((format!("{kind}: with another password"), Change::Password { op: o }));
            }
            if is_write {
                found.push((
                    format!("{kind}: response before its entry was committed"),
                    Change::EarlyResponse { op: o },
                ));
                found.push((
                    format!("{kind}: sent after its entry was committed"),
                    Change::LateRequest { op: o },
                ));
                found.push((format!("{kind}: request missing"), Change::MissingRequest { op: o }));
            }
            if let (Request::Range(range), Some(revision)) = (&op.request, recorded.revision())
                && let Some((position, _)) = model.positions_of(revision - 1)
                && !is_local(&op.request)
                && newest_seen >= revision
            {
                let result = Box::new(model.at(position).range(range).result);
                found.push(("Range: one revision too old".to_owned(), Change::Result { op: o, result }));
            }
        }
        Err(status) if !is_unknown(*status) || *status == Status::NoSpace => {
            let position = (recorded.applied as usize).min(model.position());
            if let Some(response) = successful_response(model, position, &op.request) {
                let result = Box::new(Ok(response));
                found.push((
                    format!("{kind}: accepted, not refused {status:?}"),
                    Change::Result { op: o, result },
                ));
            }
        }
        Err(_) => {}
    }
}

/// Calls `note` for each field that `visit` visits, and each way to change it.
fn fields(visit: impl Fn(&mut Changer), mut note: impl FnMut(usize, usize, String)) {
    let mut field = 0;
    loop {
        let mut exists = false;
        for variant in 0..VARIANTS {
            let mut changer = Changer::new(field, variant);
            visit(&mut changer);
            exists |= changer.has_visited_target();
            if let Some(name) = changer.change {
                note(field, variant, name);
            }
        }
        if !exists {
            return;
        }
        field += 1;
    }
}

/// The response to a request that succeeds.
fn successful_response(model: &Model, position: usize, request: &Request) -> Option<Response> {
    let view = model.at(position);
    let header = view.header();
    let written = Header { revision: header.revision + 1, ..header };
    Some(match request {
        Request::Range(range) => return view.range(range).result.ok(),
        Request::Put(_) => Response::Put(PutResponse { header: written, prev_kv: None }),
        Request::DeleteRange(_) => {
            Response::DeleteRange(DeleteRangeResponse { header, deleted: 0, prev_kvs: Vec::new() })
        }
        Request::Txn(_) => Response::Txn(TxnResponse { header, succeeded: true, responses: Vec::new() }),
        Request::Compact(_) => Response::Compact { header },
        Request::LeaseGrant(grant) => {
            let id = if grant.id == LeaseId(0) { LeaseId(77) } else { grant.id };
            Response::LeaseGrant { header, id, ttl: grant.ttl }
        }
        Request::LeaseRevoke { .. } => Response::LeaseRevoke { header },
        Request::LeaseLeases => Response::LeaseLeases { header, ids: view.leases() },
        Request::LeaseKeepAlive { id } => {
            Response::LeaseKeepAlive { header, id: *id, ttl: view.lease(*id).unwrap_or(0) }
        }
        Request::LeaseTimeToLive { id, .. } => {
            let ttl = view.lease(*id)?;
            Response::LeaseTimeToLive {
                header,
                id: *id,
                ttl,
                granted_ttl: ttl,
                keys: view.keys_of_lease(*id),
            }
        }
        Request::HashKv { revision } => {
            let compact_revision = view.compact_revision();
            Response::HashKv { header, hash: 1, compact_revision, hash_revision: *revision }
        }
        Request::MemberRemove { id } => {
            let mut members = view.member_table().list();
            members.retain(|member| member.id != *id);
            Response::MemberRemove { header: Header { revision: 0, ..header }, members }
        }
        Request::MemberPromote { id } => {
            let mut members = view.member_table().list();
            members.iter_mut().filter(|member| member.id == *id).for_each(|member| member.is_learner = false);
            Response::MemberPromote { header: Header { revision: 0, ..header }, members }
        }
        Request::MoveLeader { .. } => Response::MoveLeader,
        Request::Auth(AuthRequest::Authenticate { .. }) => return None,
        Request::Auth(request) => {
            let response = match request {
                AuthRequest::UserList => AuthResponse::Users(Vec::new()),
                AuthRequest::RoleList => AuthResponse::Roles(Vec::new()),
                AuthRequest::UserGet { .. } => AuthResponse::User { roles: Vec::new() },
                AuthRequest::RoleGet { .. } => AuthResponse::Role { permissions: Vec::new() },
                _ => AuthResponse::Done,
            };
            Response::Auth { header, answer: response }
        }
        _ => return None,
    })
}

fn add_stream_changes(s: usize, messages: &[(Moment, StreamMessage)], found: &mut Vec<(String, Change)>) {
    for (position, (_, message)) in messages.iter().enumerate() {
        let StreamMessage::Delivered(response, _) = message else { continue };
        let name = match response {
            _ if response.created => "created",
            _ if response.canceled => "canceled",
            _ if response.events.is_empty() => "progress",
            _ => "events",
        };
        fields(
            |changer| changer.delivery(&mut response.clone()),
            |field, variant, name| {
                found.push((name, Change::Delivery { stream: s, position, field, variant }));
            },
        );
        // A cancel may cut off the last events, so only deliveries followed by another one of the same watch count.
        let same = |other: &(Moment, StreamMessage)| {
            matches!(&other.1, StreamMessage::Delivered(later, _) if later.watch_id == response.watch_id
                && !later.created && !later.events.is_empty())
        };
        if messages[position + 1..].iter().any(same) {
            found.push((format!("watch {name}: lost"), Change::LostDelivery { stream: s, position }));
        }
        found.push((format!("watch {name}: repeated"), Change::RepeatedDelivery { stream: s, position }));
        if messages.get(position + 1).is_some_and(same) {
            found.push((
                format!("watch {name}: swapped with the next"),
                Change::SwappedDeliveries { stream: s, position },
            ));
        }
    }
}

fn add_log_changes(history: &History, found: &mut Vec<(String, Change)>) {
    for (entry, logged) in history.log.iter().enumerate() {
        let name = match &logged.command {
            ModelCommand::Nothing => continue,
            ModelCommand::Member(_) if logged.id.is_none() => continue,
            ModelCommand::Member(_) => "Member".to_owned(),
            ModelCommand::Publish { .. } => "Publish".to_owned(),
            ModelCommand::Request(request) => kind_of_request(request),
            ModelCommand::Login { .. } => "Login".to_owned(),
            ModelCommand::Expire { .. } => "Expire".to_owned(),
            ModelCommand::Checkpoint { .. } => "Checkpoint".to_owned(),
            ModelCommand::AutoCompaction { .. } => "AutoCompaction".to_owned(),
            ModelCommand::NoSpace(_) => "NoSpace".to_owned(),
        };
        found.push((format!("log: {name} missing"), Change::LostEntry { entry }));
        found.push((format!("log: {name} repeated"), Change::RepeatedEntry { entry }));
        if entry + 1 < history.log.len() {
            found.push((format!("log: {name} swapped with the next"), Change::SwappedEntries { entry }));
        }
        if matches!(logged.command, ModelCommand::Expire { .. }) {
            found.push(("log: Expire early".to_owned(), Change::EarlyExpiry { entry }));
        }
        if !logged.by.user.is_empty() {
            found.push((format!("log: {name} by another user"), Change::OtherUser { entry }));
        }
    }
}

/// The name of a request's kind: the first word of its `Debug` text.
fn kind_of_request(request: &Request) -> String {
    let shown = match request {
        Request::Auth(request) => format!("{request:?}"),
        other => format!("{other:?}"),
    };
    shown.chars().take_while(|c| c.is_alphanumeric()).collect()
}
