//! The table `[incident]`, which says what a scenario must repeat of something that has happened in a real cluster.
//!
//! Before the time 0 of such a scenario, member 0 becomes the leader. After the last step, the run continues until the
//! lease of the first holder could have expired.

use holdfast_core::base::{LeaseId, MemberId};
use holdfast_core::request::Request;
use holdfast_incident::TroubleCause;
use holdfast_incident::go_client::{reconnection_ms, renewal_interval_ms};
use holdfast_incident::scenario::IncidentKind;
use holdfast_scenarios::fields::Fields;
use holdfast_scenarios::format::{List, OneOf, TEXT, TIME};
use holdfast_scenarios::table::{FileError, Read};
use holdfast_scenarios::{
    Action, Condition, Down, HolderFault, HolderStep, MemberGroup, MemberRef, ScenarioStep, StepRequest, When,
};

use crate::plan::{MS, Plan, SECOND};

/// The lease of the first holder. Steps usually choose small ids.
pub const LEASE: LeaseId = LeaseId(0xa001);

/// Limit for a TTL and for the time of a step.
pub const TIME_S_MAX: u64 = 86_400;

/// The bounds of an election timeout, in heartbeats. etcd refuses a shorter one.
pub const ELECTION_TICKS: std::ops::RangeInclusive<u64> = 5..=1000;

/// Election timeouts in which a new cluster has a leader, and in which a cluster has reacted to its last fault.
const START_ELECTIONS: u64 = 10;
const REACTION_ELECTIONS: u64 = 6;

/// A step that comes this much earlier than a renewal is still before it.
pub const JUST_BEFORE_NS: u64 = 30 * MS;

/// What has happened in an incident, besides its steps.
#[derive(Clone, Debug)]
pub struct IncidentTable {
    pub kind: IncidentKind,
    pub cause: TroubleCause,
    /// For how long the lease has outlived its TTL.
    pub late_by_ns: Option<u64>,
    /// Sentences about what the timelines have left open, and about what the file simplifies.
    pub guesses: Vec<String>,
    pub assumptions: Vec<String>,
    variation: Variation,
    /// The place of the table in its file.
    place: usize,
}

/// Settings that replace those of a scenario with the table `[incident]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Variation {
    pub election_ns: Option<u64>,
    pub ttl_s: Option<u64>,
    pub members: Option<usize>,
    /// Gives the first holder bad luck: the first fault begins after this percentage of the time between two renewals,
    /// and gRPC connects as late as it can to a member that was down.
    pub unlucky_at: Option<u64>,
}

/// A step with the earliest time at which it can happen. A holder may start before the time 0.
#[derive(Clone, Debug)]
struct Timed {
    at_ns: i64,
    step: ScenarioStep,
}

impl Timed {
    fn new(at_ns: i64, action: Action) -> Timed {
        Timed { at_ns, step: ScenarioStep { when: When::At(0), action, ..ScenarioStep::new(0) } }
    }
}

/// The holder that an incident is about.
pub fn first_holder(plan: &Plan) -> Option<&HolderStep> {
    plan.script
        .iter()
        .find_map(|step| if let Action::Holder(holder) = &step.action { Some(holder) } else { None })
}

impl IncidentTable {
    /// Reads the table if the file has it, and applies another election timeout to the plan.
    pub(super) fn read(
        f: &mut Fields<'_>,
        plan: &mut Plan,
        variation: Variation,
    ) -> Read<Option<IncidentTable>> {
        if !f.has("incident") {
            return Ok(None);
        }
        let mut table = IncidentTable {
            kind: IncidentKind::Leader,
            cause: TroubleCause::Network,
            late_by_ns: None,
            guesses: Vec::new(),
            assumptions: Vec::new(),
            variation,
            place: f.place_of("incident"),
        };
        f.table("incident", |f| {
            f.set("event", OneOf(&IncidentKind::NAMES), &mut table.kind)?;
            f.need("cause", OneOf(&TroubleCause::NAMES), &mut table.cause)?;
            f.option("late_by", TIME, &mut table.late_by_ns)?;
            f.field("guesses", List(TEXT), &mut table.guesses)?;
            f.field("assumptions", List(TEXT), &mut table.assumptions)
        })?;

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
        let holder = first_holder(plan).map(|holder| holder.name.as_str());
        let of_holder = |action: &Action| {
            action.as_holder_fault().filter(|(name, _)| Some(*name) == holder).map(|it| it.1)
        };
        let has =
            |is_wanted: &dyn Fn(&Action) -> bool| plan.script.iter().any(|step| is_wanted(&step.action));
        let is_healed = |name: &Option<String>| {
            has(&|action| matches!(action, Action::Heal(healed) if healed.is_none() || healed == name))
        };
        let of_members = || plan.script.iter().filter(|step| of_holder(&step.action).is_none());
        let mut cuts = of_members().filter(|step| matches!(step.action, Action::Cut { .. }));
        let stays_down = of_members()
            .any(|step| matches!(step.action, Action::Crash { down: Down::UntilStarted, .. }))
            && !has(&|action| matches!(action, Action::Start(_)));

        let all = [
            (
                self.kind == IncidentKind::LostLock
                    && has(&|action| matches!(of_holder(action), Some(HolderFault::Kill { .. }))),
                "The holder never returns. A client that was only paused may send no renewal after its lease has \
                 ended, so no member knows. To replay a pause, write `pause holder 15s` for the step that kills it.",
            ),
            (stays_down, "The member that is down never starts again."),
            (cuts.any(|step| !is_healed(&step.name)), "The network is never repaired."),
        ];
        let applies = |(applies, _): &(bool, &str)| *applies && self.kind != IncidentKind::SplitBrain;
        all.into_iter().filter(applies).map(|(_, text)| text).collect()
    }

    fn error(&self, what: impl Into<String>) -> FileError {
        FileError::new(self.place, what)
    }

    /// Adds the steps before the time 0 and the end to the script of a plan, and varies its holder.
    pub(super) fn complete(&self, plan: &mut Plan) -> Read<()> {
        let mut timed = Vec::new();
        let mut at_ns: u64 = 0;
        let mut last_ns = 0;
        for step in std::mem::take(&mut plan.script) {
            at_ns = match step.when {
                When::At(at_ns) => at_ns,
                When::After(after_ns) => at_ns.saturating_add(after_ns),
                _ => at_ns,
            };
            last_ns = last_ns.max(at_ns.saturating_add(step.action.lasts_ns().unwrap_or(0)));
            timed.push(Timed { at_ns: at_ns.cast_signed(), step });
        }
        if last_ns > TIME_S_MAX * SECOND {
            return Err(self.error(format!("an incident may last for at most {TIME_S_MAX} seconds")));
        }
        timed.sort_by_key(|it| it.at_ns);
        let election_ns = plan.election_ns();
        let ttl_s = self.vary_holder(&mut timed, election_ns)?;
        timed.sort_by_key(|it| it.at_ns);

        let ttl_ns = ttl_s.unwrap_or(0) * SECOND;
        let early_ns = timed.first().map_or(0, |first| first.at_ns.min(0).unsigned_abs());
        let zero_ns = (2 * START_ELECTIONS * election_ns + early_ns).next_multiple_of(SECOND);
        let ends = timed
            .iter()
            .map(|it| zero_ns.saturating_add_signed(it.at_ns) + it.step.action.lasts_ns().unwrap_or(0));
        let over_ns = ends.fold(zero_ns, u64::max);
        let aftermath_ns = ttl_ns + REACTION_ELECTIONS * election_ns;

        let step = |(when, action)| ScenarioStep { when, action, ..ScenarioStep::new(0) };
        plan.script = lead_in(election_ns).into_iter().map(step).collect();
        let mut has_begun = false;
        for Timed { at_ns, step: mut next } in timed {
            if matches!(next.when, When::At(_)) {
                next.when = When::At(zero_ns.saturating_add_signed(at_ns));
            } else if !has_begun {
                plan.script.push(step((When::At(zero_ns), Action::Wait)));
            }
            has_begun = at_ns >= 0;
            plan.script.push(next);
        }
        plan.script
            .extend([When::At(over_ns), When::After(aftermath_ns)].map(|when| step((when, Action::Wait))));
        plan.duration.lead_in_ns = zero_ns;
        plan.duration.fault_phase_ns = over_ns + aftermath_ns;
        Ok(())
    }

    /// Applies the variation to the first holder, and returns its TTL.
    fn vary_holder(&self, timed: &mut Vec<Timed>, election_ns: u64) -> Read<Option<u64>> {
        let Variation { ttl_s, unlucky_at, .. } = self.variation;
        if ttl_s.is_some_and(|ttl_s| !(1..=TIME_S_MAX).contains(&ttl_s)) {
            return Err(self.error(format!("a TTL must be from 1 to {TIME_S_MAX} seconds")));
        }
        let first = timed.iter_mut().enumerate().find_map(|(position, it)| match &mut it.step.action {
            Action::Holder(holder) => Some((position, holder)),
            _ => None,
        });
        let Some((position, holder)) = first else {
            return match self.kind {
                IncidentKind::LostLock | IncidentKind::LateExpiry => {
                    Err(self.error("this event needs a step with a holder"))
                }
                _ if ttl_s.is_some() => {
                    Err(self.error("this incident has no lease whose TTL could be changed"))
                }
                _ => Ok(None),
            };
        };
        // As in etcd, a TTL is at least one and a half election timeouts.
        let ttl_s_min = (election_ns * 3 / 2).div_ceil(SECOND);
        holder.ttl_s = ttl_s.unwrap_or(holder.ttl_s).max(ttl_s_min);
        let holder = holder.clone();

        let is_fault =
            |it: &&Timed| !matches!(it.step.action, Action::Wait | Action::Holder(_) | Action::Member(_));
        let fault_ns = timed[position..].iter().find(is_fault).map(|fault| fault.at_ns);
        if let Some((percent, fault_ns)) = unlucky_at.zip(fault_ns) {
            let interval_ns = renewal_interval_ms(holder.ttl_s.cast_signed()).unsigned_abs() * MS;
            timed[position].at_ns =
                fault_ns - (interval_ns * percent / 100).saturating_sub(JUST_BEFORE_NS).cast_signed();
            timed[position].step.when = When::At(0);
            let backoffs: Vec<Timed> =
                timed[position..].iter().filter_map(|it| backoff(&holder, it)).flatten().collect();
            timed.extend(backoffs);
        }
        Ok(Some(holder.ttl_s))
    }
}

/// If a step takes down the only member of a holder: the steps that keep the holder away until gRPC connects again.
fn backoff(holder: &HolderStep, fault: &Timed) -> Option<[Timed; 2]> {
    let Action::Crash { members, down: Down::For(down_ns), .. } = &fault.step.action else { return None };
    let is_hit = match (members, &holder.to) {
        (MemberGroup::All, _) => true,
        (MemberGroup::Of(down), MemberGroup::Of(used)) => used.iter().all(|member| down.contains(member)),
        _ => false,
    };

    let connects_ns = reconnection_ms((down_ns / MS).cast_signed()) * MS.cast_signed();
    let isolation = Action::Cut { from: group_of(holder), to: MemberGroup::Rest, both: true };
    is_hit.then(|| {
        [
            Timed::new(fault.at_ns + down_ns.cast_signed(), isolation),
            Timed::new(fault.at_ns + connects_ns, Action::Heal(Some(holder.name.clone()))),
        ]
    })
}

fn group_of(holder: &HolderStep) -> MemberGroup {
    MemberGroup::Of(vec![MemberRef::Named(holder.name.clone())])
}

/// The steps that make member 0 the leader.
fn lead_in(election_ns: u64) -> [(When, Action); 3] {
    let once = |condition| When::Once { condition, within_ns: 2 * START_ELECTIONS * election_ns };
    let first = MemberRef::Number(0);
    let request = Request::MoveLeader { target: MemberId(0) };
    let call = StepRequest { subject: Some(first.clone()), waits: true, ..StepRequest::new(request) };
    [
        (When::At(START_ELECTIONS * election_ns), Action::Wait),
        (once(Condition::Leader), Action::Call { to: MemberRef::Leader, call }),
        (once(Condition::Leads(first)), Action::Wait),
    ]
}
