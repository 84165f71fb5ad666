//! Keeps leases alive.
//!
//! Source: etcd 3.7.4 client/v3/lease.go, client/v3/concurrency/session.go.

use std::time::Duration;

use futures_util::future::select_ok;
use futures_util::stream;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_api::proto::etcdserverpb::lease_client::LeaseClient;
use holdfast_core::Status as Refusal;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::{CallError, Client};

/// Pause before a broken stream is opened again.
const PAUSE: Duration = Duration::from_millis(500);
/// How long the first response may take, while the TTL of the lease is not known.
const FIRST_WAIT: Duration = Duration::from_secs(5);

/// An open stream of renewals.
struct Renewals {
    requests: mpsc::UnboundedSender<pb::LeaseKeepAliveRequest>,
    responses: Streaming<pb::LeaseKeepAliveResponse>,
}

impl Client {
    /// Renews a lease once.
    ///
    /// Errors: the lease does not exist, or no endpoint can be reached.
    pub async fn keep_alive_once(&self, id: i64) -> Result<pb::LeaseKeepAliveResponse, CallError> {
        let mut attempt = 0;
        loop {
            match self.renew(id, None).await {
                Ok((response, _)) if response.ttl <= 0 => {
                    return Err(CallError::Own(Refusal::LeaseNotFound.text().to_owned()));
                }
                Ok((response, _)) => return Ok(response),
                Err(error) if error.is_final() => return Err(error),
                Err(error) => self.pause(&mut attempt, error).await?,
            }
        }
    }

    /// Sends one request on the `open` stream, or on a new one if that fails.
    async fn renew(
        &self,
        id: i64,
        open: Option<Renewals>,
    ) -> Result<(pb::LeaseKeepAliveResponse, Renewals), CallError> {
        if let Some(mut open) = open
            && open.requests.send(pb::LeaseKeepAliveRequest { id }).is_ok()
            && let Ok(Some(response)) = open.responses.message().await
        {
            return Ok((response, open));
        }
        let (requests, mut queue) = mpsc::unbounded_channel();
        requests.send(pb::LeaseKeepAliveRequest { id }).expect("the receiver exists");
        let queued = stream::poll_fn(move |cx| queue.poll_recv(cx));
        let channel = self.channel().await?;
        let open = async {
            let mut responses =
                LeaseClient::new(channel).lease_keep_alive(self.request(queued)).await?.into_inner();
            responses.message().await.map(|response| response.zip(Some(Renewals { requests, responses })))
        };
        let response = self.bounded(open).await??;
        response.ok_or_else(|| CallError::from(tonic::Status::unavailable("transport is closing")))
    }

    /// Like `renew`, but also asks the next two endpoints after `delay`. A starting member does not respond.
    async fn renew_anywhere(
        &self,
        id: i64,
        open: Option<Renewals>,
        delay: Duration,
    ) -> Result<(pb::LeaseKeepAliveResponse, Renewals), CallError> {
        let elsewhere = async {
            sleep(delay).await;
            // Other calls may have moved the turn back to the silent endpoint.
            select_ok([Box::pin(self.renew(id, None)), Box::pin(self.renew(id, None))]).await
        };
        tokio::select! {
            biased;
            renewed = self.renew(id, open) => renewed,
            Ok((renewed, _)) = elsewhere, if self.pool.endpoint_count() > 1 => Ok(renewed),
        }
    }

    /// Renews a lease three times in each TTL. The channel ends when the lease does not exist any more, or when no
    /// endpoint could be reached for a whole TTL.
    pub fn keep_alive(&self, id: i64) -> (mpsc::Receiver<pb::LeaseKeepAliveResponse>, JoinHandle<()>) {
        let (sender, responses) = mpsc::channel(16);
        let client = self.unbounded();
        let task = tokio::spawn(async move {
            let mut ends_at = Instant::now() + FIRST_WAIT;
            // One stream is always open, as with etcd's client. A lab takes that as a sign of life.
            let mut open = None;
            loop {
                let left = ends_at.saturating_duration_since(Instant::now());
                match timeout(left, client.renew_anywhere(id, open.take(), left / 3)).await {
                    Ok(Ok((response, stream))) if response.ttl > 0 => {
                        let ttl = Duration::from_secs(response.ttl.unsigned_abs());
                        ends_at = Instant::now() + ttl;
                        if sender.send(response).await.is_err() {
                            return;
                        }
                        // If the stream breaks or has news, the next renewal comes early.
                        let news = timeout(ttl / 3, open.insert(stream).responses.message()).await;
                        if let Ok(Ok(None) | Err(_)) = news {
                            open = None;
                            sleep(PAUSE.min(ttl / 3)).await;
                        }
                    }
                    Ok(Err(error)) if !error.is_final() && Instant::now() < ends_at => sleep(PAUSE).await,
                    Ok(_) | Err(_) => return,
                }
            }
        });
        (responses, task)
    }
}

/// A lease that is kept alive in the background.
pub struct Session {
    pub lease: i64,
    task: JoinHandle<()>,
    responses: mpsc::Receiver<pb::LeaseKeepAliveResponse>,
}

impl Session {
    pub async fn new(client: &Client, ttl_s: i64) -> Result<Session, CallError> {
        let lease = client.lease_grant(pb::LeaseGrantRequest { ttl: ttl_s, id: 0 }).await?.id;
        let (responses, task) = client.keep_alive(lease);
        Ok(Session { lease, task, responses })
    }

    /// Returns when the lease does not exist any more.
    pub async fn ended(&mut self) {
        while self.responses.recv().await.is_some() {}
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.task.abort();
    }
}
