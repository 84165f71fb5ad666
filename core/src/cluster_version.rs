//! The cluster version: the release that all members behave as, and the target of a downgrade.
//!
//! Source: etcd 3.7.4 server/etcdserver/version/{monitor,downgrade,version}.go, cluster_util.go
//! (convertToClusterVersion).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::status::Status;

/// Major and minor version. Members with different patch versions behave alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion {
    /// The 3 of 3.7.
    pub major: u32,
    /// The 7 of 3.7.
    pub minor: u32,
}

impl ClusterVersion {
    /// The version of this program.
    pub const OURS: ClusterVersion = ClusterVersion { major: 3, minor: 7 };

    /// Parses `3.6`, `3.6.1`, and patch versions with the suffixes of semantic versioning.
    pub fn parse(text: &str) -> Option<ClusterVersion> {
        let (numbers, has_suffix) = match text.find(['-', '+']) {
            Some(at) => (&text[..at], true),
            None => (text, false),
        };
        let mut parts = numbers.split('.').map(|part| part.parse::<u32>().ok());
        let version = ClusterVersion { major: parts.next()??, minor: parts.next()?? };
        let patch = parts.next();
        let is_whole = patch.map_or(!has_suffix, |patch| patch.is_some());
        (is_whole && parts.next().is_none()).then_some(version)
    }

    /// Whether `target` is exactly one minor version lower.
    pub fn is_followed_by(self, target: ClusterVersion) -> bool {
        self.major == target.major && self.minor.checked_sub(1) == Some(target.minor)
    }

    /// As a version with three numbers, whose patch number is 0.
    pub fn with_patch(self) -> String {
        format!("{self}.0")
    }
}

impl Default for ClusterVersion {
    fn default() -> ClusterVersion {
        ClusterVersion::OURS
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The cluster version, and the target of a downgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// The version at which the cluster operates.
    pub cluster: ClusterVersion,
    /// Target of the current downgrade.
    pub downgrade: Option<ClusterVersion>,
}

impl Versions {
    /// Whether a downgrade to `target` can start. Errors: it is not exactly one minor version lower, or another
    /// downgrade is in progress.
    pub fn check_downgrade(&self, target: ClusterVersion) -> Result<(), Status> {
        if !self.cluster.is_followed_by(target) {
            return Err(Status::InvalidDowngradeTargetVersion);
        }
        if self.downgrade.is_some() {
            return Err(Status::DowngradeInProcess);
        }
        Ok(())
    }

    /// The new cluster version, if it has to change. `oldest`: the oldest release that a member runs.
    pub fn next(&self, oldest: ClusterVersion) -> Option<ClusterVersion> {
        match self.downgrade {
            Some(target) => {
                let is_due = self.cluster.is_followed_by(target) && oldest.is_followed_by(target);
                is_due.then_some(target)
            }
            None => (oldest > self.cluster).then_some(oldest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn version(major: u32, minor: u32) -> ClusterVersion {
        ClusterVersion { major, minor }
    }

    #[test]
    fn versions_are_parsed_as_in_etcd() {
        for text in ["3.6", "3.6.0", "3.6.12", "3.6.0-rc.1", "3.6.0+build"] {
            assert_eq!(ClusterVersion::parse(text), Some(version(3, 6)), "{text}");
        }
        for text in ["", "x", "3", "3.", "3.x", "3.6.x", "3.6-rc.1", "3.6.0.1", "3.-6"] {
            assert_eq!(ClusterVersion::parse(text), None, "{text}");
        }
    }

    #[test]
    fn cluster_can_be_downgraded_by_one_minor_version_and_upgraded_again() {
        let mut versions = Versions::default();
        let ours = ClusterVersion::OURS;
        let target = version(ours.major, ours.minor - 1);
        assert_eq!(versions.check_downgrade(ours), Err(Status::InvalidDowngradeTargetVersion));
        assert_eq!(versions.check_downgrade(version(3, 1)), Err(Status::InvalidDowngradeTargetVersion));
        assert_eq!((versions.check_downgrade(target), versions.next(ours)), (Ok(()), None));
        versions.downgrade = Some(target);
        assert_eq!(versions.check_downgrade(target), Err(Status::DowngradeInProcess));
        assert_eq!(versions.next(ours), Some(target));
        versions.cluster = target;
        assert_eq!((versions.next(ours), versions.next(target)), (None, None));
        versions.downgrade = None;
        assert_eq!((versions.next(ours), versions.next(target)), (Some(ours), None));
    }
}
