//! Checks each new base, and then removes what is outdated. Deltas continue meanwhile.

use super::context::Context;
use super::{Task, UploadNote};
use crate::catalog::Generation;
use crate::check::Finding;
use crate::link::{Head, LinkContents};
use crate::names::{LinkName, Name};
use crate::objects::{DamagedObject, ObjectFault};
use crate::retention;

/// The limits of the pause before damage is confirmed. Within them, it is the interval of the bases.
const SECOND_LOOK_MS_MIN: u64 = 3000;
const SECOND_LOOK_MS_MAX: u64 = 300_000;

/// A step of the clock outlasts its deltas by so many links, an hour by default, because it may still be corrected.
const STEP_KEPT_LINKS: u64 = 360;

#[derive(Default)]
pub struct Upkeep {
    stage: Stage,
    /// The catalog has to be read again.
    pub is_due: bool,
    /// Checks do not wait for a removal, which a store may refuse for ever.
    is_removing: bool,
}

#[derive(Default)]
enum Stage {
    #[default]
    Idle,
    /// The catalog must contain this link.
    Listing(LinkName),
    Checking(Pass),
    /// The result waits for its link.
    Checked(Result<Pass, Finding>),
}

/// What follows if a base passes its check.
#[derive(Clone, Copy)]
struct Pass {
    checked_base: u64,
    first_base: Option<u64>,
}

impl Upkeep {
    pub fn list_if_due(&mut self, context: &mut Context, head: &Head) {
        if self.is_due && matches!(self.stage, Stage::Idle) {
            self.is_due = false;
            self.stage = Stage::Listing(head.name);
            context.start(Task::ReadCatalog);
        }
    }

    pub fn on_listed(&mut self, context: &mut Context, head: &Head, generation: Generation) {
        let Stage::Listing(known) = self.stage else { unreachable!("the catalog was requested") };
        let lost = DamagedObject { name: Name::Link(known), fault: ObjectFault::Missing };
        let lost = (generation.last_link() < known.number).then_some(lost);
        if let Some(damage) = generation.damage.first().copied().or(lost) {
            return self.on_damage(context, known, damage);
        }
        let outdated = retention::outdated(&generation);
        if !outdated.is_empty() && !self.is_removing {
            self.is_removing = true;
            context.start(Task::Remove(outdated));
        }
        self.stage = Stage::Idle;
        if let Some(base) =
            generation.bases.iter().find(|base| base.number > head.summary.checked_base).cloned()
        {
            let first_base = retention::first_base(&generation, base.number, context.settings.keep);
            self.stage = Stage::Checking(Pass { checked_base: base.number, first_base });
            context.start(Task::Check(generation.into(), base.into()));
        }
    }

    pub fn on_checked(&mut self, context: &mut Context, head: &Head, finding: Option<Finding>) {
        let Stage::Checking(pass) = self.stage else { unreachable!("the check was requested") };
        if let Some(Finding::Damaged(damage)) = finding {
            return self.on_damage(context, head.name, damage);
        }

        context.forget_suspicions();
        self.stage = Stage::Checked(finding.map_or(Ok(pass), Err));
    }

    fn on_damage(&mut self, context: &mut Context, known: LinkName, damage: DamagedObject) {
        let pause_ms = context.settings.base_interval_ms.clamp(SECOND_LOOK_MS_MIN, SECOND_LOOK_MS_MAX);
        self.stage = if context.confirms(damage, Task::ReadCatalog, pause_ms) {
            Stage::Checked(Err(Finding::Damaged(damage)))
        } else {
            Stage::Listing(known)
        };
    }

    pub fn on_removed(&mut self) {
        self.is_removing = false;
    }

    /// The link after `head` with the result of a check, and what to report when it is stored. Only then is it certain
    /// that no other uploader has removed the objects which the check has missed.
    pub fn take_link(&mut self, context: &Context, head: &Head) -> Option<(LinkContents, UploadNote)> {
        let Stage::Checked(result) = self.stage else { return None };
        self.stage = Stage::Idle;
        let mut link = head.successor();
        let summary = &mut link.summary;
        match result {
            Ok(Pass { checked_base, first_base }) => {
                summary.checked_base = checked_base;
                summary.checked_unix_ms = context.now.unix_ms;
                // They go together, so that no step loses its correction.
                if summary.clock_steps.iter().all(|step| step.link + STEP_KEPT_LINKS < summary.first_base) {
                    summary.clock_steps.clear();
                }
                summary.first_base = summary.first_base.max(first_base.unwrap_or(0));
            }
            Err(finding) => summary.set_verdict(finding.verdict()),
        }
        Some((link, result.map_or_else(UploadNote::CheckFailed, |_| UploadNote::CheckPassed)))
    }
}
