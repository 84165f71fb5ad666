//! Listening sockets: a TCP port or a Unix socket file.

use std::io;
use std::net::{SocketAddr, TcpListener as StdTcp};
use std::os::fd::AsFd;
use std::os::unix::net::UnixListener as StdUnix;
use std::time::Duration;

use holdfast_api::tls::{Remote, Socket};
use rustix::net::sockopt;
use tokio::net::{TcpListener, UnixListener};

/// The kernel accepts no more data of a connection while so many bytes wait to be sent. HTTP/2 can put a small message
/// before the rest of a large one only until it has written that. The bytes in flight are not limited.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 32 << 10;

/// A listener that is bound and non-blocking, but does not belong to a runtime yet.
#[derive(Debug)]
pub enum Bound {
    Tcp(StdTcp),
    Unix(StdUnix),
}

/// A listener that belongs to a runtime.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Bound {
    /// Returns another handle of the same socket.
    pub fn try_clone(&self) -> io::Result<Bound> {
        Ok(match self {
            Bound::Tcp(listener) => Bound::Tcp(listener.try_clone()?),
            Bound::Unix(listener) => Bound::Unix(listener.try_clone()?),
        })
    }

    /// Registers the listener with the current runtime. Errors: the socket is in blocking mode.
    pub fn open(self) -> io::Result<Listener> {
        Ok(match self {
            Bound::Tcp(listener) => Listener::Tcp(TcpListener::from_std(listener)?),
            Bound::Unix(listener) => Listener::Unix(UnixListener::from_std(listener)?),
        })
    }
}

impl Listener {
    pub(super) async fn accept(&self) -> io::Result<(Socket, Remote)> {
        match self {
            Listener::Tcp(listener) => {
                let (socket, remote) = listener.accept().await?;
                // If this fails, the connection has already ended.
                socket.set_nodelay(true).ok();
                keep_alive(&socket).ok();
                #[cfg(target_os = "linux")]
                socket2::SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX).ok();
                // A port for IPv4 and IPv6 reports IPv4 addresses as mapped to IPv6, but certificates contain the plain
                // ones.
                let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
                Ok((Socket::Tcp(socket), Remote::Tcp(remote)))
            }
            Listener::Unix(listener) => {
                let (socket, _) = listener.accept().await?;
                Ok((Socket::Unix(socket), Remote::Unix))
            }
        }
    }
}

/// Enables TCP keep-alive, with which the system detects within three minutes that the other machine has disappeared
/// without closing the connection, for instance after a power loss. Otherwise the connection would use memory and a
/// file descriptor for ever.
/// Source: etcd 3.7.4 client/pkg/transport/keepalive_listener.go, and Go's net package for the values that are not set
/// there.
pub fn keep_alive(socket: &impl AsFd) -> io::Result<()> {
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, Duration::from_secs(30))?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(15))?;
    Ok(sockopt::set_tcp_keepcnt(socket, 9)?)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn accepted_connections_have_keep_alive_and_a_short_queue() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let _client = TcpStream::connect(listener.local_addr().expect("the socket is bound"))
            .await
            .expect("the port is open");
        let accepted = Listener::Tcp(listener).accept().await.expect("a client has connected");
        let (Socket::Tcp(socket), _) = accepted else { panic!("expected a TCP connection") };
        assert_eq!(sockopt::socket_keepalive(&socket), Ok(true));
        assert_eq!(sockopt::tcp_keepidle(&socket), Ok(Duration::from_secs(30)));
        #[cfg(target_os = "linux")]
        assert_eq!(socket2::SockRef::from(&socket).tcp_notsent_lowat().ok(), Some(UNSENT_BYTES_MAX));
    }
}
