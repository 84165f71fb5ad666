//! Single requests of plain HTTP, each on a connection of its own.

use std::io;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends a request, which must have a `Host` header, and returns the whole response. Then the connection is closed.
/// Errors: there is no complete response, or its body is longer than `bytes_max`.
pub async fn send<S>(stream: S, request: Request<Bytes>, bytes_max: usize) -> io::Result<Response<Bytes>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    let exchange = async {
        let response = sender.send_request(request.map(Full::new)).await.map_err(io::Error::other)?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, bytes_max).collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    let drive = async {
        // The exchange reports a connection that fails, and may still read from one that has ended.
        connection.await.ok();
        std::future::pending().await
    };
    tokio::select! {
        biased;
        response = exchange => response,
        never = drive => never,
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    /// The result of a request to a server that sends these bytes, and then closes the connection.
    async fn receive(response: &'static str) -> io::Result<Response<Bytes>> {
        let (client, mut server) = duplex(1024);
        tokio::spawn(async move {
            assert!(server.read(&mut [0; 1024]).await.expect("the request arrives") > 0);
            server.write_all(response.as_bytes()).await.expect("the client waits");
        });
        send(client, Request::new(Bytes::new()), 5).await
    }

    #[tokio::test]
    async fn body_ends_with_its_chunks_or_with_the_connection() {
        let chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
        for response in [chunked, "HTTP/1.0 200 OK\r\n\r\nhello"] {
            assert_eq!(receive(response).await.expect("it is complete").body(), "hello");
        }
    }

    #[tokio::test]
    async fn incomplete_and_long_responses_are_errors() {
        let incomplete = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhel";
        for response in ["", incomplete, "HTTP/1.0 200 OK\r\n\r\nhello!"] {
            assert!(receive(response).await.is_err(), "{response}");
        }
    }
}
