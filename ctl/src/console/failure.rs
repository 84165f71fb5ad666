//! Why a question has no answer, and what the user can do about it.

use holdfast_client::CallError;
use holdfast_core::status::Status as Refusal;
use serde_json::{Value, json};
use tonic::Code;

use crate::exit::Exit;

/// An error in the words of the command line, with advice.
#[derive(Debug)]
pub struct Failure {
    error: String,
    advice: &'static str,
    /// Nothing is broken, but the cluster cannot do this.
    is_limit: bool,
}

impl Failure {
    pub fn new(error: impl Into<String>) -> Failure {
        Failure { error: error.into(), advice: "", is_limit: false }
    }

    pub fn limit(error: impl Into<String>, advice: &'static str) -> Failure {
        Failure { error: error.into(), advice, is_limit: true }
    }

    /// The failure of a write, which may have been applied unless the cluster has refused it.
    pub fn of_write(error: CallError) -> Failure {
        let is_refused = match &error {
            CallError::Status { code: Code::Unavailable, .. } | CallError::Connection { .. } => {
                error.is_unsent()
            }
            CallError::Status { code, .. } => {
                !matches!(code, Code::DeadlineExceeded | Code::Cancelled | Code::Internal | Code::Unknown)
            }
            CallError::TimedOut | CallError::Canceled | CallError::Own(_) => false,
        };
        if is_refused {
            return error.into();
        }
        Failure { advice: "It is unknown whether the cluster has applied this change.", ..error.into() }
    }

    pub fn json(self) -> Value {
        json!({ "failure": { "error": self.error, "advice": self.advice, "is_limit": self.is_limit } })
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Failure {
        Failure { error: error.to_string(), advice: advice(&error), is_limit: false }
    }
}

impl From<Exit> for Failure {
    fn from(exit: Exit) -> Failure {
        let error = exit.text.unwrap_or_default();
        Failure { advice: call_error(&error).as_ref().map_or("", advice), error, is_limit: false }
    }
}

fn advice(error: &CallError) -> &'static str {
    match error {
        CallError::TimedOut => "The cluster has not responded in time.",
        CallError::Connection { .. } => "The cluster cannot be reached.",
        _ if error.is(Refusal::PermissionDenied) => "The user of this console lacks the right to do this.",
        _ if error.is(Refusal::UserEmpty) => "The cluster requires a user. Start the console with --user.",
        _ if error.is(Refusal::InvalidAuthToken) => {
            "The token is not valid any more. With --user, the console renews its token by itself."
        }
        _ if error.is(Refusal::Compacted) => {
            "The cluster has discarded this part of its history. Choose a later moment."
        }
        _ if error.is(Refusal::FutureRev) => "The cluster has not reached this revision yet.",
        _ => "",
    }
}

/// The error of a call whose whole text this is. The code that the console shares with commands returns only texts. A
/// part of a text proves nothing, because texts quote keys, names, and the errors of single members.
fn call_error(text: &str) -> Option<CallError> {
    if text == CallError::TimedOut.to_string() {
        return Some(CallError::TimedOut);
    }
    let with_code = text.strip_prefix("rpc error: code = ").and_then(|rest| rest.split_once(" desc = "));
    let description = with_code.map_or(text, |(_, description)| description);
    if let Some(why) = description.strip_prefix("connection error: ").filter(|_| with_code.is_some()) {
        return Some(CallError::Connection { endpoint: String::new(), why: why.to_owned(), unsent: false });
    }
    let refusal = Refusal::ALL.iter().find(|refusal| refusal.text() == description)?;
    Some(CallError::Status { code: Code::from_i32(refusal.code() as i32), text: description.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(refusal: Refusal) -> CallError {
        CallError::Status { code: Code::from_i32(refusal.code() as i32), text: refusal.text().to_owned() }
    }

    fn broken(unsent: bool) -> CallError {
        CallError::Connection { endpoint: "m1:2379".to_owned(), why: "reset".to_owned(), unsent }
    }

    #[test]
    fn the_text_of_an_error_has_its_advice_and_a_text_that_quotes_it_has_none() {
        let refusals = Refusal::ALL.iter().copied().map(refused);
        for error in refusals.chain([CallError::TimedOut, broken(true)]) {
            assert_eq!(Failure::from(Exit::from(error.clone())).advice, advice(&error), "{error}");
            for quoting in [format!("\"{error}\" is no time"), format!("m1 does not respond: {error}")] {
                assert_eq!(Failure::from(Exit::error(&quoting)).advice, "", "{quoting}");
            }
        }
        let of_watch = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        assert!(Failure::from(Exit::error(of_watch)).advice.contains("lacks the right"));
    }

    #[test]
    fn a_write_without_a_response_may_have_been_applied() {
        let is_unknown = |error| Failure::of_write(error).advice.starts_with("It is unknown");
        assert!([CallError::TimedOut, broken(false), refused(Refusal::Timeout)].into_iter().all(is_unknown));
        assert!(![broken(true), refused(Refusal::PermissionDenied)].into_iter().any(is_unknown));
    }
}
