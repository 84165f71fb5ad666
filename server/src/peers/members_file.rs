//! `--members-file`: the cluster makes its members match a list of hosts, which an orchestrator keeps up to date.
//!
//! A host without data says so on its peer port, and waits. The leader asks all hosts once a second, and makes at most one
//! change. Neither remembers anything between two rounds, so each may crash at any point. `rules` has the decisions.

mod list;
mod rules;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use holdfast_core::request::{Request, Response};
use holdfast_core::status::Status;
use holdfast_core::wal::Identity;
use holdfast_net::core_handle::CoreHandle;
use holdfast_net::peer::{PeerTransport, Presence, WaitingHost, probe};
use thiserror::Error;
use tokio::time::sleep;
use tracing::{info, warn};

pub use self::list::read;
use self::list::{Host, ListError};
use self::rules::{Change, Seen, Wait};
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
    #[error("cannot list the members: {0}")]
    NoMembers(Status),
    #[error("cannot {0}: {1}")]
    Refused(Change, Status),
}

/// Waits until this host, which has no data, may start as a member.
pub async fn wait_for_admission(file: &Path, settings: &ClusterSettings, port: &PeerListener) -> FirstStart {
    let round = async || -> Result<FirstStart, Obstacle> {
        let seen = ask_all(read(file, settings)?, &settings.name, &port.transport).await;
        Ok(rules::first_start(&settings.name, &settings.initial_cluster_token, &seen)?)
    };
    let rounds = async {
        let mut logged = None;
        loop {
            let reason = match round().await {
                Ok(first_start) => return first_start,
                Err(obstacle) => obstacle.to_string(),
            };
            if logged.replace(reason.clone()).as_ref() != Some(&reason) {
                info!(reason, "this host has no data, and waits to join the cluster");
            }
            sleep(PAUSE).await;
        }
    };
    tokio::select! {
        biased;
        first_start = rounds => first_start,
        never = port.serve_waiting_host(WaitingHost::empty(&settings.name)) => match never {},
    }
}

/// Whether another member reports that this one has been removed.
pub async fn is_removed(
    file: &Path,
    settings: &ClusterSettings,
    own: Identity,
    transport: &PeerTransport,
) -> bool {
    // A member with data must be able to start without the file.
    let seen = ask_all(read(file, settings).unwrap_or_default(), &settings.name, transport).await;
    rules::lists(&seen).any(|list| list.cluster_id == own.cluster_id && list.removed.contains(&own.member_id))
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
        while !self.core_handle.is_closing() {
            if self.metrics.raft.is_leader.get() == 1 {
                let reason = self.round().await.err().map(|obstacle| obstacle.to_string());
                if reason.is_some() && reason != logged {
                    warn!(reason, "the members do not match --members-file yet");
                }
                logged = reason;
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks for the removal of this member, which has stopped with outdated data. Returns false if the process shuts down
    /// before that.
    pub async fn wait_for_removal(&self, own: Identity) -> bool {
        let rounds = async {
            while !self.core_handle.is_closing() {
                if is_removed(&self.file, &self.settings, own, &self.port.transport).await {
                    return true;
                }
                sleep(PAUSE).await;
            }
            false
        };
        tokio::select! {
            biased;
            is_removed = rounds => is_removed,
            never = self.port.serve_waiting_host(WaitingHost::outdated(&self.settings.name)) => match never {},
        }
    }

    async fn round(&self) -> Result<(), Obstacle> {
        let hosts = read(&self.file, &self.settings)?;
        // The list must be older than the responses. Otherwise a host that has just started would seem to have lost its data.
        let listed = self.core_handle.call_as_root(Request::MemberList { linearizable: true }).await;
        let Response::MemberList { members, .. } = listed.map_err(Obstacle::NoMembers)? else {
            unreachable!("the response belongs to the request")
        };
        let unlisted = members.iter().filter(|member| !hosts.iter().any(|host| host.runs(member)));
        let unlisted = unlisted.map(Host::of).collect();
        let ask = |hosts| ask_all(hosts, &self.settings.name, &self.port.transport);
        let (listed, unlisted) = tokio::join!(ask(hosts), ask(unlisted));
        let own = self.core_handle.identity();
        let Some(change) = rules::next_change(own.member_id, &members, &listed, &unlisted)? else {
            return Ok(());
        };
        match self.core_handle.call_as_root(change.request(own.wall.unix_s())).await {
            Ok(_) => info!(%change, "changed the members to match --members-file"),
            Err(status) => return Err(Obstacle::Refused(change, status)),
        }
        Ok(())
    }
}

/// Asks all hosts but the one with `own_name`, which counts as silent.
async fn ask_all(hosts: Vec<Host>, own_name: &str, transport: &PeerTransport) -> Vec<Seen> {
    let ask = |host: Host| async move {
        let mut presence = Presence::Silent(String::new());
        for url in &host.urls {
            if host.name != own_name && matches!(presence, Presence::Silent(_)) {
                presence = probe(transport, &host.name, url).await;
            }
        }
        Seen { host, presence }
    };
    join_all(hosts.into_iter().map(ask)).await
}
