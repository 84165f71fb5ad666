//! Why another member cannot be asked, and why a connection to it ends.

use std::io;

use holdfast_core::internal::codec::DecodeError;
use holdfast_core::internal::url::UrlError;
use holdfast_core::introduction::Objection;
use thiserror::Error;
use tonic::Status;

use super::dial::reason;

/// Why a request to a peer URL has no response.
#[derive(Debug, Error)]
pub enum PeerRequestError {
    #[error("{0}")]
    InvalidUrl(UrlError),
    #[error("dial tcp: {0}")]
    LookUp(io::Error),
    #[error("{why}")]
    Connect { why: String },
    #[error("{}", reason(.0))]
    Refused(Status),
    #[error("{}", _0.0)]
    Unreadable(DecodeError),
    #[cfg(not(madsim))]
    #[error("{0}")]
    Etcd(crate::from_etcd::RequestError),
    #[error("no response in time")]
    Timeout,
}

/// Why nothing more is taken from a connection.
#[derive(Debug, Error)]
pub(super) enum ReceiveError {
    #[error("{0}")]
    Objection(Objection),
    #[error("an introduction cannot be read: {}", _0.0)]
    UnreadableIntroduction(DecodeError),
    #[error("an introduction is that of another member")]
    OtherSender,
    #[error("a message cannot be read: {}", _0.0)]
    UnreadableMessage(DecodeError),
    #[error("the member has stopped")]
    Stopped,
}

impl From<ReceiveError> for Status {
    fn from(error: ReceiveError) -> Status {
        match error {
            ReceiveError::UnreadableMessage(_) => Status::invalid_argument(error.to_string()),
            _ => Status::unavailable(error.to_string()),
        }
    }
}
