//! A member reports each entry that it applies once, and all members report the same about an entry and the state
//! after it. `history::reports` compares the first report of each with the model.

use holdfast_core::boundary::{Effect, Note};
use holdfast_core::internal::raft::Payload;

use super::{Checks, Turn};
use crate::checks::history::RepeatFilter;
use crate::checks::{Broken, broken};
use crate::history::{Figures, Reported, SkippedEntries};
use crate::oracle::model::ModelCommand;
use crate::world::environment::Environment;
use crate::world::machines::Machines;

/// Which entries of the log have a report.
#[derive(Debug, Default)]
pub struct Reportable {
    repeats: RepeatFilter,
    /// The entry with index i is at i - 1.
    has_report: Vec<bool>,
}

/// The entries that a process has found in its log when it started.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replayed {
    /// It need not report entries up to this one. It does if a leader replaces them.
    last: u64,
    /// It must not report entries up to this one, because an earlier process has applied them.
    pub applied: u64,
}

impl Checks {
    pub(super) fn note_replayed(&mut self, env: &mut Environment, machines: &Machines, m: usize) {
        let machine = &machines[m];
        let process = machine.process.as_ref().expect("it has just started");
        let last = process.node.gauges().last_index;
        let directory = &machine.directory;
        let is_intact = machine.disk.counts.damaged == 0 && !directory.is_mishandled && !directory.is_wiped;
        let applied = if is_intact { last.min(self.members[m].applied_max) } else { 0 };
        self.runs[m].replayed = Replayed { last, applied };
        let at = env.moment();
        env.history.skipped.push(SkippedEntries { run: process.run, at, through: last });
    }

    pub fn check_reports(&mut self, env: &mut Environment, turn: &Turn<'_>) {
        let m = turn.member;
        let status = self.statuses[m];
        self.members[m].applied_max = self.members[m].applied_max.max(status.applied);
        let mut before = status.applied_before;
        for effect in turn.effects {
            if let Effect::Note(Note::SnapshotInstalled { index }) = effect {
                before = index.0;
                let at = env.moment();
                env.history.skipped.push(SkippedEntries { run: turn.run, at, through: before });
            }
        }
        let Reportable { repeats, has_report } = &mut self.reportable;
        for entry in &env.history.log[has_report.len()..] {
            let has_result = !matches!(entry.payload, Payload::Empty | Payload::Claim(_))
                && !matches!(entry.command, ModelCommand::Checkpoint { .. });
            has_report.push(!repeats.is_repeat(entry) && has_result);
        }
        if let Err(Broken { rule, what }) =
            self.match_reports(env, turn, before).and_then(|()| compare_figures(env, turn, before))
        {
            env.fail("report", rule, format!("{m} {what}", m = env.plan.names.of(m)));
        }
    }

    /// Matches the notes of a turn with the entries after `before`, from the last one back.
    fn match_reports(&self, env: &mut Environment, turn: &Turn<'_>, before: u64) -> Result<(), Broken> {
        let replayed = self.runs[turn.member].replayed;
        let has_report = |index: &u64| self.reportable.has_report.get(*index as usize - 1) == Some(&true);
        let mut indexes = (before + 1..=turn.gauges.applied).rev().filter(has_report);
        let mut ended = None;
        for note in turn.notes().rev() {
            match note {
                Note::LeaseEnded(lease) if ended.is_some() => {
                    return Err(broken!("one-lease-per-entry", "reports {lease:?} without its entry"));
                }
                Note::LeaseEnded(lease) => ended = Some(lease),
                Note::EntryApplied(entry) => {
                    let index = indexes.next().ok_or_else(|| {
                        broken!("report-has-entry", "reports one entry too many: {entry:?}")
                    })?;
                    // The first members are added again if the first write was lost.
                    if index <= replayed.applied && env.history.log[index as usize - 1].id.is_some() {
                        return Err(broken!(
                            "no-report-after-restart",
                            "reports entry {index} again after a restart"
                        ));
                    }
                    let ended = ended.take();
                    let reported = || Reported { entry: entry.clone(), ended: ended.cloned() };
                    let first = env.history.reports.entry(index).or_insert_with(reported);
                    if first.entry != *entry || first.ended.as_ref() != ended {
                        return Err(broken!(
                            "same-report-on-members",
                            "reports entry {index} as {:?}, another one as {first:?}",
                            reported()
                        ));
                    }
                }
                _ => {}
            }
        }
        match (ended, indexes.next().filter(|index| *index > replayed.last)) {
            (Some(lease), _) => Err(broken!("ended-lease-has-entry", "reports {lease:?} without its entry")),
            (None, Some(index)) => Err(broken!(
                "each-entry-reported",
                "reports fewer entries than it has applied, from entry {index} on"
            )),
            (None, None) => Ok(()),
        }
    }
}

fn compare_figures(env: &mut Environment, turn: &Turn<'_>, before: u64) -> Result<(), Broken> {
    let gauges = &turn.gauges;
    // Most turns apply nothing. A figure that changes without an entry is seen at the next tick.
    if turn.node.is_applying() || turn.node.is_loading() || (gauges.applied == before && !turn.has_tick) {
        return Ok(());
    }
    let figures = Figures {
        keys: gauges.keys,
        revision: gauges.revision,
        compact_revision: gauges.compact_revision,
        auth_revision: gauges.auth_revision,
        leases: turn.node.election_status().leases,
    };
    let first = *env.history.figures.entry(gauges.applied).or_insert(figures);
    if first == figures {
        return Ok(());
    }
    Err(broken!(
        "same-figures-on-members",
        "reports {figures:?} after entry {}, but it was {first:?} before",
        gauges.applied
    ))
}
