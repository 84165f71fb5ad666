//! Explains errors whose text does not contain the cause: no server, no leader, TLS, a wrong port, or no user.
//!
//! etcdctl prints `context deadline exceeded` for all of these. The text remains at the start, since scripts search for
//! it.

use holdfast_core::Status as Refusal;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::exit::Exit;
use crate::read::diagnosis::find_cause;

/// Parts of error texts that do not contain the cause. etcd, gRPC and etcdctl define them, and scripts rely on them.
const VAGUE: [&str; 5] = [
    "context deadline exceeded",
    "etcdserver: request timed out",
    "unhealthy cluster",
    "unknown service etcdserverpb",
    "404 Not Found",
];

/// Adds the cause to the text of an error, if it can be found.
pub async fn explained(parsed: &ParsedArgs, exit: Exit) -> Exit {
    let Some(text) = exit.text.as_deref().filter(|_| parsed.path.root().variables.is_some()) else {
        return exit;
    };
    let cause = if text.contains(Refusal::UserEmpty.text()) {
        missing_user(&parsed.get(globals::USER), &parsed.get(globals::PASSWORD))
    } else if VAGUE.iter().any(|vague| text.contains(vague)) && parsed.get(globals::DISCOVERY_SRV).is_empty()
    {
        cause(parsed, &parsed.get(globals::ENDPOINTS)).await
    } else {
        None
    };
    let text = cause.map_or_else(|| text.to_owned(), |cause| format!("{text}: {cause}"));
    Exit { text: Some(text), ..exit }
}

/// Returns `: ` and the reason why an endpoint does not respond, or an empty text.
pub async fn of_endpoint(parsed: &ParsedArgs, endpoint: &str) -> String {
    cause(parsed, &[endpoint.to_owned()]).await.map_or(String::new(), |cause| format!(": {cause}"))
}

async fn cause(parsed: &ParsedArgs, endpoints: &[String]) -> Option<String> {
    // These flags are valid, since the command has already used them.
    find_cause(endpoints, globals::tls(parsed, "").unwrap_or_default()).await
}

/// Why a call had no user, according to the flags.
fn missing_user(user: &str, password: &str) -> Option<String> {
    let (name, of_name) = user.split_once(':').unwrap_or((user, ""));
    match (name, password.is_empty() && of_name.is_empty()) {
        ("", _) => Some("the cluster asks for a user: --user NAME[:PASSWORD]".to_owned()),
        (name, true) => Some(format!("--user {name} was given without a password")),
        (_, false) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_without_a_user_names_what_was_left_out() {
        let without = Some("--user root was given without a password");
        assert_eq!(
            ["root", "root:"].map(|user| missing_user(user, "")),
            [without; 2].map(|text| text.map(str::to_owned))
        );
        assert!([("", ""), ("", "pw"), (":pw", "")].iter().all(|(user, password)| {
            missing_user(user, password).is_some_and(|text| text.contains("--user NAME"))
        }));
        assert_eq!([missing_user("root:pw", ""), missing_user("root", "pw")], [None, None]);
    }
}
