//! The leader's work for leases: revokes expired ones, and records the remaining time of the others in the log.

use super::lead::Leadership;
use super::{Proposals, Turn};
use crate::apply::Change;
use crate::base::{Instant, LeaseId, Term};
use crate::boundary::Note;
use crate::command::Action;
use crate::lease::Leases;
use crate::read::{ReadContext, may_renew};
use crate::request::UserIdentity;

impl Leadership {
    /// Updates the deadlines after an applied entry. `counter`: the number of its proposal.
    pub fn on_lease_change(&mut self, change: &Change, counter: u64, now: Instant) {
        match change {
            Change::Granted { id, ttl } => self.deadlines.on_grant(*id, *ttl, now),
            Change::Revoked { id } => self.deadlines.on_revoke(*id),
            Change::Checkpointed { items } => self.deadlines.on_checkpoint(counter, items, now),
            _ => {}
        }
    }

    /// Moves the deadlines for the renewals that have arrived since the previous turn. Their responses wait for a
    /// quorum, but neither that wait nor a long turn may cost a client its lease.
    pub fn on_renewals(&mut self, renewals: &[(LeaseId, Option<UserIdentity>)], ctx: &ReadContext<'_>) {
        let since = std::mem::replace(&mut self.renewed_at, ctx.now);
        for (id, _) in renewals.iter().filter(|(id, identity)| may_renew(*id, identity.as_ref(), ctx)) {
            self.deadlines.on_renewal_arrived(*id, since, ctx.now, &ctx.state.leases);
        }
    }

    /// Proposes to revoke expired leases, and to record the remaining time of others. `term`: that of this leader.
    pub fn run_lease_timers(
        &mut self,
        turn: &mut Turn<'_>,
        term: Term,
        leases: &Leases,
        proposals: &mut Proposals,
        work: &mut u32,
    ) {
        for id in self.deadlines.expired(turn.now, leases, turn.sizes.pending_revokes_max as usize, work) {
            let granted = leases.granted(id).expect("only existing leases have deadlines");
            turn.note(Note::LeaseExpired { id: id.0 });
            proposals.propose_as_leader(turn, term, Action::LeaseExpire { id, granted, term });
        }
        let number = proposals.next_counter();
        let items_max = turn.sizes.checkpointed_leases_max as usize;
        let items = self.deadlines.take_checkpoints(turn.now, number, leases, items_max);
        if !items.is_empty() {
            // The command gets the counter `number`, by which `Deadlines::on_checkpoint` recognizes it.
            proposals.propose_as_leader(turn, term, Action::LeaseCheckpoint { term, items });
        }
    }
}
