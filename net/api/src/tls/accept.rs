//! Accepts TLS connections: the handshake, the checks after it, and a log line for each connection that is refused.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{debug, warn};

use super::alert::with_go_text;
use super::certificate::{Certificate, CertificateNames};
use super::error::TlsSetupError;
use super::refusal::run_handshake;
use super::reload::Reloaded;
use super::remote_address::check_address;
use super::rustls::{Error, ServerConfig};
use super::settings::{TlsSettings, quoted};
use super::stream::{Remote, Socket};
use super::{config, rustls};

/// Source: etcd 3.7.4 client/pkg/transport/listener_tls.go (tlsHandshakeTimeout).
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// First byte of a TLS handshake. No HTTP request begins with it.
const HANDSHAKE: u8 = 0x16;

/// The response to a client that sends plain HTTP to a TLS port. The text is Go's.
/// Source: Go net/http/server.go (conn.serve).
const PLAIN_HTTP_REFUSED: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// How long the client may take to close the connection after an error.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The kind of clients that a port accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortRole {
    Clients,
    /// Like `Clients`, but a client certificate must also contain the address of the client.
    Metrics,
    /// Other members. A certificate must also contain the address of the member.
    Peers,
}

/// Accepts the connections of one port.
#[derive(Debug)]
pub struct Acceptor {
    settings: TlsSettings,
    role: PortRole,
    config: Reloaded<Arc<ServerConfig>>,
}

/// Why a connection was refused.
#[derive(Default)]
struct HandshakeError {
    server_name: String,
    /// The client's certificate, if it is the reason.
    certificate: Option<Arc<Certificate>>,
    why: String,
    /// Whether the client closed the connection without a handshake, as port checks do. This is logged at debug level.
    is_closed: bool,
    /// The socket, if the client has not read the reason yet.
    socket: Option<Socket>,
}

impl Acceptor {
    /// Errors: the settings contradict each other, or a file cannot be read or used.
    pub fn new(settings: TlsSettings, role: PortRole) -> Result<Acceptor, TlsSetupError> {
        settings.check()?;
        let files = [&settings.cert_file, &settings.key_file, &settings.trusted_ca_file, &settings.crl_file];
        let config = Reloaded::new(&files.map(String::as_str));
        let acceptor = Acceptor { settings, role, config };
        acceptor.config()?;
        Ok(acceptor)
    }

    fn config(&self) -> Result<Arc<ServerConfig>, TlsSetupError> {
        self.config.current(|| config::server(&self.settings))
    }

    /// The common name of the client certificate, if this port authenticates users by certificates.
    /// Source: etcd 3.7.4 server/auth/store.go (AuthInfoFromTLS), etcdserver/v3_server.go (AuthInfoFromCtx): only
    /// with `--client-cert-auth`.
    pub fn user(&self, stream: &TlsStream<Socket>) -> Option<String> {
        if !self.settings.client_cert_auth {
            return None;
        }
        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        presented.and_then(CertificateNames::of).map(|names| names.common_name)
    }

    /// Returns whether a new connection begins with TLS. Errors: it was closed, or no byte arrived before the timeout.
    pub async fn is_tls(socket: &Socket) -> io::Result<bool> {
        match timeout(HANDSHAKE_TIMEOUT, socket.first()).await {
            Ok(Ok(None)) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(first) => first.map(|first| first == Some(HANDSHAKE)),
            Err(_) => Err(io::ErrorKind::TimedOut.into()),
        }
    }

    /// Performs the handshake. `None`: the connection was refused, and the reason has been logged.
    pub async fn accept(&self, socket: Socket, remote: Remote) -> Option<TlsStream<Socket>> {
        let accepted = match timeout(HANDSHAKE_TIMEOUT, self.handshake(socket, remote)).await {
            Ok(accepted) => accepted,
            Err(_) => Err(HandshakeError::new("", "tls: the handshake took too long".to_owned())),
        };
        match accepted {
            Ok(stream) => Some(stream),
            Err(refused) => {
                self.log(remote, &refused);
                if let Some(socket) = refused.socket {
                    close_after_error(socket).await;
                }
                None
            }
        }
    }

    async fn handshake(&self, socket: Socket, remote: Remote) -> Result<TlsStream<Socket>, HandshakeError> {
        let is_tls = Acceptor::is_tls(&socket).await.map_err(|error| HandshakeError::by("", error))?;
        if !is_tls {
            let mut socket = socket;
            // The client may have disconnected already.
            socket.write_all(PLAIN_HTTP_REFUSED).await.ok();
            let why = "tls: first record does not look like a TLS handshake".to_owned();
            return Err(HandshakeError { socket: Some(socket), ..HandshakeError::new("", why) });
        }
        let mut hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), socket);
        let hello = match (&mut hello).await {
            Ok(hello) => hello,
            Err(error) => {
                return Err(HandshakeError { socket: hello.take_io(), ..HandshakeError::by("", error) });
            }
        };
        let server_name = hello.client_hello().server_name().unwrap_or_default().to_owned();
        let config = self.config().map_err(|why| HandshakeError::new(&server_name, why.to_string()))?;
        let (result, refused) = run_handshake(hello.into_stream(config).into_fallible()).await;
        let stream = result.map_err(|(error, socket)| {
            let by_certificate = refused.map(|refused| HandshakeError {
                why: refused.to_string(),
                certificate: refused.certificate,
                server_name: server_name.clone(),
                ..HandshakeError::default()
            });
            let refused = by_certificate.unwrap_or_else(|| HandshakeError::by(&server_name, error));
            HandshakeError { socket: Some(socket), ..refused }
        })?;
        match self.check_address(&stream, remote).await {
            Ok(()) => Ok(stream),
            Err(refused) => {
                Err(HandshakeError { server_name, socket: Some(stream.into_inner().0), ..refused })
            }
        }
    }

    /// Checks that the certificate contains the address of the client. etcd also does this after the handshake.
    /// Errors: the certificate, if it can be read, and why it is refused.
    async fn check_address(&self, stream: &TlsStream<Socket>, remote: Remote) -> Result<(), HandshakeError> {
        let presented = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let Some(certificate) = presented else { return Ok(()) };
        let Some(ip) = remote.ip() else { return Ok(()) };
        if self.role == PortRole::Clients || self.settings.skip_client_san_verification {
            return Ok(());
        }
        let certificate =
            Certificate::read(certificate).map_err(|why| HandshakeError::new("", format!("tls: {why}")))?;
        let names = certificate.names();
        let why = match tokio::task::spawn_blocking(move || check_address(&names, ip)).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        Err(HandshakeError { certificate: Some(Arc::new(certificate)), ..HandshakeError::new("", why) })
    }

    /// Logs the same fields as etcd, and also the certificate that was refused and when it is valid.
    /// Source: etcd 3.7.4 server/embed/config_logging.go (logTLSHandshakeFailureFunc).
    fn log(&self, remote: Remote, refused: &HandshakeError) {
        let HandshakeError { server_name, certificate, why, is_closed, .. } = refused;
        let remote = remote.to_string();
        let message = match self.role {
            PortRole::Peers => "rejected connection on peer endpoint",
            PortRole::Clients | PortRole::Metrics => "rejected connection on client endpoint",
        };
        match certificate {
            _ if *is_closed => {
                debug!("remote-addr" = remote, "server-name" = server_name, error = why, "{message}");
            }
            None => warn!("remote-addr" = remote, "server-name" = server_name, error = why, "{message}"),
            Some(certificate) => {
                let CertificateNames { dns_names, ip_addresses, .. } = certificate.names();
                let ips: Vec<String> = ip_addresses.iter().map(ToString::to_string).collect();
                warn!(
                    "remote-addr" = remote,
                    "server-name" = server_name,
                    "ip-addresses" = quoted(&ips),
                    "dns-names" = quoted(&dns_names),
                    subject = %certificate.subject(),
                    issuer = %certificate.issuer(),
                    "serial-number" = certificate.serial_number(),
                    "not-before" = %certificate.not_before(),
                    "not-after" = %certificate.not_after(),
                    error = why,
                    "{message}"
                );
            }
        }
    }
}

impl HandshakeError {
    fn new(server_name: &str, why: String) -> HandshakeError {
        HandshakeError { server_name: server_name.to_owned(), why, ..HandshakeError::default() }
    }

    fn by(server_name: &str, error: io::Error) -> HandshakeError {
        let is_closed = matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset);
        let rustls = error.get_ref().and_then(|error| error.downcast_ref::<Error>());
        let why = match rustls {
            _ if is_closed => "EOF".to_owned(),
            Some(Error::NoCertificatesPresented) => "tls: client didn't provide a certificate".to_owned(),
            Some(Error::AlertReceived(_)) => with_go_text(error).to_string(),
            _ => format!("tls: {error}"),
        };
        HandshakeError { is_closed, ..HandshakeError::new(server_name, why) }
    }
}

/// Closes a connection after the client had time to read the error. If a socket is closed while it has unread bytes, it
/// sends a reset, which can discard data that was sent before.
async fn close_after_error(mut socket: Socket) {
    let read = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    // An error is ignored, since the connection is refused anyway.
    timeout(CLOSE_TIMEOUT, read).await.ok();
}
