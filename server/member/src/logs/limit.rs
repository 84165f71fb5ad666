//! Limits the rate of log lines, so that no client can fill the disk or displace other lines.
//!
//! The limit applies to every line, also of libraries, so a new line cannot be forgotten. Lines are of the same *kind*
//! if they come from the same place in the code and have the same message.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Level, Metadata, error, info, warn};

/// Target of lines about changes that the cluster has applied. They have a higher limit, because operators make many
/// changes in a row and audit them later.
pub const CHANGES: &str = "holdfast::changes";

/// Target of lines about failed logins, whose first field names the user. One user can take only a part of their limit,
/// so an application with an old password does not hide the other users.
pub const LOGINS: &str = "holdfast::logins";

/// Target of the lines that count suppressed ones. They have no limit of their own.
const COUNTS: &str = "holdfast::counts";

const WINDOW: Duration = Duration::from_secs(10);
/// Limits for the lines of one kind in a window.
const LINES_MAX: u32 = 100;
const CHANGE_LINES_MAX: u32 = 1000;
const USER_LINES_MAX: u32 = 10;
/// Limit for the kinds in a window. Further ones are distinguished only by their place in the code.
const KINDS_MAX: usize = 512;
/// How long after a suppressed line the counts are logged.
const REPORT_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Kind {
    place: Identifier,
    level: Level,
    message: String,
}

/// The lines of one kind that were written in this window.
#[derive(Debug, Default)]
struct Written {
    count: u32,
    by_user: HashMap<String, u32>,
}

#[derive(Debug, Default)]
struct Counts {
    window_began: Option<Instant>,
    written: HashMap<Kind, Written>,
    /// The lines that were suppressed since the last report.
    suppressed: HashMap<Kind, u64>,
    is_report_due: bool,
}

/// Decides which lines are written. Clones share their counts.
#[derive(Clone, Debug, Default)]
pub struct RateLimit(Arc<Mutex<Counts>>);

impl RateLimit {
    /// Whether to write a line. If not, it is counted in a later one. `first_field`: its value, if it is a text.
    pub fn admits(&self, metadata: &Metadata<'_>, message: &str, first_field: Option<&str>) -> bool {
        if metadata.target() == COUNTS {
            return true;
        }
        let kind = Kind { place: metadata.callsite(), level: *metadata.level(), message: message.to_owned() };
        let lines_max = if metadata.target() == CHANGES { CHANGE_LINES_MAX } else { LINES_MAX };
        let user = first_field.filter(|_| metadata.target() == LOGINS);
        let mut counts = self.lock();
        let is_admitted = counts.admit(Instant::now(), kind, lines_max, user);
        if !is_admitted && !counts.is_report_due {
            let limit = self.clone();
            let started = std::thread::Builder::new().name("log counts".to_owned()).spawn(move || {
                std::thread::sleep(REPORT_AFTER);
                limit.report();
            });
            // Without a thread, the counts are kept, and the next suppressed line tries again.
            counts.is_report_due = started.is_ok();
        }
        is_admitted
    }

    /// Logs how many lines of each kind were suppressed since the last report.
    pub fn report(&self) {
        const MESSAGE: &str = "suppressed repeated log lines";
        let suppressed = {
            let mut counts = self.lock();
            counts.is_report_due = false;
            std::mem::take(&mut counts.suppressed)
        };
        for (Kind { level, message: line, .. }, count) in suppressed {
            match level {
                Level::ERROR => error!(target: COUNTS, line, count, "{MESSAGE}"),
                Level::WARN => warn!(target: COUNTS, line, count, "{MESSAGE}"),
                _ => info!(target: COUNTS, line, count, "{MESSAGE}"),
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().expect("no thread panics while it counts")
    }
}

impl Counts {
    fn admit(&mut self, now: Instant, mut kind: Kind, lines_max: u32, user: Option<&str>) -> bool {
        if self.window_began.is_none_or(|began| now.duration_since(began) >= WINDOW) {
            self.window_began = Some(now);
            self.written.clear();
        }
        if self.written.len() >= KINDS_MAX && !self.written.contains_key(&kind) {
            kind.message.clear();
        }
        let written = self.written.entry(kind.clone()).or_default();
        let of_user = user.and_then(|user| written.by_user.get(user)).copied().unwrap_or(0);
        if written.count >= lines_max || of_user >= USER_LINES_MAX {
            *self.suppressed.entry(kind).or_default() += 1;
            return false;
        }
        written.count += 1;
        if let Some(user) = user {
            written.by_user.insert(user.to_owned(), of_user + 1);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use tracing::callsite::Callsite;

    use super::*;

    fn kind(message: &str) -> Kind {
        let place = tracing::callsite!(name: "test", kind: tracing::metadata::Kind::EVENT, fields:);
        Kind { place: place.metadata().callsite(), level: Level::WARN, message: message.to_owned() }
    }

    #[test]
    fn each_window_admits_its_lines_and_counts_the_others() {
        let mut counts = Counts::default();
        let began = Instant::now();
        let mut admitted =
            |at, message| (0..150).filter(|_| counts.admit(at, kind(message), 100, None)).count();
        assert_eq!(admitted(began, "a"), 100);
        assert_eq!(admitted(began + WINDOW / 2, "a"), 0);
        assert_eq!(admitted(began + WINDOW / 2, "b"), 100);
        assert_eq!(admitted(began + WINDOW, "a"), 100);
        assert_eq!(counts.suppressed, HashMap::from([(kind("a"), 250), (kind("b"), 50)]));
    }

    #[test]
    fn one_user_leaves_lines_for_the_others() {
        let mut counts = Counts::default();
        let now = Instant::now();
        let mut admitted = |user| (0..500).filter(|_| counts.admit(now, kind("a"), 100, Some(user))).count();
        assert_eq!([admitted("old password"), admitted("guessed")], [10, 10]);
    }

    #[test]
    fn memory_is_limited_for_any_number_of_messages_and_users() {
        let mut counts = Counts::default();
        let now = Instant::now();
        for text in (0..5000).map(|number: u32| number.to_string()) {
            counts.admit(now, kind("a"), 100, Some(&text));
            counts.admit(now, kind(&text), 100, None);
        }
        assert_eq!(counts.written[&kind("a")].by_user.len(), 100);
        assert_eq!((counts.written.len(), counts.suppressed.len()), (KINDS_MAX + 1, 2));
    }
}
