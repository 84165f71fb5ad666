//! What a run of a small world leaves for its reader.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use holdfast_core::Node;

use super::Outcome;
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
    last_turn: Rc<Cell<Moment>>,
    coverage: Rc<RefCell<Coverage>>,
}

impl Transcript {
    pub fn new(keeps_lines: bool) -> Transcript {
        Transcript {
            trace: Rc::new(RefCell::new(Trace::new(keeps_lines))),
            last_turn: Rc::default(),
            coverage: Rc::default(),
        }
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
        self.last_turn.set(Moment { seq: 0, at_ns, turn: self.last_turn.get().turn + 1 });
        self.trace.borrow_mut().fold(at_ns ^ effect_count as u64);
    }

    /// Gives a failure its moment. A panic is one too, and may carry the rule that was broken.
    pub(crate) fn judge<T>(&self, run: impl FnOnce() -> Outcome<T>) -> Outcome<T> {
        let outcome = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            let what = panic_message(&*panic);
            let assertion = Violation { check: "assert", rule: "small-panic", what, at: Moment::default() };
            Err(panic.downcast().map_or(assertion, |violation| *violation))
        });
        outcome.map_err(|violation| Violation { at: self.last_turn.get(), ..violation })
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
