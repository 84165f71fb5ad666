//! Requests about clients, which the core loop serves itself.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_api::proto::holdfast::v1::{ClientTurns, DisconnectRequest, DisconnectResponse, UsageResponse};
use holdfast_core::Node;
use holdfast_core::internal::clients::BlockError;
use tokio::sync::oneshot;

use super::{CoreHandle, Inbound};
use crate::connection_memory::Traffic;

#[derive(Debug)]
pub enum UsageRequest {
    Read {
        earlier: TrafficSample,
        reply: oneshot::Sender<UsageResponse>,
    },
    Turns {
        earlier: TrafficSample,
        reply: oneshot::Sender<Vec<ClientTurns>>,
    },
    Disconnect {
        request: DisconnectRequest,
        /// The number of the caller's connection.
        caller: Option<u64>,
        reply: oneshot::Sender<Result<DisconnectResponse, BlockError>>,
    },
}

/// The traffic of each connection, by its number, as it was some time ago.
#[derive(Debug)]
pub struct TrafficSample {
    pub by_connection: BTreeMap<u64, Traffic>,
    pub age: Duration,
}

impl CoreHandle {
    /// `None`: the core loop has ended.
    #[cfg_attr(madsim, expect(dead_code, reason = "the simulated transport has no connections"))]
    pub(crate) async fn ask_about_usage<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> UsageRequest,
    ) -> Option<T> {
        let (reply, response) = oneshot::channel();
        self.send(Inbound::Usage(Box::new(request(reply)))).ok()?;
        response.await.ok()
    }

    /// Finds the users of some connections with new credentials.
    pub fn identify_clients(&self, node: &Node) {
        self.connection_memory()
            .identify(|credentials| node.user_of(&self.verify_token(credentials)).to_owned());
    }
}
