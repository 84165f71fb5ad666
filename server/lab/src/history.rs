//! What has happened in a lab: faults, changes of the leader, and the requests between them.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::requests::{Counts, Requests};

/// Limit of the events that are kept. Later ones are not recorded.
const EVENTS_MAX: usize = 10_000;

struct Event {
    at: Duration,
    text: String,
    /// The requests since the previous event.
    requests: Counts,
}

/// The events of a lab, in order.
pub struct LabHistory {
    began: Instant,
    requests: Arc<Requests>,
    events: Mutex<Vec<Event>>,
}

impl LabHistory {
    pub fn new(requests: Arc<Requests>) -> LabHistory {
        LabHistory { began: Instant::now(), requests, events: Mutex::default() }
    }

    /// Time since the lab was started.
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Adds an event, unless its text is empty.
    pub fn record(&self, text: &str) {
        let mut events = self.events.lock().expect("no thread panics while it holds the lock");
        if !text.is_empty() && events.len() < EVENTS_MAX {
            let at = self.began.elapsed();
            let requests = self.requests.take_counts();
            events.push(Event { at, text: text.to_owned(), requests });
        }
    }

    /// The events with their times, and the requests between them.
    pub fn report(&self) -> String {
        let mut report = String::new();
        let mut line = |text: String| writeln!(report, "{text}").expect("writing to a String cannot fail");
        for Event { at, text, requests } in
            &*self.events.lock().expect("no thread panics while it holds the lock")
        {
            describe(requests).into_iter().for_each(&mut line);
            line(format!("{:>9.3} s  {text}", at.as_secs_f64()));
        }
        describe(&self.requests.counts()).into_iter().for_each(&mut line);
        report
    }
}

/// One line for each method and error.
fn describe(requests: &Counts) -> Vec<String> {
    let line = |((path, error), count): (&(String, String), &u64)| {
        // `/etcdserverpb.KV/Put` becomes `KV/Put`.
        let method = path.rsplit_once('.').map_or(path.as_str(), |(_, method)| method);
        let result = if error.is_empty() { String::new() } else { format!(": {error}") };
        format!("{:13}{count} x {method}{result}", "")
    };
    requests.iter().map(line).collect()
}
