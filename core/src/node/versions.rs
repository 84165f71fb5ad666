//! The versions that all members support: the state version, which decides how entries are applied, and the cluster
//! version of etcd, which a downgrade lowers.
//!
//! While a version may change, each member reports to the leader what it supports. Only recent reports count, since a
//! member may have been rolled back to an earlier release. The leader changes a version through the log. If a member
//! meets entries of a state version that it does not support, it stops with an error; it never skips an entry. A
//! downgrade first lowers the cluster version, so that members can then be restarted with the older release one by one.
//!
//! Source: etcd 3.7.4 server/etcdserver/version/monitor.go, which queries all members every four seconds.

use std::collections::BTreeMap;

use super::cluster::PING_TICKS;
use super::pending::Until;
use super::{Config, Proposals, Turn, View};
use crate::base::{Instant, MemberId};
use crate::boundary::{Halt, Input, Note};
use crate::cluster_version::{ClusterVersion, Versions};
use crate::command::Action;
use crate::peer::PeerMessage;
use crate::request::{DowngradeAction, Request};
use crate::state::{DOWNGRADES_SINCE, ETCD_SINCE, FIRST_STATE_VERSION};

/// Ticks for which a report counts. It is repeated with every ping, so three of four may be lost.
const REPORT_VALID_TICKS: u64 = 4 * PING_TICKS;

/// Pause before an unapplied state version is proposed again.
const RETRY_NS: u64 = 1_000_000_000;

/// Pause between two checks of the cluster version (etcd: monitorVersionInterval).
const CHECK_INTERVAL_NS: u64 = 4_000_000_000;

/// What the members have reported to the leader, and when it last used the reports.
#[derive(Default)]
pub(super) struct MemberVersions {
    /// The newest state version that each other member supports.
    pub state_versions: BTreeMap<MemberId, (u32, Instant)>,
    /// The release that each other member runs.
    pub releases: BTreeMap<MemberId, (ClusterVersion, Instant)>,
    /// When a higher state version was last proposed.
    raised_at: Option<Instant>,
    /// When the cluster version was last checked, and when a downgrade was last checked for completion.
    checked_at: Instant,
    downgrade_checked_at: Instant,
}

impl MemberVersions {
    pub fn forget(&mut self, member: MemberId) {
        self.state_versions.remove(&member);
        self.releases.remove(&member);
    }

    /// The cluster version in the state has changed. The next check comes after a full pause.
    pub fn on_change(&mut self, turn: &mut Turn<'_>, versions: Versions) {
        (self.checked_at, self.downgrade_checked_at) = (turn.now, turn.now);
        turn.note(Note::ClusterVersion { versions, is_replayed: false });
    }

    /// On each tick: reports what this member supports to the leader, or, on the leader, changes the versions. Does
    /// nothing while all members support the current ones. `may_report`: pings are sent on this tick, and reports too.
    pub fn tick(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        proposals: &mut Proposals,
        may_report: bool,
    ) {
        let View { config, state, consensus, .. } = view;
        if !consensus.is_booted() {
            return;
        }
        let ours = config.cluster_version;
        let leader = consensus.leader().filter(|_| may_report);
        self.offer_state_version(turn, view, proposals, may_report);
        if state.version < DOWNGRADES_SINCE {
            return;
        }
        if ours < state.versions.cluster {
            return turn.halt(Halt::InvalidDowngrade { own: ours, cluster: state.versions.cluster });
        }
        if state.versions.downgrade.is_some() || state.versions.cluster != ours {
            if consensus.is_leader() {
                self.change_cluster_version(turn, view, proposals);
            } else if let Some(leader) = leader {
                turn.send(leader, PeerMessage::Release { version: ours });
            }
        }
    }

    /// If this member supports a higher state version, reports it to the leader. The leader tries to raise it instead.
    pub fn offer_state_version(
        &mut self,
        turn: &mut Turn<'_>,
        view: &View<'_>,
        proposals: &mut Proposals,
        may_report: bool,
    ) {
        let state_version = view.config.state_version_max;
        // etcd has no state versions.
        if view.state.version >= state_version || view.state.follows_etcd() || proposals.imitates_etcd {
            return;
        }

        if view.consensus.is_leader() {
            self.raise_state_version(turn, view, proposals);
        } else if let Some(leader) = view.consensus.leader().filter(|_| may_report) {
            turn.send(leader, PeerMessage::StateVersion { state_version });
        }
    }

    /// Proposes the state version that all members support, if it is higher. Only on the leader.
    fn raise_state_version(&mut self, turn: &Turn<'_>, view: &View<'_>, proposals: &mut Proposals) {
        let is_due = self.raised_at.is_none_or(|at| turn.now.since_ns(at) >= RETRY_NS);
        let version = self.version_supported_by_all(turn.now, view);
        if is_due && version > view.state.version {
            self.raised_at = Some(turn.now);
            proposals.propose_as_leader(turn, view.consensus.term(), Action::StateVersionSet { version });
        }
    }

    /// The newest state version that all members, learners included, have recently reported; 0 if a report is missing.
    fn version_supported_by_all(&self, now: Instant, view: &View<'_>) -> u32 {
        let reported_version = |id: MemberId| {
            if id == view.config.id() {
                view.config.state_version_max
            } else {
                recent(&self.state_versions, id, now, view.config).unwrap_or(0)
            }
        };
        view.state.members.iter().map(|member| reported_version(member.id)).min().unwrap_or(0)
    }

    /// Raises the cluster version when all members run a newer release, lowers it for a downgrade, and ends a downgrade
    /// that is complete.
    fn change_cluster_version(&mut self, turn: &mut Turn<'_>, view: &View<'_>, proposals: &mut Proposals) {
        let now = turn.now;
        let term = view.consensus.term();
        let versions = view.state.versions;
        let Some((oldest, newest)) = self.oldest_and_newest(now, view) else { return };
        if now.since_ns(self.checked_at) >= CHECK_INTERVAL_NS {
            self.checked_at = now;
            if let Some(version) = versions.next(oldest) {
                proposals.propose_as_leader(turn, term, Action::ClusterVersionSet { version });
            }
        }
        let is_due = view.config.downgrade_check_ns.is_some_and(|interval_ns| {
            now.since_ns(self.downgrade_checked_at) >= interval_ns
                && versions.downgrade == Some(versions.cluster)
        });
        if is_due {
            self.downgrade_checked_at = now;
            if oldest == versions.cluster && newest == versions.cluster {
                turn.note(Note::Downgraded { version: oldest });
                proposals.propose_as_leader(turn, term, Action::DowngradeSet { target: None });
            }
        }
    }

    /// The oldest and the newest release among all members; `None` if one of them has not reported recently.
    fn oldest_and_newest(&self, now: Instant, view: &View<'_>) -> Option<(ClusterVersion, ClusterVersion)> {
        let (mut oldest, mut newest) = (view.config.cluster_version, view.config.cluster_version);
        for member in view.state.members.iter().filter(|member| member.id != view.config.id()) {
            let version = recent(&self.releases, member.id, now, view.config)?;
            (oldest, newest) = (oldest.min(version), newest.max(version));
        }
        Some((oldest, newest))
    }
}

/// Delays a request that needs a higher state version, for as long as the members may take to agree on it. A new
/// cluster serves clients some ticks before it raises its version.
pub(super) fn delay_for_state_version(turn: &Turn<'_>, view: &View<'_>, input: &Input) -> Option<Until> {
    let version = match input {
        Input::Client { request: Request::Downgrade { action: DowngradeAction::Enable, .. }, .. } => {
            DOWNGRADES_SINCE
        }
        // The hash changes with the version. In a cluster that is upgraded, that can take any time.
        Input::Client { request: Request::HashKv { .. }, .. }
            if view.config.state_version_max >= ETCD_SINCE =>
        {
            FIRST_STATE_VERSION + 1
        }
        _ => return None,
    };
    let deadline = turn.deadline.min(turn.now.plus_ns(REPORT_VALID_TICKS * view.config.heartbeat_ns));
    (view.state.version < version).then_some(Until::StateVersion { version, deadline })
}

/// What `member` has reported recently.
fn recent<T: Copy>(
    reports: &BTreeMap<MemberId, (T, Instant)>,
    member: MemberId,
    now: Instant,
    config: &Config,
) -> Option<T> {
    let (report, at) = reports.get(&member)?;
    (now.since_ns(*at) <= REPORT_VALID_TICKS * config.heartbeat_ns).then_some(*report)
}
