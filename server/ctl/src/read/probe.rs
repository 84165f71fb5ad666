//! Checks single endpoints: whether they respond, when their certificate expires, and what time their clock shows.
//!
//! Each check uses new connections and is not repeated, so that an endpoint that is down is reported at once.

use std::sync::Arc;
use std::time::Duration;

use chrono::DateTime;
use holdfast_api::proto::etcdserverpb::{
    StatusRequest, StatusResponse, maintenance_client::MaintenanceClient,
};
use holdfast_api::proto::holdfast::v1::ReportRequest;
use holdfast_api::proto::holdfast::v1::reports_client::ReportsClient;
use holdfast_api::server_info::VERSION_KEY;
use holdfast_api::tls::certificate::Certificate;
use holdfast_client::page::{Visit, visit};
use holdfast_client::{CallError, ChannelError, Client, tls};
use tokio::join;
use tokio::time::timeout;

use super::diagnosis::why_silent;
use crate::cluster::probe::{ClockOffset, Probe, ProbeError, Software};

/// Checks an endpoint. This takes at most `within`, and a little longer if the reason for a failure has to be found.
/// `client`: the user of the request.
pub async fn probe(client: &Client, endpoint: String, within: Duration) -> Probe {
    let tls = client.tls();
    let seen = async {
        // Some ports serve gRPC only, which is no fault.
        let visit = timeout(within, visit(&endpoint, tls.as_deref(), "/version")).await.ok()?.ok()?;
        let certificate = visit.certificate.as_ref().and_then(|der| Certificate::read(der).ok());
        Some((certificate.map(|it| it.not_after().0), clock_offset(&visit)))
    };
    let (answer, seen) = join!(ask(client, &endpoint, tls.clone(), within), seen);
    let (certificate_end_s, clock) = seen.unwrap_or_default();
    let (status, software) = match answer {
        Ok((status, software)) => (Ok(status), software),
        Err(error) => (Err(error), Software::default()),
    };
    Probe { endpoint, status, software, certificate_end_s, clock }
}

async fn ask(
    client: &Client,
    endpoint: &str,
    tls: Option<Arc<tls::ClientTls>>,
    within: Duration,
) -> Result<(StatusResponse, Software), ProbeError> {
    match timeout(within, report_or_status(client, endpoint, within))
        .await
        .map_err(|_| ProbeError::TimedOut(within))?
    {
        Err(ProbeError::Channel(ChannelError::Unreachable { why })) => {
            let why = why_silent(endpoint, tls).await.unwrap_or(why);
            Err(ChannelError::Unreachable { why }.into())
        }
        result => result,
    }
}

/// Requests the report of a member. After any error, it requests the status, which etcd and proxies have too.
async fn report_or_status(
    client: &Client,
    endpoint: &str,
    within: Duration,
) -> Result<(StatusResponse, Software), ProbeError> {
    let channel = client.channel_to(endpoint).await?;
    let mut request = client.request(ReportRequest {});
    // A member that is starting holds back an unknown call for half of this time at most.
    request.set_timeout(within);
    let error = match ReportsClient::new(channel.clone()).get(request).await {
        Ok(response) => {
            let mut report = response.into_inner();
            let status = report.status.take().ok_or(ProbeError::Vacant(report.vacancy()))?;
            return Ok((status, Software::Holdfast(Box::new(report))));
        }
        Err(status) => CallError::from(status),
    };

    let response = MaintenanceClient::new(channel).status(client.request(StatusRequest {})).await;
    let response = response.map_err(CallError::from)?;
    let software = match response.metadata().get(VERSION_KEY) {
        None => Software::Etcd,
        Some(release) => Software::Unreported {
            release: String::from_utf8_lossy(release.as_bytes()).into_owned(),
            // It then refuses all calls but a few, so that its clients try another member.
            is_starting: error.is_unsent(),
        },
    };
    Ok((response.into_inner(), software))
}

/// Reads the header `Date` of an HTTP response.
fn clock_offset(visit: &Visit) -> Option<ClockOffset> {
    let date = visit.response.as_ref().ok()?.headers().get(http::header::DATE)?.to_str().ok()?;
    let date_ms = DateTime::parse_from_rfc2822(date).ok()?.timestamp_millis();
    // The server read its clock after the request was sent and before the response had arrived.
    Some(ClockOffset {
        min_ms: date_ms - visit.received_unix_ms,
        max_ms: date_ms + 1000 - visit.sent_unix_ms,
    })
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
        let here = clock_offset(&visit(date, 1_800_000_000_700, 1_800_000_000_900)).expect("it has a date");
        assert_eq!(here, ClockOffset { min_ms: -900, max_ms: 300 });
        let ahead = clock_offset(&visit(date, 1_799_999_990_000, 1_799_999_990_050)).expect("it has a date");
        assert_eq!(ahead, ClockOffset { min_ms: 9950, max_ms: 11_000 });
        assert_eq!((here.apart_ms(ahead), ahead.apart_ms(here), here.apart_ms(here)), (9650, 9650, 0));
        assert_eq!(clock_offset(&visit(("Server", "x"), 0, 0)), None);
        assert_eq!(clock_offset(&visit(("Date", "yesterday"), 0, 0)), None);
    }
}
