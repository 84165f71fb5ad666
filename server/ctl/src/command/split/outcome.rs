//! What `split apply` has done with each key, or would do.

use holdfast_api::go::quote::quoted;
use holdfast_incident::words::printable;

use super::file::SavedChange;
use crate::go::json::{Object, list, string};
use crate::output::json_bytes::with_bytes;
use crate::output::{Lines, Printable, Style, Unsupported};
use crate::screen::list_item;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Applied,
    /// Applied over a change of the side that stays.
    Overwritten,
    /// The cluster has the change, or has had it since the file was saved.
    Present,
    LeftOut(LeftOutReason),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeftOutReason {
    Lock,
    Lease,
    Conflict,
    InDoubt,
    Changed,
    Compacted,
    TooLarge,
}

const COMPACTED_REMEDY: &str = "The cluster was compacted since the file was saved. Where that hides whether a change \
                                was applied before, even --overwrite leaves the key alone. If no earlier run \
                                has applied this file, save a new one and apply that. Otherwise write the keys that \
                                you want yourself; the file has their values.";

pub struct ApplyOutcome<'a> {
    pub changes: &'a [SavedChange],
    /// One for each change.
    pub fates: Vec<Fate>,
    pub notes: &'a [String],
    pub is_dry_run: bool,
}

impl LeftOutReason {
    fn name_and_text(self) -> (&'static str, &'static str) {
        match self {
            LeftOutReason::Lock => ("lock", "it belongs to a lock or an election"),
            LeftOutReason::Lease => ("lease", "it has a lease on one of the sides"),
            LeftOutReason::Conflict => ("conflict", "it is in conflict"),
            LeftOutReason::InDoubt => ("in_doubt", "a compaction hides which side has changed it"),
            LeftOutReason::Changed => ("changed", "it has changed since the file was saved"),
            LeftOutReason::Compacted => ("compacted", "a compaction hides whether it was applied before"),
            LeftOutReason::TooLarge => ("too_large", "it is too large for a request"),
        }
    }
}

/// A number with its noun.
pub fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

impl ApplyOutcome<'_> {
    fn each(&self) -> impl Iterator<Item = (&SavedChange, Fate)> {
        self.changes.iter().zip(self.fates.iter().copied())
    }

    fn count(&self, fate: Fate) -> usize {
        self.fates.iter().filter(|it| **it == fate).count()
    }
}

impl Printable for ApplyOutcome<'_> {
    fn simple(&self, out: &mut Lines) {
        let [apply, overwrite, leave_out] = if self.is_dry_run {
            ["Would apply", "Would overwrite", "Would leave out"]
        } else {
            ["Applied", "Overwritten", "Left out"]
        };
        for (change, fate) in self.each() {
            let operation = if change.value.is_some() { "PUT" } else { "DELETE" };
            let what = || format!("{operation} {}", quoted(&change.key.0));
            match fate {
                Fate::Applied if self.is_dry_run => out.line(format!("{apply}: {}", what())),
                Fate::Overwritten => out.line(format!("{overwrite}: {}", what())),
                Fate::LeftOut(why) => {
                    out.line(format!("{leave_out}: {}, as {}", what(), why.name_and_text().1))
                }
                Fate::Applied | Fate::Present => {}
            }
        }
        self.notes.iter().for_each(|note| out.raw(list_item(&printable(note))));

        let hidden = self.count(Fate::LeftOut(LeftOutReason::Compacted));
        let mut reservation = String::new();
        if hidden > 0 {
            out.raw(list_item(COMPACTED_REMEDY));
            reservation = format!(" Of those, {hidden} may have been applied before.");
        }

        let applied = self.count(Fate::Applied) + self.count(Fate::Overwritten);
        let present = self.count(Fate::Present);
        let left_out = self.fates.len() - applied - present;
        out.line(format!(
            "{apply} {}; {present} applied before, {left_out} left out.{reservation}",
            count(applied, "change")
        ));
    }

    fn json(&self, _style: Style) -> Result<String, Unsupported> {
        let object = |change: &SavedChange| {
            let operation = if change.value.is_some() { "put" } else { "delete" };
            with_bytes(Object::new(), "key", &change.key.0).text("operation", operation)
        };
        let with_fate =
            |wanted: Fate| list(self.each().filter(|(_, it)| *it == wanted).map(|(it, _)| object(it)));
        let left_out = self.each().filter_map(|(change, fate)| match fate {
            Fate::LeftOut(why) => Some(object(change).text("reason", why.name_and_text().0)),
            _ => None,
        });

        let outcome = Object::new()
            .raw("dry_run", self.is_dry_run)
            .raw("applied", with_fate(Fate::Applied))
            .raw("overwritten", with_fate(Fate::Overwritten))
            .raw("applied_before", with_fate(Fate::Present))
            .raw("left_out", list(left_out))
            .raw("notes", list(self.notes.iter().map(|note| string(note))));
        Ok(outcome.to_string())
    }
}
