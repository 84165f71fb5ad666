//! `cluster`: shows the state of all members on one screen, and what needs attention. etcdctl has no such command, but
//! any etcd supports it.

pub mod etcd_move;
pub(crate) mod findings;
mod hashes;
mod observer;
pub mod overview;
mod past;
pub mod problem;
mod settings;
mod split;
#[cfg(test)]
mod tests;
mod witness;

use std::io::IsTerminal as _;
use std::time::Duration;

use holdfast_client::Client;
use tokio::time::{Instant, sleep_until};

pub(crate) use self::observer::ObserveError;
pub use self::observer::Observer;
use self::overview::Overview;
use self::problem::Problem;
use crate::cli::globals::{self, Timeouts};
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::diagnosis;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, Printer, print, print_error_line};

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

/// Moves the cursor of a terminal to the first line, and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

async fn cluster(parsed: &ParsedArgs) -> CommandResult {
    if let Some(word) = parsed.texts().first() {
        let is_seconds = parsed.is_on_command_line(WATCH) && word.parse::<u64>().is_ok();
        let advice = if is_seconds { format!("; write --watch={word}") } else { String::new() };
        return Err(Exit::arguments(format!("cluster command accepts no arguments{advice}")));
    }
    let config = globals::config(parsed).await?;
    let printer = parsed.printer()?;
    let mut observer = Observer::new(Client::new(config).await?, Timeouts::of(parsed));
    observer.hashed_bytes_max = hashes::BYTES_MAX;
    let interval = Duration::from_secs(parsed.get(WATCH));
    if !interval.is_zero() {
        return watch(parsed, &mut observer, printer, interval).await;
    }
    let examination = observer.examine().await?;
    printer.print(&examination)?;
    if examination.overview.problems.is_empty() { Ok(()) } else { Err(Exit::silent(1)) }
}

/// Shows the cluster again and again. On a terminal, each screen replaces the one before.
async fn watch(
    parsed: &ParsedArgs,
    observer: &mut Observer,
    printer: Printer,
    interval: Duration,
) -> CommandResult {
    let is_screen = printer.format == Format::Simple && std::io::stdout().is_terminal();
    let (mut before, after) = match printer.format {
        Format::Simple if is_screen => (CLEAR, CLEAR),
        Format::Simple => ("", "\n"),
        _ => ("", ""),
    };
    let mut newest_revision = 0;
    loop {
        let next = Instant::now() + interval;
        let observed = match observer.examine().await {
            Err(error) => Err(diagnosis::explained(parsed, error.into()).await),
            Ok(examination) => Ok(examination),
        };
        print(before.as_bytes())?;
        before = after;
        match observed {
            Ok(mut examination) => {
                check_revision(&mut examination.overview, &mut newest_revision);
                printer.print(&examination)?;
            }
            Err(exit) => print_error_line(&format!("Error: {}", exit.text.unwrap_or_default())),
        }
        sleep_until(next).await;
    }
}

/// Adds a problem if the cluster has lost revisions since an earlier refresh. A cluster that was emptied or restored
/// may have the ids of the old one, so nothing else shows that. `newest`: the highest revision so far.
fn check_revision(overview: &mut Overview, newest: &mut i64) {
    // With another problem, the members that respond may lag.
    if overview.revision < *newest && overview.problems.is_empty() {
        let text = format!(
            "The revision has fallen from {newest} to {}. The cluster was emptied, restored or replaced since this \
             command started. Keep its earlier backups and data directories.",
            overview.revision
        );
        overview.problems.push(Problem { kind: "lost_revisions", member_id: 0, text });
    }
    *newest = overview.revision.max(*newest);
}
