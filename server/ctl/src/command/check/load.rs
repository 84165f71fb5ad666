//! Puts from many clients at the same time.

use std::sync::{Arc, Mutex};

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;
use tokio::sync::{Mutex as Turn, mpsc};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::report::CallStatistics;

/// The keys and values to put.
#[derive(Clone)]
pub struct Puts {
    pub prefix: String,
    pub key_bytes: usize,
    pub value_bytes: usize,
}

impl Puts {
    /// Returns a request with a new key: the prefix, a random number, zeros.
    pub fn next(&self) -> pb::PutRequest {
        let mut suffix = vec![0; self.key_bytes];
        suffix[..8].copy_from_slice(&rand::random::<u64>().to_be_bytes());
        let key = [self.prefix.as_bytes(), &suffix].concat();
        let value = vec![0; self.value_bytes];
        pb::PutRequest { key: key.into(), value: value.into(), ..pb::PutRequest::default() }
    }
}

/// Clients that make the puts.
pub struct Load {
    requests: mpsc::Sender<pb::PutRequest>,
    report: Arc<Mutex<CallStatistics>>,
    workers: JoinSet<()>,
}

impl Load {
    /// Starts a worker for each client, with one call in progress at a time.
    pub fn start(clients: &[Client]) -> Load {
        let (requests, queue) = mpsc::channel::<pb::PutRequest>(clients.len());
        let queue = Arc::new(Turn::new(queue));
        let report = Arc::new(Mutex::new(CallStatistics::default()));
        let mut workers = JoinSet::new();
        for client in clients {
            let client = client.clone();
            let queue = Arc::clone(&queue);
            let report = Arc::clone(&report);
            workers.spawn_local(async move {
                loop {
                    let Some(request) = queue.lock().await.recv().await else { return };
                    let began = Instant::now();
                    let failure = client.put(request).await.err().map(|error| error.to_string());
                    report.lock().expect("no panic while it is held").add(began.elapsed(), failure);
                }
            });
        }
        Load { requests, report, workers }
    }

    /// Passes a request to a client, and waits until one is free.
    pub async fn put(&self, request: pb::PutRequest) {
        self.requests.send(request).await.expect("workers read until the sender is gone");
    }

    /// Waits for the calls in progress. Returns the results.
    pub async fn finish(self) -> CallStatistics {
        drop(self.requests);
        self.workers.join_all().await;
        std::mem::take(&mut *self.report.lock().expect("no panic while it is held"))
    }
}
