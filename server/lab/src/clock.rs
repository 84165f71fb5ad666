//! The time of a lab. It can be turned for all members at once.
//!
//! A member has two uses for time. The node receives it with each turn, and by it leases and tokens expire, periodic
//! compaction runs and requests time out. Ticks start elections and send heartbeats. So a lab has a clock for each:
//! turning or stopping the first one does not disturb the connections and the leader.

use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use holdfast_api::clock::WallClock;
use holdfast_core::base::Instant;
use holdfast_member::member::clock::MemberClock;
use tokio::time::{Instant as Clock, sleep};

/// How many times faster than usual ticks are while a new cluster elects its first leader.
const FIRST_TICKS_RATE: u64 = 25;

/// A clock that can run at several rates.
#[derive(Clone, Copy, Debug)]
struct Dial {
    /// 0: the clock stands still.
    rate: u64,
    /// When the rate was last set, and what the clock showed then.
    since: Clock,
    shown_ns: u64,
}

impl Dial {
    fn new(rate: u64) -> Dial {
        Dial { rate, since: Clock::now(), shown_ns: 0 }
    }

    fn now_ns(&self) -> u64 {
        self.shown_ns + nanos(self.since.elapsed()) * self.rate
    }

    fn set_rate(&mut self, rate: u64) {
        *self = Dial { rate, since: Clock::now(), shown_ns: self.now_ns() };
    }
}

#[derive(Debug)]
struct Dials {
    node: Dial,
    ticks: Dial,
}

/// The clocks of all members. Clones show the same time.
#[derive(Clone, Debug)]
pub struct LabTime(Arc<Mutex<Dials>>);

impl LabTime {
    /// Ticks are fast until `end_first_election`.
    pub fn new() -> LabTime {
        LabTime(Arc::new(Mutex::new(Dials { node: Dial::new(1), ticks: Dial::new(FIRST_TICKS_RATE) })))
    }

    /// Lets ticks run fast again, while no member runs.
    pub fn begin_first_election(&self) {
        self.dials().ticks.set_rate(FIRST_TICKS_RATE);
    }

    /// Lets ticks run at their usual rate.
    pub fn end_first_election(&self) {
        self.dials().ticks.set_rate(1);
    }

    /// Halves the rate of ticks whenever they have advanced by `period`, down to the usual rate. A busy machine cannot
    /// complete an election within a timeout that is too short.
    pub async fn slow_down_ticks(&self, period: Duration) {
        loop {
            let rate = self.dials().ticks.rate;
            if rate == 1 {
                return;
            }
            sleep(Duration::from_nanos(nanos(period) / rate)).await;
            self.dials().ticks.set_rate(rate / 2);
        }
    }

    /// Moves the time of the nodes forward, and ticks by one `tick`: some parts of a node look at the time only then.
    pub fn advance(&self, by: Duration, tick: Duration) {
        let mut dials = self.dials();
        dials.node.shown_ns += nanos(by);
        dials.ticks.shown_ns += nanos(tick);
    }

    /// Stops the time of the nodes, or lets it run again.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.dials().node.set_rate(u64::from(!is_frozen));
    }

    pub fn is_frozen(&self) -> bool {
        self.dials().node.rate == 0
    }

    /// Time since the lab was started, as its members see it.
    pub fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.dials().node.now_ns())
    }

    fn dials(&self) -> MutexGuard<'_, Dials> {
        self.0.lock().expect("no thread panics while it holds the lock")
    }
}

/// Whether a member is paused. Its threads then wait, as those of a process that received SIGSTOP.
#[derive(Debug, Default)]
pub struct Pause {
    state: Mutex<PauseState>,
    ended: Condvar,
}

#[derive(Debug, Default)]
struct PauseState {
    is_on: bool,
    /// The number of pauses so far.
    count: u64,
}

impl Pause {
    /// Begins a pause, and returns its number.
    pub fn begin(&self) -> u64 {
        let mut state = self.state();
        (state.is_on, state.count) = (true, state.count + 1);
        state.count
    }

    pub fn end(&self) {
        self.state().is_on = false;
        self.ended.notify_all();
    }

    /// Whether the pause with this number has not ended.
    pub fn is_in(&self, number: u64) -> bool {
        let state = self.state();
        state.is_on && state.count == number
    }

    pub fn is_on(&self) -> bool {
        self.state().is_on
    }

    /// Blocks this thread while the member is paused.
    pub fn wait_for_end(&self) {
        let ended = self.ended.wait_while(self.state(), |state| state.is_on);
        drop(ended.expect("no thread panics while it holds the lock"));
    }

    fn state(&self) -> MutexGuard<'_, PauseState> {
        self.state.lock().expect("no thread panics while it holds the lock")
    }
}

/// A change of the time that must happen between two turns of a member. Its clock performs it just after a turn has
/// read the time, so the first turn with the new time also receives the requests that the jump has sent.
#[derive(Default)]
pub struct PendingJump(Mutex<Option<Box<dyn FnOnce() + Send>>>);

impl PendingJump {
    pub fn set(&self, jump: impl FnOnce() + Send + 'static) {
        *self.0.lock().expect("no thread panics while it holds the lock") = Some(Box::new(jump));
    }

    /// Performs the jump, unless that has happened.
    pub fn perform(&self) {
        if let Some(jump) = self.0.lock().expect("no thread panics while it holds the lock").take() {
            jump();
        }
    }
}

/// The clock of one member. Reading it blocks the core loop while the member is paused.
#[derive(Clone)]
pub struct LabClock {
    time: LabTime,
    pause: Arc<Pause>,
    jump: Arc<PendingJump>,
    /// The times of both dials at which this clock shows zero.
    node_zero_ns: u64,
    ticks_zero_ns: u64,
}

impl LabClock {
    pub fn new(time: LabTime, pause: Arc<Pause>, jump: Arc<PendingJump>) -> LabClock {
        LabClock { time, pause, jump, node_zero_ns: 0, ticks_zero_ns: 0 }
    }
}

impl MemberClock for LabClock {
    fn begin(&self) -> LabClock {
        let (node_zero_ns, ticks_zero_ns) = {
            let dials = self.time.dials();
            (dials.node.now_ns(), dials.ticks.now_ns())
        };
        LabClock { node_zero_ns, ticks_zero_ns, ..self.clone() }
    }

    fn now(&self) -> Instant {
        self.pause.wait_for_end();
        let now = Instant(self.time.dials().node.now_ns() - self.node_zero_ns);
        self.jump.perform();
        now
    }

    fn ticking_now(&self) -> Instant {
        self.pause.wait_for_end();
        Instant(self.time.dials().ticks.now_ns() - self.ticks_zero_ns)
    }

    fn to_ticking(&self, at: Instant) -> Instant {
        let dials = self.time.dials();
        let ahead_ns = (at.0 + self.node_zero_ns).saturating_sub(dials.node.now_ns());
        Instant(dials.ticks.now_ns() - self.ticks_zero_ns + ahead_ns * dials.ticks.rate)
    }

    fn when(&self, at: Instant) -> Clock {
        let ticks = self.time.dials().ticks;
        let ahead_ns = (at.0 + self.ticks_zero_ns).saturating_sub(ticks.shown_ns);
        ticks.since + Duration::from_nanos(ahead_ns.div_ceil(ticks.rate))
    }

    fn wall(&self) -> WallClock {
        WallClock::TRUE
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn turned_clock_moves_the_node_but_ticks_only_once() {
        let time = LabTime::new();
        time.end_first_election();
        let clock = LabClock::new(time.clone(), Arc::default(), Arc::default()).begin();
        let tick = Duration::from_millis(50);
        time.advance(HOUR, tick);
        assert_eq!((clock.now(), clock.ticking_now()), (Instant(nanos(HOUR)), Instant(nanos(tick))));
        // A time that the node has reached is due at once.
        assert_eq!(clock.to_ticking(clock.now()), clock.ticking_now());
        let restarted = clock.begin();
        assert_eq!(restarted.now(), Instant(0));
    }

    #[tokio::test(start_paused = true)]
    async fn pending_jump_happens_once_after_a_turn_has_read_the_time() {
        let time = LabTime::new();
        let clock = LabClock::new(time.clone(), Arc::default(), Arc::default()).begin();
        clock.jump.set(move || time.advance(HOUR, Duration::ZERO));
        assert_eq!([(); 3].map(|()| clock.now().0), [0, nanos(HOUR), nanos(HOUR)]);
    }

    #[tokio::test(start_paused = true)]
    async fn ticks_slow_down_to_the_usual_rate_if_no_leader_is_elected() {
        let time = LabTime::new();
        let clock = LabClock::new(time.clone(), Arc::default(), Arc::default()).begin();
        time.slow_down_ticks(Duration::from_secs(2)).await;
        let before = clock.ticking_now();
        tokio::time::advance(HOUR).await;
        assert_eq!(clock.ticking_now().0 - before.0, nanos(HOUR));
    }

    #[tokio::test(start_paused = true)]
    async fn frozen_clock_continues_where_it_stopped() {
        let time = LabTime::new();
        time.end_first_election();
        let clock = LabClock::new(time.clone(), Arc::default(), Arc::default()).begin();
        time.set_frozen(true);
        tokio::time::advance(HOUR).await;
        assert_eq!((clock.now(), clock.ticking_now()), (Instant(0), Instant(nanos(HOUR))));
        time.set_frozen(false);
        tokio::time::advance(HOUR).await;
        assert_eq!(clock.now(), Instant(nanos(HOUR)));
        assert_eq!(clock.when(clock.ticking_now()), Clock::now());
    }
}
