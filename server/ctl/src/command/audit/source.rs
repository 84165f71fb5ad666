//! Reads the trail from one member, and moves to the next endpoint when that fails.
//!
//! A client with all endpoints would alternate between them, and wait again and again for a member that is cut off.

use std::time::Duration;

use holdfast_api::proto::holdfast::v1::{TrailRequest, TrailResponse};
use holdfast_client::{CallError, Client, Config, ConnectError, LoginMethod};
use holdfast_core::Status as Refusal;
use holdfast_incident::words::printable;
use tokio::time::{Instant, sleep, timeout};
use tonic::Code;

use super::file::TrailFile;
use crate::exit::{Exit, bad_connection};
use crate::output::print_error_line;
use crate::read::Timeouts;
use crate::read::stamps;

/// The pause after each endpoint has failed once.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub struct TrailSource {
    config: Config,
    timeouts: Timeouts,
    /// The reading fails when all endpoints have failed in a row, instead of waiting for one.
    is_impatient: bool,
    /// The endpoint that is in use, as an index into those of `config`.
    endpoint_index: usize,
    /// `None`: the next request connects and logs in first.
    client: Option<Client>,
}

/// Why the trail cannot be read.
pub enum SourceError {
    Connect(ConnectError),
    Call(CallError),
}

impl TrailSource {
    pub fn new(config: Config, timeouts: Timeouts, is_impatient: bool) -> TrailSource {
        TrailSource { config, timeouts, is_impatient, endpoint_index: 0, client: None }
    }

    /// The changes after a position. Errors: the cluster has refused the request, so another attempt is useless.
    pub async fn next(&mut self, position: &str) -> Result<TrailResponse, SourceError> {
        let request = TrailRequest { after: position.to_owned() };
        let endpoint_count = self.config.endpoints.len();
        let mut failure_count = 0;
        let mut unsupported_count = 0;
        loop {
            let error = match self.attempt(&request).await {
                Ok(response) => return Ok(response),
                Err(SourceError::Call(error) | SourceError::Connect(ConnectError::Login(error)))
                    if !self.is_refusal(&error) =>
                {
                    error
                }
                Err(error) => return Err(error),
            };

            // During an upgrade, another member may already have a trail.
            failure_count += 1;
            unsupported_count = if stamps::is_unsupported(&error) { unsupported_count + 1 } else { 0 };
            if unsupported_count == endpoint_count || (self.is_impatient && failure_count == endpoint_count) {
                return Err(SourceError::Call(error));
            }
            self.leave_endpoint(&error);
            if failure_count.is_multiple_of(endpoint_count) {
                sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// The client renews an expired token by itself.
    async fn attempt(&mut self, request: &TrailRequest) -> Result<TrailResponse, SourceError> {
        let client = match &self.client {
            Some(client) => client.clone(),
            None => self.connect().await.map_err(SourceError::Connect)?,
        };
        self.client = Some(client.clone());

        client.until(Instant::now() + self.timeouts.call).trail(request).await.map_err(SourceError::Call)
    }

    async fn connect(&self) -> Result<Client, ConnectError> {
        let config = self.config.at(&self.config.endpoints[self.endpoint_index]);
        let connected = timeout(self.timeouts.dial, Client::connect(config)).await;
        connected.unwrap_or(Err(ConnectError::Login(CallError::TimedOut)))
    }

    fn leave_endpoint(&mut self, error: &CallError) {
        let endpoints = &self.config.endpoints;
        let failed = &endpoints[self.endpoint_index];
        self.endpoint_index = (self.endpoint_index + 1) % endpoints.len();
        self.client = None;

        let next = &endpoints[self.endpoint_index];
        print_error_line(&printable(&format!("Warning: {failed} has failed: {error}; trying {next}")));
    }

    /// Returns whether any member would respond with this error again.
    fn is_refusal(&self, error: &CallError) -> bool {
        let CallError::Status { code, .. } = error else { return false };
        match code {
            Code::FailedPrecondition => !error.is(Refusal::NotSupportedForLearner),
            Code::InvalidArgument | Code::PermissionDenied => true,
            // Only a password can get a new token.
            Code::Unauthenticated => !matches!(self.config.identity, LoginMethod::Password { .. }),
            _ => false,
        }
    }
}

impl SourceError {
    /// The error with which the command ends. `file`: where the position comes from, unless from `--after`.
    pub fn explained(self, file: Option<&TrailFile>) -> Exit {
        let error = match self {
            SourceError::Connect(error) => return bad_connection(error),
            SourceError::Call(error) => error,
        };

        match &error {
            CallError::Status { code: Code::FailedPrecondition, text }
                if !error.is(Refusal::NotSupportedForLearner) =>
            {
                let advice = match file {
                    Some(file) => format!("begin a new file, or rename both {}", file.names()),
                    None => "begin a new trail without --after".to_owned(),
                };
                let why = printable(text.strip_prefix("holdfast: ").unwrap_or(text));
                Exit::error(format!("the trail cannot continue: {why}; if the endpoints are right, {advice}"))
            }
            _ if error.is(Refusal::PermissionDenied) => {
                Exit::error(format!("{error}; audit needs the role root"))
            }
            _ => stamps::explained(error),
        }
    }
}
