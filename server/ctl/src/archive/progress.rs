//! Reports long reads of an archive.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use holdfast_api::go::humanize;
use holdfast_archive::names::Name;

use crate::output::print_error_line;

/// Whole lines are printed, because a restore often runs without a terminal.
const INTERVAL: Duration = Duration::from_secs(2);

/// The bytes that were read, and the time of the last report.
pub struct ReadProgress(Mutex<(u64, Instant)>);

impl ReadProgress {
    pub fn new() -> ReadProgress {
        ReadProgress(Mutex::new((0, Instant::now())))
    }

    pub fn add(&self, name: Name, bytes: usize) {
        let (total, reported) = &mut *self.0.lock().expect("no panic while it is held");
        *total += bytes as u64;
        if reported.elapsed() >= INTERVAL {
            *reported = Instant::now();
            print_error_line(&format!("Reading {name} ({} so far)", humanize::bytes(*total)));
        }
    }
}
