//! `cluster`: shows the state of all members on one screen, and what needs attention. etcdctl has no such command, but
//! any etcd supports it.

use std::time::Duration;

use holdfast_client::Client;

use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::cluster::{findings, hashes};
use crate::exit::{CommandResult, Exit, bad_connection};
use crate::read::observer::ClusterReader;

const WATCH: Flag<u64> =
    Flag::uint("watch", "0", "refresh at this interval, in seconds, until interrupted").if_bare("2");

pub static SPEC: Spec =
    Spec::leaf("cluster", "Shows the status of all members, and any problems", |parsed| {
        Box::pin(cluster(parsed))
    })
    .extension()
    .long(
        "Shows the status of all members, and any problems.

The command reads the member list from the endpoints, and queries each member. A member that does not
respond within --dial-timeout is reported as a problem, and so are endpoints that disagree on their
cluster or its data, slow members and restart loops. The exit code is 1 if there is a problem. Checks
that the user or the server does not allow are listed, and do not change the exit code.

While a cluster moves from etcd to Holdfast, the command also shows the next step.",
    )
    .group(Group::ClusterMaintenance)
    .flags(&[WATCH.spec]);

async fn cluster(parsed: &ParsedArgs) -> CommandResult {
    if let Some(word) = parsed.texts().first() {
        let is_seconds = parsed.is_on_command_line(WATCH) && word.parse::<u64>().is_ok();
        let advice = if is_seconds { format!("; write --watch={word}") } else { String::new() };
        return Err(Exit::arguments(format!("cluster command accepts no arguments{advice}")));
    }
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let client = Client::connect_to_any(config).await.map_err(bad_connection)?;
    let mut observer = ClusterReader::new(client, globals::timeouts(parsed));
    observer.hashed_bytes_max = hashes::BYTES_MAX;
    let interval = Duration::from_secs(parsed.get(WATCH));
    if !interval.is_zero() {
        let mut newest_revision = 0;
        let examine = async || {
            let mut examination = observer.examine().await?;
            findings::check_revision(&mut examination.overview, &mut newest_revision);
            Ok(examination)
        };
        return super::refresh::show_repeatedly(parsed, printer, interval, examine).await;
    }
    let examination = observer.examine().await?;
    printer.print(&examination)?;
    if examination.overview.problems.is_empty() { Ok(()) } else { Err(Exit::silent(1)) }
}
