//! A connection that shows the bytes of HTTP/1, which a library would hide.

use std::path::Path;

use holdfast_ctl::client::connect::AnyStream;
use holdfast_net::tls::{Socket, TlsDialer, TlsSettings};
use holdfast_tests::wait::WITHIN;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A request with this first line. Each of the `headers` ends with a line break.
pub fn request(line: &str, headers: &str, body: &str) -> String {
    format!("{line}\r\nHost: localhost\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len())
}

pub fn post(path: &str, headers: &str, body: &str) -> String {
    request(&format!("POST {path} HTTP/1.1"), headers, body)
}

pub struct Connection(BufReader<Box<dyn AnyStream>>);

impl Connection {
    /// Connects to a port, with TLS if there is an authority to trust.
    pub async fn open(port: u16, ca: Option<&Path>) -> Connection {
        let socket = TcpStream::connect(("127.0.0.1", port)).await.expect("it listens");
        let Some(ca) = ca else { return Connection(BufReader::new(Box::new(socket))) };
        let settings = TlsSettings { trusted_ca_file: ca.display().to_string(), ..TlsSettings::default() };
        let connector = TlsDialer::new(settings).expect("the file is valid");
        let stream = connector.connect("127.0.0.1", &[b"http/1.1"], Socket::Tcp(socket)).await;
        Connection(BufReader::new(Box::new(stream.expect("the certificate is valid"))))
    }

    /// Sends a request, and describes its whole response.
    pub async fn exchange(&mut self, request: &str) -> String {
        let (head, body) = request.split_at(request.find("\r\n\r\n").expect("it has a head") + 4);
        let mut response = String::new();
        if head.contains("100-continue") && !body.is_empty() {
            self.send(head).await;
            response += &self.head().await;
            self.send(body).await;
        } else {
            self.send(request).await;
        }
        let head = self.head().await;
        let mut length = None;
        for line in head.split_inclusive('\n') {
            match line.split_once(": ") {
                Some(("Date", date)) => response += &format!("Date: {} bytes\n", date.len()),
                Some(("Content-Length", bytes)) => {
                    length = bytes.trim().parse().ok();
                    response += "Content-Length: N\n";
                }
                Some(("X-Holdfast-Peer-Protocol", _)) => {}
                Some((name @ "X-Etcd-Cluster-Id", _)) => response += &format!("{name}: ID\n"),
                _ => response += line,
            }
        }
        if head.starts_with("HTTP/1.1 101") {
            // Only hyper sends a date here.
            return response.replace("Date: 31 bytes\n", "");
        }
        if !request.starts_with("HEAD") {
            response += &self.body(length, head.contains("Transfer-Encoding: chunked")).await;
        }
        self.send(&self::request("GET /nonesuch HTTP/1.1", "", "")).await;
        response + if self.line().await.starts_with("HTTP/1.1 404") { "stays open" } else { "is closed" }
    }

    async fn body(&mut self, length: Option<usize>, is_chunked: bool) -> String {
        if is_chunked {
            let mut count = 0;
            while !self.chunk().await.is_empty() {
                count += 1;
            }
            return format!("{count} chunks, and the trailers {:?}\n", self.head().await);
        }
        let mut body = Vec::new();
        match length {
            Some(length) => body = self.bytes(length).await,
            None => drop(timeout(WITHIN, self.0.read_to_end(&mut body)).await.expect("the server closes")),
        }
        format!("{} newlines\n", body.iter().filter(|byte| **byte == b'\n').count())
    }

    /// If the server has closed the connection, the next read shows it.
    pub async fn send(&mut self, text: &str) {
        self.0.write_all(text.as_bytes()).await.ok();
        self.0.flush().await.ok();
    }

    /// Sends a short text frame of a websocket, with a mask of zeros.
    pub async fn send_frame(&mut self, text: &str) {
        assert!(text.len() < 126);
        let frame = [&[0x81, 0x80 | text.len() as u8, 0, 0, 0, 0], text.as_bytes()].concat();
        self.0.write_all(&frame).await.expect("the connection is open");
    }

    /// Reads up to the next empty line.
    pub async fn head(&mut self) -> String {
        let mut head = String::new();
        loop {
            let line = self.line().await;
            head += &line;
            if line.trim().is_empty() {
                return head;
            }
        }
    }

    /// The next chunk that is more than a newline; empty at the end of the body.
    pub async fn chunk(&mut self) -> Vec<u8> {
        loop {
            let length = usize::from_str_radix(self.line().await.trim(), 16).expect("a chunk begins");
            if length == 0 {
                return Vec::new();
            }
            let chunk = self.bytes(length).await;
            assert_eq!(self.line().await, "\r\n");
            if chunk != b"\n" {
                return chunk;
            }
        }
    }

    /// The payload of the next websocket frame, which must be a whole text message.
    pub async fn frame(&mut self) -> Vec<u8> {
        let header = self.bytes(2).await;
        assert_eq!(header[0], 0x81);
        let length = match header[1] {
            126 => self.bytes(2).await,
            127 => self.bytes(8).await,
            length => vec![length],
        };
        self.bytes(length.into_iter().fold(0, |length, byte| length * 256 + usize::from(byte))).await
    }

    #[cfg(target_os = "linux")]
    pub async fn until_readable(&mut self) {
        timeout(WITHIN, self.0.fill_buf()).await.expect("the server sends").expect("the connection is open");
    }

    /// The next line; empty if the connection has ended.
    async fn line(&mut self) -> String {
        let mut line = String::new();
        timeout(WITHIN, self.0.read_line(&mut line)).await.expect("the server sends or closes").ok();
        line
    }

    async fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        let read = timeout(WITHIN, self.0.read_exact(&mut bytes)).await;
        read.expect("the server sends").expect("the connection is open");
        bytes
    }
}
