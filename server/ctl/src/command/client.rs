//! `client`: disconnects or blocks a client on all members. Only Holdfast supports it.

use std::time::Duration;

use holdfast_api::proto::holdfast::v1::DisconnectRequest;
use holdfast_api::proto::holdfast::v1::usage_client::UsageClient;
use holdfast_client::Client;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::read::observer::ClusterReader;
use crate::read::top::live::{Disconnection, ask_members};

const FOR: Flag<Duration> = Flag::duration("for", "10m0s", "how long the client is blocked, at most a week");

pub static SPEC: Spec =
    Spec::holder("client <subcommand>", "Disconnects and blocks clients", &[&BLOCK, &DISCONNECT, &UNBLOCK])
        .extension()
        .group(Group::ClusterMaintenance);

static BLOCK: Spec =
    Spec::leaf("block <client>", "Disconnects a client, and refuses it for a time", |parsed| {
        Box::pin(block(parsed))
    })
    .long(
        "Disconnects a client, and refuses it for a time.

A client is an IP address, `unix` or user:NAME, as `top` shows them. It cannot renew its leases while it
is blocked. A member forgets its blocks when it restarts. The exit code is 1 if a member was not reached.",
    )
    .flags(&[FOR.spec]);

static DISCONNECT: Spec = Spec::leaf("disconnect <client>", "Closes the connections of a client", |parsed| {
    Box::pin(send(parsed, DisconnectRequest::default()))
})
.long(
    "Closes the connections of a client.

A client is an IP address with or without a port, `unix` or user:NAME, as `top` shows them. Most clients
connect again at once; `client block` prevents that.",
);

static UNBLOCK: Spec = Spec::leaf("unblock <client>", "Ends the block of a client", |parsed| {
    Box::pin(send(parsed, DisconnectRequest { unblock: true, ..DisconnectRequest::default() }))
});

async fn block(parsed: &ParsedArgs) -> CommandResult {
    match parsed.get(FOR).as_secs() {
        0 => Err(Exit::arguments("--for must be at least a second")),
        block_seconds => {
            send(parsed, DisconnectRequest { block_seconds, ..DisconnectRequest::default() }).await
        }
    }
}

async fn send(parsed: &ParsedArgs, request: DisconnectRequest) -> CommandResult {
    let request = match &parsed.texts()[..] {
        [client] => DisconnectRequest { client: client.clone(), ..request },
        _ => return Err(Exit::arguments("the command needs one client: an address, or user:NAME")),
    };
    let printer = parsed.printer()?;
    let timeouts = globals::timeouts(parsed);
    let client = Client::connect(globals::config(parsed).await?).await.map_err(bad_connection)?;
    let overview = ClusterReader::new(client.clone(), timeouts).locate().await?;

    let members = ask_members(&client, &overview, timeouts.call, |channel| {
        let request = client.request(request.clone());
        async move { UsageClient::new(channel).disconnect(request).await }
    })
    .await;

    let has_failed = members.iter().any(|(_, result)| result.is_err());
    printer.print(&Disconnection { request, members })?;
    if has_failed { Err(Exit::silent(1)) } else { Ok(()) }
}
