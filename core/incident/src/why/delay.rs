//! Why a lease has outlived its TTL.

use super::leader::leaderships;
use super::{HolderEvidence, WhyAnswer};
use crate::incident::Incident;
use crate::trouble::TroubleCause;
use crate::words::{duration, time};

/// A leader looks for expired leases twice a second, and must commit their end.
const PUNCTUAL_MS: i64 = 1000;

/// The first of several changes of the leader after `since_ms` that have each kept a lease until the next one, or until
/// its end.
pub(super) fn prolonged_since_ms(
    incident: &Incident,
    since_ms: i64,
    ended_ms: i64,
    ttl_ms: i64,
) -> Option<i64> {
    let life_ms = ttl_ms + incident.timing_at(ended_ms).0 + PUNCTUAL_MS;
    let starts = leaderships(incident).into_iter().rev().map(|it| it.from_ms);
    let mut chain = vec![ended_ms];
    for at_ms in starts.filter(|at_ms| (since_ms + 1..ended_ms).contains(at_ms)) {
        if chain.last().is_some_and(|next_ms| next_ms - at_ms <= life_ms) {
            chain.push(at_ms);
        }
    }
    chain.get(2..)?.last().copied()
}

impl WhyAnswer {
    /// Reports the changes of the leader between the last renewal of a lease and its expiry, if they have delayed it.
    pub(super) fn report_delay(
        &mut self,
        incident: &Incident,
        holder: &HolderEvidence,
        ended_ms: i64,
        ttl_ms: i64,
    ) {
        let renewed_ms = holder.renewed_ms;
        let delay_ms = ended_ms - renewed_ms - ttl_ms;
        let starts = leaderships(incident).into_iter().map(|it| it.from_ms);
        let starts: Vec<i64> = starts.filter(|at_ms| (renewed_ms + 1..ended_ms).contains(at_ms)).collect();
        let changes = match starts[..] {
            _ if delay_ms <= PUNCTUAL_MS => return,
            [] => return,
            [at_ms] => format!("a new leader took over at {}", time(at_ms)),
            [first_ms, .., last_ms] => {
                format!(
                    "the leader changed {} times from {} to {}",
                    starts.len(),
                    time(first_ms),
                    time(last_ms)
                )
            }
        };

        let bound = if holder.is_earliest { "up to " } else { "" };
        self.delay_ms = Some(delay_ms);
        self.sentences.push(format!(
            "The lease expired {bound}{} late, because {changes}. Each new leader gives every lease its whole TTL \
             again, and an election timeout more.",
            duration(delay_ms)
        ));
        if self.causes == [TroubleCause::SilentHolder] {
            self.advise(
                "`holdfastctl why leader` explains the last election. No TTL ends a lease while elections follow each \
                 other faster; `etcdctl lease revoke` frees the lock of a holder that you know to be dead.",
            );
        }
    }
}
