//! `move-leader`: transfers leadership to another member.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::Client;

use super::member_arg::MemberArg;
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Group, Spec};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::output::LeaderMoved;

pub static SPEC: Spec =
    Spec::leaf("move-leader <member-id|name>", "Transfers leadership to another voting member", |parsed| {
        Box::pin(move_leader(parsed))
    })
    .long(
        "Transfers leadership to another voting member.

The current leader must be one of the --endpoints.",
    )
    .group(Group::ClusterMaintenance);

/// Finds the leader among the endpoints, since only the leader accepts the request.
async fn move_leader(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [target] = words.as_slice() else {
        return Err(Exit::arguments("move-leader command needs 1 argument"));
    };
    let target = MemberArg::parse(target, |why| why.to_string());
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    for endpoint in &config.endpoints {
        let client = Client::connect(config.at(endpoint)).await.map_err(bad_connection)?;
        let client = client.until(parsed.deadline());
        let status = client.status(pb::StatusRequest {}).await?;
        let member = status.header.map_or(0, |header| header.member_id);
        if member == status.leader {
            let target_id = target.id(&client).await?;
            return match client.move_leader(pb::MoveLeaderRequest { target_id }).await {
                Ok(response) => printer.print(&LeaderMoved { from: member, to: target_id, response }),
                Err(error) => Err(target.explained(&client, error.into()).await),
            };
        }
    }
    Err(Exit::arguments(format!("no leader endpoint given at [{}]", config.endpoints.join(" "))))
}
