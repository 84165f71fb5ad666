//! Bodies of responses that count against the memory of their connection.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame, SizeHint};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;

use crate::connection_memory::{Charge, Connection};

/// Keeps the memory of a call until its body has ended.
pub(super) fn with_charge(body: Body, charge: Charge) -> Body {
    Body::new(CountedBody { body, count: Count::Call { _charge: charge } })
}

/// Counts each part of a body until the connection has sent it. While memory is short, the next part waits for that.
/// Otherwise the transport would take 400 KB from each stream whose client does not read.
pub(super) fn with_unsent_count(body: Body, connection: Connection) -> Body {
    Body::new(CountedBody { body, count: Count::Parts { connection, last_sent: None } })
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
        last_sent: Option<oneshot::Receiver<()>>,
    },
}

impl HttpBody for CountedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let CountedBody { body, count } = self.get_mut();
        let Count::Parts { connection, last_sent } = count else { return Pin::new(body).poll_frame(cx) };
        if let Some(sent) = last_sent {
            ready!(Pin::new(sent).poll(cx)).ok();
            *last_sent = None;
        }
        let hold = |bytes: Bytes| {
            let charge = connection.hold_unsent(bytes.len());
            let (sender, receiver) = connection.are_buffers_short().then(oneshot::channel).unzip();
            *last_sent = receiver;
            holding(bytes, (charge, sender))
        };
        Pin::new(body).poll_frame(cx).map_ok(|frame| frame.map_data(hold))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
