//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

use bytes::Bytes;
use holdfast_core::request::{Credentials, Request};
use tokio::sync::oneshot;
use tonic::Status;

use crate::core_handle::CoreHandle;
use crate::gateway::{Gateway, Method};
use crate::journal::{Journal, JournalRequest};

pub mod answers {
    pub use holdfast_api::core_response::{IntoCoreResponse as Answer, watch_response};
}

pub mod gate {
    pub use crate::core_handle::{
        CoreHandle as Gate, Inbound, Inbox, Reply, ReplyBatch as Answers, ServerInfo as Identity, WatchHandle,
    };
}

#[doc(hidden)]
impl CoreHandle {
    pub fn call_unheard(&self, credentials: Credentials, request: Request) {
        self.call_detached(credentials, request);
    }

    pub fn with_desk(&self) -> CoreHandle {
        self.with_batcher()
    }
}

#[doc(hidden)]
impl<S> Gateway<S> {
    pub fn before<T>(&self, services: T) -> Gateway<T> {
        self.with_services(services)
    }
}

#[doc(hidden)]
impl Journal {
    pub async fn ask<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> JournalRequest) -> Option<T> {
        self.request(query).await
    }
}

#[doc(hidden)]
impl Method {
    pub fn frame_of(&self, json: &[u8]) -> Result<Bytes, Status> {
        self.request_frame(json)
    }

    pub fn json_of(&self, reply: Bytes) -> Result<Vec<u8>, Status> {
        self.response_json(reply)
    }
}
