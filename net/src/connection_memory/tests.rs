use futures_util::FutureExt;
use holdfast_core::request::{PutRequest, Request};

use super::*;

const MIB: u64 = 1 << 20;

fn limited() -> ConnectionMemory {
    let memory = ConnectionMemory::default();
    memory.set_share(ClientShare { bytes_max: 8 * MIB, overdraft_bytes: MIB, node_bytes: 0 });
    memory
}

#[test]
fn connection_that_the_account_gives_up_is_closed_and_frees_everything() {
    let memory = limited();
    let [leaker, polite] = [(); 2].map(|()| memory.open(Origin::Unix, false));
    let watch = |socket: &OpenSocket| socket.connection.admit("/etcdserverpb.Watch/Watch").ok();
    let leaked: Vec<_> = std::iter::from_fn(|| watch(&leaker)).collect();
    let streams: Vec<_> = (0..100).map(|_| watch(&polite).expect("it holds less")).collect();

    assert_eq!((memory.take_refused_count(), memory.close_unread()), (1, 1));
    assert!(leaker.connection.is_closed() && !polite.connection.is_closed());
    drop((leaker, leaked, polite, streams));
    assert_eq!(memory.total(), Holding::default());
}

#[test]
fn process_at_its_limit_fails_the_reads_of_a_flood() {
    let memory = limited();
    memory.limit_process(100, |bytes_max| 101 > bytes_max);
    let flooding = memory.open(Origin::Unix, false);
    assert!((0..30).any(|_| flooding.connection.on_read(16 << 10).is_err()));
}

#[test]
fn process_that_the_node_fills_closes_a_large_client_that_only_waits() {
    let memory = limited();
    let [waiting, polite] = [(); 2].map(|()| memory.open(Origin::Unix, false));
    let _calls: Vec<_> = (0..200).map(|_| waiting.connection.admit("/etcdserverpb.KV/Put")).collect();
    memory.limit_process(100, |bytes_max| 101 > bytes_max);

    memory.on_node_growth(MIB);
    assert!(waiting.connection.is_closed() && !polite.connection.is_closed());
}

#[test]
fn turn_passes_any_number_of_callers_that_have_left() {
    let memory = limited();
    let socket = memory.open(Origin::Unix, false);
    let put = Request::Put(PutRequest { value: vec![0; 500_000].into(), ..PutRequest::default() });
    let first = socket.connection.take_turn(&put).now_or_never().expect("nobody is before it");
    for _ in 0..100_000 {
        assert!(socket.connection.take_turn(&put).now_or_never().is_none());
    }

    let mut last = Box::pin(socket.connection.take_turn(&put));
    assert!(last.as_mut().now_or_never().is_none());
    drop(first);
    assert!(matches!(last.now_or_never(), Some(Ok(_))));
}
