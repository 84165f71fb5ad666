//! What each part of a node can read of the others.

use super::{Config, StateMachine};
use crate::raft::Consensus;
use crate::state::State;

/// The configuration, the state machine and the log, for reading.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub config: &'a Config,
    pub machine: &'a StateMachine,
    pub state: &'a State,
    pub consensus: &'a Consensus,
}

impl<'a> View<'a> {
    pub fn new(config: &'a Config, machine: &'a StateMachine, consensus: &'a Consensus) -> View<'a> {
        View { config, machine, state: &machine.state, consensus }
    }

    pub fn is_learner(&self) -> bool {
        self.state.members.get(self.config.id()).is_some_and(|member| member.is_learner)
    }

    /// Whether more than `proposals_max + extra` committed entries wait to be applied.
    pub fn is_overloaded(&self, extra: usize) -> bool {
        let backlog = self.consensus.committed().0 - self.state.applied.0;
        backlog > (self.config.limits.proposals_max + extra) as u64
    }

    /// Whether the state contains all of the entries up to its applied index, and nothing of later ones.
    pub fn is_state_whole(&self) -> bool {
        !self.machine.is_applying() && !self.consensus.is_installing()
    }
}
