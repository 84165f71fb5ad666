//! Why a question has no answer, and what the user can do about it.

use holdfast_client::CallError;
use holdfast_core::Status as Refusal;
use serde_json::{Value, json};
use tonic::Code;

use crate::exit::Exit;
use crate::read::observer::ObserveError;

/// An error in the words of the command line, with advice.
#[derive(Debug)]
pub struct ConsoleFailure {
    error: String,
    advice: &'static str,
    /// Nothing is broken, but the cluster cannot do this.
    is_limit: bool,
}

impl ConsoleFailure {
    pub fn new(error: impl Into<String>) -> ConsoleFailure {
        ConsoleFailure { error: error.into(), advice: "", is_limit: false }
    }

    pub fn limit(error: impl Into<String>, advice: &'static str) -> ConsoleFailure {
        ConsoleFailure { error: error.into(), advice, is_limit: true }
    }

    /// The failure of a write, which may have been applied unless the cluster has refused it.
    pub fn of_write(error: CallError) -> ConsoleFailure {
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
        ConsoleFailure {
            advice: "It is unknown whether the cluster has applied this change.",
            ..error.into()
        }
    }

    /// The failure of a watch that the server has canceled. etcd's protocol has only a text for the reason.
    pub fn of_canceled_watch(reason: String) -> ConsoleFailure {
        let with_code =
            reason.strip_prefix("rpc error: code = ").and_then(|rest| rest.split_once(" desc = "));
        let text = with_code.map_or(&*reason, |(_, description)| description).to_owned();
        ConsoleFailure {
            advice: advice(&CallError::Status { code: Code::Unknown, text }),
            ..ConsoleFailure::new(reason)
        }
    }

    /// The failure of calls that read past changes. They pass on the reason for a canceled watch as `Own`.
    pub fn of_history(error: CallError) -> ConsoleFailure {
        match error {
            CallError::Own(reason) => ConsoleFailure::of_canceled_watch(reason),
            error => error.into(),
        }
    }

    pub fn json(self) -> Value {
        json!({ "failure": { "error": self.error, "advice": self.advice, "is_limit": self.is_limit } })
    }
}

impl From<CallError> for ConsoleFailure {
    fn from(error: CallError) -> ConsoleFailure {
        ConsoleFailure { error: error.to_string(), advice: advice(&error), is_limit: false }
    }
}

impl From<ObserveError> for ConsoleFailure {
    fn from(error: ObserveError) -> ConsoleFailure {
        match error {
            ObserveError::Call(error) => error.into(),
            ObserveError::NoResponse => ConsoleFailure::new(error.to_string()),
        }
    }
}

/// An `Exit` has only a text, and so gets no advice. The error of a call must arrive as a `CallError`.
impl From<Exit> for ConsoleFailure {
    fn from(exit: Exit) -> ConsoleFailure {
        ConsoleFailure::new(exit.text.unwrap_or_default())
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
    fn a_canceled_watch_has_the_advice_of_its_refusal_but_not_of_one_that_it_quotes() {
        for error in Refusal::ALL.iter().copied().map(refused) {
            assert_eq!(
                ConsoleFailure::of_canceled_watch(error.to_string()).advice,
                advice(&error),
                "{error}"
            );
            for quoting in [format!("\"{error}\" is no time"), format!("m1 does not respond: {error}")] {
                assert_eq!(ConsoleFailure::of_canceled_watch(quoting.clone()).advice, "", "{quoting}");
            }
        }
        let of_watch = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
        assert!(ConsoleFailure::of_canceled_watch(of_watch.to_owned()).advice.contains("lacks the right"));
    }

    #[test]
    fn a_write_without_a_response_may_have_been_applied() {
        let is_unknown = |error| ConsoleFailure::of_write(error).advice.starts_with("It is unknown");
        assert!([CallError::TimedOut, broken(false), refused(Refusal::Timeout)].into_iter().all(is_unknown));
        assert!(![broken(true), refused(Refusal::PermissionDenied)].into_iter().any(is_unknown));
    }
}
