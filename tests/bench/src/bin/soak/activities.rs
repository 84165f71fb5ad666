//! The requests of an API server of Kubernetes, and of programs that share a lock. All keys begin with a slash, and
//! their number stays the same.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream;
use holdfast_net::proto::etcdserverpb as pb;
use holdfast_net::proto::mvccpb::KeyValue;
use holdfast_net::proto::v3lockpb::LockRequest;
use holdfast_tests::client::Client;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request as Op;
use pb::response_op::Response as OpResponse;
use pb::watch_request::RequestUnion;
use tonic::Status;

use crate::load::Activity;
use crate::site::{PASSWORD, USER};

pub const LOCK: &str = "/lock";

/// How long history is kept. No client lags so far, so none may find its revision compacted.
const HISTORY: Duration = Duration::from_secs(180);

/// Rewrites some objects in turn.
pub struct Updates {
    /// Each key with the revision at which this client has last seen it change.
    objects: VecDeque<(Bytes, i64)>,
    value: Bytes,
}

impl Updates {
    pub fn new(prefix: &str, count: u32, value_bytes: usize) -> Updates {
        let objects = (0..count).map(|n| (format!("/registry/{prefix}/{n}").into(), 0)).collect();
        Updates { objects, value: (0..value_bytes).map(|_| rand::random::<u8>()).collect() }
    }
}

impl Activity for Updates {
    const NAME: &str = "updates";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        self.objects.rotate_left(1);
        let (key, revision) = &mut self.objects[0];
        let now = update(client, key.clone(), *revision, self.value.clone()).await?;
        assert!(now.mod_revision > *revision, "{key:?} has lost its write of revision {revision}");
        *revision = now.mod_revision;
        Ok(())
    }
}

/// Puts a key if its last change has this revision. Returns the key as it is afterwards.
pub async fn update(
    client: &mut Client,
    key: Bytes,
    revision: i64,
    value: Bytes,
) -> Result<KeyValue, Status> {
    let put = Op::RequestPut(pb::PutRequest { key: key.clone(), value, ..Default::default() });
    let compare = vec![compare_revision(key.clone(), CompareResult::Equal, revision)];
    let txn = pb::TxnRequest { compare, success: vec![op(put), get(key.clone())], failure: vec![get(key)] };
    Ok(found_key(client.kv.txn(txn).await?.into_inner()))
}

/// Creates keys that expire.
pub struct Events;

impl Activity for Events {
    const NAME: &str = "events";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        let lease = client.grant(60).await?;
        let key = format!("/registry/events/{lease:x}").into();
        client
            .kv
            .put(pb::PutRequest { key, value: vec![b'e'; 700].into(), lease, ..Default::default() })
            .await?;
        Ok(())
    }
}

/// Reads all pods in pages of one revision.
pub struct Lists;

impl Activity for Lists {
    const NAME: &str = "lists";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        let mut request = pb::RangeRequest {
            key: "/registry/pods/".into(),
            range_end: "/registry/pods0".into(),
            limit: 500,
            ..Default::default()
        };
        let mut page = client.kv.range(request.clone()).await?.into_inner();
        request.revision = page.header.expect("every response has a header").revision;
        while page.more {
            let left = page.count - page.kvs.len() as i64;
            request.key = [&page.kvs.last().expect("a page has keys").key[..], b"\0"].concat().into();
            page = client.kv.range(request.clone()).await?.into_inner();
            assert_eq!(page.count, left, "the pages of revision {} do not fit together", request.revision);
        }
        Ok(())
    }
}

/// Follows all changes, with a new stream each second. Every revision must arrive once, and in order.
#[derive(Default)]
pub struct Watches {
    last_revision: Option<i64>,
}

impl Activity for Watches {
    const NAME: &str = "watches";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        let start_revision = self.last_revision.map_or(0, |last| last + 1);
        let create = pb::WatchCreateRequest {
            key: "/".into(),
            range_end: "0".into(),
            start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The requests must end, or the client would keep the stream open after it has dropped the responses.
        let mut responses = client.watch.watch(stream::iter([request])).await?.into_inner();
        let began = Instant::now();
        while began.elapsed() < Duration::from_secs(1) {
            let response = responses.message().await?.ok_or(Status::unavailable("the watch has ended"))?;
            assert!(!response.canceled, "a watch from {start_revision} was cancelled: {response:?}");
            let mut revisions: Vec<i64> = response.events.iter().map(|event| event.kv.mod_revision).collect();
            revisions.dedup();
            for revision in revisions {
                let last = self.last_revision.replace(revision);
                assert!(
                    last.is_none_or(|last| revision == last + 1),
                    "a watch sent {revision} after {last:?}"
                );
            }
        }
        Ok(())
    }
}

/// Logs in, takes the lock, and checks that no other client writes while it holds the lock.
pub struct Locks;

impl Activity for Locks {
    const NAME: &str = "locks";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        let login = pb::AuthenticateRequest { name: USER.to_owned(), password: PASSWORD.to_owned() };
        client.token = Some(client.auth.authenticate(login).await?.into_inner().token);
        let lease = client.grant(5).await?;
        let request = client.request(LockRequest { name: LOCK.into(), lease });
        let ownership = client.lock.lock(request).await?.into_inner().key;
        let if_owner = |then| pb::TxnRequest {
            compare: vec![compare_revision(ownership.clone(), CompareResult::Greater, 0)],
            success: vec![then],
            failure: Vec::new(),
        };
        let put = pb::PutRequest { key: "/holder".into(), value: ownership.clone(), ..Default::default() };
        client.kv.txn(if_owner(op(Op::RequestPut(put)))).await?;
        let renewal = stream::iter([pb::LeaseKeepAliveRequest { id: lease }]);
        client.lease.lease_keep_alive(renewal).await?.into_inner().message().await?;
        // The other clients ask for the lock meanwhile.
        tokio::time::sleep(Duration::from_millis(400)).await;
        let read = client.kv.txn(if_owner(get("/holder".into()))).await?.into_inner();
        assert!(!read.succeeded || found_key(read).value == ownership, "two clients held the lock");
        client.lease.lease_revoke(pb::LeaseRevokeRequest { id: lease }).await?;
        Ok(())
    }
}

/// Compacts the history twice a minute.
#[derive(Default)]
pub struct Compactions {
    /// When the cluster had which revision, oldest first.
    revisions: VecDeque<(Instant, i64)>,
}

impl Activity for Compactions {
    const NAME: &str = "compactions";

    async fn step(&mut self, client: &mut Client) -> Result<(), Status> {
        if self.revisions.back().is_none_or(|(at, _)| at.elapsed() > Duration::from_secs(30)) {
            let revision = client.put("/compact_rev_key", "").await?;
            self.revisions.push_back((Instant::now(), revision));
        }
        if let Some((_, revision)) = self.revisions.pop_front_if(|(at, _)| at.elapsed() > HISTORY) {
            client.kv.compact(pb::CompactionRequest { revision, physical: false }).await?;
        }
        Ok(())
    }
}

fn compare_revision(key: Bytes, result: CompareResult, revision: i64) -> pb::Compare {
    let target_union = Some(TargetUnion::ModRevision(revision));
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union,
        ..Default::default()
    }
}

fn op(request: Op) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

fn get(key: Bytes) -> pb::RequestOp {
    op(Op::RequestRange(pb::RangeRequest { key, ..Default::default() }))
}

/// The key that the last operation has read; an empty one if it does not exist.
fn found_key(mut txn: pb::TxnResponse) -> KeyValue {
    match txn.responses.pop().and_then(|last| last.response) {
        Some(OpResponse::ResponseRange(mut range)) => range.kvs.pop().unwrap_or_default(),
        other => panic!("the response to a read is {other:?}"),
    }
}
