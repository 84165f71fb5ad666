//! Tests with random requests that h2 receives all headers unchanged, except for authorities that it would refuse.

use std::convert::Infallible;

use http::uri::Authority;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

use super::super::huffman;
use super::{AuthorityReader, CONTINUATION, END_HEADERS, HEADERS, PADDED, PREFACE, PRIORITY};

const END_STREAM: u8 = 1;
const CONNECTIONS: u64 = 12;
const REQUESTS: u32 = 40;

/// A pseudo-random number generator. Source: Marsaglia, "Xorshift RNGs" (2003).
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) as usize % end
    }

    fn coin(&mut self) -> bool {
        self.below(2) == 0
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

type Header = (String, String);

/// An HPACK encoder that chooses among all encodings that the standard allows.
#[derive(Default)]
struct Encoder {
    /// The dynamic table, newest entry first.
    entries: Vec<Header>,
}

impl Encoder {
    fn encode(&mut self, header: &Header, random: &mut Random, block: &mut Vec<u8>) {
        let (name, value) = header;
        if let Some(entry) = self.entries.iter().position(|entry| entry == header).filter(|_| random.coin()) {
            return number(block, 0x80, 7, 62 + entry);
        }
        let (kind, bits) = random.one_of(&[(0x40, 6), (0x00, 4), (0x10, 4)]);
        let fixed = [(":authority", 1), (":method", 2), (":path", 4), (":scheme", 6), ("user-agent", 58)];
        let fixed = fixed.iter().find(|(other, _)| other == name).map(|(_, index)| *index);
        let dynamic = self.entries.iter().position(|(other, _)| other == name).map(|entry| 62 + entry);
        match random.one_of(&[fixed, dynamic, None]) {
            Some(index) => number(block, kind, bits, index),
            None => {
                number(block, kind, bits, 0);
                string(block, name, random);
            }
        }
        string(block, value, random);
        if kind == 0x40 {
            self.entries.insert(0, header.clone());
            let bytes = |entries: &[Header]| -> usize {
                entries.iter().map(|(name, value)| name.len() + value.len() + 32).sum()
            };
            while bytes(&self.entries) > 4096 {
                self.entries.pop();
            }
        }
    }
}

fn number(block: &mut Vec<u8>, kind: u8, bits: u32, number: usize) {
    let mask = (1 << bits) - 1;
    if number < mask {
        return block.push(kind | number as u8);
    }
    block.push(kind | mask as u8);
    let mut rest = number - mask;
    while rest >= 0x80 {
        block.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    block.push(rest as u8);
}

/// Encodes a string. Like clients, uses the Huffman code only if that does not make the text longer.
fn string(block: &mut Vec<u8>, text: &str, random: &mut Random) {
    let coded =
        Some(huffman::encode(text.as_bytes())).filter(|coded| coded.len() <= text.len() && random.coin());
    let kind = if coded.is_some() { 0x80 } else { 0 };
    let text = coded.unwrap_or_else(|| text.into());
    number(block, kind, 7, text.len());
    block.extend_from_slice(&text);
}

fn request(random: &mut Random) -> Vec<Header> {
    let names = ["a:1", "[::1]:2", "/run/a", "#i=[http://a]", "a:1,b:2", "%2Fa", "größe:1", "a"];
    let mut headers: Vec<Header> = vec![
        (":method".into(), random.one_of(&["GET", "POST"]).into()),
        (":scheme".into(), random.one_of(&["http", "https", "unix"]).into()),
        (":path".into(), random.one_of(&["/", "/etcdserverpb.KV/Range", "*"]).into()),
        (":authority".into(), random.one_of(&names).into()),
    ];
    headers.rotate_left(random.below(4));
    for _ in 0..random.below(6) {
        let name = random.one_of(&["user-agent", "token", "x", "grpc-timeout"]);
        let value = random.one_of(&["/a:b", "#", "10S", "größe"]).repeat(random.one_of(&[1, 2, 40, 1100]));
        headers.push((name.into(), value));
    }
    headers
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("the length fits").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Splits a header block into one or more frames.
fn frames(stream: u32, mut block: &[u8], random: &mut Random) -> Vec<u8> {
    let mut frames = Vec::new();
    let mut kind = HEADERS;
    loop {
        let bytes = if random.coin() { block.len() } else { random.below(block.len() + 1) }.min(16_000);
        let part = block.split_off(..bytes).expect("the slice is long enough");
        let mut flags = if block.is_empty() { END_HEADERS } else { 0 };
        let mut payload = part.to_vec();
        if kind == HEADERS {
            flags |= END_STREAM;
            if random.coin() {
                flags |= PRIORITY;
                payload.splice(..0, [0; 5]);
            }
            if random.coin() {
                flags |= PADDED;
                let padding = random.below(20);
                payload.insert(0, padding as u8);
                payload.extend(vec![0; padding]);
            }
        }
        frames.extend(frame(kind, flags, stream, &payload));
        if block.is_empty() {
            return frames;
        }
        kind = CONTINUATION;
    }
}

/// The headers that a service receives, sorted.
fn received_headers(request: &http::Request<Incoming>) -> Vec<Header> {
    let uri = request.uri();
    let mut headers: Vec<Header> = vec![
        (":method".into(), request.method().to_string()),
        (":scheme".into(), uri.scheme_str().unwrap_or_default().into()),
        (":path".into(), uri.path().into()),
        (":authority".into(), uri.authority().map(ToString::to_string).unwrap_or_default()),
    ];
    headers.extend(request.headers().iter().map(|(name, value)| {
        (
            name.to_string(),
            String::from_utf8(value.as_bytes().to_vec()).expect("the header was sent as UTF-8"),
        )
    }));
    headers.sort();
    headers
}

#[tokio::test]
async fn h2_reads_the_headers_that_were_sent() {
    for seed in 1..=CONNECTIONS {
        let mut random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let (server_end, client_end) = tokio::io::duplex(16 << 20);
        let (requests, responses) = tokio::io::split(server_end);
        let stream = tokio::io::join(AuthorityReader::new(requests, 1 << 20), responses);
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let serving = tokio::spawn(async move {
            let service = service_fn(|request| {
                sender.send(received_headers(&request)).expect("the test is waiting");
                async { Ok::<_, Infallible>(http::Response::new(String::new())) }
            });
            let mut builder = Builder::new(TokioExecutor::new());
            builder.http2().max_header_list_size(1 << 20);
            // The connection ends with the test, which has received all requests by then.
            builder.serve_connection(TokioIo::new(stream), service).await.ok();
        });

        let mut encoder = Encoder::default();
        let (_responses, mut client_end) = tokio::io::split(client_end);
        let mut sent = [PREFACE, &frame(4, 0, 0, &[])].concat();
        let mut expected = Vec::new();
        for number in 0..REQUESTS {
            let headers = request(&mut random);
            let mut block = Vec::new();
            headers.iter().for_each(|header| encoder.encode(header, &mut random, &mut block));
            sent.extend(frames(2 * number + 1, &block, &mut random));
            expected.push(headers);
        }
        let mut rest = &sent[..];
        while !rest.is_empty() {
            let part =
                rest.split_off(..(1 + random.below(3000)).min(rest.len())).expect("the slice is long enough");
            client_end.write_all(part).await.expect("the server reads");
            tokio::task::yield_now().await;
        }
        for mut headers in expected {
            headers.sort();
            let received =
                receiver.recv().await.unwrap_or_else(|| panic!("seed {seed}: h2 refuses {headers:?}"));
            for (received, sent) in received.iter().zip(&headers) {
                let is_replaced = sent.0 == ":authority" && Authority::try_from(&sent.1[..]).is_err();
                if is_replaced {
                    assert_eq!(received.1.len(), sent.1.len(), "seed {seed}")
                } else {
                    assert_eq!(received, sent, "seed {seed}")
                }
            }
            assert_eq!(received.len(), headers.len(), "seed {seed}");
        }
        serving.abort();
    }
}
