//! The sentences of an answer about leases that end early, in time, late or never.

use holdfast_sim::describe;
use holdfast_sim::history::Leadership;

use super::{Draft, FAST_CLOCK, LATE_EXPIRY, UNRENEWED};
use crate::faults::duration;
use crate::findings::{self, Expiry, locks};

/// Limit for the bytes of a key that an answer names.
const KEY_BYTES_MAX: usize = 80;
/// Limit for the late leases that an answer names besides the event that it is about.
const FURTHER_LEASES_MAX: usize = 3;

impl Draft<'_> {
    pub(super) fn add_late_expiry(&mut self, expiry: &Expiry) {
        self.add_expiry(expiry);
        self.allowed_by = Some(LATE_EXPIRY);
    }

    /// Adds the late leases with keys that the answer has not named yet.
    pub(super) fn add_further_late_leases(&mut self) {
        // Random clients leave leases behind all the time.
        if self.output.plan.recording.is_some() {
            return;
        }

        // A holder that has lost its lock has a sentence of its own.
        let losers = self.output.holders.iter().filter(|holder| locks::has_lost(self.output, holder));
        let lost: Vec<_> = losers.map(|holder| holder.lease).collect();
        let mut leases = findings::lost_leases(self.output);
        leases.retain(|it| !lost.contains(&it.id));
        leases.extend(findings::overdue_leases(self.output));
        leases.retain(|it| it.is_late() && !it.keys.is_empty() && !self.explained_leases.contains(&it.id));

        let allowed_by = self.allowed_by;
        for lease in leases.iter().take(FURTHER_LEASES_MAX) {
            self.add_late_expiry(lease);
        }
        self.allowed_by = allowed_by.or(self.allowed_by);
    }

    pub(super) fn add_expiry(&mut self, expiry: &Expiry) {
        let since = format!(
            "{} after its {}, with a TTL of {}",
            duration(expiry.lasted_ns()),
            if expiry.is_renewed { "last renewal" } else { "grant" },
            duration(expiry.ttl_ns)
        );
        let name = findings::lease_name(self.output, expiry.id);
        let keys = keys_text(expiry);
        let holder = self.output.holders.iter().find(|holder| holder.lease == expiry.id);
        let loser = holder.filter(|it| {
            !locks::has_given_up_before(it, expiry.at_ns)
                && locks::successors(self.output, it).next().is_none()
        });
        let clause = match (expiry.index, loser) {
            (None, _) => format!("the run ends, and {name} is still there{keys}, {since}"),
            (Some(_), Some(holder)) => format!("{}: the lease expires {since}", locks::loses(holder)),
            (Some(_), None) => format!("{name} expires{keys}, {since}"),
        };

        self.add_event(expiry.at_ns, &clause);
        self.explained_leases.push(expiry.id);
        self.allowed_by = Some(if expiry.is_early() { FAST_CLOCK } else { UNRENEWED });
        match expiry.failed_renewals {
            0 if expiry.is_early() => {}
            0 => self.lines.push("No renewal is sent to a running member in between.".to_owned()),
            1 => self.lines.push("One renewal in between does not succeed.".to_owned()),
            count => self.lines.push(format!("{count} renewals in between do not succeed.")),
        }
        if expiry.is_late() {
            self.add_elections(expiry);
        }
    }

    /// Names the elections that have prolonged a lease.
    fn add_elections(&mut self, expiry: &Expiry) {
        let history = &self.output.history;
        let is_between = |it: &&Leadership| (expiry.counted_from_ns..expiry.at_ns).contains(&it.at.at_ns);
        let elections: Vec<&Leadership> = history.leaderships.iter().filter(is_between).collect();
        let Some(last) = elections.last() else { return };

        let others = match elections.len() {
            1 => String::new(),
            count => format!(", as the last of {count} new leaders"),
        };
        let leader = self.output.plan.names.of(history.runs[last.run].member);
        self.add_event(last.at.at_ns, &format!("{leader} is elected and begins the TTL again{others}"));
    }
}

fn keys_text(expiry: &Expiry) -> String {
    let name = |key: &[u8]| describe::readable(&key[..key.len().min(KEY_BYTES_MAX)]);
    match &expiry.keys[..] {
        [] => String::new(),
        [only] => format!(" with the key `{}`", name(only)),
        [first, others @ ..] => format!(" with the key `{}` and {} more", name(first), others.len()),
    }
}
