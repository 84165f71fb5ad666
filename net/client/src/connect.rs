//! The connections below tonic's channels: TCP or a Unix socket, with or without TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_api::dial::dial;
use holdfast_api::go::system::error_text;
use holdfast_api::tls::rustls::pki_types::CertificateDer;
use holdfast_api::tls::with_explained_errors;
use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint as Transport};
use tower_service::Service;

use super::endpoint::{Address, Endpoint, Security};
use super::error::innermost;
use super::tls;

/// How long a server may take to accept a connection, and the same again for the TLS handshake.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// A connection of any kind.
pub trait AnyStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> AnyStream for T {}

/// Offset of the type in a frame, and the type of the settings frame, with which every HTTP/2 server begins.
const FRAME_TYPE_AT: usize = 3;
const SETTINGS: u8 = 4;

/// Whether the server on the newest connection speaks HTTP/2. `None`: it has sent nothing yet.
type HandshakeResult = Option<Result<(), Http2Error>>;

/// Why there is no connection over HTTP/2.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Http2Error {
    /// The cause is a text, because several calls may wait for one connection.
    #[error("{cause}")]
    Transport { cause: String },
    #[error("connection closed")]
    Closed,
    #[error("who listens there does not speak HTTP/2")]
    OtherProtocol,
    #[error("the server sends nothing")]
    Silent,
}

impl Http2Error {
    pub(crate) fn transport(error: &tonic::transport::Error) -> Http2Error {
        Http2Error::Transport { cause: innermost(error) }
    }
}

/// Connects to one endpoint, whatever address tonic passes.
#[derive(Clone)]
pub struct Connector {
    endpoint: Arc<Endpoint>,
    tls: Option<Arc<tls::ClientTls>>,
    handshake: Arc<watch::Sender<HandshakeResult>>,
    /// Whether a channel may connect again after it has reached a server.
    pub(crate) reconnects: bool,
}

impl Connector {
    /// Uses TLS if the endpoint requires it, or if it leaves the choice to the flags and they enable it.
    pub fn new(endpoint: Endpoint, configured: Option<Arc<tls::ClientTls>>) -> Connector {
        let tls = match endpoint.security {
            Security::Plain => None,
            Security::AsConfigured => configured,
            Security::Tls => Some(configured.unwrap_or_else(|| Arc::new(tls::ClientTls::of_system()))),
        };
        Connector { endpoint: Arc::new(endpoint), tls, handshake: Arc::default(), reconnects: true }
    }

    /// The URI that requests to this endpoint begin with.
    pub fn origin(&self) -> Uri {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let uri =
            Uri::builder().scheme(scheme).authority(self.endpoint.authority.as_str()).path_and_query("/");
        // The name of a socket file may not be a valid host name.
        uri.build().unwrap_or_else(|_| Uri::from_static("http://localhost"))
    }

    /// Connects to the endpoint. Errors contain the address.
    pub async fn connect(&self) -> io::Result<Box<dyn AnyStream>> {
        self.connect_and_identify().await.map(|(stream, _)| stream)
    }

    /// Like `connect`. Also returns the server's certificate, if the connection uses TLS.
    pub async fn connect_and_identify(
        &self,
    ) -> io::Result<(Box<dyn AnyStream>, Option<CertificateDer<'static>>)> {
        let (stream, address): (Box<dyn AnyStream>, _) = match &self.endpoint.address {
            Address::Tcp(address) => (Box::new(dial(address, CONNECT_WITHIN).await?), address.clone()),
            Address::Unix(path) => {
                let address = path.display().to_string();
                let failed = |error: io::Error| {
                    let text = format!("dial unix {address}: connect: {}", error_text(&error));
                    io::Error::new(error.kind(), text)
                };
                (Box::new(UnixStream::connect(path).await.map_err(failed)?), address)
            }
        };
        let Some(tls) = &self.tls else { return Ok((stream, None)) };
        let name = tls.server_name(&self.endpoint.server_name)?;
        let connector = TlsConnector::from(Arc::clone(&tls.rustls));
        let failed = |kind, why: &str| io::Error::new(kind, format!("tls {address}: {why}"));
        match timeout(CONNECT_WITHIN, with_explained_errors(connector.connect(name, stream))).await {
            Ok(Ok(stream)) => {
                let certificates = stream.get_ref().1.peer_certificates();
                let own = certificates.and_then(<[_]>::first).map(|own| own.clone().into_owned());
                Ok((Box::new(stream), own))
            }
            Ok(Err(error)) => Err(failed(error.kind(), &error.to_string())),
            Err(_) => Err(failed(io::ErrorKind::TimedOut, "i/o timeout")),
        }
    }

    /// Opens a channel for calls that are not repeated.
    ///
    /// Errors: why the endpoint cannot be reached, or that it does not speak HTTP/2.
    pub async fn channel(&self) -> Result<Channel, Http2Error> {
        let transport = Transport::from_static("http://localhost").origin(self.origin());
        let channel = transport.connect_with_connector(self.clone()).await;
        let channel = channel.map_err(|error| Http2Error::transport(&error))?;
        self.wait_for_http2().await?;
        Ok(channel)
    }

    /// Waits until the server has sent its first frame on the newest connection. Otherwise the connection may only lead
    /// to a load balancer without a server, or to a server that is about to refuse the client's certificate.
    ///
    /// Errors: the connection was closed, or the other side does not speak HTTP/2.
    pub async fn wait_for_http2(&self) -> Result<(), Http2Error> {
        let mut handshake = self.handshake.subscribe();
        let result = handshake.wait_for(Option::is_some).await.expect("the sender is ours");
        result.clone().expect("waited for")
    }
}

/// A connection that reports how the other side begins.
pub struct CheckedStream {
    stream: Box<dyn AnyStream>,
    /// Number of bytes that were read before the report.
    seen: usize,
    handshake: Option<Arc<watch::Sender<HandshakeResult>>>,
}

impl CheckedStream {
    fn report(&mut self, result: Result<(), Http2Error>) {
        if let Some(handshake) = self.handshake.take() {
            handshake.send_replace(Some(result));
        }
    }

    fn check(&mut self, read: &io::Result<()>, bytes: &[u8]) {
        match (read, bytes.get(FRAME_TYPE_AT.saturating_sub(self.seen))) {
            (Err(error), _) => self.report(Err(Http2Error::Transport { cause: error_text(error) })),
            (Ok(()), None) if bytes.is_empty() => self.report(Err(Http2Error::Closed)),
            (Ok(()), None) => self.seen += bytes.len(),
            (Ok(()), Some(&SETTINGS)) => self.report(Ok(())),
            (Ok(()), Some(_)) => self.report(Err(Http2Error::OtherProtocol)),
        }
    }
}

impl Drop for CheckedStream {
    fn drop(&mut self) {
        self.report(Err(Http2Error::Closed));
    }
}

impl AsyncRead for CheckedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if let (Poll::Ready(read), true) = (&polled, self.handshake.is_some()) {
            self.check(read, &buf.filled()[before..]);
        }
        polled
    }
}

impl AsyncWrite for CheckedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<CheckedStream>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            if !connector.reconnects && *connector.handshake.borrow() == Some(Ok(())) {
                return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection has ended"));
            }
            let stream = connector.connect().await?;
            connector.handshake.send_replace(None);
            Ok(TokioIo::new(CheckedStream { stream, seen: 0, handshake: Some(connector.handshake) }))
        })
    }
}
