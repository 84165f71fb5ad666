//! `auth`: enables and disables authentication.

use holdfast_api::proto::etcdserverpb as pb;
use holdfast_client::{CallError, Client};
use holdfast_core::Status as Refusal;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::print_line;

pub static SPEC: Spec =
    Spec::holder("auth <subcommand>", "Enables or disables authentication", &[&ENABLE, &DISABLE, &STATUS])
        .group(Group::Authentication);

static ENABLE: Spec = Spec::leaf("enable", "Enables authentication", |parsed| Box::pin(enable(parsed))).long(
    "Enables authentication.

The user root must exist. If it lacks the role root, the command creates that role and grants it.",
);
static DISABLE: Spec = Spec::leaf("disable", "Disables authentication", |parsed| Box::pin(disable(parsed)))
    .long(
        "Disables authentication.

Users and roles are kept, but every client has full access.",
    );
static STATUS: Spec =
    Spec::leaf("status", "Shows whether authentication is enabled", |parsed| Box::pin(status(parsed)));

fn check_no_arguments(parsed: &ParsedArgs, name: &str) -> CommandResult {
    if parsed.os_arguments().is_empty() {
        return Ok(());
    }
    Err(Exit::arguments(format!("auth {name} command does not accept any arguments")))
}

async fn enable(parsed: &ParsedArgs) -> CommandResult {
    check_no_arguments(parsed, "enable")?;
    let (client, _) = parsed.connect_bounded().await?;
    while let Err(error) = client.auth_enable(pb::AuthEnableRequest {}).await {
        if !error.is(Refusal::RootRoleNotExist) {
            return Err(error.into());
        }
        make_root(&client).await?;
    }
    print_line("Authentication Enabled")
}

/// Creates the role root and grants it to the user root. Authentication can be enabled only then.
async fn make_root(client: &Client) -> Result<(), CallError> {
    let name = "root".to_owned();
    let user = "root".to_owned();
    let role = "root".to_owned();
    client.role_add(pb::AuthRoleAddRequest { name }).await?;
    client.user_grant_role(pb::AuthUserGrantRoleRequest { user, role }).await?;
    Ok(())
}

async fn disable(parsed: &ParsedArgs) -> CommandResult {
    check_no_arguments(parsed, "disable")?;
    let (client, _) = parsed.connect_bounded().await?;
    client.auth_disable(pb::AuthDisableRequest {}).await?;
    print_line("Authentication Disabled")
}

async fn status(parsed: &ParsedArgs) -> CommandResult {
    check_no_arguments(parsed, "status")?;
    let (client, printer) = parsed.connect_bounded().await?;
    printer.print(&client.auth_status(pb::AuthStatusRequest {}).await?)
}
