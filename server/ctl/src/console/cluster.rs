//! The state of the members as `cluster` finds it, their counters for the plots, and the tables of `top`.

use std::time::Duration;

use futures_util::future::join_all;
use holdfast_client::Client;
use holdfast_client::page::page;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use super::failure::ConsoleFailure;
use super::{Answer, Console};
use crate::cluster::etcd_move::EtcdMove;
use crate::cluster::findings::Examination;
use crate::cluster::overview::{MemberView, Overview};
use crate::read::Timeouts;
use crate::read::observer::{ClusterReader, ObserveError};
use crate::read::top;

/// For this long, all tabs of the browser share one check of the members.
const SHARED: Duration = Duration::from_millis(1900);
const SHARED_IN_LAB: Duration = Duration::from_millis(200);

/// Number of prefixes, and of clients, in the tables of `top`.
const USAGE_ROWS: usize = 10;

/// The latest check of the members.
pub struct LatestCheck {
    observer: ClusterReader,
    latest: Option<(Instant, Result<Examination, ObserveError>)>,
}

impl LatestCheck {
    pub fn new(client: Client, timeouts: Timeouts) -> LatestCheck {
        LatestCheck { observer: ClusterReader::new(client, timeouts), latest: None }
    }
}

async fn overview(console: &Console) -> Result<Overview, ObserveError> {
    Ok(examination(console).await?.overview)
}

async fn examination(console: &Console) -> Result<Examination, ObserveError> {
    let shared = if console.lab.is_some() { SHARED_IN_LAB } else { SHARED };
    let mut members = console.members.lock().await;
    if let Some((_, found)) = members.latest.as_ref().filter(|(at, _)| at.elapsed() < shared) {
        return found.clone();
    }
    let found = members.observer.examine().await;
    console.is_leaderless.set(found.as_ref().is_ok_and(|found| found.overview.leader == 0));
    members.latest = Some((Instant::now(), found.clone()));
    found
}

pub async fn state(console: &Console) -> Answer {
    let Examination { overview, unchecked } = examination(console).await?;
    let etcd_move =
        EtcdMove::of(&overview).map(|it| [it.programs(), vec![it.tolerance(), it.next_step()]].concat());
    Ok(json!({
        "id": format!("{:x}", overview.cluster_id),
        "leader": (overview.leader != 0).then(|| overview.name_of(overview.leader)),
        "revision": overview.revision,
        "members": Value::from_iter(overview.members.iter().map(|view| member(&overview, view))),
        "problems": Value::from_iter(overview.problems.iter().map(|problem| problem.text.as_str())),
        "unchecked": unchecked,
        "etcd_move": etcd_move,
    }))
}

fn member(overview: &Overview, view: &MemberView) -> Value {
    let reading = view.reading.as_ref().ok().map(|reading| {
        json!({
            "endpoint": reading.endpoint,
            "is_holdfast": reading.software.is_holdfast(),
            "version": reading.status.version,
            "term": reading.status.raft_term,
            "lag": reading.lag,
            "used_bytes": reading.quota_used_bytes(),
            "quota_bytes": reading.status.db_size_quota,
        })
    });
    let id = view.member.id;
    json!({
        "id": format!("{id:x}"),
        "name": overview.name_of(id),
        "role": view.role(overview.leader),
        "report": reading,
    })
}

/// The counters of each member, from which the page computes rates.
pub async fn counters(console: &Console) -> Answer {
    let overview = overview(console).await?;
    let tls = console.client.tls();
    let metrics = async |view: &MemberView| {
        let endpoint = &view.reading.as_ref().ok()?.endpoint;
        timeout(console.timeouts.dial, page(endpoint, tls.as_deref(), "/metrics")).await.ok()?.ok()
    };
    let each = overview.members.iter().map(async |view| {
        let metrics = metrics(view).await.unwrap_or_default();
        // The requests with which the console checks the members are not counted.
        let methods = [
            "=\"Range\"",
            "=\"RangeStream\"",
            "=\"Put\"",
            "=\"DeleteRange\"",
            "=\"Txn\"",
            "=\"ReadonlyTxn\"",
        ];
        // Holdfast has all these metrics, but some appear only with the first request.
        let has_all =
            !metrics.is_empty() && view.reading.as_ref().is_ok_and(|reading| reading.software.is_holdfast());
        let total = |name: &str, texts: &[&str]| sum(&metrics, name, texts).or(has_all.then_some(0.0));
        // Before 3.7, etcd has only the second metric, and only with `--metrics=extensive`.
        let latency = |part| {
            total(&format!("etcd_server_request_duration_seconds_{part}"), &methods)
                .or_else(|| total(&format!("grpc_server_handling_seconds_{part}"), &methods))
        };
        json!({
            "name": overview.name_of(view.member.id),
            "seconds": chrono::Utc::now().timestamp_millis() as f64 / 1000.0,
            "requests": total("grpc_server_started_total", &methods),
            "timed_requests": latency("count"),
            "request_seconds": latency("sum"),
            "flushes": total("etcd_disk_wal_fsync_duration_seconds_count", &[""]),
            "flush_seconds": total("etcd_disk_wal_fsync_duration_seconds_sum", &[""]),
        })
    });
    Ok(join_all(each).await.into())
}

/// Adds up the series of a metric whose labels contain one of the texts. `None`: the member lacks the metric.
fn sum(metrics: &str, name: &str, texts: &[&str]) -> Option<f64> {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' '));
    let values = series.filter_map(|(labels, value)| {
        if texts.iter().any(|text| labels.contains(text)) { value.parse().ok() } else { Some(0.0) }
    });
    values.reduce(|sum, value| sum + value)
}

pub async fn usage(console: &Console, prefix: &[u8]) -> Answer {
    let overview = overview(console).await?;
    let top = top::read(&console.client, &overview, prefix.to_vec(), console.timeouts.call, USAGE_ROWS)
        .await
        .map_err(ConsoleFailure::of_history)?;
    let tables = top.tables().into_iter().map(|table| json!({ "header": table.header, "rows": table.rows }));
    let limit =
        format!("The tables name only the largest prefixes and clients, at most {USAGE_ROWS} of each.");
    let notes = [vec![limit], top.notes()].concat();
    Ok(json!({ "tables": Value::from_iter(tables), "notes": notes }))
}
