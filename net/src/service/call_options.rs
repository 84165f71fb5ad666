//! The options in a request's metadata: a deadline, and whether the request requires a leader.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use holdfast_core::Status as Refusal;
use http::HeaderMap;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::refusal::refusal;
use crate::core_handle::CoreHandle;
use crate::headers;

/// Streams that require a leader end after this number of election timeouts without one.
const LEADERLESS_ELECTIONS_MAX: u32 = 3;

const TIMEOUT: &str = "grpc-timeout";

/// The options of one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallOptions {
    /// Time from the arrival of the request until the client cancels it.
    pub deadline: Option<Duration>,
    pub needs_leader: bool,
}

impl CallOptions {
    /// Reads the options of a request that learners refuse.
    /// Errors: this member is a learner; the request requires a leader and none is known; `client-api-version` is not
    /// UTF-8; the deadline is malformed.
    /// Source: etcd 3.7.4 server/etcdserver/api/v3rpc/interceptor.go (order of the checks).
    pub async fn check(core_handle: &CoreHandle, metadata: &MetadataMap) -> Result<CallOptions, Status> {
        if core_handle.is_learner() {
            Err(refusal(Refusal::NotSupportedForLearner))
        } else {
            CallOptions::check_on_learner(core_handle, metadata).await
        }
    }

    /// Reads the options of a request that learners serve too. Errors: like `check`, except that learners are allowed.
    pub async fn check_on_learner(
        core_handle: &CoreHandle,
        metadata: &MetadataMap,
    ) -> Result<CallOptions, Status> {
        let options = CallOptions::read(metadata)?;
        if options.needs_leader && !core_handle.is_leader_known() {
            // The client should learn the reason before its deadline. The box keeps the future of each call small.
            let patience = options.deadline.map_or(Duration::MAX, |deadline| deadline / 2);
            if !Box::pin(core_handle.wait_for_next_leader(patience)).await {
                return Err(refusal(Refusal::NoLeader));
            }
        }
        Ok(options)
    }

    fn read(metadata: &MetadataMap) -> Result<CallOptions, Status> {
        let deadline = match headers::find(metadata.as_ref(), TIMEOUT) {
            None => None,
            Some(text) => Some(parse_timeout(text.as_bytes()).ok_or_else(malformed_timeout)?),
        };
        if let Some(version) = headers::find(metadata.as_ref(), "client-api-version")
            && std::str::from_utf8(version.as_bytes()).is_err()
        {
            return Err(refusal(Refusal::InvalidClientApiVersion));
        }
        let needs_leader =
            headers::find(metadata.as_ref(), "hasleader").is_some_and(|flag| flag.as_bytes() == b"true");
        Ok(CallOptions { deadline, needs_leader })
    }

    /// Runs a call that may have to wait for other clients. It is cancelled at its deadline, or when the member stops.
    pub async fn run_call<T>(
        self,
        core_handle: &CoreHandle,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            response = call => response,
            () = self.deadline_reached() => Err(refusal(Refusal::ContextDeadlineExceeded)),
            () = core_handle.wait_for(|state| state.closing) => Err(refusal(Refusal::Stopped)),
        }
    }

    /// Waits for the turn of a call. Errors: it requires a leader, and none is known for an election timeout meanwhile.
    pub async fn await_turn<T>(
        self,
        core_handle: &CoreHandle,
        turn: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        // Most calls have their turn at once, and then need no box.
        let leaderless = async { Box::pin(wait_without_leader(core_handle, 1)).await };
        tokio::select! {
            biased;
            turn = turn => turn,
            () = leaderless, if self.needs_leader => Err(refusal(Refusal::NoLeader)),
        }
    }

    /// Returns a stream that also ends at the deadline, or when it requires a leader and there is none.
    pub fn limit<S>(self, core_handle: &CoreHandle, stream: S) -> LimitedStream<S> {
        let end: Option<End> = (self != CallOptions::default()).then(|| {
            let core_handle = core_handle.clone();
            let end: End = Box::pin(async move { self.end_status(&core_handle).await });
            end
        });
        LimitedStream { stream, end, deadline_reached: false }
    }

    /// Like `limit`, for a stream that would never end. It also ends when the member stops.
    pub fn limit_endless<S>(self, core_handle: &CoreHandle, stream: S) -> LimitedStream<S> {
        let core_handle = core_handle.clone();
        let end: End = Box::pin(async move {
            tokio::select! {
                biased;
                () = core_handle.wait_for(|state| state.closing) => refusal(Refusal::Stopped),
                status = self.end_status(&core_handle) => status,
            }
        });
        LimitedStream { stream, end: Some(end), deadline_reached: false }
    }

    /// Waits for the deadline, or forever if there is none.
    async fn deadline_reached(self) {
        match self.deadline {
            Some(deadline) => sleep(deadline).await,
            None => std::future::pending().await,
        }
    }

    /// Waits until the stream must end, and returns the status for the client.
    async fn end_status(self, core_handle: &CoreHandle) -> Status {
        tokio::select! {
            biased;
            () = self.deadline_reached() => refusal(Refusal::ContextDeadlineExceeded),
            () = wait_without_leader(core_handle, LEADERLESS_ELECTIONS_MAX), if self.needs_leader => {
                refusal(Refusal::NoLeader)
            }
        }
    }
}

/// Waits until the node has known no leader for so many election timeouts in a row.
async fn wait_without_leader(core_handle: &CoreHandle, election_count: u32) {
    let leaderless_max = Duration::from_millis(core_handle.identity().election_timeout_ms) * election_count;
    loop {
        core_handle.wait_for(|state| !state.leader_known).await;
        if timeout(leaderless_max, core_handle.wait_for(|state| state.leader_known)).await.is_err() {
            return;
        }
    }
}

/// The time from the arrival of a request until its deadline; `None` if it has none, or a malformed one, which
/// `CallOptions` refuses.
pub fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    parse_timeout(headers::find(headers, TIMEOUT)?.as_bytes())
}

/// Parses a gRPC timeout: at most eight digits and a unit.
fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let amount = digits.iter().fold(0u64, |sum, digit| sum * 10 + u64::from(digit - b'0'));
    Some(match unit {
        b'H' => Duration::from_secs(amount * 3600),
        b'M' => Duration::from_secs(amount * 60),
        b'S' => Duration::from_secs(amount),
        b'm' => Duration::from_millis(amount),
        b'u' => Duration::from_micros(amount),
        b'n' => Duration::from_nanos(amount),
        _ => return None,
    })
}

fn malformed_timeout() -> Status {
    Status::internal("malformed grpc-timeout")
}

type End = Pin<Box<dyn Future<Output = Status> + Send>>;

/// A stream that also ends as soon as `end` returns a status.
pub struct LimitedStream<S> {
    stream: S,
    end: Option<End>,
    deadline_reached: bool,
}

impl<S, T> Stream for LimitedStream<S>
where
    S: Stream<Item = Result<T, Status>> + Unpin,
{
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.deadline_reached {
            return Poll::Ready(None);
        }
        if let Some(end) = &mut self.end
            && let Poll::Ready(status) = end.as_mut().poll(cx)
        {
            self.deadline_reached = true;
            return Poll::Ready(Some(Err(status)));
        }
        let item = Pin::new(&mut self.stream).poll_next(cx);
        if matches!(item, Poll::Ready(None | Some(Err(_)))) {
            self.deadline_reached = true;
        }
        item
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_are_read_in_every_unit() {
        let cases = [
            ("2H", Duration::from_secs(7200)),
            ("3M", Duration::from_secs(180)),
            ("0S", Duration::ZERO),
            ("12345678m", Duration::from_millis(12_345_678)),
            ("5u", Duration::from_micros(5)),
            ("7n", Duration::from_nanos(7)),
        ];
        for (text, expected) in cases {
            assert_eq!(parse_timeout(text.as_bytes()), Some(expected), "{text}");
        }
        for text in ["", "S", "5", "5x", "-5S", "123456789m", "5 S"] {
            assert_eq!(parse_timeout(text.as_bytes()), None, "{text}");
        }
    }
}
