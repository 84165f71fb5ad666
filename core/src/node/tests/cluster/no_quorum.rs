//! The errors of requests that time out on a member without a leader.

use super::*;
use crate::request::{Alarm, AuthRequest, DowngradeAction};
use crate::state::DOWNGRADES_SINCE;

#[test]
fn errors_without_a_leader_are_those_of_etcd() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let isolated = cluster.leader();
    let grant = Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(7), ttl: 1000 });
    cluster.call(isolated, grant).expect("there is a quorum");
    cluster.until("the state supports downgrades", |c| c.state(isolated).version >= DOWNGRADES_SINCE);
    cluster.disconnected.insert(isolated);
    cluster.until("it has stepped down", |c| c.machines[&isolated].driver.node.consensus.leader().is_none());
    let range = Request::Range(RangeRequest { key: Bytes::from_static(b"k"), ..RangeRequest::default() });
    let put = Request::Put(PutRequest { key: Bytes::from_static(b"k"), ..PutRequest::default() });
    let auth = Request::Auth;
    let downgrade = |action| Request::Downgrade { action, version: "3.6".to_owned() };
    let requests = [
        // Requests that etcd proposes.
        (put, Status::ContextDeadlineExceeded),
        (Request::AlarmList { alarm: Alarm::None }, Status::ContextDeadlineExceeded),
        (auth(AuthRequest::Status), Status::ContextDeadlineExceeded),
        (auth(AuthRequest::UserList), Status::ContextDeadlineExceeded),
        (auth(AuthRequest::UserGet { name: "ann".to_owned() }), Status::ContextDeadlineExceeded),
        (auth(AuthRequest::RoleList), Status::ContextDeadlineExceeded),
        (auth(AuthRequest::RoleGet { role: "r".to_owned() }), Status::ContextDeadlineExceeded),
        // Linearizable reads, and proposals that start with one.
        (range, Status::Timeout),
        (Request::MemberList { linearizable: true }, Status::Timeout),
        (downgrade(DowngradeAction::Validate), Status::Timeout),
        (downgrade(DowngradeAction::Enable), Status::Timeout),
        // Requests that are forwarded to the leader.
        (Request::LeaseKeepAlive { id: LeaseId(7) }, Status::NoLeader),
        (Request::LeaseTimeToLive { id: LeaseId(7), keys: false }, Status::NoLeader),
        (Request::MemberPromote { id: isolated }, Status::NoLeader),
    ];
    let sent = requests.map(|(request, status)| {
        let text = format!("{request:?}");
        (cluster.send(isolated, request), text, status)
    });
    for (waiter, text, status) in sent {
        cluster.until("a response", |cluster| cluster.replies.contains_key(&waiter));
        assert_eq!(cluster.replies[&waiter], Err(status), "{text}");
    }
}

#[test]
fn lost_write_is_repeated_only_while_its_client_waits() {
    let mut cluster = TestCluster::new(3, Limits::default());
    let leader = cluster.leader();
    let follower = cluster.others(leader)[0];
    cluster.until("the cluster has begun its lineage", |cluster| !cluster.state(follower).lineage.is_empty());
    cluster.converge();
    cluster.disconnected.insert(follower);
    let put = |key: &'static str| Request::Put(PutRequest { key: key.into(), ..PutRequest::default() });
    cluster.send(follower, put("awaited"));
    let waiter = cluster.send(follower, put("abandoned"));
    let has_queued = |cluster: &mut TestCluster| {
        cluster.machines[&follower].driver.node.requests.proposals.has_queued(false)
    };
    cluster.until("the writes wait to be sent again", has_queued);
    cluster
        .machines
        .get_mut(&follower)
        .expect("a running member")
        .driver
        .inputs
        .push(Input::Abandon { waiter });
    cluster.disconnected.clear();
    cluster.put(follower, "later", b"");
    assert_eq!(cluster.get(leader, "awaited"), Some(Vec::new()));
    assert_eq!(cluster.get(leader, "abandoned"), None);
}
