//! The peer port, and the transport to other members: sockets in production, an address of the simulated machine under
//! madsim.

use holdfast_net::peer::PeerService;

#[cfg(not(madsim))]
mod real {
    use holdfast_net::core_handle::CoreHandle;
    use holdfast_net::listen::{Bound, Listener, PortSecurity, serve_peers, serve_waiting_host};
    use holdfast_net::peer::{PeerTransport, WaitingHost};

    use super::PeerService;
    use crate::http::peer_port::PeerEndpoints;
    use crate::http::ports::plain_peer_http;

    /// Bound sockets in non-blocking mode, and the transport to other members.
    #[derive(Debug, Default)]
    pub struct PeerListener {
        pub listeners: Vec<(Bound, PortSecurity)>,
        pub transport: PeerTransport,
    }

    impl PeerListener {
        pub fn transport(&self) -> PeerTransport {
            self.transport.clone()
        }

        /// Reports to other hosts why this one runs no member, until the future is dropped.
        pub async fn serve_waiting_host(&self, host: WaitingHost) -> std::convert::Infallible {
            serve_waiting_host(self.clone().into_listeners(), host).await
        }

        /// Serves other members until the core loop ends.
        pub async fn open(self, service: PeerService, endpoints: PeerEndpoints, core_handle: CoreHandle) {
            let (close, closed) = tokio::sync::watch::channel(false);
            let serving = serve_peers(self.into_listeners(), service, plain_peer_http(endpoints), closed);
            let closing = async {
                core_handle.stopped().await;
                close.send_replace(true);
            };
            tokio::join!(serving, closing);
        }

        fn into_listeners(self) -> Vec<(Listener, PortSecurity)> {
            let open = |(bound, security): (Bound, _)| {
                (bound.open().expect("the socket is in non-blocking mode"), security)
            };
            self.listeners.into_iter().map(open).collect()
        }
    }

    /// Clones share their sockets.
    impl Clone for PeerListener {
        fn clone(&self) -> PeerListener {
            let share = |(bound, security): &(Bound, PortSecurity)| {
                (bound.try_clone().expect("the limit of open files was checked"), security.clone())
            };
            PeerListener {
                listeners: self.listeners.iter().map(share).collect(),
                transport: self.transport(),
            }
        }
    }
}

#[cfg(madsim)]
mod simulated {
    use std::net::SocketAddr;

    use holdfast_net::core_handle::CoreHandle;
    use holdfast_net::listen::{listen_peers_madsim, serve_waiting_host};
    use holdfast_net::peer::{PeerTransport, WaitingHost};

    use super::PeerService;
    use crate::http::peer_port::PeerEndpoints;

    /// The address of the peer port, and the transport to other members.
    #[derive(Clone, Debug)]
    pub struct PeerListener {
        pub address: SocketAddr,
        pub transport: PeerTransport,
    }

    impl PeerListener {
        pub fn transport(&self) -> PeerTransport {
            self.transport.clone()
        }

        /// Reports to other hosts why this one runs no member, until the future is dropped.
        pub async fn serve_waiting_host(&self, host: WaitingHost) -> std::convert::Infallible {
            serve_waiting_host(self.address, host).await
        }

        /// Serves other members until the simulated machine or the core loop ends.
        pub async fn open(self, service: PeerService, _endpoints: PeerEndpoints, core_handle: CoreHandle) {
            tokio::select! {
                biased;
                () = core_handle.stopped() => {}
                served = listen_peers_madsim(self.address, service) => {
                    tracing::error!(error = ?served.err(), "the peer port has stopped serving");
                }
            }
        }
    }
}

#[cfg(not(madsim))]
pub use real::PeerListener;
#[cfg(madsim)]
pub use simulated::PeerListener;
