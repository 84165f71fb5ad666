//! `alarm`: lists and disarms the alarms of members.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client};
use pb::alarm_request::AlarmAction;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Group, Spec};
use crate::exit::{CommandResult, Exit};

pub static SPEC: Spec = Spec::holder("alarm <subcommand>", "Lists and clears alarms", &[&DISARM, &LIST])
    .group(Group::ClusterMaintenance);

static DISARM: Spec = Spec::leaf("disarm", "Clears all active alarms", |parsed| Box::pin(disarm(parsed)))
    .long(
        "Clears all active alarms.

Remove the cause first: a member whose data still exceeds its quota raises NOSPACE again.",
    );
static LIST: Spec = Spec::leaf("list", "Lists the active alarms", |parsed| Box::pin(list(parsed))).long(
    "Lists the active alarms.

NOSPACE means that a member has run out of space, and CORRUPT that its data differs from the others'.",
);

async fn send(
    client: &Client,
    action: AlarmAction,
    about: pb::AlarmMember,
) -> Result<pb::AlarmResponse, CallError> {
    let pb::AlarmMember { member_id, alarm } = about;
    client.alarm(pb::AlarmRequest { action: action.into(), member_id, alarm }).await
}

async fn list(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.os_arguments().is_empty() {
        return Err(Exit::arguments("alarm list command accepts no arguments"));
    }
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&send(&client, AlarmAction::Get, pb::AlarmMember::default()).await?)
}

/// Disarms each alarm with a request of its own, since the API has none for all of them.
async fn disarm(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.os_arguments().is_empty() {
        return Err(Exit::arguments("alarm disarm command accepts no arguments"));
    }
    let (client, printer) = parsed.connect_bounded().await?;
    let raised = send(&client, AlarmAction::Get, pb::AlarmMember::default()).await?;
    let mut disarmed = pb::AlarmResponse::default();
    for alarm in raised.alarms {
        disarmed.alarms.extend(send(&client, AlarmAction::Deactivate, alarm).await?.alarms);
    }
    printer.print(&disarmed)
}
