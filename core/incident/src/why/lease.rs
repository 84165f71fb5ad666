//! Why a lease has ended.

use std::collections::BTreeSet;
use std::ops::Range;

use super::delay::prolonged_since_ms;
use super::gaps::{gaps, unknown_voters};
use super::leader::leaderships;
use super::outage::Outage;
use super::remedy::remedy;
use super::{Subject, What, WhyAnswer, downed};
use crate::event::{Event, Id, LeaseEnd, Renewals};
use crate::forced::without_forks;
use crate::go_client::{renewal_interval_ms, ttl_to_outlast_s};
use crate::incident::Incident;
use crate::trouble::{self, ONGOING, Trouble, TroubleCause};
use crate::words::{self, date_and_time, duration, time};

/// A part of a TTL, in percent.
#[derive(Clone, Copy)]
struct Share(i64);

const WHOLE_TTL: Share = Share(100);

/// Most clients renew after a third of the TTL, and some after a half.
const USUAL_INTERVAL: Share = Share(33);
const LONGEST_INTERVAL: Share = Share(50);

/// Limit for the time by which a renewal is late, and by which two members' records of it differ.
const TOLERANCE: Share = Share(10);

/// A change of leader delays an expiry. So if the last renewal is unknown, the search for a cause covers this many
/// election timeouts in addition to the TTL.
const EXPIRY_DELAY_ELECTIONS: i64 = 3;

/// What the members together have seen of the holder of a lease.
#[derive(Clone, Debug)]
pub struct HolderEvidence {
    /// The member through which it has last renewed the lease, or tried to.
    pub member: Id,
    /// The last renewal, or the grant.
    pub renewed_ms: i64,
    /// Whether a later renewal is impossible. A member that is killed forgets all but the first one.
    pub is_exact: bool,
    pub is_renewed: bool,
    pub interval_ms: Option<i64>,
    /// The first attempt after the last renewal.
    pub tried_ms: Option<i64>,
    /// A later renewal, which has waited at the member for so long that the holder must have given up.
    stale_ms: Option<i64>,
    /// Whether a restart may have erased later renewals, although elections suffice to explain the life of the lease.
    pub(super) is_earliest: bool,
    /// Its address and user, as in `words::client`.
    client: String,
}

/// The lease that an incident is probably about: the latest expired one that had keys and was renewed, or else the
/// latest expired one.
pub fn latest_expiry(incident: &Incident) -> Option<i64> {
    let incident = &*without_forks(incident);
    let renewed = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::Renewals(seen) if seen.is_renewed => Some(seen.lease),
        _ => None,
    });
    let renewed: BTreeSet<i64> = renewed.collect();
    let expiries = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::LeaseEnded(end) if end.has_expired && entry.at_ms >= incident.since_ms => Some(end),
        _ => None,
    });
    expiries
        .max_by_key(|end| (renewed.contains(&end.lease), end.key_count > 0, end.index))
        .map(|end| end.lease)
}

/// The ends of all leases, each once, oldest first.
pub fn ended_leases(incident: &Incident) -> Vec<LeaseEnd> {
    let incident = without_forks(incident);
    let ends = incident.entries().filter_map(|(_, entry)| match &entry.event {
        Event::LeaseEnded(end) => Some(end.clone()),
        _ => None,
    });
    let mut ends: Vec<LeaseEnd> = ends.collect();
    ends.sort_by_key(|end| (end.index, end.lease));
    ends.dedup_by_key(|end| (end.index, end.lease));
    ends
}

/// The ends of a lease that members have recorded, each with its time.
fn ends(incident: &Incident, id: i64) -> impl Iterator<Item = (i64, &LeaseEnd)> + Clone {
    incident.entries().filter_map(move |(_, entry)| match &entry.event {
        Event::LeaseEnded(end) if end.lease == id => Some((entry.at_ms, end)),
        _ => None,
    })
}

/// Explains the latest end of a lease.
pub fn lease(incident: &Incident, id: i64) -> WhyAnswer {
    lease_end(incident, id, u64::MAX)
}

/// Explains the latest end of a lease up to a log entry. Clients that choose their ids grant the same one again.
pub fn lease_end(incident: &Incident, id: i64, index_max: u64) -> WhyAnswer {
    let incident = &*without_forks(incident);
    let name = words::lease(id);
    // A member that lags applies the end later than it happened.
    let Some((ended_ms, end)) = ends(incident, id)
        .filter(|(_, end)| end.index <= index_max)
        .min_by_key(|(at_ms, end)| (std::cmp::Reverse(end.index), *at_ms))
    else {
        let gaps = gaps(incident, incident.since_ms, true);
        let reason = if gaps.is_empty() {
            "no member has recorded its end. It may never have existed, or a client has revoked it while it had no keys"
        } else {
            "the timelines do not have its end, but they are incomplete"
        };
        return WhyAnswer {
            gaps,
            ..WhyAnswer::plain(format!("It is unknown what became of lease {name}: {reason}."))
        };
    };
    let how = if end.has_expired { "expired" } else { "was revoked by a client" };
    let deleted = match end.key_count {
        0 => "It had no keys.".to_owned(),
        _ => format!("That deleted {} at revision {}.", words::keys(end), end.revision),
    };
    let ttl_ms = end.ttl_s * 1000;
    let mut answer = WhyAnswer::plain(format!(
        "Lease {name}, with a TTL of {}, {how} at {}.",
        duration(ttl_ms),
        date_and_time(ended_ms)
    ));
    answer.sentences.push(deleted);
    let what = |holder| What::Lease { id, ttl_s: end.ttl_s, holder };
    if !end.has_expired {
        answer.causes.push(TroubleCause::Revoked);
        return answer.about(
            incident,
            Subject { at_ms: ended_ms, from_ms: ended_ms, until_ms: ended_ms, what: what(None) },
        );
    }
    let (election_ms, _) = incident.timing_at(ended_ms);
    let mut expiry = Expiry { incident, end, ended_ms, ttl_ms, election_ms, troubles: Vec::new() };
    let holder = expiry.holder().filter(|holder| !expiry.is_outdated(holder));
    let holder = holder.map(|holder| expiry.with_earliest_renewal(expiry.without_stale_renewal(holder)));
    let renewed_ms = holder.as_ref().filter(|holder| holder.is_exact).map(|holder| holder.renewed_ms);
    let from_ms =
        renewed_ms.unwrap_or(ended_ms - ttl_ms - EXPIRY_DELAY_ELECTIONS * election_ms).min(ended_ms);
    let stalled_ms =
        holder.as_ref().filter(|holder| holder.stale_ms.is_some()).map(|holder| holder.renewed_ms);
    let from_ms = stalled_ms.unwrap_or(from_ms);
    expiry.troubles = trouble::find(incident, from_ms, ended_ms);
    let blamed = match &holder {
        Some(holder) => expiry.explain(holder, &mut answer),
        None => expiry.explain_without_holder(from_ms, &mut answer),
    };
    if let Some(holder) =
        holder.as_ref().filter(|it| it.is_exact && expiry.unknown_since(it.renewed_ms).is_empty())
    {
        answer.report_delay(incident, holder, ended_ms, ttl_ms);
    }

    let from_ms = blamed.iter().filter(|_| renewed_ms.is_none()).map(|it| it.from_ms).fold(from_ms, i64::min);
    let ends = blamed.iter().map(|it| it.until_ms).chain(holder.as_ref().and_then(|holder| holder.tried_ms));
    let until_ms = ends.filter(|at_ms| *at_ms != ONGOING).max().unwrap_or(0).max(ended_ms) + election_ms;
    answer.about(incident, Subject { at_ms: ended_ms, from_ms, until_ms, what: what(holder) })
}

struct Expiry<'a> {
    incident: &'a Incident,
    end: &'a LeaseEnd,
    ended_ms: i64,
    ttl_ms: i64,
    election_ms: i64,
    troubles: Vec<Trouble>,
}

impl Expiry<'_> {
    fn ms(&self, share: Share) -> i64 {
        self.ttl_ms * share.0 / WHOLE_TTL.0
    }

    /// `None`: no member has seen the holder.
    fn holder(&self) -> Option<HolderEvidence> {
        let Expiry { incident, end, .. } = *self;
        let all_ends = || ends(incident, end.lease);
        // The id may have been granted before.
        let since_ms =
            all_ends().filter(|(_, it)| it.index < end.index).map(|(at_ms, _)| at_ms).max().unwrap_or(0);
        // It may also have been granted again.
        let is_of_later_grant = |at_ms: i64, seen: &Renewals| {
            seen.confirmed_ago_ms.is_some_and(|ago_ms| at_ms - ago_ms > self.ended_ms + self.election_ms)
                || all_ends().any(|(later_ms, it)| it.index > end.index && later_ms <= at_ms)
        };
        let seen: Vec<(Id, i64, &Renewals)> = (incident.entries())
            .filter_map(|(member, entry)| match &entry.event {
                Event::Renewals(seen) if seen.lease == end.lease && entry.at_ms > since_ms => {
                    (!is_of_later_grant(entry.at_ms, seen)).then_some((member, entry.at_ms, seen))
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
        let is_in_time = |(at_ms, ..): &(i64, bool, Id)| *at_ms <= self.ended_ms - self.ms(LONGEST_INTERVAL);
        let all = confirmed.chain(forwarded);
        let in_vain = all.clone().filter(|it| !is_in_time(it)).map(|(at_ms, _, member)| (at_ms, member));
        let renewals = all.filter(is_in_time);
        let (renewed_ms, _, renewed_by) = renewals.clone().max()?;
        // The leader and the member of the holder record the same renewal at slightly different times.
        let is_exact = renewals
            .into_iter()
            .any(|(at_ms, is_exact, _)| is_exact && at_ms > renewed_ms - self.ms(TOLERANCE));
        let tries = seen.iter().filter_map(|(member, at_ms, it)| Some((at_ms - it.tried_ago_ms?, *member)));
        let tried = tries.chain(in_vain).filter(|(at_ms, _)| *at_ms > renewed_ms - self.ms(TOLERANCE)).min();
        let member =
            tried.filter(|(at_ms, _)| *at_ms <= self.ended_ms).map_or(renewed_by, |(_, member)| member);
        let own = || seen.iter().filter(|(seen_by, ..)| *seen_by == renewed_by).map(|(.., seen)| *seen);
        Some(HolderEvidence {
            member,
            renewed_ms,
            is_exact,
            is_renewed: is_forwarded || own().any(|seen| seen.is_renewed),
            interval_ms: own().filter_map(|seen| seen.interval_ms).next_back(),
            tried_ms: tried.map(|(at_ms, _)| at_ms.max(renewed_ms)),
            stale_ms: None,
            is_earliest: false,
            client: own().rfind(|seen| seen.confirmed_ago_ms.is_some()).map_or(String::new(), words::client),
        })
    }

    /// Whether the lease has lasted so long that the holder must have renewed it later, at a leader without a timeline.
    fn is_outdated(&self, holder: &HolderEvidence) -> bool {
        let leaders = leaderships(self.incident);
        let Some(last) = leaders.iter().rfind(|it| it.from_ms <= self.ended_ms) else { return false };
        // A new leader adds an election timeout to each TTL.
        let due_ms = holder.renewed_ms.max(last.from_ms + self.election_ms) + self.ttl_ms;
        self.ended_ms > due_ms + self.election_ms
            && self.unknown_since(holder.renewed_ms).contains(&last.member)
    }

    /// A member that wakes up still performs the renewal that has waited for it. If the holder has sent no other, and
    /// has had to wait for most of a TTL, it had given up.
    fn without_stale_renewal(&self, holder: HolderEvidence) -> HolderEvidence {
        let recovery_ms = 3 * self.election_ms;
        let patience_ms = self.ttl_ms - renewal_interval_ms(self.end.ttl_s);
        let troubles = trouble::find(self.incident, holder.renewed_ms - recovery_ms, holder.renewed_ms);
        let has_kept_it = |it: &&Trouble| {
            let is_own = it.member == holder.member || it.peer == Some(holder.member);
            let is_over = it.until_ms <= holder.renewed_ms + self.election_ms;
            is_own && is_over && !it.cause.is_down() && it.gap_ms() >= patience_ms
        };
        match troubles.iter().find(has_kept_it) {
            Some(trouble) if holder.is_renewed && holder.is_exact => HolderEvidence {
                renewed_ms: (trouble.from_ms - renewal_interval_ms(self.end.ttl_s)).max(1),
                is_exact: false,
                tried_ms: None,
                stale_ms: Some(holder.renewed_ms),
                ..holder
            },
            _ => holder,
        }
    }

    /// Restarts of leaders prolong a lease, and also erase its renewals. If several have kept it up to its end, and
    /// none was long enough to hinder the holder, the last renewal is taken to be the earliest possible one.
    fn with_earliest_renewal(&self, holder: HolderEvidence) -> HolderEvidence {
        if holder.is_exact || holder.stale_ms.is_some() {
            return holder;
        }
        let Some(first_ms) = prolonged_since_ms(self.incident, holder.renewed_ms, self.ended_ms, self.ttl_ms)
        else {
            return holder;
        };

        let renewed_ms = holder.renewed_ms.max(first_ms - self.ttl_ms);
        let troubles = trouble::find(self.incident, renewed_ms, self.ended_ms);
        let own = troubles.iter().filter(|it| it.member == holder.member || it.peer == Some(holder.member));
        let hindered_ms = own.map(|it| it.lasts_ms().min(self.ttl_ms)).sum::<i64>();
        if hindered_ms >= self.ms(LONGEST_INTERVAL) || troubles.iter().any(|it| !it.is_start_known) {
            return holder;
        }
        HolderEvidence { renewed_ms, is_exact: true, is_earliest: true, ..holder }
    }

    /// The voters whose entries are missing between a time and the expiry.
    fn unknown_since(&self, from_ms: i64) -> BTreeSet<Id> {
        unknown_voters(self.incident, from_ms, self.ended_ms, true)
    }

    /// Adds the cause to the answer, and returns the troubles that it consists of.
    fn explain(&self, holder: &HolderEvidence, answer: &mut WhyAnswer) -> Vec<Trouble> {
        let names = self.incident.names();
        let member = names.of(holder.member);
        let unknown = self.unknown_since(holder.renewed_ms);
        answer.sentences.push(self.last_renewal(holder, unknown.is_empty()));
        let in_time = holder.tried_ms.filter(|at_ms| *at_ms <= self.ended_ms);
        if let Some(tried_ms) = in_time {
            answer.sentences.push(format!(
                "It tried again at {}, but {member} could not complete the renewal.",
                time(tried_ms)
            ));
        }
        let Obstacles { mut blamed, are_possible } = self.obstacles(holder, in_time);
        let outage = self.outage(holder);
        if let Some(outage) = &outage {
            answer.sentences.push(format!(
                "The cluster had no leader from {} to {}, and clients give a lease up after one TTL without a renewal.",
                time(outage.start),
                time(outage.end)
            ));
            let middle_ms = outage.start.midpoint(outage.end);
            let is_new_cause = |it: &&Trouble| it.overlaps(outage.start, middle_ms) && !blamed.contains(it);
            blamed.extend(self.troubles.iter().filter(is_new_cause).cloned().collect::<Vec<_>>());
        }
        let unseen = self.unseen_outage(holder).filter(|_| outage.is_none());
        if let Some(unseen) = &unseen {
            answer.sentences.push(unseen.sentence(self.incident));
            answer.sentences.push(
                "No renewal arrived afterwards, and clients give a lease up after one TTL without one."
                    .to_owned(),
            );
            blamed.clone_from(&unseen.troubles);
        }

        answer.blame(self.incident, holder.member, &blamed);
        if let Some(cause) = answer.causes.first().copied() {
            answer.remedy = remedy(self.incident, cause, &blamed);
            answer.report_restart_loops(self.incident, downed(&blamed), self.ended_ms);
            if cause != TroubleCause::Forced {
                let until_ms = outage.map(|outage| outage.end).or(unseen.map(|_| blamed[0].until_ms));
                answer.advise_holder(self.incident, holder.member, &blamed, until_ms);
            }
        } else if outage.is_some()
            || in_time.is_some()
            || !holder.is_exact
            || unknown.contains(&holder.member)
        {
            answer.admit_no_cause(self.incident, unknown);
        } else if !unknown.is_empty() {
            answer.sentences.push(format!(
                "The cause is unknown. No further renewal reached {member} in time, \
                 so the holder may have ended, but it may also have turned to {}, \
                 whose entries for that time are missing.",
                names.list(unknown)
            ));
            answer.advise(CHECK_HOLDER);
        } else if are_possible {
            answer.sentences.push(format!(
                "The cause is unknown. No further renewal reached any member in time, but {member} had brief faults or \
                 slow links, which may have hindered the holder."
            ));
            answer.advise(CHECK_HOLDER);
        } else {
            self.blame_holder(holder.tried_ms.map(|late_ms| (holder.renewed_ms, late_ms)), answer);
        }
        blamed
    }

    /// `is_complete`: no entries are missing since then.
    fn last_renewal(&self, holder: &HolderEvidence, is_complete: bool) -> String {
        let member = self.incident.names().of(holder.member);
        let client = &holder.client;
        if let Some(stale_ms) = holder.stale_ms {
            return format!(
                "A renewal from its holder{client} had to wait at {member} until {}, and no other followed. Clients \
                 give a lease up after one TTL without a response, so the lock was lost before the lease expired.",
                time(stale_ms)
            );
        }

        let at = time(holder.renewed_ms);
        match (holder.is_renewed, holder.is_exact) {
            (false, _) if is_complete => {
                format!("Its holder{client} received it at {at} from {member}, and never renewed it.")
            }
            (false, _) => format!("Its holder{client} received it at {at} from {member}."),
            (true, true) if holder.is_earliest => format!(
                "Its holder{client} last renewed it through {member}, at {at} or later; a restart has erased the time."
            ),
            (true, true) => format!("Its holder{client} last renewed it at {at}, through {member}."),
            (true, false) => format!("Its holder{client} renewed it through {member} from {at} on."),
        }
    }

    /// The latest end of a majority that nobody was left to see, if the holder has not renewed its lease since.
    fn unseen_outage(&self, holder: &HolderEvidence) -> Option<Outage> {
        let from_ms = holder
            .renewed_ms
            .max(self.ended_ms - 2 * (self.ttl_ms + EXPIRY_DELAY_ELECTIONS * self.election_ms));
        let mut troubles = trouble::find(self.incident, from_ms, self.ended_ms);
        troubles.retain(|it| it.cause.is_down() && it.until_ms > holder.renewed_ms);
        let is_unseen = troubles.iter().any(|it| !it.is_start_known);
        Outage::of(self.incident, self.ended_ms, troubles).filter(|_| is_unseen && !holder.is_exact)
    }

    /// The time without a leader that has left the holder no chance to renew within its TTL, if there was one.
    fn outage(&self, holder: &HolderEvidence) -> Option<Range<i64>> {
        // A leader notices within two election timeouts that it has lost its majority.
        let notice_ms = 2 * self.election_ms;
        let leaves_no_chance = |gap: &Range<i64>| {
            let renewed_ms =
                if holder.is_exact { holder.renewed_ms } else { holder.renewed_ms.max(gap.start) };
            let last_turn_ms = renewed_ms + self.ms(LONGEST_INTERVAL) + notice_ms;
            let is_long = gap.end - gap.start > notice_ms;
            is_long
                && gap.start <= last_turn_ms
                && (renewed_ms + self.ttl_ms..=self.ended_ms).contains(&gap.end)
        };

        // A lease that has outlived the TTL of the next leader was renewed after the outage.
        let is_last = |gap: &Range<i64>| {
            holder.is_exact
                || self.ended_ms <= gap.end + self.ttl_ms + EXPIRY_DELAY_ELECTIONS * self.election_ms
        };
        let leaders = leaderships(self.incident);
        leaders
            .windows(2)
            .map(|pair| pair[0].until_ms..pair[1].from_ms)
            .filter(is_last)
            .find(leaves_no_chance)
    }

    /// The troubles that have kept the holder's renewals from a leader. `tried_ms`: one has arrived in time, and
    /// failed.
    fn obstacles(&self, holder: &HolderEvidence, tried_ms: Option<i64>) -> Obstacles {
        let leaders = leaderships(self.incident);
        let has_led = |member: Id| {
            leaders.iter().any(|it| {
                it.member == member && it.from_ms <= self.ended_ms && it.until_ms >= holder.renewed_ms
            })
        };
        let in_span = || self.troubles.iter().filter(|it| it.overlaps(holder.renewed_ms, self.ended_ms));
        let has_cut_off_leader =
            |cause| in_span().any(|it| it.cause == cause && it.other_end(holder.member).is_some_and(has_led));
        let concerns_member = |it: &&Trouble| match it.peer {
            Some(_) => it.other_end(holder.member).is_some() && has_cut_off_leader(it.cause),
            None => it.member == holder.member,
        };
        let (slow, own): (Vec<&Trouble>, Vec<&Trouble>) =
            in_span().filter(concerns_member).partition(|it| it.cause == TroubleCause::SlowNetwork);
        // A holder that has had a turn before or after a series, and has not used it, was not kept from renewing by it.
        let last_turn_ms = holder.renewed_ms + self.ms(LONGEST_INTERVAL) + self.ms(TOLERANCE);
        // The holder gives up after a TTL, even if a new leader has prolonged its lease.
        let given_up_ms = match holder.stale_ms {
            Some(_) => holder.renewed_ms,
            None if holder.is_exact => holder.renewed_ms + self.ttl_ms - self.ms(TOLERANCE),
            None => ONGOING,
        };
        let mut all = self.series(&own);
        all.retain(|it| {
            (it.from_ms <= last_turn_ms || !holder.is_exact)
                && it.until_ms >= given_up_ms.min(self.ended_ms - self.ms(LONGEST_INTERVAL))
        });
        let are_possible = !all.is_empty() || !slow.is_empty();
        let long = all.into_iter().filter(|it| it.troubled_ms >= self.ms(USUAL_INTERVAL));
        let mut blamed: Vec<Trouble> = long.flat_map(|it| it.troubles).collect();
        if let Some(tried_ms) = tried_ms.filter(|_| blamed.is_empty()) {
            let of_leader =
                in_span().filter(|it| it.peer.is_none() && it.member != holder.member && has_led(it.member));
            blamed.extend(own.into_iter().chain(of_leader).filter(|it| it.until_ms >= tried_ms).cloned());
            if blamed.is_empty() {
                blamed.extend(slow.into_iter().filter(|it| it.until_ms >= tried_ms).cloned());
            }
        }
        Obstacles { blamed, are_possible }
    }

    /// Joins troubles, which are sorted by their beginning, if a holder may have had no turn between them.
    fn series(&self, troubles: &[&Trouble]) -> Vec<Series> {
        let mut all: Vec<Series> = Vec::new();
        for trouble in troubles {
            let Trouble { from_ms, until_ms, .. } = **trouble;
            if all.last().is_none_or(|last| from_ms > last.until_ms + self.ms(LONGEST_INTERVAL)) {
                all.push(Series { from_ms, until_ms: from_ms, troubled_ms: 0, troubles: Vec::new() });
            }
            let series = all.last_mut().expect("there is one now");
            series.troubled_ms += (until_ms - from_ms.max(series.until_ms)).max(0);
            series.until_ms = series.until_ms.max(until_ms);
            series.troubles.push((*trouble).clone());
        }
        all
    }

    /// `from_ms`: the earliest time at which the last renewal can have been.
    fn explain_without_holder(&self, from_ms: i64, answer: &mut WhyAnswer) -> Vec<Trouble> {
        let unknown = self.unknown_since(from_ms);
        if !unknown.is_empty() {
            answer.admit_no_cause(self.incident, unknown);
        } else if gaps(self.incident, from_ms, true).is_empty() && self.troubles.is_empty() {
            self.blame_holder(None, answer);
        } else {
            answer.sentences.push("The cause is unknown: no member has a record of its holder.".to_owned());

            let down: BTreeSet<Id> =
                self.troubles.iter().filter(|it| it.cause.is_down()).map(|it| it.member).collect();
            if 2 * down.len() > self.incident.members_at(self.ended_ms).len() {
                let down = self.incident.names().list(down);
                answer
                    .sentences
                    .push(format!("Shortly before, {down} had been down, so the holder may have given up."));
            }
        }
        Vec::new()
    }

    /// `silence`: the last renewal, and the attempt after the end of the lease.
    fn blame_holder(&self, silence: Option<(i64, i64)>, answer: &mut WhyAnswer) {
        answer.causes.push(TroubleCause::SilentHolder);
        let silent =
            "No further renewal reached any member in time, although the cluster could have served it";
        let Some((renewed_ms, late_ms)) = silence else {
            answer.sentences.push(format!(
                "{silent}, so the holder had ended, was paused, or was cut off from the cluster."
            ));
            return answer.advise(CHECK_HOLDER);
        };
        answer.sentences.push(format!(
            "{silent}. The holder tried again at {}, so it had been paused or cut off from the cluster, \
             or it renews too rarely.",
            time(late_ms)
        ));
        answer.advise(&format!(
            "Check the holder for pauses, such as garbage collection, and its network. \
             A client that renews after a third of its TTL needs a TTL of {} s to outlast such a silence.",
            ttl_to_outlast_s(late_ms - renewed_ms)
        ));
    }
}

const CHECK_HOLDER: &str =
    "If the holder should still have the lease, check its log and its network at that time.";

struct Obstacles {
    blamed: Vec<Trouble>,
    /// Whether there were troubles that may have hindered the holder, even if they are too slight to be blamed.
    are_possible: bool,
}

/// Troubles in quick succession, such as those of a restart loop.
struct Series {
    from_ms: i64,
    until_ms: i64,
    /// The time that is covered by any of them.
    troubled_ms: i64,
    troubles: Vec<Trouble>,
}
