//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

use tonic::Status;

use crate::connect::Connector;
use crate::pool::Picked;
use crate::queue::QueueEntry;
use crate::{CallError, Client, LoginMethod};

#[doc(hidden)]
impl Client {
    pub async fn take_place(&self, prefix: &[u8], lease: i64, value: &[u8]) -> Result<QueueEntry, CallError> {
        self.join_queue(prefix, lease, value).await
    }
}

#[doc(hidden)]
impl Connector {
    pub async fn greeted(&self) -> Result<(), String> {
        self.wait_for_http2().await
    }
}

#[doc(hidden)]
impl LoginMethod {
    #[expect(non_upper_case_globals, reason = "it stands for a variant")]
    pub const Nobody: LoginMethod = LoginMethod::Anonymous;
}

#[doc(hidden)]
impl Picked {
    pub fn answered<T>(&self, response: Result<T, Status>) -> Result<T, CallError> {
        self.with_endpoint(response)
    }
}
