//! `--members-file`: the cluster makes its members match a list of hosts, which an orchestrator keeps up to date.
//!
//! A host without data says so on its peer port, and waits. The leader asks all hosts once a second, and makes at most
//! one change. Neither stores anything between two rounds, so each may crash at any point. `rules` has the decisions.

pub mod damaged;
mod list;
mod rules;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::Status;
use holdfast_core::base::MemberId;
use holdfast_core::internal::HostReport;
use holdfast_core::request::{Request, Response};
use holdfast_core::storage::wal::Identity;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::peer::{PeerTransport, Presence, WaitingHost, probe};
use thiserror::Error;
use tokio::time::sleep;
use tracing::{info, warn};

pub use self::list::read;
use self::list::{ListError, ListedHost};
use self::rules::{MembershipChange, Seen, Wait};
use super::join::FirstStart;
use super::listener::PeerListener;
use crate::config::ClusterSettings;
use crate::metrics::Metrics;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// Why a round has made no progress.
#[derive(Debug, Error)]
enum Obstacle {
    #[error(transparent)]
    List(#[from] ListError),
    #[error(transparent)]
    Wait(#[from] Wait),
    #[error("the file is read once more, in case it was incomplete")]
    NewFile,
    #[error("cannot list the members: {0}")]
    NoMembers(Status),
    #[error("cannot {0}: {1}")]
    Refused(MembershipChange, Status),
}

/// The hosts that the file had when it was last checked.
#[derive(Default)]
struct LastHosts(Vec<ListedHost>);

impl LastHosts {
    /// Errors: the hosts have changed. A file that is written in place lacks some for a moment, which must neither
    /// remove their members nor create a cluster without them.
    fn update(&mut self, hosts: &[ListedHost]) -> Result<(), Obstacle> {
        if std::mem::replace(&mut self.0, hosts.to_vec()) == hosts { Ok(()) } else { Err(Obstacle::NewFile) }
    }
}

/// A host without data that waits to become a member.
struct Applicant<'a> {
    file: &'a Path,
    settings: &'a ClusterSettings,
    transport: &'a PeerTransport,
    last_hosts: LastHosts,
    /// Whether it is certain that this host has not lost the data of a voter.
    is_unused: bool,
    /// The member of this host that it asks the leader to remove.
    to_remove: Option<MemberId>,
    logged: Option<String>,
}

/// Waits until this host, which has no data, may start as a member. `has_empty_log`: it was admitted before, and has
/// stopped before it stored an entry or a vote.
pub async fn wait_for_admission(
    file: &Path,
    settings: &ClusterSettings,
    port: &PeerListener,
    has_empty_log: bool,
) -> FirstStart {
    let mut applicant = Applicant {
        file,
        settings,
        transport: &port.transport,
        last_hosts: LastHosts::default(),
        is_unused: has_empty_log,
        to_remove: None,
        logged: None,
    };
    loop {
        let host = match applicant.to_remove {
            Some(member_id) => WaitingHost::lost(&settings.name, member_id),
            None => WaitingHost::empty(&settings.name),
        };
        tokio::select! {
            biased;
            admitted = applicant.wait() => if let Some(first_start) = admitted { return first_start },
            never = port.serve_waiting_host(host) => match never {},
        }
    }
}

impl Applicant<'_> {
    /// `None`: `to_remove` has changed, and with it the response to other hosts.
    async fn wait(&mut self) -> Option<FirstStart> {
        loop {
            let obstacle = match self.round().await {
                Ok(first_start) => return Some(first_start),
                Err(obstacle) => obstacle,
            };
            let reason = obstacle.to_string();
            if self.logged.replace(reason.clone()).as_ref() != Some(&reason) {
                info!(reason, "this host has no data, and waits to join the cluster");
            }
            let to_remove = match obstacle {
                Obstacle::Wait(Wait::Replacement(member_id)) => Some(member_id),
                _ => None,
            };
            if std::mem::replace(&mut self.to_remove, to_remove) != to_remove {
                return None;
            }
            sleep(PAUSE).await;
        }
    }

    async fn round(&mut self) -> Result<FirstStart, Obstacle> {
        let name = &self.settings.name;
        let hosts = read(self.file, self.settings)?;
        let seen = ask_all(hosts.clone(), name, None, self.transport).await;
        self.is_unused |= rules::is_before_founding(&seen);
        let first_start = rules::first_start(name, &self.settings.initial_cluster_token, &seen)?;
        if rules::lists(&seen).next().is_none() {
            // The second round also gives each host the time to see that there is no cluster yet.
            self.last_hosts.update(&hosts)?;
        } else if !self.is_unused {
            rules::check_unused_voter(name, first_start.identity.member_id, &seen)?;
        }
        Ok(first_start)
    }
}

/// What each other host says about the member `own`. The core decides what follows from that.
pub async fn reports(
    file: &Path,
    settings: &ClusterSettings,
    own: Identity,
    transport: &PeerTransport,
) -> Vec<HostReport> {
    // A member with data must be able to start without the file.
    let hosts = read(file, settings).unwrap_or_default();
    let seen = ask_all(hosts, &settings.name, Some(own.member_id), transport).await;
    rules::reports(&settings.name, own, &seen)
}

/// The work of a host that has a member.
pub struct Reconciler {
    pub file: PathBuf,
    pub settings: ClusterSettings,
    pub core_handle: CoreHandle,
    pub metrics: Metrics,
    pub port: PeerListener,
}

impl Reconciler {
    /// Changes the membership whenever this member leads.
    pub async fn run(&self) {
        let mut logged = None;
        let mut last_hosts = LastHosts::default();
        while !self.core_handle.is_closing() {
            if self.metrics.raft.is_leader.get() == 1 {
                let reason = self.round(&mut last_hosts).await.err().map(|obstacle| obstacle.to_string());
                if reason.is_some() && reason != logged {
                    warn!(reason, "the members do not match --members-file yet");
                }
                logged = reason;
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks for the removal of this member, which has stopped with outdated data. Returns false if the process shuts
    /// down before that. Its next start decides whether it sets the data aside.
    pub async fn wait_for_removal(&self, own: Identity) -> bool {
        let rounds = async {
            while !self.core_handle.is_closing() {
                let reports = reports(&self.file, &self.settings, own, &self.port.transport).await;
                if reports.iter().any(|report| report.lists_as_removed) {
                    return true;
                }
                sleep(PAUSE).await;
            }
            false
        };
        let host = WaitingHost::lost(&self.settings.name, own.member_id);
        tokio::select! {
            biased;
            is_removed = rounds => is_removed,
            never = self.port.serve_waiting_host(host) => match never {},
        }
    }

    async fn round(&self, last_hosts: &mut LastHosts) -> Result<(), Obstacle> {
        let hosts = read(&self.file, &self.settings)?;
        let is_steady = last_hosts.update(&hosts);
        // The list must be older than the responses. Otherwise a host that has just started would seem to have lost its
        // data.
        let listed = self.core_handle.call_as_root(Request::MemberList { linearizable: true }).await;
        let Response::MemberList { members, .. } = listed.map_err(Obstacle::NoMembers)? else {
            unreachable!("the response belongs to the request")
        };
        let unlisted = members.iter().filter(|member| !hosts.iter().any(|host| host.runs(member)));
        let unlisted = unlisted.map(ListedHost::of).collect();
        let ask = |hosts| ask_all(hosts, &self.settings.name, None, &self.port.transport);
        let (listed, unlisted) = tokio::join!(ask(hosts), ask(unlisted));
        let own = self.core_handle.identity();
        let Some(change) = rules::next_change(own.member_id, &members, &listed, &unlisted)? else {
            return Ok(());
        };
        if matches!(change, MembershipChange::RemoveUnlisted(_)) {
            is_steady?;
        }
        match self.core_handle.call_as_root(change.request(own.wall.unix_s())).await {
            Ok(_) => info!(%change, "changed the members to match --members-file"),
            Err(status) => return Err(Obstacle::Refused(change, status)),
        }
        Ok(())
    }
}

/// Asks all hosts but the one with `own_name`, which counts as silent. `asker`: the member whose data this host has.
async fn ask_all(
    hosts: Vec<ListedHost>,
    own_name: &str,
    asker: Option<MemberId>,
    transport: &PeerTransport,
) -> Vec<Seen> {
    let ask = |host: ListedHost| async move {
        let mut presence = Presence::Silent(String::new());
        let mut introduction = None;
        for url in &host.urls {
            if host.name != own_name && matches!(presence, Presence::Silent(_)) {
                (presence, introduction) = probe(asker, transport, &host.name, url).await;
            }
        }
        Seen { host, presence, introduction }
    };
    join_all(hosts.into_iter().map(ask)).await
}
