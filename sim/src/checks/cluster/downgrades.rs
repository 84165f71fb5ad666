//! Downgrades of the cluster version: what the log makes of them, and the checks that members agree with that.

use holdfast_core::Status;
use holdfast_core::internal::cluster_version::{ClusterVersion, Versions};
use holdfast_core::internal::command;
use holdfast_core::internal::command::Command;
use holdfast_core::internal::raft::Payload;
use holdfast_core::internal::state::STATE_VERSION;
use holdfast_core::request::{DowngradeAction, Request, Response};
use holdfast_scenarios::is_unknown;

use super::Checks;
use crate::checks::history::matching::is_overload;
use crate::marks::Mark;
use crate::plan::Plan;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// The release to which clusters are downgraded.
pub const OLDER: ClusterVersion = ClusterVersion { major: 3, minor: 6 };

/// The versions that the cluster has had.
#[derive(Debug, Default)]
pub struct VersionHistory {
    /// The versions after each committed entry that may have changed them, oldest first.
    changes: Vec<(u64, Versions)>,
    /// Newest state version of any member.
    pub state_version: u32,
    /// Whether some members began the run with the previous release.
    pub began_mixed: bool,
}

impl VersionHistory {
    pub fn new(plan: &Plan) -> VersionHistory {
        let began_mixed = plan.all_members().any(|member| member.state_version < STATE_VERSION);
        VersionHistory { began_mixed, ..VersionHistory::default() }
    }

    /// Records a restore: the new cluster has the versions of a first start.
    pub fn reset_at(&mut self, index: u64) {
        self.changes.push((index, Versions::default()));
    }

    pub fn at(&self, index: u64) -> Versions {
        self.changes
            .iter()
            .rev()
            .find(|(from, _)| *from <= index)
            .map(|(_, versions)| *versions)
            .unwrap_or_default()
    }

    /// All versions that a member has while it applies the entries from `from` to `to`.
    fn within(&self, from: u64, to: u64) -> impl Iterator<Item = Versions> {
        let later = self.changes.iter().filter(move |(index, _)| (from..=to).contains(index));
        later.map(|(_, versions)| *versions).chain([self.at(from)])
    }
}

impl Checks {
    /// Applies a newly committed entry to the versions. The cluster version may fall only for a downgrade.
    pub fn observe_downgrade(&mut self, env: &mut Environment, index: u64) {
        let Payload::Command(bytes) = env.history.log[index as usize - 1].payload.clone() else { return };
        let Ok(Command { action, .. }) = Command::decode(bytes) else { return };
        let mut versions = self.versions.at(index);
        match action {
            command::Action::DowngradeSet { target: Some(target) } if refusal(versions, target).is_some() => {
                return;
            }
            command::Action::DowngradeSet { target } => versions.downgrade = target,
            command::Action::ClusterVersionSet { version } => {
                // The downgrade may have been canceled after the leader's proposal.
                let was_target = self.versions.within(0, index).any(|past| past.downgrade == Some(version));
                if version != ClusterVersion::OURS && !was_target {
                    let what = format!("entry {index} sets the cluster version {version} without a request");
                    env.fail("downgrade", "version-falls-on-request", what);
                }
                env.marks.hit_if(Mark::ClusterVersionRaised, version > versions.cluster);
                versions.cluster = version;
            }
            _ => return,
        }
        self.versions.changes.push((index, versions));
    }

    /// Checks that a member has the versions that follow from the entries that it has applied.
    pub fn check_versions(&self, env: &mut Environment, machines: &Machines, m: usize) {
        let state = machines[m].process.as_ref().expect("it is running").node.state();
        let expected = self.versions.at(state.applied.0);
        if state.versions != expected {
            let what = format!(
                "{m} has {:?} after entry {}, not {expected:?}",
                state.versions,
                state.applied,
                m = env.plan.names.of(m)
            );
            env.fail("downgrade", "versions-follow-log", what);
        }
    }

    /// Checks that a response follows from versions that the member has had since the request arrived.
    pub fn check_downgrade_response(
        &self,
        env: &mut Environment,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let Request::Downgrade { action, version } = &env.history.ops[op].request else { return };
        let target = ClusterVersion::parse(version);
        let first = self.arrival(env, op).applied;
        let last = self.statuses[m].applied;
        let mut past = self.versions.within(first, last).collect::<Vec<_>>().into_iter();
        let is_right = match (result, action) {
            (Err(status), _) if is_unknown(*status) || is_overload(*status) => true,
            (Err(Status::NotSupportedForLearner), _) => true,
            (Err(Status::NotCapable), _) => env.history.follows_etcd_at(first as usize),
            (Err(status), _) => {
                target.is_some_and(|target| past.any(|past| refusal(past, target) == Some(*status)))
            }
            (Ok(Response::Downgrade { version, .. }), DowngradeAction::Validate) => past.any(|past| {
                past.cluster == *version && target.is_some_and(|target| refusal(past, target).is_none())
            }),
            (Ok(Response::Downgrade { version, .. }), _) => {
                past.any(|past| past == Versions { cluster: *version, downgrade: target })
            }
            (Ok(_), _) => false,
        };
        if !is_right {
            let what = format!("{m} answers {action:?} {version} with {result:?}", m = env.plan.names.of(m));
            env.fail("downgrade", "downgrade-response", what);
        }
    }

    /// The leader ends a downgrade only if each of its members has run the older release.
    pub fn on_downgraded(&self, env: &mut Environment, machines: &Machines, m: usize) {
        env.marks.hit(Mark::DowngradeCompleted);
        let status = self.statuses[m];
        let members = self.configs.members_at(status.applied_before);
        let is_newer = |other: &usize| !self.members[*other].has_run_older_release;
        if let Some(newer) = members.into_iter().filter_map(|id| machines.number_of(id)).find(is_newer) {
            let what = format!(
                "{m} ends the downgrade, but {newer} has never run the older release",
                m = env.plan.names.of(m),
                newer = env.plan.names.of(newer)
            );
            env.fail("downgrade", "downgrade-waits-for-all", what);
        }
    }

    /// After the faults, the cluster has the version of its downgrade. Without one, it has the newer version as soon as
    /// all members run that release.
    pub fn check_cluster_version(&self, env: &mut Environment, machines: &Machines) {
        let versions = self.versions.at(u64::MAX);
        let is_newer =
            |m: usize| machines[m].process.as_ref().is_some_and(|p| p.release == ClusterVersion::OURS);
        let newer_count = self.healthy(machines).filter(|m| is_newer(*m)).count();
        let expected = versions.downgrade.unwrap_or(ClusterVersion::OURS);
        if newer_count == self.configs.member_table().list().len() && versions.cluster != expected {
            let what = format!("all members run the newer release, but the cluster has {versions:?}");
            env.fail("downgrade", "cluster-version-after-faults", what);
        }
    }
}

/// Why a downgrade to `target` cannot start. Source: etcd 3.7.4 server/etcdserver/version/manager.go.
fn refusal(versions: Versions, target: ClusterVersion) -> Option<Status> {
    if (target.major, target.minor + 1) != (versions.cluster.major, versions.cluster.minor) {
        Some(Status::InvalidDowngradeTargetVersion)
    } else {
        versions.downgrade.map(|_| Status::DowngradeInProcess)
    }
}
