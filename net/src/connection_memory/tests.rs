use super::*;

const TXN: &str = "/etcdserverpb.KV/Txn";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const RENEWALS: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const MIB: u64 = 1 << 20;

fn limited() -> ConnectionMemory {
    let memory = ConnectionMemory::default();
    memory.share(8 * MIB, MIB, 0);
    memory
}

fn open(memory: &ConnectionMemory) -> Charge {
    memory.open(Origin::Unix, false)
}

/// Opens streams until one is refused.
fn streams(socket: &Charge, path: &str, count_max: usize) -> Vec<Option<Charge>> {
    (0..count_max).map_while(|_| socket.connection.admit(path).ok()).collect()
}

#[test]
fn largest_client_is_refused_and_then_gives_way() {
    let memory = limited();
    let leaker = open(&memory);
    let leaked = streams(&leaker, WATCH, 10_000);
    assert!((8 * MIB - 20_000..=8 * MIB).contains(&memory.connection_bytes()));
    assert!(leaker.connection.admit(TXN).is_ok() && leaker.connection.admit(RENEWALS).is_ok());

    let polite = open(&memory);
    assert_eq!((streams(&polite, WATCH, 50).len(), memory.close_unread()), (50, 0));
    assert_eq!((streams(&polite, WATCH, 100).len(), memory.close_unread()), (100, 1));
    assert!(leaker.connection.is_closed());

    drop((leaker, leaked, polite));
    assert_eq!((memory.connection_bytes(), memory.buffer_bytes()), (0, 0));
}

#[test]
fn crowd_loses_its_oldest_connections_before_a_larger_one_with_its_address() {
    let memory = limited();
    let [watcher, holder] = [(); 2].map(|()| open(&memory));
    let _streams = [streams(&watcher, WATCH, 100), streams(&holder, RENEWALS, 1)];
    let crowd: Vec<Charge> = (0..300).map(|_| open(&memory)).collect();
    let is_closed = [&watcher, &holder, &crowd[0], &crowd[299]].map(|socket| socket.connection.is_closed());
    assert_eq!(is_closed, [false, false, true, false]);
}

#[test]
fn only_the_client_that_does_not_read_is_refused_and_closed() {
    let memory = limited();
    let [frozen, reading] = [(); 2].map(|()| open(&memory));
    let _unsent = [frozen.connection.hold_unsent(8 << 20), reading.connection.hold_unsent(100_000)];
    assert!(frozen.connection.admit(TXN).is_err() && reading.connection.admit(TXN).is_ok());

    memory.make_room(9 * MIB);
    assert_eq!(memory.close_unread(), 0, "nobody holds more than is wanted");
    memory.make_room(4 * MIB);
    assert_eq!([frozen, reading].map(|socket| socket.connection.is_closed()), [true, false]);
}

#[test]
fn process_at_its_limit_closes_the_connection_that_has_sent_most_without_a_response() {
    let memory = limited();
    memory.limit_process(100, |bytes_max| 101 > bytes_max);
    let [polite, flooding] = [(); 2].map(|()| open(&memory));
    for _ in 0..100 {
        assert!(polite.connection.on_read(16 << 10).is_ok());
        polite.connection.hold_unsent(10);
    }
    assert!((0..8).any(|_| flooding.connection.on_read(16 << 10).is_err()));
    assert!(!polite.connection.is_closed());
}

#[tokio::test(start_paused = true)]
async fn upload_that_has_stopped_is_closed() {
    let memory = limited();
    memory.limit_process(0, |_| false);
    let [stalled, served] = [(); 2].map(|()| open(&memory));
    assert!([&stalled, &served].iter().all(|socket| socket.connection.on_read(1 << 20).is_ok()));
    let _running = served.connection.begin_call(0).await;

    tokio::time::advance(UNREAD).await;
    memory.close_stalled();
    assert_eq!([&stalled, &served].map(|socket| socket.connection.is_closed()), [true, false]);
}

#[test]
fn burst_of_calls_waits_for_itself_and_delays_no_other_connection() {
    use futures_util::FutureExt;

    let memory = limited();
    let [busy, polite] = [(); 2].map(|()| open(&memory));
    let mut running: Vec<_> = (0..1000).map_while(|_| busy.connection.begin_call(0).now_or_never()).collect();
    assert!((50..100).contains(&running.len()) && polite.connection.begin_call(0).now_or_never().is_some());

    let mut next = Box::pin(busy.connection.begin_call(0));
    assert!(next.as_mut().now_or_never().is_none());
    running.pop();
    assert!(next.now_or_never().is_some());
}
