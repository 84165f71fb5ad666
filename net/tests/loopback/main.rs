//! Tests of the services over the loopback interface. A `FakeNode` replaces the node.
#![cfg(not(madsim))]

mod auth;
mod calls;
mod fake_node;
mod peers;
mod ports;
mod raw;
mod streams;

use std::net::SocketAddr;
use std::sync::Arc;

use fake_node::NodeEvents;
use holdfast_net::backup::Snapshots;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::journal::Journal;
use holdfast_net::listen::{HttpRouter, Listener, PlainHttp, PortSecurity, SocketOptions, serve, whole_body};
use holdfast_net::proto::etcdserverpb as pb;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::Channel;

/// The services of a port.
fn new_router(core_handle: &CoreHandle) -> HttpRouter {
    let plain: PlainHttp = Arc::new(|request| {
        let text = format!("plain {} {}", request.method(), request.uri().path());
        Box::pin(async move { http::Response::new(whole_body(text.into())) })
    });
    HttpRouter::new(core_handle, &Snapshots::new(std::env::temp_dir()), &Journal::default(), plain)
}

/// A port that serves a `FakeNode`.
struct Port {
    address: SocketAddr,
    core_handle: CoreHandle,
    events: NodeEvents,
    node: JoinHandle<()>,
    close: oneshot::Sender<()>,
    served: JoinHandle<()>,
}

impl Port {
    async fn open() -> Port {
        Port::open_with(SocketOptions::default()).await
    }

    async fn open_with(options: SocketOptions) -> Port {
        let (core_handle, inbox) = CoreHandle::new(fake_node::identity(), None);
        core_handle.set_leader_known(true);
        let (node, events) = fake_node::spawn(inbox);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("the socket is bound");
        let (close, closed) = oneshot::channel();
        let served = tokio::spawn(serve(
            Listener::Tcp(listener),
            PortSecurity::Plain,
            new_router(&core_handle),
            options,
            async {
                closed.await.ok();
            },
        ));
        Port { address, core_handle, events, node, close, served }
    }

    async fn channel(&self) -> Channel {
        let endpoint =
            Channel::from_shared(format!("http://{}", self.address)).expect("the address is valid");
        endpoint.connect().await.expect("the port is open")
    }

    async fn kv(&self) -> pb::kv_client::KvClient<Channel> {
        pb::kv_client::KvClient::new(self.channel().await)
    }

    async fn watch(&self) -> pb::watch_client::WatchClient<Channel> {
        pb::watch_client::WatchClient::new(self.channel().await)
    }
}

fn put(key: &str, value: impl Into<bytes::Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..pb::PutRequest::default() }
}

fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..pb::RangeRequest::default() }
}

/// Returns a request for all keys from `key` on.
fn get_from(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { range_end: vec![0].into(), ..get(key) }
}
