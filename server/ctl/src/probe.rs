//! Checks single endpoints: whether they respond, when their certificate expires, and what time their clock shows.
//!
//! Each check uses new connections and is not repeated, so that an endpoint that is down is reported at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use chrono::DateTime;
use holdfast_api::equality::{self, Equality};
use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb::{
    StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use holdfast_api::server_info::{
    CERTIFICATE_KEY, MEMORY_KEY, QUOTA_PROBLEM_KEY, QUOTA_RULES_KEY, SLOW_FLUSH_KEY, VERSION_KEY,
};
use holdfast_api::tls::certificate::Certificate;
use holdfast_client::page::{Visit, visit};
use holdfast_client::{CallError, ChannelError, Client, ConnectError, tls};
use tokio::join;
use tokio::time::timeout;
use tonic::Response;

use crate::diagnosis::why_silent;

pub const NO_LEADER_FOR_LOGIN: &str = "it runs, but knows no leader, and so cannot check the login";

/// The result of the check of an endpoint.
#[derive(Clone, Debug)]
pub struct Probe {
    pub endpoint: String,
    pub status: Result<StatusResponse, ProbeError>,
    /// Whether the status is from Holdfast, and not from etcd or a proxy.
    pub is_holdfast: bool,
    /// `None`: the member does not follow etcd.
    pub equality: Option<Equality>,
    /// What its memory is used for, if that is short.
    pub memory_shortage: Option<String>,
    /// A hash of its rules for prefixes, and the sentences about their problems.
    pub quota_rules: Option<String>,
    pub quota_problems: Vec<String>,
    /// The mean time of a flush, if its disk is slow.
    pub slow_flush_ms: Option<i64>,
    /// When the server's certificate expires, in seconds since 1970. `None`: no TLS.
    pub certificate_end_s: Option<i64>,
    /// When the certificates in each file of a member expire, by the flag of the file.
    pub file_ends_s: BTreeMap<String, i64>,
    /// `None`: the server does not send its time.
    pub clock: Option<ClockOffset>,
}

/// Why there is no status from an endpoint.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProbeError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Call(CallError),
    #[error("no response within {}", duration::format(*.0))]
    TimedOut(Duration),
    #[error("the server there belongs to another cluster")]
    OtherCluster,
    #[error("{NO_LEADER_FOR_LOGIN}")]
    NoLeaderForLogin,
    #[error("it runs, but the login has failed: {0}")]
    Login(ConnectError),
    #[error("it refuses the password, unlike another endpoint, so it may belong to another cluster")]
    OtherPassword,
}

impl From<CallError> for ProbeError {
    fn from(error: CallError) -> ProbeError {
        match error {
            CallError::Connection { why, .. } => ChannelError::Unreachable { why }.into(),
            error => ProbeError::Call(error),
        }
    }
}

/// How far a server's clock is ahead of this machine's. The exact value is between the limits, which are more than a
/// second apart: servers send their time in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockOffset {
    pub min_ms: i64,
    pub max_ms: i64,
}

impl ClockOffset {
    /// Reads the header `Date` of an HTTP response.
    fn of(visit: &Visit) -> Option<ClockOffset> {
        let date = visit.response.as_ref().ok()?.headers().get(http::header::DATE)?.to_str().ok()?;
        let date_ms = DateTime::parse_from_rfc2822(date).ok()?.timestamp_millis();
        // The server read its clock after the request was sent and before the response had arrived.
        Some(ClockOffset {
            min_ms: date_ms - visit.received_unix_ms,
            max_ms: date_ms + 1000 - visit.sent_unix_ms,
        })
    }

    /// The minimum difference between two clocks; 0 if they may be equal.
    pub fn apart_ms(self, other: ClockOffset) -> i64 {
        (self.min_ms - other.max_ms).max(other.min_ms - self.max_ms).max(0)
    }
}

/// Checks an endpoint. This takes at most `within`, and a little longer if the reason for a failure has to be found.
/// `client`: the user of the request.
pub async fn probe(client: &Client, endpoint: String, within: Duration) -> Probe {
    let tls = client.tls();
    let seen = async {
        // Some ports serve gRPC only, which is no fault.
        let visit = timeout(within, visit(&endpoint, tls.as_deref(), "/version")).await.ok()?.ok()?;
        let certificate = visit.certificate.as_ref().and_then(|der| Certificate::read(der).ok());
        Some((certificate.map(|it| it.not_after().0), ClockOffset::of(&visit)))
    };
    let (status, seen) = join!(status(client, &endpoint, tls.clone(), within), seen);
    let (certificate_end_s, clock) = seen.unwrap_or_default();
    let is_holdfast = status.as_ref().is_ok_and(|response| response.metadata().contains_key(VERSION_KEY));
    let header = |key: &str| status.as_ref().ok()?.metadata().get(key)?.to_str().ok();
    let equality = header(equality::HEADER).map(Equality::parse);
    let memory_shortage = header(MEMORY_KEY).map(str::to_owned);
    Probe {
        endpoint,
        quota_rules: header(QUOTA_RULES_KEY).map(str::to_owned),
        quota_problems: status
            .iter()
            .flat_map(|it| it.metadata().get_all(QUOTA_PROBLEM_KEY))
            .filter_map(|text| Some(text.to_str().ok()?.to_owned()))
            .collect(),
        slow_flush_ms: header(SLOW_FLUSH_KEY).and_then(|ms| ms.parse().ok()),
        file_ends_s: status.as_ref().map(file_ends_s).unwrap_or_default(),
        status: status.map(Response::into_inner),
        is_holdfast,
        equality,
        memory_shortage,
        certificate_end_s,
        clock,
    }
}

fn file_ends_s(response: &Response<StatusResponse>) -> BTreeMap<String, i64> {
    let values = response.metadata().get_all(CERTIFICATE_KEY);
    let pairs = values.iter().filter_map(|value| value.to_str().ok()?.split_once(' '));
    pairs.filter_map(|(end_s, flag)| Some((flag.to_owned(), end_s.parse().ok()?))).collect()
}

async fn status(
    client: &Client,
    endpoint: &str,
    tls: Option<Arc<tls::Config>>,
    within: Duration,
) -> Result<Response<StatusResponse>, ProbeError> {
    let call = async {
        let channel = client.channel_to(endpoint).await?;
        let response = MaintenanceClient::new(channel).status(client.request(StatusRequest {})).await;
        Ok(response.map_err(CallError::from)?)
    };
    match timeout(within, call).await.map_err(|_| ProbeError::TimedOut(within))? {
        Err(ProbeError::Channel(ChannelError::Unreachable { why })) => {
            let why = why_silent(endpoint, tls).await.unwrap_or(why);
            Err(ChannelError::Unreachable { why }.into())
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn visit((header, value): (&str, &str), sent_unix_ms: i64, received_unix_ms: i64) -> Visit {
        let response = http::Response::builder().header(header, value).body("date: no header".into());
        let response = Ok(response.expect("the header is valid"));
        Visit { response, certificate: None, sent_unix_ms, received_unix_ms }
    }

    #[test]
    fn clocks_are_apart_only_if_whole_seconds_and_response_times_do_not_explain_it() {
        // 1 800 000 000 s since 1970.
        let date = ("Date", "Fri, 15 Jan 2027 08:00:00 GMT");
        let here =
            ClockOffset::of(&visit(date, 1_800_000_000_700, 1_800_000_000_900)).expect("it has a date");
        assert_eq!(here, ClockOffset { min_ms: -900, max_ms: 300 });
        let ahead =
            ClockOffset::of(&visit(date, 1_799_999_990_000, 1_799_999_990_050)).expect("it has a date");
        assert_eq!(ahead, ClockOffset { min_ms: 9950, max_ms: 11_000 });
        assert_eq!((here.apart_ms(ahead), ahead.apart_ms(here), here.apart_ms(here)), (9650, 9650, 0));
        assert_eq!(ClockOffset::of(&visit(("Server", "x"), 0, 0)), None);
        assert_eq!(ClockOffset::of(&visit(("Date", "yesterday"), 0, 0)), None);
    }
}
