use holdfast_api::clock::WallClock;
use holdfast_core::base::{ClusterId, MemberId};

use super::*;

fn identity() -> ServerInfo {
    ServerInfo {
        cluster_id: ClusterId(1),
        member_id: MemberId(2),
        request_bytes_max: 1_572_864,
        election_timeout_ms: 1000,
        wall: WallClock::TRUE,
    }
}

#[tokio::test]
async fn call_returns_the_reply() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let call = core_handle.call(Credentials::None, Request::Status);
    let serve = async {
        let Some(Inbound::Call(Call { reply, request: Request::Status, .. })) = inbox.recv().await else {
            panic!("expected the call");
        };
        reply.send(Ok(Response::Defragment)).expect("the caller is waiting");
    };
    let (response, ()) = tokio::join!(call, serve);
    assert_eq!(response, Ok(Response::Defragment));
    assert!(inbox.try_recv().is_err(), "a call with a reply is not abandoned");
}

#[tokio::test]
async fn dropped_call_is_abandoned() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let call = core_handle.call(Credentials::None, Request::Status);
    tokio::select! {
        biased;
        _ = call => panic!("there was no reply"),
        () = std::future::ready(()) => {}
    }
    let Ok(Inbound::Call(Call { waiter, .. })) = inbox.try_recv() else { panic!("expected the call") };
    let Ok(Inbound::Abandon { waiter: abandoned }) = inbox.try_recv() else { panic!("expected abandon") };
    assert_eq!(waiter, abandoned);
}

#[tokio::test]
async fn call_without_core_loop_fails_with_stopped() {
    let (core_handle, inbox) = CoreHandle::new(identity(), None);
    drop(inbox);
    assert_eq!(core_handle.call(Credentials::None, Request::Status).await, Err(Status::Stopped));
    assert_eq!(core_handle.open_stream(Credentials::None).err(), Some(Status::Stopped));
    assert!(core_handle.is_stopped());
}

#[tokio::test]
async fn dropped_reply_fails_with_stopped() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let (response, ()) = tokio::join!(core_handle.call(Credentials::None, Request::Status), async {
        drop(inbox.recv().await);
    });
    assert_eq!(response, Err(Status::Stopped));
}

#[tokio::test]
async fn dropped_watch_handle_closes_its_stream() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let handle = core_handle.open_stream(Credentials::None).expect("the core loop is running");
    drop(handle);
    let Ok(Inbound::OpenStream { stream, .. }) = inbox.try_recv() else { panic!("expected open") };
    let Ok(Inbound::Stream { stream: closed, op: StreamOp::Close }) = inbox.try_recv() else {
        panic!("expected close")
    };
    assert_eq!(stream, closed);
}

/// Returns everything that the core loop has received, including the contents of batches.
fn received(inbox: &mut Inbox) -> Vec<Inbound> {
    let mut all = Vec::new();
    while let Ok(inbound) = inbox.try_recv() {
        match inbound {
            Inbound::Batch(batch) => all.extend(batch),
            inbound => all.push(inbound),
        }
    }
    all
}

#[tokio::test]
async fn batcher_combines_calls_and_their_replies() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let core_handle = core_handle.with_batcher();
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let core_handle = core_handle.clone();
            tokio::spawn(async move { core_handle.call(Credentials::None, Request::Status).await })
        })
        .collect();
    let Some(Inbound::Batch(batch)) = inbox.recv().await else { panic!("expected a batch") };
    assert_eq!(batch.len(), 3);
    let mut responses = ReplyBatch::default();
    for inbound in batch {
        let Inbound::Call(Call { reply, .. }) = inbound else { panic!("expected calls") };
        responses.push(reply, Ok(Response::Defragment));
    }
    tokio::task::yield_now().await;
    assert!(calls.iter().all(|call| !call.is_finished()), "the replies have not been sent yet");
    responses.flush();
    for call in calls {
        assert_eq!(call.await.expect("the caller does not panic"), Ok(Response::Defragment));
    }
    assert!(received(&mut inbox).is_empty(), "calls with a reply are not abandoned");
}

#[tokio::test]
async fn batcher_keeps_the_order_of_a_caller() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let core_handle = core_handle.with_batcher();
    drop(core_handle.open_stream(Credentials::None).expect("the core loop is running"));
    tokio::select! {
        biased;
        _ = core_handle.call(Credentials::None, Request::Status) => panic!("there was no reply"),
        () = tokio::task::yield_now() => {}
    }
    tokio::task::yield_now().await;
    let all = received(&mut inbox);
    let [
        Inbound::OpenStream { .. },
        Inbound::Stream { op: StreamOp::Close, .. },
        Inbound::Call(Call { waiter, .. }),
        Inbound::Abandon { waiter: abandoned },
    ] = &all[..]
    else {
        panic!("{all:?}")
    };
    assert_eq!(waiter, abandoned);
}

#[tokio::test]
async fn batcher_without_core_loop_fails_with_stopped() {
    let (core_handle, mut inbox) = CoreHandle::new(identity(), None);
    let core_handle = core_handle.with_batcher();
    let (response, ()) = tokio::join!(core_handle.call(Credentials::None, Request::Status), async {
        drop(inbox.recv().await);
        inbox.close();
    });
    assert_eq!(response, Err(Status::Stopped));
    assert_eq!(core_handle.call(Credentials::None, Request::Status).await, Err(Status::Stopped));
}
