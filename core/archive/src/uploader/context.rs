//! What all phases of the uploader share: the time, the effects of a step, and the pauses after failures.

use std::collections::BTreeSet;

use super::{Now, Task, UploadEffect, UploadInput, UploadNote, UploadSettings};
use crate::catalog::Catalog;
use crate::link::{ClockStep, Head};
use crate::objects::DamagedObject;

/// The first pause after a failure.
const PAUSE_MS_MIN: u64 = 500;
/// The longest pause before work on a whole base is repeated.
const PAUSE_MS_MAX: u64 = 600_000;

pub struct Context {
    pub settings: UploadSettings,
    pub now: Now,
    /// When the uploader received the request to stop.
    pub stop_unix_ms: Option<i64>,
    /// Those that no stored link has yet.
    pub clock_steps: Vec<ClockStep>,
    /// Those that were stored since the last list. Their link may be a stray one, in the place of one that was removed.
    unconfirmed_steps: Vec<ClockStep>,
    /// How often the store has refused a link or a base since the last connection began.
    pub refused_write_count: u64,
    /// Whether a watch has left out revisions. The cluster may repeat the last ones, and still be another one.
    pub has_met_gap: bool,
    /// Damage that was seen only once.
    suspicions: BTreeSet<DamagedObject>,
    effects: Vec<UploadEffect>,
    /// Failed tasks, with the times at which they are repeated.
    retries: Vec<(u64, Task)>,
    small_tasks: Backoff,
    large_tasks: Backoff,
    downloads: Backoff,
}

/// A pause that doubles with each failure, and is reset after its longest value has passed without one.
#[derive(Default)]
struct Backoff {
    pause_ms: u64,
    pause_ms_max: u64,
    until_ms: u64,
}

impl Context {
    pub fn new(settings: UploadSettings) -> Context {
        let backoff = |interval_ms: u64| Backoff {
            pause_ms_max: interval_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX),
            ..Backoff::default()
        };
        Context {
            settings,
            now: Now::default(),
            stop_unix_ms: None,
            clock_steps: Vec::new(),
            unconfirmed_steps: Vec::new(),
            refused_write_count: 0,
            has_met_gap: false,
            suspicions: BTreeSet::new(),
            effects: Vec::new(),
            retries: Vec::new(),
            small_tasks: backoff(settings.delta_interval_ms),
            large_tasks: backoff(settings.base_interval_ms),
            downloads: backoff(settings.base_interval_ms),
        }
    }

    /// Repeats failed tasks, so that the phases see only their successes. Returns the input for the phase.
    pub fn begin_step(&mut self, now: Now, input: UploadInput) -> UploadInput {
        self.advance_to(now);
        let due = self.retries.extract_if(.., |(at_ms, _)| *at_ms <= now.steady_ms);
        self.effects.extend(due.map(|(_, task)| UploadEffect::Store(task)));
        if let UploadInput::Listed(catalog) = &input {
            self.repeat_lost_steps(catalog);
        }
        match input {
            UploadInput::StoreFailed(task) => {
                self.refused_write_count += u64::from(matches!(task, Task::Create(..) | Task::Upload(_)));
                self.retry(task);
            }
            UploadInput::Stop => self.stop_unix_ms = Some(now.unix_ms),
            other => return other,
        }
        UploadInput::Tick
    }

    fn advance_to(&mut self, now: Now) {
        let before = std::mem::replace(&mut self.now, now);
        let is_first_step = before.unix_ms == 0;
        let expected_ms = before.unix_ms + (now.steady_ms - before.steady_ms).cast_signed();

        if let Some(step) = ClockStep::between(expected_ms, now.unix_ms).filter(|_| !is_first_step) {
            self.stop_unix_ms = self.stop_unix_ms.and(Some(now.unix_ms));
            self.on_clock_step(step);
        }
    }

    pub fn on_clock_step(&mut self, step: ClockStep) {
        if !step.is_among(&self.clock_steps) {
            step.add_to(&mut self.clock_steps);
            self.note(UploadNote::ClockStep(step));
        }
    }

    pub fn on_link_stored(&mut self, head: &Head) {
        for step in self.clock_steps.extract_if(.., |step| step.is_among(&head.summary.clock_steps)) {
            step.add_to(&mut self.unconfirmed_steps);
        }
    }

    fn repeat_lost_steps(&mut self, catalog: &Catalog) {
        let listed = catalog.generations.last().map_or(&[][..], |newest| &newest.clock_steps);
        let lost = self.unconfirmed_steps.drain(..).filter(|step| !step.is_among(listed));
        self.clock_steps.splice(..0, lost);
    }

    /// Whether this damage was seen before. If not, it may be a passing error of the store, and so `task` is to look
    /// again after a pause.
    pub fn confirms(&mut self, damage: DamagedObject, task: Task, pause_ms: u64) -> bool {
        let is_new = self.suspicions.insert(damage);
        if is_new {
            self.retries.push((self.now.steady_ms + pause_ms, task));
            self.note(UploadNote::Suspected(damage));
        }
        !is_new
    }

    pub fn forget_suspicions(&mut self) {
        self.suspicions.clear();
    }

    pub fn take_effects(&mut self) -> Vec<UploadEffect> {
        std::mem::take(&mut self.effects)
    }

    pub fn push(&mut self, effect: UploadEffect) {
        self.effects.push(effect);
    }

    pub fn start(&mut self, task: Task) {
        self.push(UploadEffect::Store(task));
    }

    pub fn note(&mut self, note: UploadNote) {
        self.push(UploadEffect::Note(note));
    }

    pub fn retry(&mut self, task: Task) {
        let backoff = match task {
            Task::ReadCatalog | Task::Create(..) | Task::Read(_) => &mut self.small_tasks,
            Task::Compare(_) | Task::Upload(_) | Task::Check(..) | Task::Remove(_) => &mut self.large_tasks,
        };
        backoff.on_failure(self.now.steady_ms);
        self.retries.push((backoff.until_ms, task));
    }

    pub fn reset(&mut self) {
        self.retries.clear();
        self.refused_write_count = 0;
        self.forget_suspicions();
        self.push(UploadEffect::Reset);
    }

    /// Follows each failure that leads to a new snapshot, so that a lasting one does not keep a member busy.
    pub fn delay_downloads(&mut self) {
        self.downloads.on_failure(self.now.steady_ms);
    }

    pub fn may_download(&self) -> bool {
        self.now.steady_ms >= self.downloads.until_ms
    }
}

impl Backoff {
    fn on_failure(&mut self, now_ms: u64) {
        if now_ms > self.until_ms + self.pause_ms_max {
            self.pause_ms = 0;
        }
        self.pause_ms = (2 * self.pause_ms).clamp(PAUSE_MS_MIN, self.pause_ms_max);
        self.until_ms = now_ms + self.pause_ms;
    }
}
