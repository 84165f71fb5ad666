//! Compares what a generation restores with a later snapshot. Cost: about 200 bytes of memory for each key.

use crate::catalog::{Catalog, Generation};
use crate::fingerprint::{Fingerprint, KeyHashes, Succession};
use crate::link::{Base, CheckResult};
use crate::objects::{BaseState, DamagedObject, ObjectReadError, Objects, Visit, unless_damaged};
use crate::replay::{Goal, Keys as _, LinkReplayError, Replay};

/// Why a generation has failed a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Finding {
    #[error(transparent)]
    Damaged(DamagedObject),
    #[error("the base at revision {revision} differs from the result of the previous base and its deltas")]
    Mismatch { revision: i64 },
}

/// How a cluster relates to a generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// It had the same keys at the last revision of the generation, and still has all later changes.
    Seamless,
    /// It has compacted that revision, but its older keys are those of the generation.
    AfterGap,
    /// It has another history, or nothing shows that it has the same.
    Doubtful,
    /// The comparison needs this object.
    Damaged(DamagedObject),
    /// Another uploader has continued the generation meanwhile, and may have removed what the comparison needs.
    Overtaken,
}

impl Finding {
    pub(crate) fn verdict(self) -> CheckResult {
        match self {
            Finding::Damaged(_) => CheckResult::Damaged,
            Finding::Mismatch { .. } => CheckResult::Mismatch,
        }
    }
}

/// Reads a base back from the store, restores its revision from the base before it, and compares the two.
pub fn check_base(
    objects: &dyn Objects,
    mut generation: Generation,
    base: &Base,
) -> Result<Option<Finding>, ObjectReadError> {
    let mut keys = KeyHashes::default();
    let mut damage = Vec::new();
    unless_damaged(
        objects.base(generation.number, &base.file, &mut |record| keys.apply(record)),
        &mut damage,
    )?;
    generation.bases.retain(|earlier| earlier.number == base.previous_base);
    if !damage.is_empty() || generation.bases.is_empty() {
        return Ok(damage.pop().map(Finding::Damaged));
    }
    let revision = base.gap_after.unwrap_or(base.moment()).revision;
    let (mut damage, is_equal) =
        match Replay::run(objects, &generation, Goal::Revision(revision), &KeyHashes::default()) {
            Ok(replay) => (replay.damage, base.gap_after.is_some() || replay.keys == keys),
            Err(LinkReplayError::Unreachable(why)) => (why.damage, false),
            Err(LinkReplayError::Read(error)) => return Err(error),
        };
    let mismatch = (!is_equal).then_some(Finding::Mismatch { revision });
    Ok(damage.pop().map(Finding::Damaged).or(mismatch))
}

/// Compares the end of a generation with a new snapshot of the cluster, which `read_snapshot` reads.
pub fn continuity(
    objects: &dyn Objects,
    generation: &Generation,
    read_snapshot: impl FnOnce(Visit<'_>) -> Result<BaseState, ObjectReadError>,
) -> Result<Continuity, ObjectReadError> {
    let replay = match Replay::run(objects, generation, Goal::Latest, &KeyHashes::default()) {
        Ok(replay) => replay,
        Err(LinkReplayError::Unreachable(why)) => {
            let catalog = Catalog::read(objects)?;
            let has_grown = catalog
                .generation(generation.number)
                .is_some_and(|now| now.last_link() > generation.last_link());
            if has_grown {
                return Ok(Continuity::Overtaken);
            }
            return Ok(why.damage.last().copied().map_or(Continuity::Doubtful, Continuity::Damaged));
        }
        Err(LinkReplayError::Read(error)) => return Err(error),
    };
    let revision = replay.moment.revision;
    let mut has_all_changes = false;
    let succession =
        Fingerprint { backup: replay.base.backup, revision, keys: replay.keys }.compare(|visit| {
            let backup = read_snapshot(visit)?.backup;
            has_all_changes = backup.compact_revision <= revision;
            Ok(backup)
        })?;
    Ok(match succession {
        Succession::Continues | Succession::Emptied if has_all_changes => Continuity::Seamless,
        Succession::Continues => Continuity::AfterGap,
        _ => Continuity::Doubtful,
    })
}
