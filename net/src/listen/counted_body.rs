//! Bodies of responses that count against the memory of their connection.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;

use crate::connection_memory::{Charge, Connection, unsent_bytes};

/// After parts of this size, a body waits until they have been sent.
const AHEAD_BYTES_MAX: u64 = 32 << 10;

/// An extension of a response whose memory the node counts.
#[derive(Clone, Copy)]
pub(super) struct CountedByNode;

/// Keeps the memory of a call until its body has ended.
pub(super) fn with_charge(body: Body, charge: Charge) -> Body {
    Body::new(CountedBody { body, count: Count::Call { _charge: charge } })
}

/// Lets a body run only a little ahead of its connection. Otherwise the transport would take 400 KB from each stream
/// whose client does not read, and a short response would wait behind all of that.
/// Each part counts for the connection until it is sent, unless the node counts the whole response.
pub(super) fn with_unsent_limit(body: Body, connection: Connection, is_counted_by_node: bool) -> Body {
    let count = Count::Parts { connection, is_counted_by_node, ahead_bytes: 0, last_sent: None };
    Body::new(CountedBody { body, count })
}

/// Bytes that keep `held` alive. The connection may have them long after it has dropped the body, if its client does
/// not read.
pub(super) fn holding(bytes: Bytes, held: impl Send + 'static) -> Bytes {
    struct Holding<T>(Bytes, T);
    impl<T> AsRef<[u8]> for Holding<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Holding(bytes, held))
}

/// Unlike `map_frame`, this keeps the length of the body, which HTTP/1 announces.
struct CountedBody {
    body: Body,
    count: Count,
}

enum Count {
    Call {
        _charge: Charge,
    },
    /// The last part holds the sender of `last_sent`.
    Parts {
        connection: Connection,
        is_counted_by_node: bool,
        ahead_bytes: u64,
        last_sent: Option<oneshot::Receiver<()>>,
    },
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let CountedBody { body, count } = self.get_mut();
        let Count::Parts { connection, is_counted_by_node, ahead_bytes, last_sent } = count else {
            return Pin::new(body).poll_frame(cx);
        };
        if let Some(sent) = last_sent {
            ready!(Pin::new(sent).poll(cx)).ok();
            *last_sent = None;
            *ahead_bytes = 0;
        }

        let frame = ready!(Pin::new(body).poll_frame(cx)?);
        let Some(len) = frame.as_ref().and_then(Frame::data_ref).map(Bytes::len) else {
            return Poll::Ready(frame.map(Ok));
        };
        connection.on_encoded(len);
        let charge = (!*is_counted_by_node).then(|| connection.hold_unsent(len)).transpose()?;

        *ahead_bytes += unsent_bytes(len);
        let (sender, receiver) = (*ahead_bytes >= AHEAD_BYTES_MAX).then(oneshot::channel).unzip();
        *last_sent = receiver;
        Poll::Ready(frame.map(|frame| Ok(frame.map_data(|bytes| holding(bytes, (charge, sender))))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
