//! The clocks of the machine that a member runs on.
//!
//! The core loop reads time only through this module, so that a simulated machine can have a wrong clock, and a lab can
//! let an hour pass at once. Timeouts of connections and pauses between attempts use the true time, because no
//! guarantee depends on them.

use holdfast_api::clock::WallClock;
use holdfast_core::base::Instant;
use tokio::time::Instant as Clock;

/// A clock that the core loop reads.
pub trait MemberClock: Clone + Send + 'static {
    /// Returns the same clock, but with zero at the current time.
    fn begin(&self) -> Self;

    /// Returns the time that the node receives. It never decreases. The loop reads it once in each turn, after it
    /// has collected the inputs.
    fn now(&self) -> Instant;

    /// Returns the time by which ticks are counted. It differs from `now` only on a clock that can be turned: elections
    /// depend on ticks, and must not notice that.
    fn ticking_now(&self) -> Instant {
        self.now()
    }

    /// Converts a time of the node to a time for `when`.
    fn to_ticking(&self, at: Instant) -> Instant {
        at
    }

    /// Returns the time of the system at which `ticking_now` will return `at`.
    fn when(&self, at: Instant) -> Clock;

    fn wall(&self) -> WallClock;
}

#[cfg(not(madsim))]
mod real {
    use std::time::Duration;

    use super::{Clock, Instant, MemberClock, WallClock};

    /// The system's clocks.
    #[derive(Clone, Debug)]
    pub struct HostClock {
        zero: Clock,
    }

    impl HostClock {
        pub fn system() -> HostClock {
            HostClock { zero: Clock::now() }
        }
    }

    impl MemberClock for HostClock {
        fn begin(&self) -> HostClock {
            HostClock::system()
        }

        fn now(&self) -> Instant {
            Instant(u64::try_from(self.zero.elapsed().as_nanos()).unwrap_or(u64::MAX))
        }

        fn when(&self, at: Instant) -> Clock {
            self.zero + Duration::from_nanos(at.0)
        }

        fn wall(&self) -> WallClock {
            WallClock::TRUE
        }
    }
}

#[cfg(madsim)]
mod simulated {
    use std::sync::{Arc, Mutex, MutexGuard};
    use std::time::Duration;

    use super::{Clock, Instant, MemberClock, WallClock};

    /// The clocks of a simulated machine; clones show the same time.
    #[derive(Clone, Debug)]
    pub struct HostClock {
        state: Arc<Mutex<ClockState>>,
        zero_ns: u64,
        wall: WallClock,
    }

    /// The rate of the clock, and the times that it has shown.
    #[derive(Debug)]
    struct ClockState {
        rate: f64,
        /// The true time at which the rate was last set.
        since: Clock,
        /// The time that the clock showed at `since`.
        shown_ns: u64,
        /// Hash of all readings.
        digest: u64,
    }

    impl HostClock {
        /// Creates a clock that runs `rate` times as fast as the true time.
        pub fn new(rate: f64, wall: WallClock) -> HostClock {
            let state = ClockState { rate, since: Clock::now(), shown_ns: 0, digest: 0 };
            HostClock { state: Arc::new(Mutex::new(state)), zero_ns: 0, wall }
        }

        /// Changes the rate of the clock from now on.
        pub fn set_rate(&self, rate: f64) {
            let mut state = self.state();
            let now = Clock::now();
            (state.shown_ns, state.since, state.rate) = (state.shown_at(now), now, rate);
        }

        /// A hash of all readings, which is equal for two runs if the clock was read at the same times.
        pub fn digest(&self) -> u64 {
            self.state().digest
        }

        fn state(&self) -> MutexGuard<'_, ClockState> {
            self.state.lock().expect("no thread panics while it holds the lock")
        }
    }

    impl MemberClock for HostClock {
        fn begin(&self) -> HostClock {
            let zero_ns = self.state().shown_at(Clock::now());
            HostClock { zero_ns, ..self.clone() }
        }

        fn now(&self) -> Instant {
            let mut state = self.state();
            let shown_ns = state.shown_at(Clock::now());
            state.digest = (state.digest.rotate_left(5) ^ shown_ns).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            Instant(shown_ns - self.zero_ns)
        }

        /// The result is correct if the rate does not change until then.
        fn when(&self, at: Instant) -> Clock {
            let state = self.state();
            let ahead_ns = at.0.saturating_add(self.zero_ns).saturating_sub(state.shown_ns);
            // The result is rounded up, because a caller that wakes up too early would wait again and again.
            state.since + Duration::from_nanos((ahead_ns as f64 / state.rate) as u64 + 1)
        }

        fn wall(&self) -> WallClock {
            self.wall
        }
    }

    impl ClockState {
        fn shown_at(&self, now: Clock) -> u64 {
            self.shown_ns + ((now - self.since).as_nanos() as f64 * self.rate) as u64
        }
    }
}

#[cfg(not(madsim))]
pub use real::HostClock;
#[cfg(madsim)]
pub use simulated::HostClock;
