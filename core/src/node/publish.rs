//! A member publishes its name and client URLs through the log before it serves clients.

use super::{Config, Proposals, Turn, View};
use crate::base::Instant;
use crate::boundary::Note;
use crate::command::Action;
use crate::request::Member;
use crate::state::State;

/// Pause before a publication is proposed again.
const RETRY_NS: u64 = 1_000_000_000;

/// The phases of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The name and the client URLs are not in the log yet, so the program does not serve clients.
    Starting {
        proposed_at: Option<Instant>,
    },
    Serving,
    /// The member ignores all inputs.
    Halted,
}

impl Phase {
    /// Proposes this member's name and client URLs when there is a leader.
    pub fn publish(&mut self, turn: &Turn<'_>, view: &View<'_>, proposals: &mut Proposals) {
        let Phase::Starting { proposed_at } = self else { return };
        let is_due = proposed_at.is_none_or(|at| turn.now.since_ns(at) >= RETRY_NS);
        if !is_due || !view.consensus.is_booted() || view.consensus.leader().is_none() {
            return;
        }
        *proposed_at = Some(turn.now);
        let Config { name, client_urls, .. } = view.config;
        let member = view.config.id();
        let name = name.clone();
        let client_urls = client_urls.clone();
        proposals.propose_own(turn, Action::Publish { member, name, client_urls });
    }

    /// A snapshot has replaced the state. If it contains the publication, the member will never apply that entry.
    pub fn on_state_replaced(&mut self, turn: &mut Turn<'_>, config: &Config, state: &State, epoch: u64) {
        let is_published = |me: &Member| me.name == config.name && me.client_urls == config.client_urls;
        if state.seen.epoch(config.id()) == epoch && state.members.get(config.id()).is_some_and(is_published)
        {
            self.on_published(turn, config);
        }
    }

    /// The name and the client URLs of this run are in the log.
    pub fn on_published(&mut self, turn: &mut Turn<'_>, config: &Config) {
        if matches!(self, Phase::Starting { proposed_at: Some(_) }) {
            *self = Phase::Serving;
            turn.note(Note::Published { name: config.name.clone() });
        }
    }
}
