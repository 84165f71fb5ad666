//! Reads that need much time or memory, and the requests of other clients meanwhile.

use std::ops::Range;

use super::*;
use crate::kv_fixture::{self as kv, range_of};
use crate::read::{READ_WITHOUT_MEMORY, WRITE_WITHOUT_MEMORY};
use crate::request::ResponseOp;
use crate::sizes::Sizes;

const KEYS: usize = 1_000;

/// The memory of a response with all keys.
const LIST_BYTES: u64 = KEYS as u64 * (96 + 4 + 100);

const SECOND: u64 = 1_000_000_000;

fn list() -> Request {
    Request::Range(range_of("k", "l"))
}

fn txn(success: Vec<RequestOp>) -> Request {
    Request::Txn(TxnRequest { success, ..Default::default() })
}

fn lists(count: usize) -> Vec<RequestOp> {
    vec![kv::range("k", "l"); count]
}

fn client(waiter: u64, request: Request) -> Input {
    Input::client(WaiterId(waiter), Credentials::None, request)
}

impl World {
    /// A member with `KEYS` keys, of which it reads half in a turn.
    fn with_keys(budget_bytes: u64) -> World {
        World::with_keys_and_sizes(budget_bytes, Sizes::default())
    }

    fn with_keys_and_sizes(budget_bytes: u64, sizes: Sizes) -> World {
        let mut options = Options { response_budget_bytes: Some(budget_bytes), ..Options::minimal() };
        options.testing.sizes = sizes;
        let limits = Limits { work_max: KEYS as u32 / 2, ..Limits::default() };
        let mut world = World::open_with(MemoryDisk::default(), Instant(0), limits, &options);
        world.serve();
        for n in 0..KEYS {
            world.put(&format!("k{n:03}"), &[b'v'; 100]);
        }
        world.waiter = 1 << 32;
        world
    }

    /// Runs one turn, and returns the inputs of the next.
    fn turn(&mut self, mut inputs: Vec<Input>) -> Vec<Input> {
        self.node.step(self.now, &mut inputs, &mut self.effects);
        self.perform(&mut inputs);
        inputs
    }

    fn send_lists(&mut self, waiters: Range<u64>) {
        self.run(waiters.map(|waiter| client(waiter, list())).collect());
    }

    /// Passes the responses so far to their clients, and returns them.
    fn receive(&mut self) -> Vec<Result<Response, Status>> {
        let replies = std::mem::take(&mut self.replies);
        self.run(replies.keys().map(|waiter| Input::Abandon { waiter: *waiter }).collect());
        replies.into_values().collect()
    }

    fn tick_after(&mut self, ns: u64) {
        self.now = self.now.plus_ns(ns);
        self.run(vec![Input::Tick]);
    }
}

#[test]
fn short_requests_do_not_wait_behind_scans() {
    let mut world = World::with_keys(u64::MAX);
    let id = LeaseId(7);
    world.call(Request::LeaseGrant(LeaseGrantRequest { id, ttl: 60 })).expect("the id is new");
    let mut inputs: Vec<Input> = (0..100).map(|waiter| client(waiter, list())).collect();
    inputs.push(client(100, Request::LeaseKeepAlive { id }));
    world.turn(inputs);
    assert!(world.replies.contains_key(&WaiterId(100)), "the renewal is served before the scans start");
    for _ in 0..20 {
        world.turn(Vec::new());
    }
    world.turn(vec![client(101, Request::Range(range_of("k000", "")))]);
    assert!(world.replies.contains_key(&WaiterId(101)));
    assert!(world.node.queues().reads > 80, "most scans are still running");
}

#[test]
fn ranges_of_a_write_are_read_only_for_a_client_that_waits() {
    let mut world = World::with_keys(u64::MAX);
    let request = txn([vec![kv::put("a", "1")], lists(127)].concat());
    let mut inputs = world.turn(vec![client(1, request), Input::Abandon { waiter: WaiterId(1) }]);
    for _ in 0..3 {
        inputs = world.turn(inputs);
    }
    assert_eq!(world.effects.wake_at, None, "the ranges would take hundreds of turns");
    assert_eq!(world.get("a"), Some(b"1".to_vec()));
}

#[test]
fn ranges_of_a_write_see_neither_later_writes_nor_compactions() {
    let mut world = World::with_keys(u64::MAX);
    let ops = vec![
        kv::range("k", "l"),
        kv::put("k5", "new"),
        kv::nested(vec![], vec![kv::range("k", "l"), kv::delete("k1", "k5")], vec![]),
        kv::range("k", "l"),
    ];
    let revision = world.node.state().kv.revision() + 2;
    let delete = DeleteRangeRequest { key: kv::bytes("k"), range_end: kv::bytes("l"), prev_kv: false };
    let compact = CompactRequest { revision, physical: false };
    world.run(vec![
        client(1, txn(ops)),
        client(2, Request::DeleteRange(delete)),
        client(3, Request::Compact(compact)),
    ]);
    let replies = world.receive();
    let [Ok(Response::Txn(txn)), Ok(_), Ok(_)] = &replies[..] else { panic!("{replies:?}") };
    let [ResponseOp::Range(before), _, ResponseOp::Txn(nested), ResponseOp::Range(after)] =
        &txn.responses[..]
    else {
        panic!("{txn:?}")
    };
    let [ResponseOp::Range(between), ResponseOp::DeleteRange(deleted)] = &nested.responses[..] else {
        panic!("{nested:?}")
    };
    let lengths = [&before.kvs, &between.kvs, &deleted.prev_kvs, &after.kvs].map(Vec::len);
    assert_eq!(lengths, [1000, 1001, 400, 601]);
    assert!(!world.node.state().kv.is_compacting());
}

#[test]
fn lists_wait_for_memory_and_are_all_served() {
    let budget_bytes = 4 * LIST_BYTES;
    let mut world = World::with_keys(budget_bytes);
    world.send_lists(0..50);
    let mut served = 0;
    while !world.replies.is_empty() {
        let returned_bytes = world.replies.len() as u64 * LIST_BYTES;
        let usage = world.node.response_memory();
        assert_eq!(usage.held_bytes + usage.exempt_bytes, returned_bytes);
        assert!(returned_bytes <= budget_bytes + LIST_BYTES);
        // The whole queue takes longer than a request may wait without any progress.
        world.tick_after(SECOND);
        for reply in world.receive() {
            assert!(matches!(reply, Ok(Response::Range(range)) if range.kvs.len() == KEYS));
            served += 1;
        }
    }
    assert_eq!((served, world.node.response_memory()), (50, Default::default()));
}

#[test]
fn lists_are_refused_while_no_client_reads_but_smaller_reads_are_served() {
    let mut world = World::with_keys(4 * LIST_BYTES);
    world.send_lists(0..4);
    world.send_lists(4..10);
    let tenth = world.call(Request::Range(range_of("k0", "k1")));
    assert!(matches!(tenth, Ok(Response::Range(range)) if range.kvs.len() == 100));
    world.run(vec![client(10, txn(vec![kv::put("a", "1"), kv::range("k", "l")]))]);
    let served = world.replies.len();
    world.tick_after(6 * SECOND);
    assert_eq!(world.replies.len(), served);
    world.tick_after(SECOND);
    let refusals: Vec<Status> = world.receive().into_iter().filter_map(Result::err).collect();
    assert_eq!(refusals, [vec![READ_WITHOUT_MEMORY; 10 - served], vec![WRITE_WITHOUT_MEMORY]].concat());
    assert_eq!(world.get("a"), Some(b"1".to_vec()));
    assert!(world.call(list()).is_ok());
}

#[test]
fn one_range_may_exceed_the_budget_but_not_many() {
    let mut world = World::with_keys(LIST_BYTES / 10);
    for (ops, expected) in [
        (vec![kv::range("k000", ""), kv::range("k", "l")], Ok(())),
        (lists(2), Err(READ_WITHOUT_MEMORY)),
        ([lists(2), vec![kv::put("a", "1")]].concat(), Err(WRITE_WITHOUT_MEMORY)),
    ] {
        world.run(vec![client(1, txn(ops))]);
        assert_eq!(world.receive().remove(0).map(drop), expected);
        assert_eq!(world.node.response_memory(), Default::default());
    }
}

#[test]
fn abandoned_lists_free_their_memory() {
    let mut world = World::with_keys(4 * LIST_BYTES);
    world.turn((0..50).map(|waiter| client(waiter, list())).collect());
    while world.node.response_memory().waiting_count == 0 {
        world.turn(Vec::new());
    }
    world.run((0..50).map(|waiter| Input::Abandon { waiter: WaiterId(waiter) }).collect());
    assert_eq!((world.node.queues().reads, world.node.response_memory()), (0, Default::default()));
}

#[test]
fn clients_get_equal_shares_of_the_work() {
    let mut world = World::with_keys(u64::MAX);
    let modest = WaiterId::of_client(1, 0);
    let mut inputs: Vec<Input> = (0..200).map(|waiter| client(waiter, list())).collect();
    inputs.push(client(modest.0, list()));
    for _ in 0..8 {
        inputs = world.turn(inputs);
    }
    let served: Vec<&WaiterId> = world.replies.keys().collect();
    assert!(served.contains(&&modest) && served.len() <= 3, "{served:?}");
}

#[test]
fn client_has_two_large_responses_at_a_time_unless_it_reads_none() {
    let mut world = World::with_keys_and_sizes(u64::MAX, Sizes { floor_unsent_bytes: 1, ..Sizes::default() });
    world.send_lists(0..10);
    assert_eq!(
        (world.node.response_memory().held_bytes, world.node.requests.reads.jobs.waiters().count()),
        (2 * LIST_BYTES, 8)
    );

    assert_eq!((world.receive().len(), world.replies.len()), (2, 2));
    world.tick_after(SECOND / 5);
    assert_eq!(world.replies.len(), 4);

    world.put("large", &[b'v'; 30_000]);
    assert!(world.call(Request::Range(range_of("large", ""))).is_ok(), "a single key passes the lists");
}

#[test]
fn lists_of_leases_count_as_work_and_as_memory() {
    let mut world = World::with_keys(4 * LIST_BYTES);
    let grant = |id| client(id, Request::LeaseGrant(LeaseGrantRequest { id: LeaseId(id as i64), ttl: 60 }));
    world.run((1..=KEYS as u64).map(grant).collect());
    world.receive();
    world.turn((0..100).map(|waiter| client(waiter, Request::LeaseLeases)).collect());
    assert_eq!(world.replies.len(), 1, "one list takes all work of a turn");
    assert!(world.node.holds_response(WaiterId(0)));
    world.run(Vec::new());
    assert!(world.node.response_memory().waiting_count > 50);
}

#[test]
fn turn_reports_its_work_in_keys_and_kibibytes() {
    let mut world = World::with_keys(u64::MAX);
    world.put("large", &vec![b'v'; 50 << 10]);
    for (key, range_end, units) in [("k00", "k05", 50..60), ("large", "", 50..60), ("k000", "", 1..10)] {
        world.turn(vec![client(1, Request::Range(range_of(key, range_end)))]);
        assert!(units.contains(&world.node.turn_work().total()), "{key}: {:?}", world.node.turn_work());
        world.receive();
    }
}
