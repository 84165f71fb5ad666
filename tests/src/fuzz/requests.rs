//! Fuzz target for messages of clients: decodes them, and sends them to a node.
//!
//! Shape of an input: any number of `kind u8 | length u16, little-endian | message`. All are sent to the same node.

use bytes::Bytes;
use holdfast_core::Status;
use holdfast_core::base::{Instant, LeaseId, StreamId, WaiterId};
use holdfast_core::boundary::{Effect, Input, StreamOp};
use holdfast_core::internal::driver::{Driver, Setup};
use holdfast_core::internal::members::Bootstrap;
use holdfast_core::request::{self as core, AuthRequest, Credentials, Request, Response, Secret};
use holdfast_core::storage::wal::Identity;
use holdfast_net::convert;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_sim::disk::{DiskFaults, SimDisk};
use prost::Message;

/// Limit for the turns of one request. A node that exceeds it fails the test.
const TURNS_MAX: u32 = 100_000;

/// The only member of a cluster. Its disk completes every write immediately.
pub(super) struct Member {
    pub driver: Driver,
    disk: SimDisk,
    now: Instant,
    waiter: u64,
    replies: Vec<Result<Response, Status>>,
}

pub(super) fn identity(bootstrap: &Bootstrap) -> Identity {
    let member_id = bootstrap.member_id().expect("the bootstrap contains this member");
    Identity { cluster_id: bootstrap.cluster_id(), member_id }
}

pub(super) fn bootstrap() -> Bootstrap {
    let members = vec![("default".into(), vec!["http://localhost:2380".into()])];
    Bootstrap { token: "fuzz".into(), members, name: "default".into() }
}

impl Member {
    pub fn new() -> Member {
        let mut setup = Setup::new(bootstrap());
        setup.config.admit.quota_bytes = Some(1 << 20);
        // No other member could object.
        setup.options.objection_wait_ns = 0;

        let disk = SimDisk::new(7, DiskFaults::default());
        let driver = Driver::start(&disk, &setup, 7, Instant(0)).expect("a new member starts");
        let mut member = Member { driver, disk, now: Instant(0), waiter: 0, replies: Vec::new() };
        for _ in 0..20 {
            member.turn(vec![Input::Tick]);
        }
        member
    }

    /// Steps the node until it has no more work.
    fn turn(&mut self, inputs: Vec<Input>) {
        self.driver.inputs.extend(inputs);
        for _ in 0..TURNS_MAX {
            self.now = self.now.plus_ns(1_000_000);
            self.driver.take_turn(&mut self.disk, self.now, false);
            self.driver.finish_writes(&mut self.disk);

            for effect in self.driver.effects.list.drain(..) {
                match effect {
                    Effect::Reply { waiter, result, .. } => {
                        self.replies.push(result);
                        // The client reads its response at once.
                        self.driver.inputs.push(Input::Abandon { waiter });
                    }
                    Effect::Halt(why) => panic!("halted: {why}"),
                    _ => {}
                }
            }
            if !self.driver.has_work(self.now) {
                return;
            }
        }
        panic!("the node never becomes idle");
    }

    /// The response to a request; `None` if the node is waiting for something.
    pub fn call(&mut self, request: Request) -> Option<Result<Response, Status>> {
        self.waiter += 1;
        let waiter = WaiterId(self.waiter);
        let credentials = Credentials::None;
        self.turn(vec![Input::client(waiter, credentials, request)]);
        assert!(self.replies.len() < 2, "more than one response to a request");
        self.replies.pop()
    }
}

/// A decoded message, by its kind.
enum FuzzRequest {
    Call(Request),
    Stream(StreamOp),
}

fn read(kind: u8, message: &[u8]) -> Result<FuzzRequest, &'static str> {
    fn decode<M: Message + Default>(message: &[u8]) -> Result<M, &'static str> {
        M::decode(Bytes::copy_from_slice(message)).map_err(|_| "no message")
    }
    let request = match kind % 16 {
        0 => Request::Range(convert::range_request(decode(message)?)),
        1 | 2 => Request::Put(convert::put_request(decode(message)?)),
        3 => Request::DeleteRange(convert::delete_range_request(decode(message)?)),
        4..=6 => Request::Txn(convert::txn_request(decode(message)?).map_err(|_| "too deep")?),
        7 => {
            let pb::CompactionRequest { revision, physical } = decode(message)?;
            Request::Compact(core::CompactRequest { revision, physical })
        }
        8 => {
            let pb::LeaseGrantRequest { id, ttl } = decode(message)?;
            Request::LeaseGrant(core::LeaseGrantRequest { id: LeaseId(id), ttl })
        }
        9 => Request::LeaseRevoke { id: LeaseId(decode::<pb::LeaseRevokeRequest>(message)?.id) },
        10 => {
            let pb::LeaseTimeToLiveRequest { id, keys } = decode(message)?;
            Request::LeaseTimeToLive { id: LeaseId(id), keys }
        }
        11 => Request::HashKv { revision: decode::<pb::HashKvRequest>(message)?.revision },
        12 => {
            let pb::AuthUserAddRequest { name, password, options, .. } = decode(message)?;
            let no_password = options.is_some_and(|options| options.no_password);
            Request::Auth(AuthRequest::UserAdd { name, password: Secret::new(password), no_password })
        }
        13 => {
            let pb::AuthRoleGrantPermissionRequest { name, perm } = decode(message)?;
            let permission = perm.map(convert::permission);
            Request::Auth(AuthRequest::RoleGrantPermission { role: name, permission })
        }
        14 => Request::Auth(AuthRequest::RoleAdd { role: decode::<pb::AuthRoleAddRequest>(message)?.name }),
        _ => return convert::stream_op(decode(message)?).map(FuzzRequest::Stream).ok_or("no operation"),
    };
    Ok(FuzzRequest::Call(request))
}

/// Sends the messages of an input to a new node.
pub fn run(mut input: &[u8]) -> String {
    let mut member = Member::new();
    let mut responses = Vec::new();
    let mut is_streaming = false;
    while let [kind, low, high, rest @ ..] = input {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (message, rest) = rest.split_at(length);
        input = rest;
        responses.push(match read(*kind, message) {
            Err(why) => why.to_owned(),
            Ok(FuzzRequest::Stream(op)) => {
                is_streaming = true;
                member.turn(vec![Input::Stream { stream: StreamId(1), op }]);
                "watch".to_owned()
            }
            Ok(FuzzRequest::Call(request)) => match member.call(request) {
                None => "no response yet".to_owned(),
                Some(Ok(response)) => format!("{}{}", kind % 16, shape(&response)),
                Some(Err(status)) => status.text().to_owned(),
            },
        });
    }
    if is_streaming {
        member.turn(vec![Input::Stream { stream: StreamId(1), op: StreamOp::Close }]);
    }
    // The order does not count as a new result.
    responses.sort();
    responses.dedup();
    responses.join(", ")
}

/// The part of a response that counts for the result.
fn shape(response: &Response) -> &'static str {
    match response {
        Response::Range(range) if range.more => " and more",
        Response::Range(range) if range.kvs.is_empty() => " nothing",
        Response::Txn(txn) if txn.succeeded => " succeeded",
        _ => "",
    }
}

fn script(messages: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let mut input = Vec::new();
    for (kind, message) in messages {
        let length = u16::try_from(message.len()).expect("short messages");
        input.push(*kind);
        input.extend(length.to_le_bytes());
        input.extend(message);
    }
    input
}

pub fn seeds() -> Vec<Vec<u8>> {
    use crate::transcript::{
        compact, compare_key, delete, get, grant, put, put_leased, range, txn, user, watch,
    };
    use pb::compare::{CompareResult, TargetUnion};
    let put = |key, value| (1, put(key, value).encode_to_vec());
    let all = |request: pb::RangeRequest| (0, request.encode_to_vec());
    let absent = compare_key("a", CompareResult::Equal, TargetUnion::Version(0));
    let nested = txn([absent.clone()], [get("a").into()], [delete("a", "c").into()]);
    let create = pb::watch_request::RequestUnion::CreateRequest(watch("a", "\0", 1));
    let watching = pb::WatchRequest { request_union: Some(create) };
    let perm = crate::transcript::allow("r", holdfast_net::proto::authpb::permission::Type::Read, "a", "b");
    vec![
        script(&[put("a", "1"), put("b", "2"), put("a", "3"), all(range("a", "\0"))]),
        script(&[
            put("a", "1"),
            all(pb::RangeRequest { limit: 1, sort_order: 2, sort_target: 3, ..range("a", "c") }),
            (4, txn([absent], [get("a").into(), nested.into()], []).encode_to_vec()),
            (3, delete("a", "").encode_to_vec()),
            (7, compact(3).encode_to_vec()),
            (11, pb::HashKvRequest { revision: 3 }.encode_to_vec()),
        ]),
        script(&[
            (8, grant(7, 60).encode_to_vec()),
            (1, put_leased("a", 7).encode_to_vec()),
            (10, pb::LeaseTimeToLiveRequest { id: 7, keys: true }.encode_to_vec()),
            (15, watching.encode_to_vec()),
            (9, pb::LeaseRevokeRequest { id: 7 }.encode_to_vec()),
        ]),
        script(&[
            (14, crate::transcript::role("r").encode_to_vec()),
            (13, perm.encode_to_vec()),
            (12, user("ann", "pw").encode_to_vec()),
        ]),
    ]
}
