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
use crate::cli::globals;
use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::client::{Client, Config};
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
    let client = Client::new(config.clone()).await?;
    let mut observer = Observer::new(parsed, config, client);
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
    config: Config,
    /// The endpoints that the user has given. Members may advertise URLs that do not work from here.
    given: Vec<String>,
    call_timeout: Duration,
    probe_timeout: Duration,
    /// Kept between two checks, so that a user does not log in each time.
    client: Option<Client>,
    /// Whether the next check compares the hashes of the data, which is too much work for each refresh.
    compares_data: bool,
}

impl Observer {
    pub fn new(parsed: &ParsedArgs, config: Config, client: Client) -> Observer {
        let call_timeout = parsed.get(globals::COMMAND_TIMEOUT);
        let probe_timeout = match parsed.get(globals::DIAL_TIMEOUT) {
            Duration::ZERO => call_timeout,
            dial_timeout => dial_timeout,
        };
        let given = config.endpoints.clone();
        Observer { config, given, call_timeout, probe_timeout, client: Some(client), compares_data: false }
    }

    /// Errors: no endpoint responds, or the user may not see the state.
    pub async fn observe(&mut self) -> Result<Overview, Exit> {
        let client = match self.client.take() {
            Some(client) => client,
            None => Client::new(self.config.clone()).await?,
        };
        let list = self.members(&client).await?;
        let advertised = list.members.iter().flat_map(|member| member.client_ur_ls.iter().cloned());
        let endpoints: BTreeSet<String> = self.given.iter().cloned().chain(advertised).collect();
        let probes = endpoints.iter().map(|endpoint| probe(&client, endpoint.clone(), self.probe_timeout));
        let probes: Vec<Probe> = join_all(probes).await;
        let mut overview = Overview::new(Utc::now().timestamp_millis(), &list, &probes);
        let compares_data = std::mem::take(&mut self.compares_data);
        let opinions =
            split::ask(&client, overview.cluster_id, &probes, self.probe_timeout, compares_data).await;
        overview.problems.splice(..0, split::problems(&overview, &probes, &opinions));
        let responding = probes.iter().filter(|probe| probe.status.is_ok()).map(|probe| &probe.endpoint);
        let new: Vec<String> =
            responding.filter(|endpoint| !self.config.endpoints.contains(endpoint)).cloned().collect();
        if new.is_empty() {
            self.client = Some(client);
        } else {
            // The next client can use any of them, if the given endpoints fail.
            self.config.endpoints.extend(new);
        }
        Ok(overview)
    }

    /// The members on which a majority agrees or, without one, those that a single member knows.
    async fn members(&self, client: &Client) -> Result<pb::MemberListResponse, Exit> {
        let client = client.clone().until(Instant::now() + self.call_timeout);
        let status = client.status(pb::StatusRequest {}).await?;
        if status.leader != 0 {
            let client = client.clone().until(Instant::now() + self.probe_timeout);
            if let Ok(list) = client.member_list(pb::MemberListRequest { linearizable: true }).await {
                return Ok(list);
            }
        }
        Ok(client.member_list(pb::MemberListRequest { linearizable: false }).await?)
    }
}
