//! Members on real sockets: messages arrive, and connections of unknown members are refused.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use holdfast_core::base::{ClusterId, LogIndex, MemberId};
use holdfast_core::internal::codec::Encoder;
use holdfast_core::introduction::Introduction;
use holdfast_core::peer::{PeerMessage, Proposal, SnapshotChunk};
use holdfast_net::listen::{Listener, PlainHttp, PortSecurity, serve_peers, whole_body};
use holdfast_net::peer::{
    ConnectionKind, Dial, Greeting, Introductions, Outbox, Outboxes, PeerEvent, PeerIdentity, PeerMetrics,
    PeerNote, PeerService, PeerTransport, PostResult, REMOVED, Roster, Shared, dial, request_members,
};
use holdfast_net::proto::holdfast::PeerFrame;
use holdfast_net::proto::holdfast::peer_client::PeerClient;
use prometheus::{HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

const CLUSTER: ClusterId = ClusterId(7);
const TIMEOUT: Duration = Duration::from_secs(30);

fn metrics() -> PeerMetrics {
    let opts = || Opts::new("name", "help");
    let gauges = IntGaugeVec::new(opts(), &["Local", "Remote"]).expect("the name is valid");
    let pairs = IntCounterVec::new(opts(), &["Local", "Remote"]).expect("the name is valid");
    let counters = |label| IntCounterVec::new(opts(), &[label]).expect("the name is valid");
    PeerMetrics {
        active: gauges,
        disconnected: pairs,
        sent_bytes: counters("To"),
        sent_failures: counters("To"),
        received_bytes: counters("From"),
        received_failures: counters("From"),
        round_trip: HistogramVec::new(HistogramOpts::new("name", "help"), &["To"])
            .expect("the name is valid"),
    }
}

/// The introduction of a member without data. It begins with the id.
fn introduction_of(member: u64) -> Bytes {
    [&member.to_le_bytes(), &Introduction::default().encode()[8..]].concat().into()
}

/// A member, and the events that it receives.
struct Peer {
    shared: Shared,
    roster: watch::Sender<Roster>,
    events: mpsc::UnboundedReceiver<PeerEvent>,
}

impl Peer {
    fn new(member: u64, cluster_id: ClusterId) -> Peer {
        Peer::introduced_by(introduction_of(member), member, cluster_id)
    }

    /// It has no objection to anyone.
    fn introduced_by(introduction: Bytes, member: u64, cluster_id: ClusterId) -> Peer {
        let (introductions, mut meetings) = Introductions::new();
        tokio::spawn(async move {
            while let Some(meeting) = meetings.recv().await {
                meeting
                    .reply
                    .send(Greeting { introduction: introduction.clone(), ..Greeting::default() })
                    .ok();
            }
        });

        let (event_sender, events) = mpsc::unbounded_channel();
        let (roster, watched) = watch::channel(Roster::default());
        let peer_urls = vec![format!("http://m{member}:1")];
        let identity = PeerIdentity { cluster_id, member_id: MemberId(member), peer_urls };
        let shared =
            Shared::new(identity, watched, event_sender, metrics(), PeerTransport::default(), introductions);
        Peer { shared, roster, events }
    }

    /// Serves the member's peer port. Returns its URL.
    async fn serve(&self) -> (String, JoinHandle<()>, watch::Sender<bool>) {
        let listener = bind().await;
        let url = url_of(&listener);
        let (close, closed) = watch::channel(false);
        let plain: PlainHttp =
            Arc::new(|_| Box::pin(async { http::Response::new(whole_body(Bytes::from_static(b"plain"))) }));
        let service = PeerService::new(self.shared.clone());
        (
            url,
            tokio::spawn(serve_peers(
                vec![(Listener::Tcp(listener), PortSecurity::Plain)],
                service,
                plain,
                closed,
            )),
            close,
        )
    }

    /// Connects to another member.
    fn dial(
        &self,
        member: u64,
        url: &str,
        kind: ConnectionKind,
    ) -> (Arc<Outbox>, watch::Sender<Vec<String>>) {
        let outbox = Arc::new(Outbox::new(kind));
        let (urls, watched) = watch::channel(vec![url.to_owned()]);
        let (shared, member) = (self.shared.clone(), MemberId(member));
        tokio::spawn(dial(Dial { shared, member, urls: watched, outbox: Arc::clone(&outbox), kind }));
        (outbox, urls)
    }

    /// Returns the first value that `find` returns for an event.
    async fn until<T>(&mut self, find: impl Fn(&PeerEvent) -> Option<T>) -> T {
        let found = async {
            loop {
                let event = self.events.recv().await.expect("the peer is running");
                if let Some(found) = find(&event) {
                    return found;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, found).await.expect("the event arrives")
    }

    /// Waits for the next member that connects. Returns its id, and the sender with which its connection receives its
    /// outboxes.
    async fn accepted(&mut self) -> (MemberId, oneshot::Sender<Outboxes>) {
        let accepted = async {
            loop {
                if let PeerEvent::Hello { from, outboxes, .. } =
                    self.events.recv().await.expect("the peer is running")
                {
                    return (from, outboxes);
                }
            }
        };
        tokio::time::timeout(TIMEOUT, accepted).await.expect("a member connects")
    }

    async fn message(&mut self) -> (MemberId, PeerMessage) {
        self.until(|event| match event {
            PeerEvent::Message { from, message, .. } => Some((*from, message.clone())),
            _ => None,
        })
        .await
    }
}

fn forward(number: u32) -> PeerMessage {
    let command = Proposal::Command(Bytes::copy_from_slice(&number.to_le_bytes()));
    PeerMessage::Forward { commands: vec![command] }
}

async fn bind() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.expect("a port is free")
}

fn url_of(listener: &TcpListener) -> String {
    format!("http://{}", listener.local_addr().expect("the socket is bound"))
}

fn connected(event: &PeerEvent) -> Option<()> {
    matches!(event, PeerEvent::Note(PeerNote::Connected { .. })).then_some(())
}

fn refused(event: &PeerEvent) -> Option<(MemberId, String)> {
    let PeerEvent::Note(PeerNote::Refused { from, why }) = event else { return None };
    Some((*from, why.clone()))
}

fn refused_by(event: &PeerEvent) -> Option<String> {
    let PeerEvent::Note(PeerNote::RefusedBy { why, .. }) = event else { return None };
    Some(why.clone())
}

#[tokio::test]
async fn messages_arrive_in_order_and_chunks_have_their_own_connection() {
    let (one, mut two) = (Peer::new(1, CLUSTER), Peer::new(2, CLUSTER));
    let (url, _served, _close) = two.serve().await;
    let (outbox, _urls) = one.dial(2, &url, ConnectionKind::Messages);
    let (snapshot_outbox, _urls) = one.dial(2, &url, ConnectionKind::Snapshots);
    let hello = |event: &PeerEvent| match event {
        PeerEvent::Hello { from, peer_urls, .. } => Some((*from, peer_urls.clone())),
        _ => None,
    };
    for number in 0..1000 {
        assert_eq!(outbox.post(forward(number)), PostResult::Queued);
    }
    assert_eq!(two.until(hello).await, (MemberId(1), vec!["http://m1:1".to_owned()]));
    for number in 0..1000 {
        assert_eq!(two.message().await, (MemberId(1), forward(number)));
    }
    let bytes = Bytes::from(vec![7; 3 << 20]);
    let chunk = SnapshotChunk { transfer: 1, number: 0, index: LogIndex(9), bytes, last: None };
    assert_eq!(snapshot_outbox.post(PeerMessage::SnapshotChunk(chunk.clone())), PostResult::Queued);
    assert_eq!(two.until(hello).await.0, MemberId(1), "a second connection");
    assert_eq!(two.message().await, (MemberId(1), PeerMessage::SnapshotChunk(chunk)));
}

#[tokio::test]
async fn a_member_sends_on_the_connection_of_another_that_it_cannot_connect_to() {
    let (mut one, mut two) = (Peer::new(1, CLUSTER), Peer::new(2, CLUSTER));
    let (url, _served, close) = one.serve().await;
    let (outbox_of_two, _urls) = two.dial(1, &url, ConnectionKind::Messages);
    let (from, connection) = one.accepted().await;
    assert_eq!(from, MemberId(2));
    // No program listens at the discard port.
    let (outbox_of_one, _urls) = one.dial(2, "http://127.0.0.1:9", ConnectionKind::Messages);
    let outboxes = Outboxes { messages: Arc::clone(&outbox_of_one), ..Outboxes::default() };
    connection.send(outboxes).expect("the connection waits for them");
    // Messages are dropped until the attempt to connect has failed and the connection of member 2 is used instead.
    let post_until_stopped = async {
        loop {
            outbox_of_one.post(forward(0));
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        (from, message) = two.message() => assert_eq!((from, message), (MemberId(1), forward(0))),
        () = post_until_stopped => unreachable!("the loop never ends"),
    }
    for number in 1..1000 {
        assert_eq!(outbox_of_one.post(forward(number)), PostResult::Queued);
        assert_eq!(outbox_of_two.post(forward(number)), PostResult::Queued);
    }
    for number in 1..1000 {
        let mut received = two.message().await;
        while received.1 == forward(0) {
            received = two.message().await;
        }
        assert_eq!(received, (MemberId(1), forward(number)));
    }
    for number in 1..1000 {
        assert_eq!(one.message().await, (MemberId(2), forward(number)));
    }
    let unreachable_from = |event: &PeerEvent| match event {
        PeerEvent::UnreachableFrom { from, failure } => Some((*from, failure.clone())),
        _ => None,
    };
    let (from, failure) = two.until(unreachable_from).await;
    assert_eq!((from, failure.url.as_str()), (MemberId(1), "http://127.0.0.1:9"));
    assert!(failure.why.contains("connection refused"), "{failure:?}");

    close.send_replace(true);
    while outbox_of_one.post(forward(0)) != PostResult::Unreachable {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// From member 2 to member 1.
fn first_frame(messages: Vec<Bytes>) -> PeerFrame {
    let mut buffer = BytesMut::new();
    let mut hello = Encoder(&mut buffer);
    hello.u64(u64::from_le_bytes(*b"HFASTPEE")).u32(1).u32(0).u64(CLUSTER.0).u64(2).u64(1).u8(0);
    hello.strs(&["http://m2:1".to_owned()]);
    PeerFrame { hello: buffer.freeze(), messages, ..PeerFrame::default() }
}

#[tokio::test]
async fn build_before_0_1_0_is_refused_in_both_directions_with_the_step_that_helps() {
    let names_the_step = |why: &str| {
        why.starts_with("incompatible version: ")
            && why.contains("roll all members to 0.1.0")
            && why.contains("or stop all members")
    };
    // The last of these builds ends its introduction 27 bytes earlier, and the others send none.
    let whole = introduction_of(2);
    for messages in [vec![whole.slice(..whole.len() - 27)], vec![]] {
        let mut new = Peer::new(1, CLUSTER);
        let (url, _served, _close) = new.serve().await;
        let mut client = PeerClient::connect(url).await.expect("the peer port is open");
        let frames = stream::iter([first_frame(messages.clone())]).chain(stream::pending());
        let refusal = client.carry(frames).await.expect_err("it is too old");
        assert!(names_the_step(refusal.message()), "{refusal}");
        assert_eq!(new.until(refused).await, (MemberId(2), refusal.message().to_owned()));

        let old = Peer::introduced_by(messages.concat().into(), 2, CLUSTER);
        let (url, _served, _close) = old.serve().await;
        let _connection = new.dial(2, &url, ConnectionKind::Messages);
        assert_eq!(new.until(refused_by).await, refusal.message());
    }
}

/// On a slow link, the sender's probes wait behind the chunks of a snapshot.
#[tokio::test]
async fn sender_gets_a_response_even_if_no_probe_arrives() {
    let one = Peer::new(1, CLUSTER);
    let (url, _served, _close) = one.serve().await;
    let mut client = PeerClient::connect(url).await.expect("the peer port is open");
    let message = PeerFrame { messages: vec![forward(7).encode()], ..PeerFrame::default() };
    let frames = stream::iter([first_frame(vec![introduction_of(2)]), message]).chain(stream::pending());
    let responses = client.carry(frames).await.expect("the hello is valid").into_inner();
    let after_hello =
        tokio::time::timeout(TIMEOUT, responses.skip(1).next()).await.expect("there is a response");
    assert_eq!(after_hello.and_then(Result::ok), Some(PeerFrame::default()));
}

#[tokio::test]
async fn connection_is_restored_when_a_member_restarts_at_another_url() {
    let (mut one, two) = (Peer::new(1, CLUSTER), Peer::new(2, CLUSTER));
    let (url, served, close) = two.serve().await;
    let (outbox, urls) = one.dial(2, &url, ConnectionKind::Messages);
    one.until(connected).await;
    close.send_replace(true);
    served.await.expect("the server ends");
    let unreachable = |event: &PeerEvent| match event {
        PeerEvent::Unreachable { member } => Some(*member),
        _ => None,
    };
    assert_eq!(one.until(unreachable).await, MemberId(2));
    let mut restarted = Peer::new(2, CLUSTER);
    let (url, _served, _close) = restarted.serve().await;
    urls.send_replace(vec![url]);
    one.until(connected).await;
    assert_eq!(outbox.post(forward(5)), PostResult::Queued);
    assert_eq!(restarted.message().await, (MemberId(1), forward(5)));
}

#[tokio::test]
async fn connection_is_restored_at_the_url_that_worked_last() {
    let (mut one, two) = (Peer::new(1, CLUSTER), Peer::new(2, CLUSTER));
    let (url, _served, _close) = two.serve().await;
    let address = url.strip_prefix("http://").expect("it is not encrypted").to_owned();
    let (broken, relay) = (bind().await, bind().await);
    let [broken_url, relay_url] = [&broken, &relay].map(url_of);
    // Closes each connection.
    let (attempts, mut attempted) = mpsc::unbounded_channel();
    tokio::spawn(async move { while broken.accept().await.is_ok() && attempts.send(()).is_ok() {} });
    // Forwards each connection to member 2 until its task is aborted.
    let (connections, mut connected_by_relay) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((mut from, _)) = relay.accept().await {
            let mut to = TcpStream::connect(&address).await.expect("member 2 listens");
            let copying =
                tokio::spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
            connections.send(copying).expect("the test has not ended");
        }
    });

    let (_outbox, urls) = one.dial(2, &broken_url, ConnectionKind::Messages);
    urls.send_replace(vec![broken_url, relay_url]);
    one.until(connected).await;
    while attempted.try_recv().is_ok() {}
    while let Ok(connection) = connected_by_relay.try_recv() {
        connection.abort();
    }
    one.until(connected).await;
    assert!(attempted.try_recv().is_err(), "the first URL was tried again");
}

#[tokio::test]
async fn member_of_another_cluster_is_refused_and_both_log_why() {
    let mut two = Peer::new(2, CLUSTER);
    let (url, _served, _close) = two.serve().await;
    let mut of_another_cluster = Peer::new(1, ClusterId(8));
    let _connection = of_another_cluster.dial(2, &url, ConnectionKind::Messages);
    let why = "cluster ID mismatch: a member of cluster 8 connected to a member of cluster 7; all members of a cluster \
               must start with the same --initial-cluster and --initial-cluster-token";
    assert_eq!(of_another_cluster.until(refused_by).await, why);
    assert_eq!(two.until(refused).await, (MemberId(1), why.to_owned()));

    let mut with_wrong_url = Peer::new(1, CLUSTER);
    let _connection = with_wrong_url.dial(3, &url, ConnectionKind::Messages);
    assert_eq!(with_wrong_url.until(refused_by).await, "member ID mismatch: expected 2, got 3");
}

#[tokio::test]
async fn removed_member_is_notified_before_and_after_it_connects() {
    let (mut one, two) = (Peer::new(1, CLUSTER), Peer::new(2, CLUSTER));
    let (url, _served, _close) = two.serve().await;
    let (outbox, _urls) = one.dial(2, &url, ConnectionKind::Messages);
    one.until(connected).await;
    two.roster.send_replace(Roster { removed: BTreeSet::from([MemberId(1)]), ..Roster::default() });
    outbox.post(forward(1));
    let removed = |event: &PeerEvent| matches!(event, PeerEvent::Removed).then_some(());
    one.until(removed).await;
    let mut restarted = Peer::new(1, CLUSTER);
    let _connection = restarted.dial(2, &url, ConnectionKind::Messages);
    restarted.until(removed).await;
    assert_eq!(REMOVED, "the member has been permanently removed from the cluster");
}

#[tokio::test]
async fn member_list_is_sent_on_request() {
    let two = Peer::new(2, CLUSTER);
    let member = holdfast_core::request::Member {
        id: MemberId(2),
        name: "two".to_owned(),
        ..holdfast_core::request::Member::default()
    };
    two.roster.send_replace(Roster { members: vec![member.clone()], ..Roster::default() });
    let (url, _served, _close) = two.serve().await;
    let transport = PeerTransport::default();
    let (list, _) = request_members(None, &transport, &url, TIMEOUT).await.expect("member 2 responds");
    assert_eq!((list.cluster_id, list.members), (CLUSTER, vec![member]));
    let error = request_members(None, &transport, "http://127.0.0.1:9", TIMEOUT)
        .await
        .expect_err("the port is closed");
    assert!(error.to_string().contains("refused"), "{error}");
}
