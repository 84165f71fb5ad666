//! `downgrade`: takes the cluster to the previous minor version.

use holdfast_api::proto::etcdserverpb as pb;
use pb::downgrade_request::DowngradeAction;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::Downgraded;

pub static SPEC: Spec = Spec::holder(
    "downgrade <subcommand>",
    "Manages a downgrade of the cluster to the previous minor version",
    &[&VALIDATE, &ENABLE, &CANCEL],
)
.group(Group::ClusterMaintenance);

static VALIDATE: Spec = Spec::leaf(
    "validate <target-version>",
    "Checks whether the cluster can be downgraded to a version, such as 3.6",
    |parsed| Box::pin(begin(parsed, DowngradeAction::Validate, "validate")),
);
static ENABLE: Spec =
    Spec::leaf("enable <target-version>", "Starts a downgrade to a version, such as 3.6", |parsed| {
        Box::pin(begin(parsed, DowngradeAction::Enable, "enable"))
    })
    .long(
        "Starts a downgrade to a version, such as 3.6.

The command lowers the cluster version. Afterwards, restart each member with the older release, one
at a time, and only while all others are healthy.",
    );
static CANCEL: Spec = Spec::leaf("cancel", "Cancels the downgrade in progress", |parsed| {
    Box::pin(downgrade(parsed, DowngradeAction::Cancel, "cancel", String::new()))
});

async fn begin(parsed: &ParsedArgs, action: DowngradeAction, name: &'static str) -> CommandResult {
    let version = match parsed.texts().as_slice() {
        [] => return Err(Exit::arguments("TARGET_VERSION not provided")),
        [version] if version.is_empty() => return Err(Exit::arguments("target version not provided")),
        [version] => version.clone(),
        _ => return Err(Exit::arguments("too many arguments")),
    };
    downgrade(parsed, action, name, version).await
}

async fn downgrade(
    parsed: &ParsedArgs,
    action: DowngradeAction,
    name: &'static str,
    version: String,
) -> CommandResult {
    let (client, printer) = parsed.connect_bounded().await?;
    let response = client.downgrade(pb::DowngradeRequest { action: action.into(), version }).await?;
    printer.print(&Downgraded { action: name, response })
}
