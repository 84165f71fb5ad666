//! The table `[incident]`, which makes a scenario the replay of something that has happened in a real cluster.
//!
//! Before the time 0 of such a scenario, member 0 becomes the leader and the holder receives its lease. After the last
//! fault, the run continues until that lease could have expired.

use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::request::{LeaseGrantRequest, PutRequest, Request};
use holdfast_incident::Cause;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{FLAG, List, Number, OneOf, TEXT, TIME};
use holdfast_scenarios::table::{FileError, Read};
use holdfast_scenarios::{Action, Condition, Down, MemberRef, ScenarioStep, StepRequest, When};

use crate::plan::{MS, Plan, SECOND, SlowLink};

/// The lease of the holder.
pub const LEASE: LeaseId = LeaseId(1);

/// Limit for a TTL and for the time of a step. A simulated day takes about ten seconds.
const TIME_S_MAX: u64 = 86_400;

const RENEWALS_MAX: u64 = 100_000;

/// The bounds of an election timeout, in heartbeats. etcd refuses a shorter one.
const ELECTION_TICKS: std::ops::RangeInclusive<u64> = 5..=1000;

/// What has happened in an incident, besides its faults.
#[derive(Clone, Debug)]
pub struct IncidentTable {
    /// The names of the real members, by number.
    pub names: Vec<String>,
    pub cause: Cause,
    /// `None`: member 0 has lost the leadership. Otherwise the lease of this client has expired.
    pub holder: Option<Holder>,
    /// Sentences about what the timelines have left open, and about what the file simplifies.
    pub guesses: Vec<String>,
    pub assumptions: Vec<String>,
    /// The place of the table in its file.
    place: usize,
}

/// A client that renews a lease at fixed times through one member, whatever the results are.
#[derive(Clone, Debug, Default)]
pub struct Holder {
    member: usize,
    ttl_s: u64,
    every_ns: u64,
    /// The time of one renewal.
    renews_at_ns: u64,
    /// Whether that is the last one, or the last one before `resumes_at_ns`.
    stops: bool,
    resumes_at_ns: Option<u64>,
}

/// Settings that replace those of a scenario with the table `[incident]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Variation {
    pub election_ns: Option<u64>,
    pub ttl_s: Option<u64>,
    pub members: Option<usize>,
}

impl Holder {
    fn fields(&mut self, f: &mut Fields<'_>, members: usize) -> Read<()> {
        f.need("member", Number(0, members as u64 - 1), &mut self.member)?;
        f.need("ttl", Number(1, TIME_S_MAX), &mut self.ttl_s)?;
        f.need("every", TIME, &mut self.every_ns)?;
        f.need("renews_at", TIME, &mut self.renews_at_ns)?;
        f.field("stops", FLAG, &mut self.stops)?;
        f.option("resumes_at", TIME, &mut self.resumes_at_ns)
    }

    /// Changes the TTL. Clients renew after a fixed part of it.
    fn set_ttl(&mut self, ttl_s: u64) {
        self.every_ns = (self.every_ns / self.ttl_s).saturating_mul(ttl_s);
        self.ttl_s = ttl_s;
    }

    /// The times of its renewals before `end_ns`.
    fn renewals(&self, end_ns: u64) -> impl Iterator<Item = u64> {
        let every_ns = self.every_ns.max(MS);
        let from = move |first_ns: u64, end_ns: u64| (first_ns..end_ns).step_by(every_ns as usize);
        let last_ns = if self.stops { self.renews_at_ns + 1 } else { end_ns };
        let resumes_ns = self.resumes_at_ns.filter(|_| self.stops).unwrap_or(end_ns);
        from(self.renews_at_ns % every_ns, last_ns).chain(from(resumes_ns, end_ns))
    }
}

impl IncidentTable {
    /// Reads the table if the file has it, and applies the variation to it and to the plan.
    pub(super) fn read(
        f: &mut Fields<'_>,
        plan: &mut Plan,
        variation: Variation,
    ) -> Read<Option<IncidentTable>> {
        if !f.has("incident") {
            return Ok(None);
        }
        let place = f.place_of("incident");
        let mut table = IncidentTable {
            names: Vec::new(),
            cause: Cause::Network,
            holder: None,
            guesses: Vec::new(),
            assumptions: Vec::new(),
            place,
        };
        f.table("incident", |f| {
            f.field("names", List(TEXT), &mut table.names)?;
            f.need("cause", OneOf(&Cause::NAMES), &mut table.cause)?;
            f.field("guesses", List(TEXT), &mut table.guesses)?;
            f.field("assumptions", List(TEXT), &mut table.assumptions)?;
            f.each("slow", |f| {
                slow_link(f, plan.members.len()).map(|link| plan.network.slow_links.push(link))
            })?;
            f.table("holder", |f| table.holder.insert(Holder::default()).fields(f, plan.members.len()))
        })?;
        if let Some(ttl_s) = variation.ttl_s {
            if !(1..=TIME_S_MAX).contains(&ttl_s) {
                return Err(table.error(format!("a TTL must be from 1 to {TIME_S_MAX} seconds")));
            }
            let no_lease = table.error("this incident has no lease whose TTL could be changed");
            table.holder.as_mut().ok_or(no_lease)?.set_ttl(ttl_s);
        }
        if let Some(election_ns) = variation.election_ns {
            let ticks = election_ns / plan.settings.heartbeat_ns;
            if !ELECTION_TICKS.contains(&ticks) {
                let (low, high) = ELECTION_TICKS.into_inner();
                let heartbeat_ms = plan.settings.heartbeat_ns / MS;
                let what =
                    format!("an election timeout must be {low} to {high} heartbeats of {heartbeat_ms} ms");
                return Err(table.error(what));
            }
            plan.settings.election_ticks = ticks as u32;
        }
        Ok(Some(table))
    }

    /// A sentence for each fault in the plan that never ends. The timelines had no end of it, so this is the worst
    /// case.
    pub fn endless_faults(&self, plan: &Plan) -> Vec<&'static str> {
        let has =
            |is_wanted: &dyn Fn(&Action) -> bool| plan.script.iter().any(|step| is_wanted(&step.action));
        let is_healed = |name: &Option<String>| {
            has(&|action| matches!(action, Action::Heal(healed) if healed.is_none() || healed == name))
        };
        let mut cuts = plan.script.iter().filter(|step| matches!(step.action, Action::Cut { .. }));
        let stays_down = has(&|action| matches!(action, Action::Crash { down: Down::UntilStarted, .. }))
            && !has(&|action| matches!(action, Action::Start(_)));
        let all = [
            (
                self.holder.as_ref().is_some_and(|holder| holder.stops && holder.resumes_at_ns.is_none()),
                "The holder never returns. A client that was only paused may send no renewal after its lease has \
                 ended, so no member knows. To replay a pause, add `resumes_at` to `holder`.",
            ),
            (stays_down, "The member that is down never starts again."),
            (cuts.any(|step| !is_healed(&step.name)), "The network is never repaired."),
        ];
        all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text).collect()
    }

    fn error(&self, what: impl Into<String>) -> FileError {
        FileError::new(self.place, what)
    }

    /// Adds the steps before the time 0, the renewals of the holder, and the end to the script of a plan.
    pub(super) fn complete(&self, plan: &mut Plan) -> Read<()> {
        let line = plan.script.first().map_or(1, |step| step.line);
        let mut timed = Vec::new();
        let mut last_ns =
            self.holder.as_ref().map_or(0, |it| it.renews_at_ns.max(it.resumes_at_ns.unwrap_or(0)));
        for step in std::mem::take(&mut plan.script) {
            let When::At(at_ns) = step.when else {
                return Err(self
                    .error(format!("the step of an incident needs `at`, and line {} has none", step.line)));
            };
            last_ns = last_ns.max(at_ns.saturating_add(step.action.lasts_ns().unwrap_or(0)));
            timed.push((at_ns, step));
        }
        for link in &plan.network.slow_links {
            last_ns =
                last_ns.max(link.from_ns.saturating_add(link.lasts_ns).saturating_add(link.round_trip_ns));
        }
        if last_ns > TIME_S_MAX * SECOND {
            return Err(self.error(format!("an incident may last for at most {TIME_S_MAX} seconds")));
        }
        // As in etcd, a TTL is at least one and a half election timeouts.
        let ttl_min_ns = plan.election_ns() * 3 / 2;
        let ttl_ns = self.holder.as_ref().map_or(0, |holder| (holder.ttl_s * SECOND).max(ttl_min_ns));
        let end_ns = last_ns + ttl_ns + 6 * plan.election_ns();
        let step = |when, action| ScenarioStep { when, action, ..ScenarioStep::new(line) };
        if let Some(holder) = &self.holder {
            if end_ns / holder.every_ns.max(MS) > RENEWALS_MAX {
                return Err(self.error(format!("the holder would send more than {RENEWALS_MAX} renewals")));
            }
            let renewal = || call(MemberRef::Number(holder.member), Request::LeaseKeepAlive { id: LEASE });
            timed.extend(holder.renewals(end_ns).map(|at_ns| (at_ns, step(When::At(0), renewal()))));
        }
        timed.push((end_ns, step(When::At(0), Action::Wait)));
        timed.sort_by_key(|(at_ns, _)| *at_ns);

        let zero_ns = (20 * plan.election_ns()).next_multiple_of(SECOND);
        plan.script =
            self.lead_in(zero_ns, ttl_ns).into_iter().map(|(when, action)| step(when, action)).collect();
        plan.script.extend(
            timed.into_iter().map(|(at_ns, it)| ScenarioStep { when: When::At(zero_ns + at_ns), ..it }),
        );
        plan.network.slow_links.iter_mut().for_each(|link| link.from_ns += zero_ns);
        plan.duration.lead_in_ns = zero_ns;
        plan.duration.fault_phase_ns = zero_ns + end_ns;
        Ok(())
    }

    fn lead_in(&self, zero_ns: u64, ttl_ns: u64) -> Vec<(When, Action)> {
        let once = |condition| When::Once { condition, within_ns: zero_ns };
        let waiting = |request| StepRequest { waits: true, ..StepRequest::new(request) };
        let first = MemberRef::Number(0);
        let move_leader = waiting(Request::MoveLeader { target: MemberId(0) });
        let move_leader = StepRequest { subject: Some(first.clone()), ..move_leader };
        let mut steps = vec![
            (When::At(zero_ns / 2), Action::Wait),
            (once(Condition::Leader), Action::Call { to: MemberRef::Leader, call: move_leader }),
            (once(Condition::Leads(first)), Action::Wait),
        ];
        if let Some(holder) = &self.holder {
            let to = MemberRef::Number(holder.member);
            let grant = LeaseGrantRequest { id: LEASE, ttl: ttl_ns.div_ceil(SECOND).cast_signed() };
            let put = PutRequest { key: "lock".into(), lease: LEASE, ..PutRequest::default() };
            steps.push((
                When::At(zero_ns),
                Action::Call { to: to.clone(), call: waiting(Request::LeaseGrant(grant)) },
            ));
            steps.push((When::After(0), Action::Call { to, call: waiting(Request::Put(put)) }));
        }
        steps
    }
}

fn slow_link(f: &mut Fields<'_>, members: usize) -> Read<SlowLink> {
    let mut link = SlowLink::default();
    f.need("between", Number(0, members as u64 - 1), &mut link.ends[0])?;
    f.need("and", Number(0, members as u64 - 1), &mut link.ends[1])?;
    f.need("at", TIME, &mut link.from_ns)?;
    f.need("lasts", TIME, &mut link.lasts_ns)?;
    f.need("round_trip", TIME, &mut link.round_trip_ns)?;
    Ok(link)
}

fn call(to: MemberRef, request: Request) -> Action {
    Action::Call { to, call: StepRequest::new(request) }
}
