//! Forwards a TCP connection over a link that can hold back or delay its data. Labs and tests place it between members.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

/// Limit for the bytes that are read from a connection at once.
const CHUNK_BYTES: usize = 16 << 10;
/// Limit for the number of chunks in flight. Above it, the sender has to wait.
const CHUNKS_MAX: usize = 256;

/// What a link does with the data of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    Open,
    /// The data, and the end of the connection, arrive when the link is open again, as with an unplugged cable.
    Held,
    Delayed(Duration),
}

/// Forwards data until both sides have closed the connection, or one fails. `forth` returns the flow from `dialed` to
/// `reached` for the current state of the link, and `back` that of the other direction.
pub async fn relay<State>(
    dialed: TcpStream,
    reached: TcpStream,
    state: watch::Receiver<State>,
    forth: impl Fn(&State) -> Flow,
    back: impl Fn(&State) -> Flow,
) -> io::Result<()> {
    dialed.set_nodelay(true)?;
    reached.set_nodelay(true)?;
    let (dialed_reads, dialed_writes) = dialed.into_split();
    let (reached_reads, reached_writes) = reached.into_split();
    let requests = pass(dialed_reads, reached_writes, state.clone(), forth);
    let responses = pass(reached_reads, dialed_writes, state, back);
    tokio::try_join!(requests, responses).map(drop)
}

/// Forwards the data of one direction in order.
async fn pass<State>(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut state: watch::Receiver<State>,
    flow: impl Fn(&State) -> Flow,
) -> io::Result<()> {
    // An empty chunk stands for the end of the connection.
    let (sender, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let receive = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            // A reset passes a link no sooner than any other end.
            let length = from.read(&mut buffer).await.unwrap_or(0);
            if sender.send((Instant::now(), buffer[..length].to_vec())).await.is_err() || length == 0 {
                return Ok(());
            }
        }
    };
    let send = async move {
        while let Some((received_at, chunk)) = chunks.recv().await {
            let passing = state.wait_for(|state| flow(state) != Flow::Held).await.map(|state| flow(&state));
            if let Flow::Delayed(delay) = passing.map_err(io::Error::other)? {
                sleep_until(received_at + delay).await;
            }
            to.write_all(&chunk).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(receive, send).map(drop)
}
