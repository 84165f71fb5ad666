//! Downgrades of the cluster version: what the log makes of them, and operators that restart members with the older
//! release.

use holdfast_core::cluster_version::{ClusterVersion, Versions};
use holdfast_core::command::{Action, Command};
use holdfast_core::raft::Payload;
use holdfast_core::request::{DowngradeAction, Request, Response};
use holdfast_core::status::Status;
use holdfast_scenarios::is_unknown;

use super::{Phase, World};
use crate::check::matching::is_overload;
use crate::marks::Mark;
use crate::record::Class;

/// The release to which clusters are downgraded.
const OLDER: ClusterVersion = ClusterVersion { major: 3, minor: 6 };

/// The versions after each committed entry that may have changed them, oldest first.
#[derive(Debug, Default)]
pub struct VersionHistory(Vec<(u64, Versions)>);

impl VersionHistory {
    fn at(&self, index: u64) -> Versions {
        self.0
            .iter()
            .rev()
            .find(|(from, _)| *from <= index)
            .map(|(_, versions)| *versions)
            .unwrap_or_default()
    }

    /// All versions that a member has while it applies the entries from `from` to `to`.
    fn within(&self, from: u64, to: u64) -> impl Iterator<Item = Versions> {
        let later = self.0.iter().filter(move |(index, _)| (from..=to).contains(index));
        later.map(|(_, versions)| *versions).chain([self.at(from)])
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

impl World {
    /// Applies a newly committed entry to the versions. The cluster version may fall only for a downgrade.
    pub(super) fn observe_downgrade(&mut self, index: u64) {
        let Payload::Command(bytes) = self.history.log[index as usize - 1].payload.clone() else { return };
        let Ok(Command { action, .. }) = Command::decode(bytes) else { return };
        let mut versions = self.checker.versions.at(index);
        match action {
            Action::DowngradeSet { target: Some(target) } if refusal(versions, target).is_some() => return,
            Action::DowngradeSet { target } => versions.downgrade = target,
            Action::ClusterVersionSet { version } => {
                // The downgrade may have been canceled after the leader's proposal.
                let was_target =
                    self.checker.versions.within(0, index).any(|past| past.downgrade == Some(version));
                if version != ClusterVersion::OURS && !was_target {
                    self.fail(
                        "downgrade",
                        format!("entry {index} sets the cluster version {version} without a request"),
                    );
                }
                self.marks.hit_if(Mark::ClusterVersionRaised, version > versions.cluster);
                versions.cluster = version;
            }
            _ => return,
        }
        self.checker.versions.0.push((index, versions));
    }

    /// Checks that a member has the versions that follow from the entries that it has applied.
    pub(super) fn check_versions(&mut self, m: usize) {
        let state = self.machines[m].process.as_ref().expect("it is running").node.state();
        let expected = self.checker.versions.at(state.applied.0);
        if state.versions != expected {
            let what =
                format!("m{m} has {:?} after entry {}, not {expected:?}", state.versions, state.applied);
            self.fail("downgrade", what);
        }
    }

    /// Checks that a response follows from versions that the member has had since the request arrived.
    pub(super) fn check_downgrade_response(
        &mut self,
        m: usize,
        op: usize,
        result: &Result<Response, Status>,
    ) {
        let Request::Downgrade { action, version } = &self.history.ops[op].request else { return };
        let target = ClusterVersion::parse(version);
        let (first, last) = (self.arrival(op).applied, self.checker.statuses[m].applied);
        let mut past = self.checker.versions.within(first, last).collect::<Vec<_>>().into_iter();
        let is_right = match (result, action) {
            (Err(status), _) if is_unknown(*status) || is_overload(*status) => true,
            (Err(Status::NotSupportedForLearner), _) => true,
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
            self.fail("downgrade", format!("m{m} answers {action:?} {version} with {result:?}"));
        }
    }

    /// The release with which the next process of a member starts. Operators install the older one when the cluster has
    /// its version, and the newer one again some time after the downgrade.
    pub(super) fn choose_release(&mut self, m: usize) -> ClusterVersion {
        let versions = self.checker.versions.at(u64::MAX);
        let probability = if versions.downgrade.is_some() { 0.9 } else { 0.2 };
        let may_be_older = versions.cluster == OLDER && self.phase == Phase::Faults;
        let is_older = may_be_older && self.rng_for("release", m as u64, self.now_ns).chance(probability);
        self.machines[m].has_run_older_release |= is_older;
        if is_older { OLDER } else { ClusterVersion::OURS }
    }

    /// A member may stop because of its release only if that is older than the version in its state.
    pub(super) fn on_older_release(&mut self, m: usize, why: &str) {
        let process = self.machines[m].process.as_ref().expect("it is running");
        if process.release >= process.node.state().versions.cluster {
            return self.fail("downgrade", format!("m{m} stopped: {why}"));
        }
        self.log(Some(m), Class::Start, || format!("m{m} stops: {why}"));
        self.end_run(m, false, "because its release is too old");
    }

    /// The leader ends a downgrade only if each of its members has run the older release.
    pub(super) fn on_downgraded(&mut self, m: usize) {
        self.marks.hit(Mark::DowngradeCompleted);
        let status = self.checker.statuses[m];
        let members = self.checker.configs.members_at(status.applied_before);
        let is_newer = |other: &usize| !self.machines[*other].has_run_older_release;
        if let Some(newer) = members.into_iter().filter_map(|id| self.number_of(id)).find(is_newer) {
            self.fail(
                "downgrade",
                format!("m{m} ends the downgrade, but m{newer} has never run the older release"),
            );
        }
    }

    /// After the faults, the cluster has the version of its downgrade. Without one, it has the newer version as soon as all
    /// members run that release.
    pub(super) fn check_cluster_version(&mut self) {
        let versions = self.checker.versions.at(u64::MAX);
        let is_newer =
            |m: usize| self.machines[m].process.as_ref().is_some_and(|p| p.release == ClusterVersion::OURS);
        let newer_count = self.healthy().filter(|m| is_newer(*m)).count();
        let expected = versions.downgrade.unwrap_or(ClusterVersion::OURS);
        if newer_count == self.checker.configs.member_table().list().len() && versions.cluster != expected {
            self.fail(
                "downgrade",
                format!("all members run the newer release, but the cluster has {versions:?}"),
            );
        }
    }
}
