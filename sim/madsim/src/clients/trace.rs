//! The trace of a run, line by line, for replays. Each run has its own thread, so the trace is thread-local.

use std::cell::RefCell;

thread_local! {
    static LINES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Starts to record the trace of this thread.
pub fn start() {
    LINES.with_borrow_mut(|lines| *lines = Some(Vec::new()));
}

/// Ends the trace and returns its lines.
pub fn take() -> Vec<String> {
    LINES.take().unwrap_or_default()
}

/// Adds a line if the trace is on.
pub fn add_line(line: impl FnOnce() -> String) {
    LINES.with_borrow_mut(|lines| {
        if let Some(lines) = lines {
            lines.push(line());
        }
    });
}
