//! `lease`: creates, renews, shows and revokes leases.

use holdfast_api::go::number::parse_int;
use holdfast_api::proto::etcdserverpb as pb;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, ExitKind};
use crate::output::{Format, Renewed, RevokedLease, hex16, print_line};

pub static SPEC: Spec = Spec::holder(
    "lease <subcommand>",
    "Manages leases, which delete their keys when they expire",
    &[&GRANT, &REVOKE, &TIME_TO_LIVE, &LIST, &KEEP_ALIVE],
)
.group(Group::KeyValue);

static GRANT: Spec = Spec::leaf("grant <ttl>", "Creates a lease with a time to live in seconds", |parsed| {
    Box::pin(grant(parsed))
})
.long(
    "Creates a lease with a time to live in seconds.

The output contains the lease ID in hexadecimal, which put --lease and the other lease commands accept.",
);
static REVOKE: Spec =
    Spec::leaf("revoke <lease-id>", "Revokes a lease and deletes the keys attached to it", |parsed| {
        Box::pin(revoke(parsed))
    });
const KEYS: Flag<bool> = Flag::bool("keys", "also list the keys attached to the lease");
const ONCE: Flag<bool> = Flag::bool("once", "renew the lease once and exit");

static TIME_TO_LIVE: Spec =
    Spec::leaf("timetolive <lease-id>", "Shows the remaining time to live of a lease", |parsed| {
        Box::pin(time_to_live(parsed))
    })
    .flags(&[KEYS.spec]);
static LIST: Spec = Spec::leaf("list", "Lists the IDs of all leases", |parsed| Box::pin(list(parsed)));
static KEEP_ALIVE: Spec = Spec::leaf("keep-alive <lease-id>", "Renews a lease until interrupted", |parsed| {
    Box::pin(keep_alive(parsed))
})
.flags(&[ONCE.spec]);

async fn grant(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [ttl] = words.as_slice() else {
        return Err(Exit::arguments("lease grant command needs TTL argument"));
    };
    let ttl = parse_int(ttl, 10).map_err(|why| Exit::arguments(format!("bad TTL ({why})")))?;
    let (client, printer) = parsed.connect_bounded().await?;
    let response = client.lease_grant(pb::LeaseGrantRequest { ttl, id: 0 }).await;
    printer.print(&response.map_err(|error| Exit::error(format!("failed to grant lease ({error})")))?)
}

/// Parses the only argument as a lease id.
fn one_lease(parsed: &ParsedArgs, otherwise: &str) -> Result<i64, Exit> {
    let words = parsed.texts();
    let [id] = words.as_slice() else { return Err(Exit::arguments(otherwise)) };
    parse_int(id, 16).map_err(|why| Exit::arguments(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

async fn revoke(parsed: &ParsedArgs) -> CommandResult {
    let id = one_lease(parsed, "lease revoke command needs 1 argument")?;
    let (client, printer) = parsed.connect_bounded().await?;
    let response = client.lease_revoke(pb::LeaseRevokeRequest { id }).await;
    let response = response.map_err(|error| Exit::error(format!("failed to revoke lease ({error})")))?;
    printer.print(&RevokedLease { id, response })
}

async fn time_to_live(parsed: &ParsedArgs) -> CommandResult {
    let id = one_lease(parsed, "lease timetolive command needs lease ID as argument")?;
    let keys = parsed.get(KEYS);
    let (client, printer) = parsed.connect().await?;
    let response = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys }).await;
    printer.print(&(response.map_err(bad_connection)?, keys))
}

fn bad_connection(error: impl std::fmt::Display) -> Exit {
    Exit::new(ExitKind::BadConnection, error)
}

async fn list(parsed: &ParsedArgs) -> CommandResult {
    let (client, printer) = parsed.connect().await?;
    printer.print(&client.lease_leases(pb::LeaseLeasesRequest {}).await.map_err(bad_connection)?)
}

async fn keep_alive(parsed: &ParsedArgs) -> CommandResult {
    let id = one_lease(parsed, "lease keep-alive command needs lease ID as argument")?;
    let (client, printer) = parsed.connect().await?;
    if parsed.get(ONCE) {
        return printer.print(&Renewed(client.keep_alive_once(id).await.map_err(bad_connection)?));
    }
    let (mut responses, _task) = client.keep_alive(id);
    while let Some(response) = responses.recv().await {
        printer.print(&Renewed(response))?;
    }
    match printer.format {
        Format::Simple => print_line(&format!("lease {} expired or revoked.", hex16(id))),
        _ => Ok(()),
    }
}
