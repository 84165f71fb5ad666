//! What the clients of a database saw: the input of the black-box checker, from the simulator or any other recorder.

use holdfast_core::Status;
use holdfast_core::boundary::{StreamOp, WatchResponse};
use holdfast_core::request::{Request, Response};

use crate::checks::history::hashes::Formulas;
use crate::history::{self, History, Moment};

/// When a client saw or did something. An event is before another if its `order` is smaller. Events with equal `order`
/// are concurrent, so a recorder that only has a clock uses its time for both fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time {
    pub order: u64,
    pub at_ns: u64,
}

impl Time {
    pub const NEVER: Time = Time { order: u64::MAX, at_ns: u64::MAX };
}

impl From<Moment> for Time {
    fn from(moment: Moment) -> Time {
        Time { order: moment.seq, at_ns: moment.at_ns }
    }
}

/// One request, sent once.
#[derive(Clone, Debug)]
pub struct Call {
    pub client: u32,
    /// The run of a member that received it. The revisions in responses from one run's own state never go back.
    pub run: usize,
    pub request: Request,
    pub call: Time,
    /// `None`: the result is unknown.
    pub response: Option<ObservedResponse>,
}

/// The response to a call. Its terms are not compared.
#[derive(Clone, Debug)]
pub struct ObservedResponse {
    pub at: Time,
    pub result: Result<Response, Status>,
}

/// One watch stream to one run of a member. The recorder must have joined fragments.
#[derive(Clone, Debug)]
pub struct Stream {
    pub run: usize,
    pub messages: Vec<(Time, StreamMessage)>,
    /// Whether the stream was open and undisturbed at the end for long enough that every event must have arrived.
    pub stays_open: bool,
}

/// A message on a stream.
#[derive(Clone, Debug)]
pub enum StreamMessage {
    Sent(StreamOp),
    Received(WatchResponse),
}

/// Guarantees of the run that the checks depend on.
#[derive(Clone, Copy, Debug)]
pub struct ClientBounds {
    /// Largest rate error of the members' clocks.
    pub drift: f64,
    /// Smallest effective TTL, in seconds.
    pub ttl_min_s: i64,
    pub txn_ops_max: usize,
    /// Whether a member may refuse requests for missing space.
    pub has_quota: bool,
}

/// Everything that the clients of one run did and saw.
#[derive(Clone, Debug)]
pub struct ClientHistory {
    pub bounds: ClientBounds,
    pub calls: Vec<Call>,
    pub streams: Vec<Stream>,
}

impl From<&History> for ClientHistory {
    /// Leaves out the log, the digests, and everything else that clients do not see.
    fn from(history: &History) -> ClientHistory {
        let history::RunBounds { ttl_min_s, txn_ops_max, has_quota, .. } = history.bounds;
        let drift = 1.0 - history.bounds.shortest_share();
        let formulas = Formulas::of(history);
        let is_visible = |op: &&history::Op| match op.request {
            // No client sees which member raised an alarm, so the history cannot show whether an alarm is cleared.
            Request::AlarmSet { .. } => false,
            // Nor does it see the upgrade that changes hashes.
            Request::HashKv { .. } => formulas.of_response(op) == formulas.last(),
            _ => true,
        };
        let calls = history.ops.iter().filter(is_visible).map(|op| Call {
            client: op.client,
            run: op.run,
            request: op.request.clone(),
            call: op.call.into(),
            response: op.response.as_ref().map(|response| ObservedResponse {
                at: response.at.into(),
                result: response.result.clone().map(without_term),
            }),
        });
        let streams = history.streams.iter().map(|stream| Stream {
            run: stream.run,
            messages: stream.messages.iter().map(|(at, message)| ((*at).into(), observed(message))).collect(),
            stays_open: stream.stays_open,
        });
        ClientHistory {
            bounds: ClientBounds { drift, ttl_min_s, txn_ops_max, has_quota },
            calls: calls.collect(),
            streams: streams.collect(),
        }
    }
}

fn observed(message: &history::StreamMessage) -> StreamMessage {
    match message {
        history::StreamMessage::Op(op) => StreamMessage::Sent(op.clone()),
        history::StreamMessage::Delivered(response, _) => StreamMessage::Received(response.clone()),
    }
}

/// The response with term 0, the term of every entry in the checker's own order.
fn without_term(mut response: Response) -> Response {
    if let Some(header) = response.header_mut() {
        header.raft_term = 0;
    }
    response
}

impl Call {
    /// The revision in the response's header. Refusals and some responses have none.
    pub fn revision(&self) -> Option<i64> {
        let response = self.response.as_ref()?.result.as_ref().ok()?;
        response.header().map(|header| header.revision).filter(|revision| *revision > 0)
    }
}
