//! A minimal node for tests: it has a sorted map, creates a revision for each put, and sends every put to all watchers.
//!
//! Some keys have a special meaning: a range request for `compacted` is refused, requests for `hang` get no response,
//! and a put of `burst` sends each watcher three events of one MiB in one response. Responses to requests about users
//! and roles contain values of the request.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::{ClusterId, KeyRange, KeyValue, LeaseId, MemberId, StreamId, WaiterId, WatchId};
use holdfast_core::boundary::{EventKind, StreamOp, WatchEvent, WatchResponse};
use holdfast_core::internal::cluster_version::ClusterVersion;
use holdfast_core::request::{
    Alarm, AuthRequest, AuthResponse, Credentials, Header, Member, Permission, PermissionKind, PutRequest,
    PutResponse, RangeRequest, RangeResponse, Request, Response, Secret, StatusResponse, TxnResponse,
};
use holdfast_net::core_handle::Call;
use holdfast_net::core_handle::{Inbound, Inbox, Reply, ServerInfo};
use holdfast_net::proto::holdfast::v1::ClientsResponse;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

pub const TERM: u64 = 7;

pub fn identity() -> ServerInfo {
    ServerInfo {
        cluster_id: ClusterId(100),
        member_id: MemberId(200),
        request_bytes_max: 1_572_864,
        election_timeout_ms: 20,
        wall: holdfast_net::clock::WallClock::TRUE,
    }
}

/// What the node reports to a test when it receives something.
#[derive(Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// A call that gets no response.
    Pending(WaiterId),
    Abandon(WaiterId),
    Op(StreamOp),
    /// The credentials of a request that has any.
    Credentials(Credentials),
}

pub type NodeEvents = mpsc::UnboundedReceiver<NodeEvent>;

pub fn spawn(mut inbox: Inbox) -> (JoinHandle<()>, NodeEvents) {
    let (event_sender, events) = mpsc::unbounded_channel();
    let mut node = FakeNode {
        revision: 1,
        map: BTreeMap::new(),
        watchers: Vec::new(),
        streams: BTreeMap::new(),
        pending: Vec::new(),
        events: event_sender,
    };
    let task = tokio::spawn(async move {
        while let Some(inbound) = inbox.recv().await {
            node.on_inbound(inbound);
        }
    });
    (task, events)
}

struct FakeNode {
    revision: i64,
    map: BTreeMap<Arc<[u8]>, KeyValue>,
    /// Stream, id, and whether large responses may be divided into fragments.
    watchers: Vec<(StreamId, WatchId, bool)>,
    streams: BTreeMap<StreamId, mpsc::UnboundedSender<WatchResponse>>,
    /// Calls that get no response.
    pending: Vec<Reply>,
    events: mpsc::UnboundedSender<NodeEvent>,
}

impl FakeNode {
    fn on_inbound(&mut self, inbound: Inbound) {
        match inbound {
            Inbound::Call(Call { waiter, credentials, request, reply, .. }) => {
                match self.response_to(credentials, request) {
                    Some(result) => {
                        reply.send(result).ok();
                    }
                    None => {
                        self.pending.push(reply);
                        self.events.send(NodeEvent::Pending(waiter)).ok();
                    }
                }
            }
            Inbound::Abandon { waiter } => {
                self.events.send(NodeEvent::Abandon(waiter)).ok();
            }
            Inbound::OpenStream { stream, out, .. } => {
                self.streams.insert(stream, out);
            }
            Inbound::Stream { stream, op } => {
                self.on_op(stream, &op);
                self.events.send(NodeEvent::Op(op)).ok();
            }
            Inbound::Usage(_) => unreachable!("no test asks for the usage"),
            Inbound::Clients { reply } => {
                reply.send(ClientsResponse::default()).ok();
            }
            Inbound::CheckRoot { reply, .. } => {
                reply.send(Ok(())).ok();
            }
            Inbound::Batch(batch) => batch.into_iter().for_each(|inbound| self.on_inbound(inbound)),
        }
    }

    fn header(&self) -> Header {
        Header { revision: self.revision, raft_term: TERM }
    }

    fn response_to(
        &mut self,
        credentials: Credentials,
        request: Request,
    ) -> Option<Result<Response, Status>> {
        if credentials != Credentials::None {
            self.events.send(NodeEvent::Credentials(credentials)).ok();
        }
        self.respond(request)
    }

    /// `None`: the call gets no response.
    fn respond(&mut self, request: Request) -> Option<Result<Response, Status>> {
        let header = self.header();
        Some(Ok(match request {
            Request::Range(range) => match &range.key[..] {
                b"compacted" => return Some(Err(Status::Compacted)),
                b"hang" => return None,
                _ => Response::Range(self.range(&range)),
            },
            Request::Put(put) => match &put.key[..] {
                b"hang" => return None,
                b"burst" => self.burst(),
                _ => Response::Put(self.put(put)),
            },
            Request::Txn(_) => Response::Txn(TxnResponse { header, succeeded: true, responses: Vec::new() }),
            Request::LeaseKeepAlive { id } => {
                Response::LeaseKeepAlive { header, id, ttl: if id.0 == 5 { 60 } else { 0 } }
            }
            Request::MemberList { .. } => {
                let member = Member { id: MemberId(200), name: "fake".into(), ..Member::default() };
                Response::MemberList { header, members: vec![member] }
            }
            Request::MemberAdd { unix_s: 0, .. } => panic!("the service sets the time"),
            Request::MemberAdd { peer_urls, is_learner, .. } => {
                let member = Member { id: MemberId(9), peer_urls, is_learner, ..Member::default() };
                Response::MemberAdd { header, member: Box::new(member.clone()), members: vec![member] }
            }
            Request::MemberRemove { id: MemberId(404) } => return Some(Err(Status::MemberNotFound)),
            Request::MemberRemove { id } => {
                Response::MemberRemove { header, members: vec![Member { id, ..Member::default() }] }
            }
            Request::MemberUpdate { id, peer_urls } => {
                let member = Member { id, peer_urls, ..Member::default() };
                Response::MemberUpdate { header, members: vec![member] }
            }
            Request::MemberPromote { id } => {
                Response::MemberPromote { header, members: vec![Member { id, ..Member::default() }] }
            }
            Request::MoveLeader { target: MemberId(200) } => Response::MoveLeader,
            Request::MoveLeader { .. } => return Some(Err(Status::BadLeaderTransferee)),
            Request::AlarmList { .. } => {
                Response::AlarmList { header, alarms: vec![(MemberId(3), Alarm::NoSpace)] }
            }
            Request::Status => {
                let leader = MemberId(200);
                Response::Status(StatusResponse {
                    header,
                    leader,
                    raft_index: 9,
                    ..StatusResponse::default()
                })
            }
            Request::Defragment => Response::Defragment,
            Request::Downgrade { version, .. } => match ClusterVersion::parse(&version) {
                Some(version) => Response::Downgrade { header, version },
                None => return Some(Err(Status::WrongDowngradeVersionFormat)),
            },
            Request::Auth(request) => match respond_to_auth(request) {
                Ok(response) => Response::Auth { header, answer: response },
                Err(status) => return Some(Err(status)),
            },
            other => panic!("the fake node does not support {other:?}"),
        }))
    }

    fn range(&self, request: &RangeRequest) -> RangeResponse {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        let found: Vec<&KeyValue> = self.map.values().filter(|kv| range.contains(&kv.key)).collect();
        let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
        let kvs = if request.count_only {
            Vec::new()
        } else {
            found.iter().copied().take(limit).cloned().collect()
        };
        RangeResponse { header: self.header(), kvs, more: found.len() > limit, count: found.len() as i64 }
    }

    fn put(&mut self, request: PutRequest) -> PutResponse {
        self.revision += 1;
        let kv = KeyValue {
            key: Arc::from(&request.key[..]),
            value: request.value,
            create_revision: self.revision,
            mod_revision: self.revision,
            version: 1,
            lease: request.lease,
        };
        let prev_kv = self.map.insert(Arc::clone(&kv.key), kv.clone()).filter(|_| request.prev_kv);
        self.deliver(vec![WatchEvent { kind: EventKind::Put, kv, prev_kv: None }]);
        PutResponse { header: self.header(), prev_kv }
    }

    fn burst(&mut self) -> Response {
        let events = (0..3).map(|number| {
            let kv = KeyValue {
                key: Arc::from(format!("big{number}").as_bytes()),
                value: Bytes::from(vec![b'x'; 1 << 20]),
                create_revision: 2,
                mod_revision: 2,
                version: 1,
                lease: LeaseId(0),
            };
            WatchEvent { kind: EventKind::Put, kv, prev_kv: None }
        });
        self.deliver(events.collect());
        Response::Put(PutResponse { header: self.header(), prev_kv: None })
    }

    fn deliver(&self, events: Vec<WatchEvent>) {
        let events = Arc::new(events);
        for &(stream, watch_id, fragment) in &self.watchers {
            self.send(
                stream,
                WatchResponse { fragment, events: Arc::clone(&events), ..self.response(watch_id) },
            );
        }
    }

    fn on_op(&mut self, stream: StreamId, op: &StreamOp) {
        match op {
            StreamOp::Create(create) => {
                let watch_id = WatchId(self.watchers.len() as i64);
                self.watchers.push((stream, watch_id, create.fragment));
                self.send(stream, WatchResponse { created: true, ..self.response(watch_id) });
            }
            StreamOp::Cancel { watch_id } => {
                self.watchers.retain(|&(of, id, _)| (of, id) != (stream, *watch_id));
                self.send(stream, WatchResponse { canceled: true, ..self.response(*watch_id) });
            }
            StreamOp::Progress => self.send(stream, self.response(WatchId(-1))),
            StreamOp::Open { .. } | StreamOp::Credit { .. } => {}
            StreamOp::Close => {
                self.watchers.retain(|&(of, ..)| of != stream);
                self.streams.remove(&stream);
            }
        }
    }

    fn response(&self, watch_id: WatchId) -> WatchResponse {
        WatchResponse {
            revision: self.revision,
            raft_term: TERM,
            watch_id,
            created: false,
            canceled: false,
            compact_revision: 0,
            cancel_reason: "",
            fragment: false,
            events: Arc::default(),
        }
    }

    fn send(&self, stream: StreamId, response: WatchResponse) {
        self.streams[&stream].send(response).ok();
    }
}

/// Responds to a request about users and roles with values from the request.
fn respond_to_auth(request: AuthRequest) -> Result<AuthResponse, Status> {
    Ok(match request {
        AuthRequest::Status => AuthResponse::Status { is_enabled: true, auth_revision: 7 },
        AuthRequest::Authenticate { password, .. } if password.0.is_empty() => {
            return Err(Status::AuthFailed);
        }
        AuthRequest::Authenticate { password, .. } => {
            AuthResponse::Token { token: password, auth_revision: 1 }
        }
        AuthRequest::UserGet { name } => AuthResponse::User { roles: vec![name, "b".to_owned()] },
        AuthRequest::UserList => AuthResponse::Users(vec!["ann".to_owned(), "bob".to_owned()]),
        AuthRequest::RoleList => AuthResponse::Roles(vec!["some".to_owned()]),
        AuthRequest::RoleGet { role } => {
            let permission = |kind: PermissionKind, range_end: &'static str| Permission {
                kind,
                key: role.clone().into(),
                range_end: range_end.into(),
            };
            AuthResponse::Role {
                permissions: vec![
                    permission(PermissionKind::ReadWrite, ""),
                    permission(PermissionKind::Write, "z"),
                ],
            }
        }
        change => {
            // Accepts only the changes that the test `every_auth_request_arrives_unchanged` sends.
            let is_expected = expected_changes().contains(&change);
            return if is_expected { Ok(AuthResponse::Done) } else { Err(Status::InvalidAuthMgmt) };
        }
    })
}

/// The changes that are accepted; all others are refused.
fn expected_changes() -> Vec<AuthRequest> {
    let name = || "ann".to_owned();
    let role = || "some".to_owned();
    let password = || Secret::new("word");
    let (key, range_end) = (Bytes::from_static(b"k"), Bytes::from_static(b"l"));
    let permission =
        Permission { kind: PermissionKind::Write, key: key.clone(), range_end: range_end.clone() };
    vec![
        AuthRequest::Enable,
        AuthRequest::Disable,
        AuthRequest::UserAdd { name: name(), password: password(), no_password: false },
        AuthRequest::UserAdd { name: name(), password: Secret::default(), no_password: true },
        AuthRequest::UserDelete { name: name() },
        AuthRequest::UserChangePassword { name: name(), password: password() },
        AuthRequest::UserGrantRole { name: name(), role: role() },
        AuthRequest::UserRevokeRole { name: name(), role: role() },
        AuthRequest::RoleAdd { role: role() },
        AuthRequest::RoleDelete { role: role() },
        AuthRequest::RoleGrantPermission { role: role(), permission: Some(permission) },
        AuthRequest::RoleGrantPermission { role: role(), permission: None },
        AuthRequest::RoleRevokePermission { role: role(), key, range_end },
    ]
}
