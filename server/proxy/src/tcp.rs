//! Forwards TCP connections to a server that can be reached.
//!
//! Source: etcd 3.7.4 server/proxy/tcpproxy/userspace.go.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use holdfast_net::listen::keep_alive;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tracing::{info, warn};

use super::remotes::Remotes;

/// Default of `--retry-delay`, if it is 0: interval between attempts to reach an inactive server.
const RETRY_INTERVAL_DEFAULT: Duration = Duration::from_secs(300);

/// Timeout for a connection to a server (etcd uses that of the operating system).
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a connection could not be accepted, for instance because too many are open.
const ACCEPT_RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A TCP gateway. Clones share the servers.
#[derive(Clone, Debug)]
pub struct TcpGateway {
    remotes: Arc<Mutex<Remotes>>,
    retry_interval: Duration,
}

impl TcpGateway {
    /// `retry_interval`: pause before an inactive server is tried again; 0 means five minutes.
    pub fn new(remotes: Remotes, retry_interval: Duration) -> TcpGateway {
        let retry_interval = if retry_interval.is_zero() { RETRY_INTERVAL_DEFAULT } else { retry_interval };
        TcpGateway { remotes: Arc::new(Mutex::new(remotes)), retry_interval }
    }

    /// Runs forever.
    pub async fn run(self, listener: TcpListener) {
        tokio::spawn(self.clone().retry_inactive());
        loop {
            match listener.accept().await {
                Ok((client, _)) => {
                    tokio::spawn(self.clone().serve(client));
                }
                Err(error) => {
                    warn!(%error, "failed to accept a connection");
                    sleep(ACCEPT_RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn serve(self, mut client: TcpStream) {
        let Some(mut server) = self.connect().await else { return };
        // gRPC sends small frames, which must not be delayed to be combined with others.
        for socket in [&client, &server] {
            socket.set_nodelay(true).ok();
            keep_alive(socket).ok();
        }
        // If one side closes or fails, both sockets are closed.
        copy_bidirectional(&mut client, &mut server).await.ok();
    }

    /// Connects to a server. Servers that cannot be reached become inactive until a later attempt succeeds.
    async fn connect(&self) -> Option<TcpStream> {
        loop {
            let (index, address) = {
                let mut remotes = self.remotes();
                let index = remotes.pick(&mut rand::rng())?;
                (index, remotes.get(index).to_string())
            };
            match dial(&address).await {
                Ok(server) => return Some(server),
                Err(error) => {
                    self.remotes().set_active(index, false);
                    warn!(address, interval = ?self.retry_interval, %error, "deactivated endpoint");
                }
            }
        }
    }

    async fn retry_inactive(self) {
        loop {
            sleep(self.retry_interval).await;
            let inactive = self.remotes().inactive();
            for index in inactive {
                let address = self.remotes().get(index).to_string();
                match dial(&address).await {
                    Ok(_) => {
                        self.remotes().set_active(index, true);
                        info!(address, "activated");
                    }
                    Err(error) => warn!(
                        address,
                        interval = ?self.retry_interval,
                        %error,
                        "failed to activate endpoint (stay inactive for another interval)"
                    ),
                }
            }
        }
    }

    fn remotes(&self) -> MutexGuard<'_, Remotes> {
        self.remotes.lock().expect("no thread panics while it holds the lock")
    }
}

/// Connects to `HOST:PORT`.
pub(super) async fn dial(address: &str) -> std::io::Result<TcpStream> {
    holdfast_api::dial::dial(address, CONNECT_TIMEOUT).await
}
