//! The paths and methods under which programs for earlier commits use items that have moved or have another name.
//!
//! An earlier name in a module that still exists is a hidden `pub use` at the end of that module.

use std::sync::Arc;

use tonic::Status;

use crate::connect::Connector;
use crate::exit::{Code, Exit};
use crate::pool::{Picked, Pool};
use crate::queue::QueueEntry;
use crate::{CallError, Client, Config, LoginMethod, tls};

#[doc(hidden)]
impl Client {
    pub async fn new(config: Config) -> Result<Client, Exit> {
        Client::connect(config).await.map_err(|error| Exit::new(Code::BadConnection, error))
    }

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

#[doc(hidden)]
impl Pool {
    pub fn new(config: Arc<Config>) -> Result<Pool, String> {
        Pool::open(config, true).map_err(|error| error.to_string())
    }

    pub fn set_endpoints(&self, endpoints: &[String]) -> Result<(), String> {
        self.replace_endpoints(endpoints).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl tls::Config {
    pub fn system_roots() -> Result<tls::Config, String> {
        Ok(tls::Config::of_system())
    }
}
