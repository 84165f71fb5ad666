use super::*;
use crate::request::{PutRequest, Request};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const MILLISECOND_NS: u64 = 1_000_000;
const PATIENCE_NS: u64 = 7_000 * MILLISECOND_NS;

const STREAM: Need = Need { kind: HoldingKind::Stream, bytes: 15 * KIB };
const RENEWALS: Need = Need { kind: HoldingKind::RenewalStream, bytes: 15 * KIB };
const CALL: Need = Need { kind: HoldingKind::Call, bytes: 3 * KIB };
const GET: Need = Need { kind: HoldingKind::Turn(CallLane::Get), bytes: 0 };

type Names = Account<&'static str>;

fn limited() -> Names {
    let mut account = Account::default();
    account.set_share(ClientShare { bytes_max: 8 * MIB, overdraft_bytes: MIB, node_bytes: 0 });
    account
}

impl Names {
    fn connect(&mut self) -> ConnectionId {
        self.open(0, 32 * KIB)
    }

    /// Asks until the answer is another one than to admit.
    fn take(&mut self, id: ConnectionId, need: Need, count_max: usize) -> Vec<Grant> {
        let admitted = |answer| if let AccountAnswer::Admit(grant) = answer { Some(grant) } else { None };
        (0..count_max).map_while(|_| admitted(self.ask(id, need))).collect()
    }

    fn take_one(&mut self, id: ConnectionId, need: Need) -> Grant {
        self.take(id, need, 1).pop().expect("it is admitted")
    }

    fn queue(&mut self, id: ConnectionId, need: Need, name: &'static str) {
        assert_eq!(self.ask(id, need), AccountAnswer::Wait);
        self.wait(id, need, name);
    }

    fn put_of(&self, value_len: usize) -> Need {
        self.turn_of(&Request::Put(PutRequest { value: vec![0; value_len].into(), ..PutRequest::default() }))
    }

    fn pass(&mut self, ns: u64) {
        self.tick(self.now.plus_ns(ns), PATIENCE_NS);
    }

    fn disconnected(&mut self) -> Vec<ConnectionId> {
        let closed = |decision| {
            if let Decision::Disconnect { connections, .. } = decision { connections } else { vec![] }
        };
        self.take_decisions().into_iter().flat_map(closed).collect()
    }
}

fn unsent(bytes: u64) -> Need {
    Need { kind: HoldingKind::Unsent, bytes }
}

fn request(bytes: u64) -> Need {
    Need { kind: HoldingKind::Request { earlier_bytes: 0, announced_bytes: bytes }, bytes }
}

#[test]
fn largest_client_is_refused_and_then_gives_way() {
    let mut account = limited();
    let leaker = account.connect();
    let mut grants = account.take(leaker, STREAM, 10_000);
    assert!((8 * MIB - 20_000..=8 * MIB).contains(&account.total().connection_bytes()));
    grants.extend([account.take_one(leaker, CALL), account.take_one(leaker, RENEWALS)]);

    let polite = account.connect();
    grants.extend(account.take(polite, STREAM, 50));
    assert_eq!(account.disconnected(), []);
    grants.extend(account.take(polite, STREAM, 50));
    assert_eq!(account.disconnected(), [leaker]);
    assert_eq!(account.ask(leaker, CALL), AccountAnswer::Disconnect);

    account.close(leaker);
    grants.into_iter().for_each(|grant| account.release(grant));
    account.close(polite);
    assert_eq!(account.total(), &Holding::default());
}

#[test]
fn crowd_loses_its_oldest_connections_before_a_larger_one_with_its_address() {
    let mut account = limited();
    let [watcher, holder] = [(); 2].map(|()| account.connect());
    let _streams = [account.take(watcher, STREAM, 100), account.take(holder, RENEWALS, 1)];
    let crowd: Vec<ConnectionId> = (0..300).map(|_| account.connect()).collect();

    let closed = account.disconnected();
    assert_eq!(
        [watcher, holder, crowd[0], crowd[299]].map(|id| closed.contains(&id)),
        [false, false, true, false]
    );
}

#[test]
fn client_is_disconnected_only_once_it_has_stopped_reading() {
    let mut account = limited();
    let [reader, idle] = [(); 2].map(|()| account.connect());
    let _held = [account.take_one(reader, unsent(10 * MIB)), account.take_one(idle, STREAM)];
    assert_eq!(account.ask(reader, CALL), AccountAnswer::Refuse(Shortage::Calls));

    for _ in 0..10 {
        account.on_sent(reader);
        account.set_share(account.share);
        account.pass(UNREAD_NS / 2);
        account.make_room(MIB);
    }
    assert_eq!((account.disconnected(), account.reclaimable_bytes() < MODEST_BYTES), (vec![], true));

    account.set_share(account.share);
    account.pass(UNREAD_NS / 2);
    assert_eq!(account.disconnected(), [reader]);
}

#[test]
fn client_gives_way_to_the_list_of_another_but_not_to_its_own() {
    let mut account = limited();
    let [large, small] = [(); 2].map(|()| account.connect());
    let _streams = account.take(large, STREAM, 400);
    let waiting = InNode { waiting_count: 1, ..InNode::default() };

    account.set_in_node(&[(large, waiting)].into());
    account.make_room(4 * MIB);
    assert_eq!((account.disconnected(), account.reclaimable_bytes()), (vec![], 32 * KIB));

    account.set_in_node(&[(small, waiting)].into());
    account.make_room(7 * MIB);
    assert_eq!(account.disconnected(), [], "nobody holds more than is wanted");
    account.make_room(4 * MIB);
    assert_eq!(account.disconnected(), [large]);
}

#[test]
fn list_can_hope_for_the_memory_of_a_disconnected_client_until_that_is_free() {
    let mut account = limited();
    let [large, small] = [(); 2].map(|()| account.connect());
    let _streams = account.take(large, STREAM, 400);
    account.set_in_node(&[(small, InNode { waiting_count: 1, ..InNode::default() })].into());
    let held_bytes = account.reclaimable_bytes();

    account.make_room(4 * MIB);
    assert_eq!((account.disconnected(), account.reclaimable_bytes()), (vec![large], held_bytes));

    account.pass(UNREAD_NS);
    assert_eq!(account.reclaimable_bytes(), 0);
}

#[test]
fn full_process_closes_the_connection_that_has_sent_most_on_streams() {
    let mut account = limited();
    let [polite, flooding] = [(); 2].map(|()| account.connect());
    let _streams = account.take(polite, STREAM, 5);
    for _ in 0..200 {
        account.on_received(polite, 10 * KIB);
        let call = account.take_one(polite, CALL);
        account.release(call);

        account.on_received(flooding, 10 * KIB);
        let response = account.take_one(flooding, unsent(10));
        account.release(response);
    }

    account.on_process_full(Some(polite));
    assert_eq!(account.disconnected(), [flooding]);
    account.pass(UNREAD_NS);
    account.on_process_full(Some(polite));
    assert_eq!(account.disconnected(), [], "the rest of the memory is not that of a small client");
}

#[test]
fn flood_of_large_requests_leaves_room_for_a_smaller_one() {
    let mut account = limited();
    let flooding: Vec<ConnectionId> = (0..20).map(|_| account.connect()).collect();
    let held: Vec<Grant> = flooding.iter().flat_map(|id| account.take(*id, request(500_000), 2)).collect();
    assert!((5..8).contains(&held.len()), "{}", held.len());

    let modest = account.connect();
    assert_eq!(account.ask(flooding[0], request(100_000)), AccountAnswer::Refuse(Shortage::LargeRequests));
    let _fits = account.take_one(modest, request(100_000));
}

#[test]
fn flood_of_single_requests_of_any_size_leaves_room_for_a_smaller_one() {
    for bytes in (400_000..500_000).step_by(10_000) {
        let mut account = limited();
        let [modest, flooding @ ..] = [(); 20].map(|()| account.connect());
        let _held = flooding.map(|id| account.take(id, request(bytes), 1));
        let _fits = account.take_one(modest, request(bytes / 4));
    }
}

#[test]
fn flood_over_many_connections_leaves_room_for_a_single_request() {
    let mut account = limited();
    let flooding: Vec<ConnectionId> = (0..30).map(|_| account.connect()).collect();
    let rounds = flooding.iter().cycle().take(20 * flooding.len());
    let _held: Vec<Grant> = rounds.flat_map(|id| account.take(*id, request(20_000), 1)).collect();

    let modest = account.connect();
    let _fits = account.take_one(modest, request(150_000));
}

#[test]
fn upload_that_has_stopped_is_closed() {
    let mut account = limited();
    let [stalled, served] = [(); 2].map(|()| account.connect());
    let _requests = [stalled, served].map(|id| account.take_one(id, request(MIB + 200 * KIB)));
    let _running = account.take_one(served, account.put_of(MIB as usize));

    account.pass(UNREAD_NS);
    assert_eq!(account.disconnected(), [stalled]);
}

#[test]
fn burst_counts_until_its_connection_is_renewed() {
    let mut account = limited();
    let [burst, watching] = [(); 2].map(|()| account.connect());
    let _watch = account.take_one(watching, STREAM);
    for id in [burst, watching] {
        account.take(id, CALL, 1100).into_iter().for_each(|grant| account.release(grant));
    }
    assert!(account.total().connection_bytes() > 2 * MIB);

    account.pass(UNREAD_NS);
    assert!(matches!(account.take_decisions()[..], [Decision::Renew(id)] if id == burst));
}

#[test]
fn burst_of_calls_waits_for_itself_and_delays_no_other_connection() {
    let mut account = limited();
    let [busy, polite] = [(); 2].map(|()| account.connect());
    let mut running = account.take(busy, GET, 1000);
    assert!((50..100).contains(&running.len()));
    let modest = account.take_one(polite, GET);

    account.queue(busy, GET, "next");
    account.release(modest);
    assert!(account.take_decisions().is_empty());
    account.release(running.pop().expect("there are many"));
    assert!(matches!(account.take_decisions()[..], [Decision::Admit("next", _)]));
}

#[test]
fn writers_take_turns_and_small_writes_pass() {
    let mut account = limited();
    let [one, other] = [(); 2].map(|()| account.connect());
    let large = account.put_of(500_000);
    let mut running = account.take_one(one, large);
    for (id, name) in [(one, "a1"), (one, "a2"), (one, "a3"), (other, "b1"), (other, "b2")] {
        account.queue(id, large, name);
    }
    let _small = account.take_one(one, account.put_of(100));

    let mut order = Vec::new();
    loop {
        account.release(running);
        let Some(Decision::Admit(name, grant)) = account.take_decisions().pop() else { break };
        order.push(name);
        running = grant;
    }
    assert_eq!(order, ["a1", "b1", "a2", "b2", "a3"]);
}

#[test]
fn window_grows_with_the_time_of_a_lone_write_but_not_with_that_of_a_flood() {
    let mut account: Names = Account::default();
    let id = account.connect();
    let put = account.put_of(1024);
    let mut window_after = |took_ms: u64, count: usize| {
        account
            .take(id, put, count)
            .into_iter()
            .for_each(|it| account.release_served(it, took_ms * MILLISECOND_NS));
        let window = account.take(id, put, usize::MAX);
        let len = window.len();
        window.into_iter().for_each(|grant| account.release(grant));
        len
    };
    assert_eq!([window_after(8, 1), window_after(1, 1), window_after(50, 100)], [1024, 128, 160]);
}

#[test]
fn writes_without_a_quorum_do_not_stop_the_next_ones() {
    let mut account = limited();
    let id = account.connect();
    let large = account.put_of(500_000);
    let _unanswered = account.take_one(id, large);
    account.queue(id, large, "next");

    (0..2).for_each(|_| account.pass(50 * MILLISECOND_NS));
    assert!(matches!(account.take_decisions()[..], [Decision::Admit("next", _)]));
}

#[test]
fn writes_wait_before_they_fill_the_room_in_the_node() {
    let mut account = limited();
    account.set_write_room(Some(4 * MIB));
    let [flooding, modest] = [(); 2].map(|()| account.connect());
    let large = account.put_of(500_000);
    let mut unanswered = Vec::new();
    for _ in 0..20 {
        unanswered.extend(account.take(flooding, large, 100));
        account.pass(50 * MILLISECOND_NS);
    }
    assert_eq!(unanswered.len(), 3);
    let _small = account.take_one(modest, account.put_of(100));

    account.queue(flooding, large, "after a response");
    account.release(unanswered.pop().expect("there are three"));
    assert!(matches!(account.take_decisions()[..], [Decision::Admit("after a response", _)]));

    account.queue(flooding, large, "without a leader");
    account.set_write_room(None);
    (0..2).for_each(|_| account.pass(50 * MILLISECOND_NS));
    assert!(matches!(account.take_decisions()[..], [Decision::Admit("without a leader", _)]));
}

#[test]
fn many_modest_writers_take_turns_when_their_room_is_full() {
    let mut account = limited();
    account.set_write_room(Some(MIB));
    let put = account.put_of(15 * KIB as usize);
    let writers: Vec<ConnectionId> = (0..100).map(|_| account.connect()).collect();
    let running: Vec<Grant> = writers.iter().map_while(|id| account.take(*id, put, 1).pop()).collect();
    assert_eq!(running.len(), 33);
    writers[running.len()..].iter().for_each(|id| account.queue(*id, put, "waits"));

    let mut running = running.into_iter();
    running.by_ref().take(5).for_each(|grant| account.release(grant));
    assert_eq!(account.ask(writers[0], put), AccountAnswer::Wait, "it has had its turn");
    running.for_each(|grant| account.release(grant));
    assert_eq!(account.take_decisions().len(), 16);
}

#[test]
fn new_room_goes_to_the_writer_that_has_waited_longest() {
    let mut account = limited();
    account.set_write_room(Some(MIB));
    let put = account.put_of(15 * KIB as usize);
    let writers: Vec<ConnectionId> = (0..20).map(|_| account.connect()).collect();
    let mut running: Vec<Grant> = writers.iter().map(|id| account.take_one(*id, put)).collect();
    account.queue(writers[0], put, "first");
    writers[1..14].iter().for_each(|id| account.queue(*id, put, "later"));

    running.drain(..2).for_each(|grant| account.release(grant));
    assert!(matches!(account.take_decisions()[..], [Decision::Admit("first", _), ..]));
}

#[test]
fn calls_of_a_client_that_reads_slowly_wait_and_are_then_refused() {
    let mut account = limited();
    let id = account.connect();
    let _unread = account.take_one(id, unsent(5 * MIB));
    account.queue(id, GET, "get");

    account.pass(PATIENCE_NS - 1);
    assert!(account.take_decisions().is_empty());
    account.pass(1);
    assert!(matches!(account.take_decisions()[..], [Decision::Refuse("get", Shortage::Calls)]));
}
