//! `cluster`: shows the state of all members on one screen, and what needs attention. etcdctl has no such command, but
//! any etcd supports it.

pub mod etcd_move;
pub mod overview;
pub mod problem;
mod split;

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use chrono::Utc;
use futures_util::future::join_all;
use holdfast_net::proto::etcdserverpb as pb;
use tokio::time::{Instant, sleep_until};

use self::overview::Overview;
use crate::cli::globals::{self, Timeouts};
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::client::Client;
use crate::diagnosis;
use crate::exit::{CommandResult, Exit};
use crate::output::{Format, Printer, print, print_error_line};
use crate::probe::{Probe, probe};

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
respond within --dial-timeout is reported as a problem, and so are endpoints that disagree on their cluster, its members,
its leader or its data. The exit code is 1 if there is a problem.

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
    observer.compares_data = true;
    let interval = Duration::from_secs(parsed.get(WATCH));
    if !interval.is_zero() {
        return watch(parsed, &mut observer, printer, interval).await;
    }
    let overview = observer.observe().await?;
    printer.print(&overview)?;
    if overview.problems.is_empty() { Ok(()) } else { Err(Exit::silent(1)) }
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
    loop {
        let next = Instant::now() + interval;
        let observed = match observer.observe().await {
            Err(exit) => Err(diagnosis::explained(parsed, exit).await),
            observed => observed,
        };
        print(before.as_bytes())?;
        before = after;
        match observed {
            Ok(overview) => printer.print(&overview)?,
            Err(exit) => print_error_line(&format!("Error: {}", exit.text.unwrap_or_default())),
        }
        sleep_until(next).await;
    }
}

/// Finds the members of a cluster and checks them.
pub struct Observer {
    /// After each check, it and its clones use only the endpoints that can serve them best.
    client: Client,
    timeouts: Timeouts,
    /// The endpoints that the user has given, and those that the members advertised last.
    endpoints: BTreeSet<String>,
    /// That of the last check.
    cluster_id: Option<u64>,
    /// Whether the next check compares the hashes of the data, which is too much work for each refresh.
    compares_data: bool,
}

impl Observer {
    pub fn new(client: Client, timeouts: Timeouts) -> Observer {
        let endpoints = client.config().endpoints.iter().cloned().collect();
        Observer { client, timeouts, endpoints, cluster_id: None, compares_data: false }
    }

    /// Errors: no endpoint responds, or the user may not see the state.
    pub async fn observe(&mut self) -> Result<Overview, Exit> {
        let list = match self.members().await {
            Err(_) if self.endpoints.len() > 1 && self.select_endpoints(&self.probe().await) => {
                self.members().await?
            }
            list => list?,
        };
        let advertised =
            list.members.iter().flat_map(|member| self.client.config().usable_urls(&member.client_ur_ls));
        self.endpoints = self.client.config().endpoints.iter().chain(advertised).cloned().collect();
        let probes = self.probe().await;
        let mut overview = Overview::new(Utc::now().timestamp_millis(), &list, &probes);
        let compares_data = std::mem::take(&mut self.compares_data);
        let opinions =
            split::ask(&self.client, overview.cluster_id, &probes, self.timeouts.dial, compares_data).await;
        overview.problems.splice(..0, split::problems(&overview, &probes, &opinions));
        self.cluster_id = Some(overview.cluster_id);
        self.select_endpoints(&probes);
        Ok(overview)
    }

    async fn probe(&self) -> Vec<Probe> {
        let probes =
            self.endpoints.iter().map(|endpoint| probe(&self.client, endpoint.clone(), self.timeouts.dial));
        join_all(probes).await
    }

    /// Prefers voters that know the latest leader, and among them the endpoints that the user has given. Returns false
    /// if none responds.
    fn select_endpoints(&self, probes: &[Probe]) -> bool {
        let rank = |probe: &Probe| {
            let status = probe.status.as_ref().ok()?;
            let is_given = self.client.config().endpoints.contains(&probe.endpoint);
            // An advertised URL, such as localhost, may lead to another cluster from here.
            let is_own = status.header.map(|header| header.cluster_id) == self.cluster_id;
            let term = (status.leader != 0).then_some(status.raft_term);
            (is_own || is_given).then_some((is_own, !status.is_learner, term, is_given))
        };
        let Some(best) = probes.iter().filter_map(rank).max() else { return false };
        let selected =
            probes.iter().filter(|probe| rank(probe) == Some(best)).map(|probe| probe.endpoint.clone());
        self.client.set_endpoints(&selected.collect::<Vec<_>>()).is_ok()
    }

    /// The members on which a majority agrees or, without one, those that a single member knows.
    async fn members(&self) -> Result<pb::MemberListResponse, Exit> {
        let client = self.client.clone().until(Instant::now() + self.timeouts.call);
        let status = client.status(pb::StatusRequest {}).await?;
        if status.leader != 0 {
            let client = client.clone().until(Instant::now() + self.timeouts.dial);
            if let Ok(list) = client.member_list(pb::MemberListRequest { linearizable: true }).await {
                return Ok(list);
            }
        }
        Ok(client.member_list(pb::MemberListRequest { linearizable: false }).await?)
    }
}
