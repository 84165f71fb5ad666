//! The request for the revision at a time, which the journal of a member answers.

use chrono::Utc;
use holdfast_api::proto::holdfast::v1::RevisionAtRequest;
use holdfast_client::CallError;
use tonic::Code;

use crate::exit::Exit;
use crate::time::parse_time;

/// Errors: the text is no time.
pub fn revision_request(text: &str) -> Result<RevisionAtRequest, Exit> {
    let now = Utc::now();
    let unix_ms = parse_time(text, now).map_err(Exit::arguments)?;
    Ok(RevisionAtRequest { unix_ms, client_unix_ms: now.timestamp_millis() })
}

/// `None`: the error is not about the journal.
pub fn explanation(error: &CallError) -> Option<&str> {
    match error {
        CallError::Status { code: Code::Unimplemented, .. } => Some(
            "this server does not remember when its revisions were: only holdfast does, and not with \
             --local-journal=false",
        ),
        CallError::Status { text, .. } => text.strip_prefix("holdfast: "),
        _ => None,
    }
}
