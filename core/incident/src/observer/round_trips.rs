//! Finds the times in which the link to a member is slow, from the probes that its connection sends every second.

use crate::event::{Event, Id};

/// The interval between two probes. A link may have become slow this long before the first slow probe was sent.
const PROBE_MS: i64 = 1000;

/// After this time without a response, the link has failed or its member is down, and is not just slow.
const RESPONSE_MS_MAX: i64 = 5000;

/// Times are in milliseconds by the monotonic clock.
#[derive(Debug, Default)]
pub struct ObservedRoundTrips {
    latest: Option<Response>,
    slow: Option<Slowness>,
}

#[derive(Clone, Copy, Debug)]
struct Response {
    at_ms: i64,
    took_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Slowness {
    since_ms: i64,
    round_trip_ms: i64,
}

impl ObservedRoundTrips {
    /// The response to a probe has arrived. `slow_ms`: the shortest round trip that counts as slow.
    pub fn on_response(&mut self, member: Id, now_ms: i64, took_ms: i64, slow_ms: i64) -> [Option<Event>; 2] {
        // A recorded round trip is right within a factor of one and a half.
        let differs =
            |slow: &mut Slowness| 2 * took_ms.max(slow.round_trip_ms) > 3 * took_ms.min(slow.round_trip_ms);
        let ended = self.slow.take_if(differs).map(|slow| slow.end(member, now_ms));
        // After a cut or a pause, the late responses arrive together. On a slow link they keep their distance.
        let is_slow = |before: &Response| {
            before.took_ms.min(took_ms) >= slow_ms && now_ms - before.at_ms >= PROBE_MS / 2
        };
        let before = self.latest.replace(Response { at_ms: now_ms, took_ms });
        let begun = before.filter(|before| self.slow.is_none() && is_slow(before)).map(|before| {
            let since_ms = before.at_ms - before.took_ms - PROBE_MS;
            self.slow = Some(Slowness { since_ms, round_trip_ms: took_ms });
            Event::SlowLink { member, ms: now_ms - since_ms, round_trip_ms: took_ms }
        });
        [ended, begun]
    }

    pub fn on_tick(&mut self, member: Id, now_ms: i64) -> Option<Event> {
        self.latest.take_if(|latest| now_ms - latest.at_ms > RESPONSE_MS_MAX)?;
        self.slow.take().map(|slow| slow.end(member, now_ms))
    }
}

impl Slowness {
    fn end(self, member: Id, now_ms: i64) -> Event {
        Event::SlowLinkEnded { member, ms: now_ms - self.since_ms, round_trip_ms: self.round_trip_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The events for responses, each with its time and its round trip.
    fn events(responses: &[(i64, i64)]) -> Vec<Event> {
        let mut link = ObservedRoundTrips::default();
        responses
            .iter()
            .flat_map(|(at_ms, took_ms)| link.on_response(7, *at_ms, *took_ms, 500))
            .flatten()
            .collect()
    }

    #[test]
    fn responses_that_a_cut_has_held_back_are_no_slow_link() {
        assert_eq!(events(&[(1001, 1), (4900, 2900), (4901, 1901), (4902, 902), (5001, 1)]), []);
    }

    #[test]
    fn slow_link_is_recorded_once_with_its_beginning_and_its_end() {
        let begun = Event::SlowLink { member: 7, ms: 5000, round_trip_ms: 3000 };
        let ended = Event::SlowLinkEnded { member: 7, ms: 7000, round_trip_ms: 3000 };
        assert_eq!(events(&[(1001, 1), (5000, 3000), (6000, 3000), (7100, 3100), (8000, 1)]), [begun, ended]);
    }
}
