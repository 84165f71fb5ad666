//! Requests of scenarios: each is sent to one member by a separate client with a timeout.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use holdfast_core::request::Request;
use holdfast_scenarios::RequestOutcome;
use madsim::runtime::NodeHandle;
use tokio::time::{Instant, sleep, timeout};

use super::member::SimMember;
use super::stubs::{self, RequestError, is_checkable};
use crate::clients::client::Shared;
use crate::clients::history::{CallId, ClientRequest};

/// How often a client checks whether a member that was just started accepts requests.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A request and its receiver.
pub struct ScriptedRequest {
    pub client: u64,
    pub request: Request,
    pub timeout: Duration,
    pub member: Arc<SimMember>,
}

impl ScriptedRequest {
    /// Sends the request from the clients' machine. The returned value is set when the result is known.
    pub fn send(self, clients: &NodeHandle, shared: &Shared) -> Arc<Mutex<Option<RequestOutcome>>> {
        let (outcome, shared) = (Arc::new(Mutex::new(None)), shared.clone());
        let result = Arc::clone(&outcome);
        clients.spawn(async move {
            let received = self.wait(&shared).await;
            *result.lock().expect("no thread panics while it holds the lock") = Some(received);
        });
        outcome
    }

    async fn wait(self, shared: &Shared) -> RequestOutcome {
        if !self.member.is_up() {
            return RequestOutcome::NoConnection;
        }
        let until = Instant::now() + self.timeout;
        while !self.member.serves() {
            if Instant::now() >= until || !self.member.is_up() {
                return RequestOutcome::NoConnection;
            }
            sleep(POLL_INTERVAL).await;
        }
        let call = is_checkable(&self.request).then(|| {
            let (client, request) = (self.client, self.request.clone());
            shared.record(|history, now_ns| history.begin(client, now_ns, ClientRequest::Scripted, request))
        });
        let sent = stubs::send(self.member.server().channel(), self.request);
        let result = match timeout(until - Instant::now(), sent).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(RequestError::Status(status))) => Err(status),
            Ok(Err(RequestError::Connection(why))) => return Self::unanswered(shared, call, &why),
            Err(_) => return Self::unanswered(shared, call, "timed out"),
        };
        if let Some(call) = call {
            shared.record(|history, now_ns| history.finished(call, now_ns, result.clone()));
        }
        RequestOutcome::Responded(result)
    }

    fn unanswered(shared: &Shared, call: Option<CallId>, why: &str) -> RequestOutcome {
        if let Some(call) = call {
            shared.record(|history, now_ns| history.failed(call, now_ns, why));
        }
        RequestOutcome::Unknown(why.to_owned())
    }
}
