//! What a run of a small world leaves for its reader.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use holdfast_core::Node;

use super::Outcome;
use super::recording::Recording;
use crate::checks::Violation;
use crate::coverage::{Coverage, Variant};
use crate::describe::member_id;
use crate::history::Moment;
use crate::threads::panic_message;
use crate::trace::Trace;

/// The trace of a run, and how far that has come. A clone is the same transcript, so it outlives a failed world.
#[derive(Clone)]
pub struct Transcript {
    trace: Rc<RefCell<Trace>>,
    /// That of the last turn, or of the last event that was recorded.
    last_moment: Rc<Cell<Moment>>,
    recording: Option<Rc<RefCell<Recording>>>,
    coverage: Rc<RefCell<Coverage>>,
}

impl Transcript {
    pub fn new(keeps_lines: bool) -> Transcript {
        Transcript {
            trace: Rc::new(RefCell::new(Trace::new(keeps_lines))),
            last_moment: Rc::default(),
            recording: None,
            coverage: Rc::default(),
        }
    }

    /// One that also keeps a record of the run.
    pub(crate) fn with_recording() -> Transcript {
        Transcript { recording: Some(Rc::default()), ..Transcript::new(false) }
    }

    pub(crate) fn take_recording(&self) -> Option<Recording> {
        Some(self.recording.as_ref()?.take())
    }

    /// Lets an event be entered at a moment of its own, if a record is kept.
    pub(super) fn record<T>(&self, at_ns: u64, enter: impl FnOnce(&mut Recording, Moment) -> T) -> Option<T> {
        let recording = self.recording.as_ref()?;
        let last = self.last_moment.get();
        let at = Moment { seq: last.seq + 1, at_ns, ..last };
        self.last_moment.set(at);
        Some(enter(&mut recording.borrow_mut(), at))
    }

    pub fn hash(&self) -> u64 {
        self.trace.borrow().hash()
    }

    pub fn coverage(&self) -> Coverage {
        *self.coverage.borrow()
    }

    pub(crate) fn cover(&self, variants: &[impl Variant]) {
        self.coverage.borrow_mut().insert_all(variants);
    }

    pub fn take_lines(&self) -> Vec<String> {
        self.trace.replace(Trace::new(false)).into_lines()
    }

    pub(crate) fn line(&self, at_ns: u64, text: impl FnOnce() -> String) {
        self.trace.borrow_mut().line(at_ns, text);
    }

    pub(crate) fn on_turn(&self, at_ns: u64, effect_count: usize) {
        let last = self.last_moment.get();
        self.last_moment.set(Moment { at_ns, turn: last.turn + 1, ..last });
        self.trace.borrow_mut().fold(at_ns ^ effect_count as u64);
    }

    /// Gives a failure its moment. A panic is one too, and may carry the rule that was broken.
    pub(crate) fn judge<T>(&self, run: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        let outcome = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            let what = panic_message(&*panic);
            let assertion = Violation { check: "assert", rule: "small-panic", what, at: Moment::default() };
            Err(panic.downcast().map_or(assertion, |violation| *violation))
        });
        outcome.map_err(|violation| Violation { at: self.last_moment.get(), ..violation })
    }

    /// Adds a line with the role, sizes, alarms and doubts of a member.
    pub(crate) fn describe_member(&self, at_ns: u64, m: usize, node: Option<&Node>) {
        let Some(node) = node else { return self.line(at_ns, || format!("m{m} is stopped")) };
        self.line(at_ns, || {
            let gauges = node.gauges();
            let memory = node.memory();
            let doubt = node.verdict().grounds().map_or("none".to_owned(), ToString::to_string);
            format!(
                "m{m} ({}) is a {:?} in term {}, and has applied {} of {} entries; database: {} bytes, {} in use; \
                 memory: {} bytes in use, {} charged for data; alarms: {:x?}; doubt: {doubt}",
                member_id(node.id()),
                node.election_status().role,
                gauges.term,
                gauges.applied,
                gauges.last_index,
                gauges.bytes,
                gauges.bytes_in_use,
                memory.used_bytes(),
                memory.data_bytes(),
                node.state().alarms,
            )
        });
    }
}
