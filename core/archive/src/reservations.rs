//! The revision with which a restored cluster begins.
//!
//! It must exceed all that clients have seen, and the members of one cluster must get the same one. So a restore rounds
//! it up, which copies of a growing archive do alike, and records it. The same restore then finds it again until a
//! backup shows that its cluster has run.

use crate::catalog::Catalog;
use crate::names::Reservation;

/// More revisions than a cluster is expected to create without a backup.
pub const REVISION_STEP: i64 = 1_000_000_000;

/// The restore of one member.
#[derive(Clone, Debug)]
pub struct Claim {
    /// A hash of the flags of the cluster, and of the restored state.
    pub cluster: u64,
    /// The ids that this member and the others would get from the flags alone.
    pub member: u64,
    pub other_members: Vec<u64>,
}

/// How the revision of a restore relates to earlier restores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precedent {
    /// None has influenced it.
    None,
    /// Another member has got it.
    Joined,
    /// This member has got it before.
    Repeated,
    /// It is above that of another restore.
    Raised,
    /// Like `Raised`, and that restore has the same members, and still lacks this one.
    OtherMoment,
}

impl Catalog {
    pub fn reserve(&self, claim: &Claim) -> (Reservation, Precedent) {
        let Claim { cluster, member, other_members } = claim;
        let at = |revision| Reservation { revision, cluster: *cluster, member: *member };
        let heads = self.generations.iter().filter_map(|generation| generation.head.as_ref());
        let saved = heads.map(|head| head.summary.cursor.revision).max().unwrap_or(0);

        // A single member has to agree with no other, so each of its restores gets new revisions.
        let same = self
            .reservations
            .iter()
            .rfind(|earlier| earlier.cluster == *cluster && !other_members.is_empty());
        if let Some(own) = same.map(|same| at(same.revision)) {
            if !self.reservations.contains(&own) && saved < own.revision.saturating_add(REVISION_STEP) {
                return (own, Precedent::Joined);
            }
            if saved < own.revision {
                return (own, Precedent::Repeated);
            }
        }

        let last = self.reservations.last();
        let precedent = match last {
            None => Precedent::None,
            Some(last) => {
                let lacks_this = !self.reservations.contains(&Reservation { member: *member, ..*last });
                let is_open = saved < last.revision && other_members.contains(&last.member) && lacks_this;
                if is_open { Precedent::OtherMoment } else { Precedent::Raised }
            }
        };

        let highest = last.map_or(saved, |last| saved.max(last.revision));
        let steps = (highest - 1).div_euclid(REVISION_STEP) + 2;
        (at(steps.saturating_mul(REVISION_STEP)), precedent)
    }
}
