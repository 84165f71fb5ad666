//! Requests that wait for something else than the log or a read: inputs that cannot be handled yet, and callers that
//! wait for an event on this member.

use crate::base::{Instant, LogIndex, MemberId, StreamId, WaiterId};
use crate::boundary::Input;
use crate::peer::Caller;
use crate::read::Promotion;
use crate::request::Response;
use crate::state::State;
use crate::status::Status;

use super::Turn;
use crate::holdings::Holdings;

/// Inputs and callers, in the order in which they began to wait.
#[derive(Default)]
pub(super) struct Pending {
    inputs: Vec<PendingInput>,
    callers: Vec<PendingCaller>,
    /// Promotions that have to be sent to the leader.
    pub promotions: Vec<Promotion>,
    /// The job of the latest barrier for the entry of a token that was reached. It also ends the waits that began
    /// earlier.
    reached_barrier: u64,
}

/// A request, or an operation on a watch stream.
pub(super) struct PendingInput {
    pub until: Until,
    pub input: Input,
}

/// How long an input waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Until {
    /// The boot record is durable.
    Booted,
    /// The entry that issued its token is applied. After the barrier with this job, or the deadline, the token is
    /// refused.
    Applied { index: LogIndex, barrier: u64, deadline: Instant },
    /// The state has the version that the request needs. After the deadline, the request is refused.
    StateVersion { version: u32, deadline: Instant },
    /// A barrier has ended, so that this member knows whether auth is on.
    CaughtUp,
    /// The next turn.
    Resumed,
}

struct PendingCaller {
    caller: Caller,
    event: Event,
    result: Result<Response, Status>,
    timeout: Option<(Instant, Status)>,
}

/// An event for which callers wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// This member leads.
    Leads(MemberId),
    /// Any other member than the local one leads.
    AnotherLeads,
    /// This member's alarm about its quota is in the state.
    NoSpaceAlarm,
    /// The compacted history is removed.
    Compacted,
    /// The compacted history is removed, and a client has requested a defragmentation.
    Defragmented,
}

impl Pending {
    pub fn delay(&mut self, input: Input, until: Until) {
        self.inputs.push(PendingInput { until, input });
    }

    /// Takes the inputs that waited for the boot record.
    pub fn take_booted(&mut self) -> Vec<Input> {
        self.take_inputs(|until| until == Until::Booted).into_iter().map(|pending| pending.input).collect()
    }

    /// Takes the inputs for which `state` is recent enough, or whose deadline has passed.
    pub fn take_applied(&mut self, state: &State, now: Instant) -> Vec<PendingInput> {
        let reached_barrier = self.reached_barrier;
        self.take_inputs(|until| match until {
            Until::Booted | Until::CaughtUp => false,
            Until::Resumed => true,
            Until::Applied { index, barrier, deadline } => {
                index <= state.applied || barrier <= reached_barrier || deadline <= now
            }
            Until::StateVersion { version, deadline } => version <= state.version || deadline <= now,
        })
    }

    /// Lets the request of `waiter` continue in the next turn, unless its client has gone.
    pub fn on_caught_up(&mut self, waiter: WaiterId) {
        let is_its = |input: &Input| matches!(input, Input::Client { waiter: other, .. } if *other == waiter);
        if let Some(pending) = self.inputs.iter_mut().find(|pending| is_its(&pending.input)) {
            pending.until = Until::Resumed;
        }
    }

    /// Lets the inputs continue in the next turn that waited for the entry of a token when this barrier began.
    pub fn on_barrier_reached(&mut self, barrier: u64) {
        self.reached_barrier = self.reached_barrier.max(barrier);
    }

    /// Whether an input waits only for the next turn.
    pub fn has_work(&self) -> bool {
        self.inputs.iter().any(|pending| match pending.until {
            Until::Resumed => true,
            Until::Applied { barrier, .. } => barrier <= self.reached_barrier,
            Until::Booted | Until::StateVersion { .. } | Until::CaughtUp => false,
        })
    }

    fn take_inputs(&mut self, is_ready: impl Fn(Until) -> bool) -> Vec<PendingInput> {
        self.inputs.extract_if(.., |pending| is_ready(pending.until)).collect()
    }

    /// The entry and the barrier for which the last operation on a watch stream waits, if it does.
    pub fn wait_of_stream(&self, stream: StreamId) -> Option<(LogIndex, u64)> {
        let last = self.inputs.iter().rfind(|pending| is_of_stream(&pending.input, stream))?;
        match last.until {
            Until::Booted | Until::StateVersion { .. } | Until::CaughtUp | Until::Resumed => None,
            Until::Applied { index, barrier, .. } => Some((index, barrier)),
        }
    }

    /// Drops the operations on a watch stream that has ended.
    pub fn close_stream(&mut self, stream: StreamId) {
        self.inputs.retain(|pending| !is_of_stream(&pending.input, stream));
    }

    /// Keeps a caller until an event, after which it gets `result`. With a `timeout`, it gets an error at that time.
    pub fn wait(
        &mut self,
        caller: Caller,
        event: Event,
        result: Result<Response, Status>,
        timeout: Option<(Instant, Status)>,
    ) {
        self.callers.push(PendingCaller { caller, event, result, timeout });
    }

    /// Whether a caller waits for `event`.
    pub fn is_awaited(&self, event: Event) -> bool {
        self.callers.iter().any(|pending| pending.event == event)
    }

    /// Responds to the callers that wait for `event`. Returns whether there were any.
    pub fn on_event(&mut self, turn: &mut Turn<'_>, event: Event) -> bool {
        let before = self.callers.len();
        for PendingCaller { caller, result, .. } in
            self.callers.extract_if(.., |pending| pending.event == event)
        {
            turn.reply(caller, result);
        }
        self.callers.len() < before
    }

    /// Responds to the callers that wait for an event that will not come.
    pub fn fail(&mut self, turn: &mut Turn<'_>, event: Event, status: Status) {
        for PendingCaller { caller, .. } in self.callers.extract_if(.., |pending| pending.event == event) {
            turn.reply(caller, Err(status));
        }
    }

    /// Responds to the callers whose time has passed.
    pub fn expire(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        let has_timed_out = |pending: &mut PendingCaller| pending.timeout.is_some_and(|(at, _)| at <= now);
        for PendingCaller { caller, timeout, .. } in self.callers.extract_if(.., has_timed_out) {
            let (_, status) = timeout.expect("checked above");
            turn.reply(caller, Err(status));
        }
    }

    /// Drops the requests of clients that no longer wait, except for those that have an effect.
    pub fn abandon(&mut self, is_gone: impl Fn(WaiterId) -> bool) {
        let is_request = |input: &Input| matches!(input, Input::Client { waiter, .. } if is_gone(*waiter));
        self.inputs.retain(|pending| !is_request(&pending.input));
        self.callers.retain(|pending| match pending.caller {
            // Each further transfer of a handover would stop writes again.
            Caller::Local(waiter) if matches!(pending.event, Event::NoSpaceAlarm | Event::AnotherLeads) => {
                !is_gone(waiter)
            }
            _ => true,
        });
    }

    pub fn assert_invariants(&self, is_booted: bool) {
        let waits_for_boot = self.inputs.iter().any(|pending| pending.until == Until::Booted);
        assert!(!(is_booted && waits_for_boot), "inputs are resumed when the boot record is durable");
    }

    pub fn add_holdings(&self, held: &mut Holdings) {
        let Pending { inputs, callers, promotions, reached_barrier: _ } = self;
        held.count("delayed inputs", inputs.len());
        held.count("callers that wait for an event", callers.len());
        held.count("promotions of learners", promotions.len());
    }
}

fn is_of_stream(input: &Input, stream: StreamId) -> bool {
    matches!(input, Input::Stream { stream: other, .. } if *other == stream)
}
