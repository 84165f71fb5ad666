//! The steps of an incident, in the words that a person would write.

use super::{AFTERMATH_MS_MAX, IncidentKind, LEAD_MS, orders_elections};
use crate::event::{Event, HandOverReason, Id, TimelineEntry};
use crate::go_client::{reconnection_ms, renewal_interval_ms};
use crate::incident::Incident;
use crate::trouble::{self, ONGOING, Trouble, TroubleCause};
use crate::why::{self, HolderEvidence, Subject, What};

/// A holder has its lock, and has renewed its lease for the first time, this long after its start.
const START_MS: i64 = 100;

/// A transfer of the leadership takes less than this.
const TRANSFER_MS: i64 = 100;

/// Words that steps do not read as the name of a member.
const RESERVED: [&str; 9] =
    ["leader", "old_leader", "follower", "all", "rest", "true", "false", "to", "backup"];

pub struct Steps<'a> {
    incident: &'a Incident,
    kind: IncidentKind,
    members: Vec<Id>,
    pub names: Vec<String>,
    /// Each with its time in the incident.
    steps: Vec<(i64, String)>,
    /// The earliest beginning and the latest end of a fault.
    first_ms: i64,
    last_ms: i64,
    pub assumptions: Vec<String>,
}

impl<'a> Steps<'a> {
    pub fn new(
        incident: &'a Incident,
        subject: &Subject,
        (kind, cause): (IncidentKind, TroubleCause),
        members: Vec<Id>,
        troubles: &[Trouble],
    ) -> Steps<'a> {
        let names = incident.names();
        let mut steps = Steps {
            incident,
            kind,
            names: members.iter().map(|member| names.of(*member)).collect(),
            members,
            steps: Vec::new(),
            // In a file with wrong times, the span may begin after its event.
            first_ms: subject.from_ms.min(subject.at_ms) - LEAD_MS,
            last_ms: subject.at_ms + AFTERMATH_MS_MAX,
            assumptions: Vec::new(),
        };

        if kind == IncidentKind::LateExpiry {
            let text = "Each change of the leader hits the member that leads then, so the leaders may be others than \
                in the cluster.";
            steps.assumptions.push(text.to_owned());
        }

        let mut troubles = troubles.to_vec();
        match &subject.what {
            What::Leader { successor, .. } => steps.add_resignation(subject.at_ms, cause, *successor),
            What::Lease { ttl_s, holder, .. } => {
                steps.assume_longest_outage(&mut troubles, holder.as_ref(), *ttl_s);
                steps.add_holder(subject, (*ttl_s, holder.as_ref()), cause, &troubles);
                steps.add_handovers(subject);
            }
            What::Split { members } => steps.add_split(subject.at_ms, cause, members, &mut troubles),
        }
        troubles.iter().for_each(|trouble| steps.add_fault(trouble));
        steps.add_cuts(&troubles, trouble::spread_ms(incident, subject.at_ms));
        steps.steps.sort_by_key(|(at_ms, _)| *at_ms);
        steps
    }

    pub fn texts(&self) -> impl Iterator<Item = String> {
        let zero_ms = self.steps.first().map_or(0, |(at_ms, _)| at_ms - LEAD_MS);
        self.steps.iter().map(move |(at_ms, step)| format!("at {}ms {step}", at_ms - zero_ms))
    }

    fn add(&mut self, at_ms: i64, step: String) {
        self.steps.push((at_ms.clamp(self.first_ms, self.last_ms), step));
    }

    fn number(&self, member: Id) -> Option<usize> {
        self.members.iter().position(|known| *known == member)
    }

    /// The name of a member, or its number if a step could not contain that name.
    fn word(&self, number: usize) -> String {
        let name = &self.names[number];
        let is_word = name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        if is_word && !RESERVED.contains(&name.as_str()) { name.clone() } else { number.to_string() }
    }

    /// The member that a fault hits. A replay may elect other members, and only faults of its leaders delay an expiry.
    fn target(&self, number: usize, at_ms: i64) -> String {
        let leads = || why::leader_at(self.incident, at_ms - TRANSFER_MS) == Some(self.members[number]);
        if self.kind == IncidentKind::LateExpiry && leads() { "leader".to_owned() } else { self.word(number) }
    }

    /// A name for a holder or a step that no member has.
    fn unused(&self, name: &str) -> String {
        let mut name = name.to_owned();
        while self.names.contains(&name) {
            name.push('_');
        }
        name
    }

    fn lasts_ms(&self, trouble: &Trouble) -> i64 {
        (trouble.until_ms.min(self.last_ms) - trouble.from_ms.max(self.first_ms)).max(1)
    }

    /// The step with which the first leader gives up its leadership on purpose.
    fn add_resignation(&mut self, at_ms: i64, cause: TroubleCause, successor: Option<Id>) {
        let leader = self.word(0);
        if cause == TroubleCause::Shutdown {
            self.add(at_ms - LEAD_MS / 2, format!("transfer leadership {leader} waits=false"));
        } else if cause == TroubleCause::Transfer && successor.is_some() && self.members.len() > 1 {
            self.add(at_ms, format!("move leader to {} waits=false", self.word(1)));
        }
    }

    /// The changes of the leader that no fault of the scenario causes. Each prolongs the lease.
    fn add_handovers(&mut self, subject: &Subject) {
        for (_, TimelineEntry { at_ms, event }) in self.incident.merged(subject.from_ms, subject.at_ms) {
            let Event::HandedOver { to, reason: HandOverReason::Request | HandOverReason::Shutdown, .. } =
                event
            else {
                continue;
            };
            let Some(successor) = self.number(*to) else { continue };
            let successor = if self.kind == IncidentKind::LateExpiry {
                "follower".to_owned()
            } else {
                self.word(successor)
            };
            self.add(at_ms - TRANSFER_MS / 2, format!("move leader to {successor} waits=false"));
        }
    }

    /// Members that end together leave no record of when. They may have been down since their last entries.
    fn assume_longest_outage(
        &mut self,
        troubles: &mut [Trouble],
        holder: Option<&HolderEvidence>,
        ttl_s: i64,
    ) {
        let is_unseen = |it: &Trouble| it.cause == TroubleCause::Killed && !it.is_start_known;
        let Some(returned_ms) = troubles.iter().filter(|it| is_unseen(it)).map(|it| it.until_ms).min() else {
            return;
        };
        let earlier =
            self.incident.entries().map(|(_, entry)| entry.at_ms).filter(|at_ms| *at_ms < returned_ms);
        let Some(seen_ms) = earlier.chain(holder.map(|holder| holder.renewed_ms)).max() else { return };
        let from_ms = (seen_ms + START_MS).max(returned_ms - AFTERMATH_MS_MAX.max(ttl_s * 1000));
        for trouble in troubles.iter_mut().filter(|it| is_unseen(it)) {
            trouble.from_ms = trouble.from_ms.min(from_ms);
        }
        self.first_ms = self.first_ms.min(from_ms);
    }

    fn add_holder(
        &mut self,
        subject: &Subject,
        (ttl_s, holder): (i64, Option<&HolderEvidence>),
        cause: TroubleCause,
        troubles: &[Trouble],
    ) {
        let name = self.unused("holder");
        let member = holder.and_then(|holder| self.number(holder.member)).unwrap_or(0);
        let fault_ms =
            troubles.iter().map(|it| it.from_ms.max(self.first_ms)).min().unwrap_or(subject.from_ms);
        let renewed_ms = match holder {
            Some(holder) if holder.is_exact => holder.renewed_ms,
            _ => fault_ms - renewal_interval_ms(ttl_s) + 2 * START_MS,
        };
        // It must have its lock before the first fault.
        let interval_ms = renewal_interval_ms(ttl_s);
        let earlier_count = ((renewed_ms - fault_ms).max(0) + interval_ms - 1) / interval_ms;
        let earlier_count = if troubles.is_empty() { 0 } else { earlier_count };
        let start_ms = renewed_ms - START_MS - earlier_count * interval_ms;
        self.first_ms = self.first_ms.min(start_ms);
        self.add(start_ms, format!("holder {name} ttl={} to={}", ttl_s.max(1), self.word(member)));

        if cause == TroubleCause::SilentHolder {
            let step = match holder.and_then(|holder| holder.tried_ms) {
                Some(tried_ms) => {
                    format!("pause {name} {}ms", (tried_ms.min(self.last_ms) - renewed_ms).max(1))
                }
                None => format!("kill {name}"),
            };
            return self.add(renewed_ms + START_MS, step);
        }

        // Only the pauses between its attempts to connect explain why a holder has missed a member that was back.
        let is_back = |it: &&Trouble| {
            it.cause.is_down() && it.member == self.members[member] && it.until_ms < renewed_ms + ttl_s * 1000
        };
        if let Some(down) = troubles.iter().rfind(is_back) {
            self.add(down.until_ms, format!("isolate {name}"));
            self.add(down.from_ms + reconnection_ms(down.lasts_ms()), format!("heal {name}"));
            self.assumptions.push(
                "The holder is isolated for as long as gRPC may wait before it connects again.".to_owned(),
            );
        }
    }

    /// `left`: the members of the second cluster. Their troubles end with its start.
    fn add_split(&mut self, at_ms: i64, cause: TroubleCause, left: &[Id], troubles: &mut Vec<Trouble>) {
        let names = self.incident.names();
        let number_of = |member: &Id| self.names.iter().position(|name| *name == names.of(*member));
        let mut numbers: Vec<usize> =
            left.iter().filter_map(number_of).filter(|number| *number != 0).collect();
        numbers.sort_unstable();
        numbers.dedup();
        if numbers.is_empty() || 2 * numbers.len() >= self.members.len() {
            numbers = vec![self.members.len() - 1];
            let stand_in = &self.names[numbers[0]];
            self.assumptions.push(format!(
                "The second cluster runs on the machine of {stand_in}, and has no other member."
            ));
        }

        let has_left = |member: Id| numbers.iter().any(|number| self.members[*number] == member);
        troubles.retain(|it| it.from_ms < at_ms && it.cause != TroubleCause::Forced);
        for trouble in troubles.iter_mut().filter(|it| it.cause.is_down() && has_left(it.member)) {
            trouble.until_ms = if trouble.until_ms + LEAD_MS < at_ms { trouble.until_ms } else { ONGOING };
        }

        let words: Vec<String> = numbers.iter().map(|number| self.word(*number)).collect();
        if cause == TroubleCause::Restored {
            let backup = self.unused("backup");
            self.add(self.first_ms, format!("backup {} as={backup}", self.word(0)));
            return self.add(at_ms, format!("restore apart {} backup={backup}", words.join(",")));
        }

        let is_absent =
            |member: &Id| troubles.iter().any(|it| it.member == *member && it.overlaps(at_ms, at_ms));
        if !self.members.iter().all(|member| has_left(*member) || is_absent(member)) {
            self.add(at_ms, format!("cut {} rest", words.join(",")));
            self.assumptions.push(
                "The forced member cannot reach the others, or it would have refused to start.".to_owned(),
            );
        }
        words.iter().for_each(|word| self.add(at_ms, format!("force {word}")));
    }

    /// Adds a trouble, unless it is a loss of messages.
    fn add_fault(&mut self, trouble: &Trouble) {
        let Some(number) = self.number(trouble.member) else { return };
        let member = self.target(number, trouble.from_ms);
        let lasts_ms = self.lasts_ms(trouble);
        let step = match (trouble.cause, trouble.peer) {
            (TroubleCause::SlowNetwork, Some(peer)) => {
                let Some(peer) = self.number(peer) else { return };
                let name = self.unused(&format!("delay{}", self.steps.len() + 1));
                let adds_ms = (trouble.round_trip_ms / 2).max(1);
                self.add(
                    trouble.from_ms,
                    format!("delay {member} {} {adds_ms}ms as={name}", self.word(peer)),
                );
                return self.add(trouble.until_ms, format!("heal {name}"));
            }
            (_, Some(_)) => return,
            (TroubleCause::Paused | TroubleCause::Overload, _) => format!("pause {member} {lasts_ms}ms"),
            // The disk is noticed only if there is something to write.
            (TroubleCause::StalledDisk, _) => {
                self.add(trouble.from_ms, format!("stall disk {member} lasts={lasts_ms}ms"));
                format!("put {} k v waits=false", self.word(0))
            }
            _ => {
                let verb = if self.is_silent(trouble) { "power off" } else { "kill" };
                let down =
                    if trouble.until_ms == ONGOING { String::new() } else { format!(" down={lasts_ms}ms") };
                // After a handover, the member that shuts down is a follower.
                let member =
                    if trouble.cause == TroubleCause::Shutdown && self.kind == IncidentKind::LateExpiry {
                        "old_leader"
                    } else {
                        &member
                    };
                format!("{verb} {member}{down}")
            }
        };
        self.add(trouble.from_ms, step);
    }

    /// Whether the replay must hide the end of a leader from the others, as a power loss does.
    fn is_silent(&self, trouble: &Trouble) -> bool {
        let is_evidence = |entry: &TimelineEntry| {
            matches!(entry.event, Event::LeaderEnded { member } | Event::LeaderDisconnected { member }
                if member == trouble.member)
                && trouble.overlaps(entry.at_ms, entry.at_ms)
        };
        orders_elections(self.incident)
            && trouble.is_start_known
            && why::leader_at(self.incident, trouble.from_ms) == Some(trouble.member)
            && !self.incident.entries().any(|(_, entry)| is_evidence(entry))
    }

    /// Adds the losses of messages. A member that has lost all its links in a direction is cut off from `rest`, so that
    /// the same happens in a larger cluster.
    fn add_cuts(&mut self, troubles: &[Trouble], spread_ms: i64) {
        let link = |it: &Trouble| {
            let (from, to) = (self.number(it.member)?, self.number(it.peer?)?);
            Some(Link { from, to, from_ms: it.from_ms, until_ms: it.until_ms })
        };
        let mut links: Vec<Link> =
            troubles.iter().filter(|it| it.cause != TroubleCause::SlowNetwork).filter_map(link).collect();
        let mut cuts: Vec<(String, Vec<Link>)> = Vec::new();
        for number in 0..self.members.len() {
            let others = || (0..self.members.len()).filter(move |other| *other != number);
            let sent: Vec<_> = others().map(|other| (number, other)).collect();
            let received: Vec<_> = others().map(|other| (other, number)).collect();
            let member = self.word(number);
            for (sides, ends) in [
                (format!("{member} rest"), [&sent[..], &received].concat()),
                (format!("from={member} to=rest"), sent),
                (format!("from=rest to={member}"), received),
            ] {
                cuts.extend(take_all(&mut links, &ends, spread_ms).map(|taken| (sides, taken)));
            }
        }
        let sides = |it: &Link| format!("from={} to={}", self.word(it.from), self.word(it.to));
        cuts.extend(links.into_iter().map(|it| (sides(&it), vec![it])));

        for ((sides, links), number) in cuts.iter().zip(1..) {
            // A link has worked until its last message, and may be slow to connect again.
            let from_ms = links.iter().map(|link| link.from_ms).max().unwrap_or_default();
            let until_ms = links.iter().map(|link| link.until_ms).min().unwrap_or_default();
            let name = self.unused(&format!("cut{number}"));
            self.add(from_ms, format!("cut {sides} as={name}"));
            if until_ms != ONGOING {
                self.add(until_ms.max(from_ms), format!("heal {name}"));
            }
        }
    }
}

/// A time in which the messages from one member to another were lost.
#[derive(Clone, Copy)]
struct Link {
    from: usize,
    to: usize,
    from_ms: i64,
    until_ms: i64,
}

/// Takes a link for each of these senders and receivers, if all were cut at the same time. Otherwise it takes none.
fn take_all(links: &mut Vec<Link>, ends: &[(usize, usize)], spread_ms: i64) -> Option<Vec<Link>> {
    let positions = ends.iter().map(|ends| links.iter().position(|link| (link.from, link.to) == *ends));
    let mut positions: Vec<usize> = positions.collect::<Option<_>>()?;
    let found = || positions.iter().map(|position| links[*position]);
    let last_ms = found().map(|link| link.from_ms).max()?;
    if found().any(|link| link.until_ms < last_ms || link.from_ms + spread_ms < last_ms) {
        return None;
    }
    positions.sort_unstable();
    Some(positions.iter().rev().map(|position| links.remove(*position)).collect())
}
