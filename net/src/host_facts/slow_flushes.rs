//! Tells a disk that is slow from one that has had a slow flush.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

/// A flush is slow if it takes a whole heartbeat interval of the default length.
const FLUSH_MIN: Duration = Duration::from_millis(100);
/// The last so many flushes are judged, unless they are older than this.
const RECENT_COUNT: usize = 12;
const RECENT: Duration = Duration::from_secs(60);
/// A disk is slow if so many of them were, and have together taken this time.
const COUNT_MIN: u32 = 2;
const TOTAL_MIN: Duration = Duration::from_secs(1);

/// The last flushes, oldest first. Quick ones are `None`.
#[derive(Clone, Debug, Default)]
pub struct SlowFlushes(Arc<Mutex<VecDeque<Option<Flush>>>>);

#[derive(Clone, Copy, Debug)]
struct Flush {
    took: Duration,
    ended: Instant,
}

impl SlowFlushes {
    pub fn record(&self, took: Duration) {
        let mut flushes = self.lock();
        if flushes.len() == RECENT_COUNT {
            flushes.pop_front();
        }
        flushes.push_back((took >= FLUSH_MIN).then(|| Flush { took, ended: Instant::now() }));
    }

    /// `None`: the disk is not slow.
    pub fn mean(&self) -> Option<Duration> {
        let flushes = self.lock();
        let slow = flushes.iter().flatten().filter(|flush| flush.ended.elapsed() < RECENT);
        let count = slow.clone().count() as u32;
        let total: Duration = slow.map(|flush| flush.took).sum();
        (count >= COUNT_MIN && total >= TOTAL_MIN).then(|| total / count)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Option<Flush>>> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_is_slow_while_several_recent_flushes_are() {
        let flushes = SlowFlushes::default();
        let mean_after = |times_ms: &[u64]| {
            times_ms.iter().for_each(|ms| flushes.record(Duration::from_millis(*ms)));
            flushes.mean().map(|mean| mean.as_millis())
        };
        assert_eq!(mean_after(&[400, 400, 2, 400, 2]), Some(400));
        assert_eq!(mean_after(&[2; RECENT_COUNT]), None);
        assert_eq!(mean_after(&[3000]), None);
    }
}
