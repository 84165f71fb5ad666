//! Why a lease has ended.

use super::leader::leaderships;
use super::{Answer, Subject, What, gaps, remedy};
use crate::event::{Event, Id, LeaseEnd, Renewals};
use crate::incident::Incident;
use crate::trouble::{self, Cause, ONGOING, Trouble};
use crate::words::{self, date_and_time, duration, time};

/// What the members together have seen of the holder of a lease.
#[derive(Clone, Debug)]
pub struct Holder {
    /// The member through which it has last renewed the lease, or tried to.
    pub member: Id,
    /// The last renewal, or the grant.
    pub renewed_ms: i64,
    /// Whether a later renewal is impossible. A member that is killed forgets all but the first one.
    is_exact: bool,
    pub is_renewed: bool,
    pub interval_ms: Option<i64>,
    /// The first attempt after the last renewal.
    pub tried_ms: Option<i64>,
    /// Its address and user, as in `words::client`.
    client: String,
}

/// The lease that an incident is probably about: the latest expired one that had keys and was renewed, or else the latest
/// expired one.
pub fn latest_expiry(incident: &Incident) -> Option<i64> {
    let renewed = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::Renewals(seen) if seen.is_renewed => Some(seen.lease),
        _ => None,
    });
    let renewed: std::collections::BTreeSet<i64> = renewed.collect();
    let expiries = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::LeaseEnded(end) if end.has_expired && entry.at_ms >= incident.since_ms => Some(end),
        _ => None,
    });
    expiries
        .max_by_key(|end| (renewed.contains(&end.lease), end.key_count > 0, end.index))
        .map(|end| end.lease)
}

/// The ends of a lease that members have recorded, each with its time.
fn ends(incident: &Incident, id: i64) -> impl Iterator<Item = (i64, &LeaseEnd)> + Clone {
    incident.entries().filter_map(move |(_, entry)| match &entry.event {
        Event::LeaseEnded(end) if end.lease == id => Some((entry.at_ms, end)),
        _ => None,
    })
}

/// Explains the latest end of a lease.
pub fn lease(incident: &Incident, id: i64) -> Answer {
    let name = words::lease(id);
    // A member that lags applies the end later than it happened.
    let Some((ended_ms, end)) =
        ends(incident, id).min_by_key(|(at_ms, end)| (std::cmp::Reverse(end.index), *at_ms))
    else {
        let sentence = format!(
            "It is unknown what became of lease {name}: no member has recorded its end. It may never have existed, or a \
             client has revoked it while it had no keys."
        );
        return Answer { gaps: gaps(incident, incident.since_ms, true), ..Answer::plain(sentence) };
    };
    let how = if end.has_expired { "expired" } else { "was revoked by a client" };
    let deleted = match end.key_count {
        0 => "It had no keys.".to_owned(),
        _ => format!("That deleted {} at revision {}.", words::keys(end), end.revision),
    };
    let ttl_ms = end.ttl_s * 1000;
    let mut answer = Answer::plain(format!(
        "Lease {name}, with a TTL of {}, {how} at {}.",
        duration(ttl_ms),
        date_and_time(ended_ms)
    ));
    answer.sentences.push(deleted);
    let what = |holder| What::Lease { id, ttl_s: end.ttl_s, holder };
    if !end.has_expired {
        answer.causes.push(Cause::Revoked);
        return answer.about(
            incident,
            Subject { at_ms: ended_ms, from_ms: ended_ms, until_ms: ended_ms, what: what(None) },
        );
    }
    let (election_ms, _) = incident.timing_at(ended_ms);
    let mut expiry = Expiry { incident, end, ended_ms, ttl_ms, troubles: Vec::new() };
    let holder = expiry.holder();
    let renewed_ms = holder.as_ref().filter(|holder| holder.is_exact).map(|holder| holder.renewed_ms);
    let from_ms = renewed_ms.unwrap_or(ended_ms - ttl_ms - 3 * election_ms).min(ended_ms);
    expiry.troubles = trouble::find(incident, from_ms, ended_ms);
    let blamed = match &holder {
        Some(holder) => expiry.explain(holder, &mut answer),
        None => expiry.explain_without_holder(election_ms, &mut answer),
    };
    let ends = blamed.iter().map(|it| it.until_ms).chain(holder.as_ref().and_then(|holder| holder.tried_ms));
    let until_ms = ends.filter(|at_ms| *at_ms != ONGOING).max().unwrap_or(0).max(ended_ms) + election_ms;
    answer.about(incident, Subject { at_ms: ended_ms, from_ms, until_ms, what: what(holder) })
}

struct Expiry<'a> {
    incident: &'a Incident,
    end: &'a LeaseEnd,
    ended_ms: i64,
    ttl_ms: i64,
    troubles: Vec<Trouble>,
}

impl Expiry<'_> {
    /// `None`: no member has seen the holder.
    fn holder(&self) -> Option<Holder> {
        let Expiry { incident, end, .. } = *self;
        let all_ends = || ends(incident, end.lease);
        // The id may have been granted before.
        let since_ms =
            all_ends().filter(|(_, it)| it.index < end.index).map(|(at_ms, _)| at_ms).max().unwrap_or(0);
        let seen: Vec<(Id, i64, &Renewals)> = (incident.entries())
            .filter_map(|(member, entry)| match &entry.event {
                Event::Renewals(seen) if seen.lease == end.lease && entry.at_ms > since_ms => {
                    Some((member, entry.at_ms, seen))
                }
                _ => None,
            })
            .collect();
        let confirmed = seen.iter().filter_map(|(member, at_ms, it)| {
            Some((at_ms - it.confirmed_ago_ms?, it.confirmed_ago_ms != Some(0), *member))
        });
        let forwarded = all_ends().filter(|(_, it)| it.index == end.index);
        let forwarded = forwarded
            .filter_map(|(at_ms, it)| it.forwarded.map(|(member, ago_ms)| (at_ms - ago_ms, true, member)));
        let is_forwarded = forwarded.clone().next().is_some();
        // A renewal shortly before the end has reached a leader whose log already contained the expiry.
        let is_in_time = |(at_ms, ..): &(i64, bool, Id)| *at_ms <= self.ended_ms - self.ttl_ms / 2;
        let all = confirmed.chain(forwarded);
        let in_vain = all.clone().filter(|it| !is_in_time(it)).map(|(at_ms, _, member)| (at_ms, member));
        let renewals = all.filter(is_in_time);
        let (renewed_ms, _, renewed_by) = renewals.clone().max()?;
        // The leader and the member of the holder record the same renewal at slightly different times.
        let is_exact = renewals
            .into_iter()
            .any(|(at_ms, is_exact, _)| is_exact && at_ms > renewed_ms - self.ttl_ms / 10);
        let tries = seen.iter().filter_map(|(member, at_ms, it)| Some((at_ms - it.tried_ago_ms?, *member)));
        let tried = tries.chain(in_vain).filter(|(at_ms, _)| *at_ms > renewed_ms - self.ttl_ms / 10).min();
        let member =
            tried.filter(|(at_ms, _)| *at_ms <= self.ended_ms).map_or(renewed_by, |(_, member)| member);
        let own = || seen.iter().filter(|(seen_by, ..)| *seen_by == renewed_by).map(|(.., seen)| *seen);
        Some(Holder {
            member,
            renewed_ms,
            is_exact,
            is_renewed: is_forwarded || own().any(|seen| seen.is_renewed),
            interval_ms: own().filter_map(|seen| seen.interval_ms).next_back(),
            tried_ms: tried.map(|(at_ms, _)| at_ms.max(renewed_ms)),
            client: own().rfind(|seen| seen.confirmed_ago_ms.is_some()).map_or(String::new(), words::client),
        })
    }

    /// Adds the cause to the answer, and returns the troubles that it consists of.
    fn explain(&self, holder: &Holder, answer: &mut Answer) -> Vec<Trouble> {
        let member = self.incident.names().of(holder.member);
        let (client, at) = (&holder.client, time(holder.renewed_ms));
        answer.sentences.push(match (holder.is_renewed, holder.is_exact) {
            (false, _) => {
                format!("Its holder{client} received it at {at} from {member}, and never renewed it.")
            }
            (true, true) => format!("Its holder{client} last renewed it at {at}, through {member}."),
            (true, false) => format!("Its holder{client} renewed it through {member} from {at} on."),
        });
        let in_time = holder.tried_ms.filter(|at_ms| *at_ms <= self.ended_ms);
        if let Some(tried_ms) = in_time {
            answer.sentences.push(format!(
                "It tried again at {}, but {member} could not complete the renewal.",
                time(tried_ms)
            ));
        }
        let blamed = self.obstacles(holder, in_time.is_some());
        answer.blame(self.incident, holder.member, &blamed);
        if let Some(cause) = answer.causes.first() {
            let switch =
                "Give the holder the endpoints of all members, so that it can switch to another one.";
            answer.remedy =
                Some(remedy(*cause).map_or(switch.to_owned(), |check| format!("{check} {switch}")));
        } else if in_time.is_some()
            || !holder.is_exact
            || !trouble::is_known(self.incident, holder.member, holder.renewed_ms)
        {
            answer
                .sentences
                .push("The cause is unknown: no member has recorded a fault that explains it.".to_owned());
        } else {
            self.blame_holder(holder.tried_ms, answer);
        }
        blamed
    }

    /// The troubles that have kept the holder's renewals from a leader. `has_tried`: one has arrived in time, and failed.
    fn obstacles(&self, holder: &Holder, has_tried: bool) -> Vec<Trouble> {
        let leaders = leaderships(self.incident);
        let has_led = |member: Id| {
            leaders.iter().any(|it| {
                it.member == member && it.from_ms <= self.ended_ms && it.until_ms >= holder.renewed_ms
            })
        };
        // Clients renew after a third or a half of the TTL. One that has had a turn before or after a trouble, and has not
        // used it, was not kept from renewing by that trouble.
        let leaves_no_turn = |it: &Trouble| {
            (it.from_ms <= holder.renewed_ms + self.ttl_ms * 6 / 10 || !holder.is_exact)
                && it.until_ms >= self.ended_ms - self.ttl_ms / 2
        };
        let in_span = || self.troubles.iter().filter(|it| it.overlaps(holder.renewed_ms, self.ended_ms));
        let has_cut_off_leader =
            |cause| in_span().any(|it| it.cause == cause && it.other_end(holder.member).is_some_and(has_led));
        let concerns_member = |it: &&Trouble| match it.peer {
            Some(_) => it.other_end(holder.member).is_some() && has_cut_off_leader(it.cause),
            None => it.member == holder.member,
        };
        let own = in_span().filter(concerns_member);
        let covering: Vec<Trouble> = own.clone().filter(|it| leaves_no_turn(it)).cloned().collect();
        if !covering.is_empty() || !has_tried {
            return covering;
        }
        let of_leader =
            in_span().filter(|it| it.peer.is_none() && it.member != holder.member && has_led(it.member));
        let tried_ms = holder.tried_ms.unwrap_or(self.ended_ms);
        own.chain(of_leader).filter(|it| it.until_ms >= tried_ms).cloned().collect()
    }

    fn explain_without_holder(&self, election_ms: i64, answer: &mut Answer) -> Vec<Trouble> {
        let from_ms = self.ended_ms - self.ttl_ms - 3 * election_ms;
        let members = self.incident.members_at(self.ended_ms);
        let is_complete = members.iter().all(|peer| trouble::is_known(self.incident, peer.id, from_ms))
            && gaps(self.incident, from_ms, true).is_empty();
        if is_complete && !self.troubles.iter().any(|it| it.overlaps(from_ms, self.ended_ms)) {
            self.blame_holder(None, answer);
        } else {
            answer.sentences.push("The cause is unknown: no member has a record of its holder.".to_owned());
        }
        Vec::new()
    }

    /// `late_ms`: when the holder has tried to renew the lease after its end.
    fn blame_holder(&self, late_ms: Option<i64>, answer: &mut Answer) {
        answer.causes.push(Cause::SilentHolder);
        let members =
            if self.incident.missing.is_empty() { "any member" } else { "any member that was read" };
        let silent = format!(
            "No further renewal reached {members} in time, although the cluster could have served it"
        );
        answer.sentences.push(match late_ms {
            Some(late_ms) => format!(
                "{silent}. The holder tried again at {}, so it had been paused or cut off from the cluster.",
                time(late_ms)
            ),
            None => {
                format!("{silent}, so the holder had ended, was paused, or was cut off from the cluster.")
            }
        });
        answer.remedy = Some(match late_ms {
            Some(late_ms) => format!(
                "Check the holder for pauses, such as garbage collection, and its network. A TTL above {} would have kept the lease.",
                duration(self.ttl_ms + late_ms - self.ended_ms)
            ),
            None => "If the holder should still have the lease, check its log and its network at that time."
                .to_owned(),
        });
    }
}
