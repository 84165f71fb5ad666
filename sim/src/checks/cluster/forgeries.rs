//! Checks that a member refuses each forged message, and no valid one.

use holdfast_core::base::MemberId;
use holdfast_core::boundary::Input;
use holdfast_core::peer::PeerMessage;

use super::Checks;
use crate::marks::Mark;
use crate::plan::PlantedFault;
use crate::world::environment::Environment;
use crate::world::faults::forgeries::FORGED;
use crate::world::machines::Machines;

/// Forged messages that a member received in the current turn, and how many it refused.
#[derive(Clone, Copy, Debug, Default)]
pub struct Forged {
    received: u64,
    refused: u64,
    /// Refusals of a sender whose messages may have been meant for another member. Their notes do not say whether the
    /// message was forged or misdirected.
    maybe_refused: u64,
}

impl Checks {
    /// Counts the forged messages among the inputs that a member must refuse: those whose sender, like the receiver,
    /// has not been removed.
    pub fn count_forged(&mut self, env: &Environment, machines: &Machines, m: usize, inputs: &[Input]) {
        self.runs[m].forged = Forged::default();
        if env.plan.network.hostile == 0.0 || env.plan.planted == Some(PlantedFault::UncountedForgery) {
            return;
        }
        let process = machines[m].process.as_ref().expect("it is running");
        let members = &process.node.state().members;
        let must_be_refused = |input: &&Input| match input {
            Input::Peer { from, message: PeerMessage::Raft(message) } => {
                message.priority == FORGED
                    && !members.is_removed(*from)
                    && !members.is_removed(machines[m].id)
            }
            _ => false,
        };
        self.runs[m].forged.received = inputs.iter().filter(must_be_refused).count() as u64;
    }

    pub fn on_refused(&mut self, env: &mut Environment, m: usize, from: MemberId, what: &str) {
        let run = &mut self.runs[m];
        if run.misdirected_from.contains(&from)
            && run.forged.refused + run.forged.maybe_refused < run.forged.received
        {
            run.forged.maybe_refused += 1;
            return;
        }
        if self.is_misdirected(m, from) {
            return;
        }
        self.runs[m].forged.refused += 1;
        env.marks.hit(Mark::InvalidMessageRefused);
        if self.runs[m].forged.refused > self.runs[m].forged.received {
            let what =
                format!("{m} refuses a valid message: from {from:x}: {what}", m = env.plan.names.of(m));
            env.fail("peer", "valid-message-accepted", what);
        }
    }

    /// Checks after a turn that the member refused all forged messages.
    pub fn check_forged(&self, env: &mut Environment, m: usize) {
        let Forged { received, refused, maybe_refused } = self.runs[m].forged;
        if refused + maybe_refused < received {
            let what = format!(
                "{m} received {received} forged messages and refused {refused}",
                m = env.plan.names.of(m)
            );
            env.fail("peer", "forged-message-refused", what);
        }
    }

    /// Whether a member reports a message that was meant for another one.
    fn is_misdirected(&mut self, m: usize, from: MemberId) -> bool {
        let senders = &mut self.runs[m].misdirected_from;
        let index = senders.iter().position(|stray| *stray == from);
        index.map(|index| senders.remove(index)).is_some()
    }
}
