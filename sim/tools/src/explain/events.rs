//! All events of a run in order, and which of them fit on a page.

use holdfast_sim::history::{History, Moment};
use holdfast_sim::record::{Record, What};
use holdfast_sim::world::RunOutput;

/// Number of events on a page before a failure, and after it.
const BEFORE_MAX: usize = 120_000;
const AFTER_MAX: usize = 3_000;

/// One event: its kind, and its index in the tables of record and history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// Index into `Record::frames`.
    Frame(usize),
    /// Index into `History::ops`: the request was sent, arrived at the node, was answered.
    Call(usize),
    Arrived(usize),
    Answered(usize),
    /// A message on a watch stream: the stream, and the index of the message on it.
    StreamMessage(usize, usize),
    /// A check fails here.
    CheckFailed,
}

#[derive(Clone, Copy, Debug)]
pub struct TimedEvent {
    pub at: Moment,
    pub event: Event,
}

/// All events in order. `failed_at`: the moment at which a check failed.
pub fn merge(output: &RunOutput, failed_at: Option<Moment>) -> Vec<TimedEvent> {
    let mut all: Vec<TimedEvent> = from_history(&output.history).collect();
    if let Some(record) = &output.record {
        let frames = record.frames.iter().enumerate();
        all.extend(frames.map(|(number, frame)| TimedEvent { at: frame.at, event: Event::Frame(number) }));
    }
    all.extend(failed_at.map(|at| TimedEvent { at, event: Event::CheckFailed }));
    // The sort is stable: at the same moment, events of the history come first, then frames, then the failure.
    all.sort_by_key(|timed| timed.at.seq);
    all
}

fn from_history(history: &History) -> impl Iterator<Item = TimedEvent> + '_ {
    let ops = history.ops.iter().enumerate().flat_map(|(number, op)| {
        let answered = op.response.as_ref().map(|response| (response.at, Event::Answered(number)));
        let arrived = op.arrived.map(|at| (at, Event::Arrived(number)));
        [Some((op.call, Event::Call(number))), arrived, answered].into_iter().flatten()
    });
    let streams = history.streams.iter().enumerate().flat_map(|(number, stream)| {
        stream
            .messages
            .iter()
            .enumerate()
            .map(move |(index, (at, _))| (*at, Event::StreamMessage(number, index)))
    });
    ops.chain(streams).map(|(at, event)| TimedEvent { at, event })
}

/// A position in a run, as given on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    Turn(u64),
    /// Virtual time in ns.
    Time(u64),
}

impl Bound {
    /// Parses `48100` as a turn, `12.7s` and `300ms` as times.
    pub fn parse(text: &str) -> Result<Bound, String> {
        let parse_time = |number: &str, unit_ns: f64| match number.parse::<f64>() {
            Ok(number) if number >= 0.0 && number * unit_ns < 1e18 => {
                Ok(Bound::Time((number * unit_ns).round() as u64))
            }
            _ => Err(format!("{text} is not a time, such as 12.7s or 300ms")),
        };
        match (text.strip_suffix("ms"), text.strip_suffix('s')) {
            (Some(number), _) => parse_time(number, 1e6),
            (None, Some(number)) => parse_time(number, 1e9),
            (None, None) => match text.parse() {
                Ok(turn) => Ok(Bound::Turn(turn)),
                Err(_) => Err(format!("{text} is neither a turn (48100) nor a time (12.7s, 300ms)")),
            },
        }
    }

    /// Whether `at` is before this position.
    fn is_after(self, at: Moment) -> bool {
        match self {
            Bound::Turn(turn) => at.turn < turn,
            Bound::Time(ns) => at.at_ns < ns,
        }
    }
}

/// The part of a run that a page shows. Missing bounds are chosen around the failure, or from the beginning of the run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    pub from: Option<Bound>,
    pub to: Option<Bound>,
}

impl Window {
    /// The events of the window, as a range of `all`.
    pub fn of(&self, all: &[TimedEvent]) -> std::ops::Range<usize> {
        let index = |bound: Bound| all.partition_point(|timed| bound.is_after(timed.at));
        let failure = all.iter().position(|timed| timed.event == Event::CheckFailed);
        let end = match (self.to, failure) {
            (Some(to), _) => index(to),
            (None, Some(failure)) => failure + 1 + AFTER_MAX,
            (None, None) => self.from.map_or(0, index) + BEFORE_MAX,
        };
        let end = end.min(all.len());
        let start = match (self.from, failure) {
            (Some(from), _) => index(from),
            (None, Some(failure)) if failure < end => failure.saturating_sub(BEFORE_MAX),
            (None, _) => end.saturating_sub(BEFORE_MAX),
        };
        start.min(end)..end
    }
}

/// Frames with the newest state of each member before the window, which is its state before the first turn on the page.
pub fn last_member_states(record: &Record, before: &[TimedEvent]) -> Vec<usize> {
    let mut newest: Vec<Option<usize>> = Vec::new();
    for timed in before {
        if let Event::Frame(number) = timed.event
            && let What::MemberState(state) = &record.frames[number].what
        {
            if newest.len() <= state.member {
                newest.resize(state.member + 1, None);
            }
            newest[state.member] = Some(number);
        }
    }
    newest.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn moments(count: u64, failure: Option<u64>) -> Vec<TimedEvent> {
        (0..count)
            .map(|n| TimedEvent {
                at: Moment { seq: n, at_ns: n * 1_000_000, turn: n / 2 },
                event: if failure == Some(n) { Event::CheckFailed } else { Event::Call(0) },
            })
            .collect()
    }

    #[test]
    fn bounds_are_turns_and_times() {
        assert_eq!(Bound::parse("48100"), Ok(Bound::Turn(48100)));
        assert_eq!(Bound::parse("12.7s"), Ok(Bound::Time(12_700_000_000)));
        assert_eq!(Bound::parse("300ms"), Ok(Bound::Time(300_000_000)));
        for wrong in ["", "s", "-1s", "1e30s", "12.5", "nan s", "5m"] {
            assert!(Bound::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn window_surrounds_the_failure() {
        let all = moments(160_000, Some(140_000));
        let window = Window::default().of(&all);
        assert_eq!(window, 140_000 - BEFORE_MAX..140_001 + AFTER_MAX);
        let to_the_end = Window { from: Some(Bound::Turn(14_000)), to: None }.of(&all);
        assert_eq!(to_the_end, 28_000..140_001 + AFTER_MAX);
        let early = Window { from: None, to: Some(Bound::Time(5_000_000)) }.of(&all);
        assert_eq!(early, 0..5);
    }

    #[test]
    fn window_without_failure_starts_with_the_run() {
        let all = moments(140_000, None);
        assert_eq!(Window::default().of(&all), 0..BEFORE_MAX);
        let nothing = Window { from: Some(Bound::Turn(9)), to: Some(Bound::Turn(3)) }.of(&all);
        assert!(nothing.is_empty());
    }
}
