//! A member joins at the URL `c`, while the members `a` and `b` respond at chosen times.

use holdfast_core::base::ClusterId;

use super::*;
use crate::config::parse_initial_cluster;

const STARTED: bool = true;
const UNSTARTED: bool = false;

/// The list of `a`, `b` and perhaps a member at `c`, with its id and whether it has started.
fn list(at_c: Option<(u64, bool)>, removed: &[u64]) -> Result<MemberList, PeerRequestError> {
    let member = |host: &str, (id, is_started): (u64, bool)| Member {
        id: MemberId(id),
        name: if is_started { host.to_owned() } else { String::new() },
        peer_urls: vec![format!("http://{host}:2380")],
        client_urls: is_started.then(|| format!("http://{host}:2379")).into_iter().collect(),
        ..Member::default()
    };
    let mut members = vec![member("a", (1, STARTED)), member("b", (2, STARTED))];
    members.extend(at_c.map(|at_c| member("c", at_c)));
    Ok(MemberList {
        has_etcd: false,
        cluster_id: ClusterId(7),
        members,
        removed: removed.iter().copied().map(MemberId).collect(),
    })
}

/// Returns the id of the joining member or its refusal, and the milliseconds until then. Each response has the
/// millisecond at which it arrives.
async fn outcome(responses: Vec<(u64, Response<'static>)>) -> (Result<u64, JoinRefusal>, u128) {
    let cluster =
        parse_initial_cluster("a=http://a:2380,b=http://b:2380,c=http://c:2380").expect("it is valid");
    let began = Instant::now();
    let responses = stream::iter(responses).then(|(at_ms, response)| async move {
        tokio::time::sleep_until(began + Duration::from_millis(at_ms)).await;
        response
    });
    let until_timeout =
        stream::once(tokio::time::sleep_until(began + JOIN_TIMEOUT)).filter_map(async |()| None);
    let joined = decide("c", &cluster, 2, Box::pin(responses.chain(until_timeout))).await;
    (joined.map(|joined| joined.identity.member_id.0), began.elapsed().as_millis())
}

#[tokio::test(start_paused = true)]
async fn list_without_the_addition_is_not_final() {
    let before = || list(None, &[]);
    let after = || list(Some((3, UNSTARTED)), &[]);
    assert_eq!(outcome(vec![(0, ("a", before())), (700, ("b", after()))]).await, (Ok(3), 700));
    let down = || Err(PeerRequestError::Timeout);
    let later = vec![(0, ("a", before())), (0, ("b", down())), (9000, ("a", after()))];
    assert_eq!(outcome(later).await, (Ok(3), 9000));
}

#[tokio::test(start_paused = true)]
async fn silent_member_delays_a_join_by_one_second() {
    assert_eq!(outcome(vec![(0, ("a", list(Some((3, UNSTARTED)), &[])))]).await, (Ok(3), 1000));
}

#[tokio::test(start_paused = true)]
async fn replaced_member_gets_the_new_id_whichever_list_is_first() {
    for old_state in [STARTED, UNSTARTED] {
        let old = || list(Some((3, old_state)), &[]);
        let new = || list(Some((4, UNSTARTED)), &[3]);
        assert_eq!(outcome(vec![(0, ("a", old())), (700, ("b", new()))]).await, (Ok(4), 700));
        assert_eq!(outcome(vec![(0, ("a", new())), (700, ("b", old()))]).await, (Ok(4), 700));
        let in_between = vec![(0, ("a", old())), (700, ("b", list(None, &[3]))), (5000, ("b", new()))];
        assert_eq!(outcome(in_between).await, (Ok(4), 5000));
    }
}

#[tokio::test(start_paused = true)]
async fn outdated_list_does_not_hide_an_earlier_start() {
    let responses =
        vec![(0, ("a", list(Some((3, UNSTARTED)), &[]))), (700, ("b", list(Some((3, STARTED)), &[])))];
    assert_eq!(outcome(responses).await, (Err(JoinRefusal::AlreadyStarted(MemberId(3))), 700));
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_refused_at_the_timeout() {
    assert_eq!(outcome(Vec::new()).await, (Err(JoinRefusal::NoList), 10_000));
    let (never_added, took_ms) =
        outcome(vec![(0, ("a", list(None, &[]))), (0, ("b", list(None, &[])))]).await;
    let text = never_added.expect_err("the member is in no list").to_string();
    let of_etcd = "error validating peerURLs [1=http://a:2380 2=http://b:2380]: member count is unequal; ";
    assert!(text.starts_with(of_etcd) && took_ms == 10_000, "{text} after {took_ms} ms");
}
