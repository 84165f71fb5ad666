//! `endpoint`: sends requests to each endpoint separately.

use holdfast_api::go::duration;
use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{Client, Config};
use holdfast_core::Status as Refusal;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::diagnosis;
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::{Health, Located, print_error_line};

pub static SPEC: Spec = Spec::holder(
    "endpoint <subcommand>",
    "Queries the health, status or hash of each endpoint",
    &[&HEALTH, &STATUS, &HASH_KV],
)
.group(Group::ClusterMaintenance)
.persistent_flags(&[CLUSTER.spec]);

/// Used by `defrag` as well.
pub const CLUSTER: Flag<bool> =
    Flag::bool("cluster", "use the client URLs of all members in the member list");

static HEALTH: Spec =
    Spec::leaf("health", "Checks the health of each endpoint", |parsed| Box::pin(health(parsed))).long(
        "Checks the health of each endpoint.

An endpoint is healthy if it serves a linearizable read, which needs a quorum, and no alarm is active.
The exit code is 1 if any endpoint is unhealthy.",
    );
static STATUS: Spec =
    Spec::leaf("status", "Shows the status of each endpoint", |parsed| Box::pin(status(parsed))).long(
        "Shows the status of each endpoint.

The simple format has one line per endpoint, with these fields: endpoint, member ID, version, storage
version, database size, size in use, percentage not in use, quota, is leader, is learner, Raft term,
Raft index, applied index, errors, downgrade target version, downgrade enabled.",
    );
const REV: Flag<i64> = Flag::int("rev", "0", "hash the history up to this revision (0: the latest)");

static HASH_KV: Spec = Spec::leaf("hashkv", "Shows a hash of each endpoint's key-value history", |parsed| {
    Box::pin(hash_kv(parsed))
})
.long(
    "Shows a hash of each endpoint's key-value history.

Members with the same data have the same hash at the same revision and compact revision.",
)
.flags(&[REV.spec]);

/// The endpoints from the flags, or with `--cluster` those of all members.
///
/// Errors: the members cannot be listed, or one has no URL that may receive the user's password or token.
pub async fn endpoints(parsed: &ParsedArgs, config: &Config) -> Result<Vec<String>, Exit> {
    if !parsed.get(CLUSTER) {
        return Ok(config.endpoints.clone());
    }
    let client = Client::connect(config.clone()).await.map_err(Exit::error)?;
    let response =
        client.until(parsed.deadline()).member_list(pb::MemberListRequest { linearizable: true }).await;
    let response = response.map_err(|error| {
        Exit::error(format!("failed to fetch endpoints from etcd cluster member list: {error}"))
    })?;
    let urls = response.members.iter().flat_map(|member| config.usable_urls(&member.client_ur_ls));
    urls.map(|url| config.check_protection(url).map(|()| url.clone()).map_err(Exit::error)).collect()
}

async fn health(parsed: &ParsedArgs) -> CommandResult {
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let mut asked = JoinSet::new();
    let timeout = parsed.get(globals::COMMAND_TIMEOUT);
    for (at, endpoint) in endpoints(parsed, &config).await?.into_iter().enumerate() {
        let config = config.at(&endpoint);
        asked.spawn_local(async move { (at, health_of(config, endpoint, timeout).await) });
    }
    let mut all = asked.join_all().await;
    all.sort_by_key(|(at, _)| *at);
    let all: Vec<Health> = all.into_iter().map(|(_, health)| health).collect();
    printer.print(&all)?;
    if all.iter().any(|health| !health.error.is_empty()) {
        return Err(Exit::error("unhealthy cluster"));
    }
    Ok(())
}

async fn health_of(config: Config, endpoint: String, timeout: std::time::Duration) -> Health {
    let unhealthy =
        |took: String, error: String| Health { endpoint: endpoint.clone(), healthy: false, took, error };
    let client = match Client::connect(config).await {
        Ok(client) => client,
        Err(error) => return unhealthy(String::new(), error.to_string()),
    };
    let began = Instant::now();
    let client = client.until(began + timeout);
    // Any key will do. A response means that the member can reach a quorum.
    let response =
        client.range(pb::RangeRequest { key: "health".into(), ..pb::RangeRequest::default() }).await;
    let took = duration::format(began.elapsed());
    match response {
        // Permissions are checked after the member has confirmed with a quorum that its data is current, so this is a
        // success, too.
        Err(error) if error.is(Refusal::PermissionDenied) => {}
        Err(error) => return unhealthy(took, error.to_string()),
        Ok(_) => {}
    }
    let get = pb::alarm_request::AlarmAction::Get.into();
    let Ok(response) = client.alarm(pb::AlarmRequest { action: get, member_id: 0, alarm: 0 }).await else {
        return unhealthy(took, "Unable to fetch the alarm list".to_owned());
    };
    if response.alarms.is_empty() {
        return Health { endpoint, healthy: true, took, error: String::new() };
    }
    let names = response.alarms.iter().map(|alarm| match alarm.alarm() {
        pb::AlarmType::None => "UNKNOWN",
        known => known.as_str_name(),
    });
    let names: Vec<&str> = names.collect();
    unhealthy(took, format!("Active Alarm(s): {} ", names.join(" ")))
}

async fn status(parsed: &ParsedArgs) -> CommandResult {
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let mut all = Vec::new();
    let mut failed = false;
    for endpoint in endpoints(parsed, &config).await? {
        let client = Client::connect(config.at(&endpoint)).await.map_err(bad_connection)?;
        let client = client.until(Instant::now() + parsed.get(globals::COMMAND_TIMEOUT));
        match client.status(pb::StatusRequest {}).await {
            Ok(response) => all.push(Located { endpoint, response }),
            Err(error) => {
                let cause = diagnosis::of_endpoint(parsed, &endpoint).await;
                print_error_line(&format!(
                    "Failed to get the status of endpoint {endpoint} ({error}){cause}"
                ));
                failed = true;
            }
        }
    }
    printer.print(&all)?;
    if failed { Err(Exit::silent(1)) } else { Ok(()) }
}

async fn hash_kv(parsed: &ParsedArgs) -> CommandResult {
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let revision = parsed.get(REV);
    let mut all = Vec::new();
    let mut last_error = None;
    for endpoint in endpoints(parsed, &config).await? {
        let client = Client::connect(config.at(&endpoint)).await.map_err(bad_connection)?;
        let client = client.until(Instant::now() + parsed.get(globals::COMMAND_TIMEOUT));
        match client.hash_kv(pb::HashKvRequest { revision }).await {
            Ok(response) => all.push(Located { endpoint, response }),
            Err(error) => {
                print_error_line(&format!("Failed to get the hash of endpoint {endpoint} ({error})"));
                last_error = Some(error);
            }
        }
    }
    printer.print(&all)?;
    match last_error {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}
