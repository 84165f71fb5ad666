//! `why`: explains a lost leader, an ended lease or a missing key from the timelines of all members. Only Holdfast
//! supports it.

use chrono::Utc;
use holdfast_api::proto::holdfast::v1::TimelineRequest;
use holdfast_client::Client;
use holdfast_incident::why::{self, WhyAnswer};
use tokio::join;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::print_error_line;
use crate::read::Timeouts;
use crate::read::side::warning;
use crate::read::survey::{IncidentError, Survey, split_sides};
use crate::read::why::{explain_key, explain_lease, lease_id, within};
use crate::time::parse_time;

const BEFORE: Flag<String> =
    Flag::text("before", "", "explain the last loss before this time, in RFC 3339 or relative as in -10m");

pub static SPEC: Spec = Spec::holder(
    "why <subcommand>",
    "Explains why the leader was lost, a lease has ended, a key is gone, or the cluster has split",
    &[&LEADER, &LEASE, &KEY, &super::split::WHY],
)
.extension()
.long(
    "Explains why the leader was lost, a lease has ended, a key is gone, or the cluster has split.

The answer comes from the timelines of all members that respond, and says what is unknown without the others.
Only Holdfast servers have a timeline. With authentication, these commands need the role root.
`why key` also names the author of the last change, for which it needs no timeline.",
)
.group(Group::ClusterMaintenance);

static LEADER: Spec =
    Spec::leaf("leader", "Explains the latest loss of the leader", |parsed| Box::pin(leader(parsed)))
        .flags(&[BEFORE.spec]);

static LEASE: Spec =
    Spec::leaf("lease <leaseID>", "Explains why a lease has ended", |parsed| Box::pin(lease(parsed)));

static KEY: Spec =
    Spec::leaf("key <key>", "Explains why a key was deleted, or a lock with this name was lost", |parsed| {
        Box::pin(key(parsed))
    });

async fn leader(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.texts().is_empty() {
        return Err(Exit::arguments("why leader command accepts no arguments"));
    }
    let before_ms = match parsed.get(BEFORE).as_str() {
        "" => i64::MAX,
        text => parse_time(text, Utc::now()).map_err(Exit::arguments)?,
    };
    print_answer(parsed, async |client, timeouts| {
        let survey = Survey::new(client, timeouts).await?;
        Ok(why::leader(&survey.incident_of_cluster(&TimelineRequest::default()).await?, before_ms))
    })
    .await
}

/// Prints an answer about one history. If the endpoints belong to several, a warning says which one that is.
async fn print_answer(
    parsed: &ParsedArgs,
    explain: impl AsyncFn(&Client, Timeouts) -> Result<WhyAnswer, IncidentError>,
) -> CommandResult {
    let (client, printer) = parsed.connect_bounded().await?;
    let timeouts = globals::timeouts(parsed);
    let (sides, answer) = join!(split_sides(&client, timeouts), explain(&client, timeouts));
    let Some(mut sides) = sides else { return printer.print(&answer?) };

    sides.sort_by_key(|side| !side.is_given());
    print_error_line(&warning(&sides, "This answer is about the first."));
    if !sides[1].is_given() {
        return printer.print(&answer?);
    }

    // The requests for that answer have gone to any side.
    let client = within(&sides[0].connect(&client).await?, timeouts.call);
    printer.print(&explain(&client, timeouts).await?)
}

async fn lease(parsed: &ParsedArgs) -> CommandResult {
    let [id] = &parsed.texts()[..] else { return Err(Exit::arguments("why lease command needs 1 argument")) };
    let id = lease_id(id)?;
    print_answer(parsed, async |client, timeouts| Ok(explain_lease(client, timeouts, id).await?.0)).await
}

async fn key(parsed: &ParsedArgs) -> CommandResult {
    let [key] = &parsed.words()[..] else { return Err(Exit::arguments("why key command needs 1 argument")) };
    print_answer(parsed, async |client, timeouts| Ok(explain_key(client, timeouts, key).await?.0)).await
}
