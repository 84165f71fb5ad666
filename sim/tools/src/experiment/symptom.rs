//! What is worth explaining in a run, and whether another run has it too.

use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_core::base::LeaseId;
use holdfast_sim::plan::{Plan, SECOND};
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::script::Expectations;
use holdfast_sim::world::{RunOutput, World};

use crate::findings::{self, Expiry, locks};

/// A lease that outlasts its TTL by more than this has expired late.
const PUNCTUAL_NS: u64 = SECOND;

/// What an experiment looks for in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    FailedCheck(&'static str),
    FailedStep(usize),
    /// A fork and another cluster have leaders at the same time.
    TwoClusters,
    /// A fork serves clients without some acknowledged writes.
    LostWrites,
    /// A fork serves clients.
    NewCluster,
    /// After a forced start or a restore, a member stops or refuses to start.
    StoppedMember,
    /// Another holder acquires the lock while this one believes that it holds it.
    TwoHolders(usize),
    LostLock(usize),
    /// The lease expires before its TTL has passed.
    EarlyExpiry(LeaseId),
    /// The lease outlasts its TTL by at least this time.
    LateExpiry(LeaseId, u64),
    /// The lease expires before the script ends.
    Expiry(LeaseId),
    /// The client of this step does not learn the result of its request.
    NoResult(usize),
    NoLeader,
    NewLeader,
}

impl Symptom {
    /// The most serious one of a run.
    pub fn of(output: &RunOutput, failure: Option<&Failure>) -> Option<Symptom> {
        if let Some(failure) = failure {
            let failed_step = output.performed.failed_step.map(Symptom::FailedStep);
            return failed_step.or(Some(Symptom::FailedCheck(failure.violation.check)));
        }

        let mut candidates =
            vec![Symptom::TwoClusters, Symptom::LostWrites, Symptom::StoppedMember, Symptom::NewCluster];
        candidates
            .extend(locks::worst_overlap(output).map(|overlap| Symptom::TwoHolders(overlap.holders[0])));
        candidates.extend((0..output.holders.len()).map(Symptom::LostLock));

        // Random clients let leases expire and requests time out all the time.
        candidates.extend(output.plan.recording.is_some().then_some(Symptom::NewLeader));
        candidates.extend(Symptom::of_leases(output));
        candidates.extend((0..output.performed.steps.len()).map(Symptom::NoResult));
        candidates.extend([Symptom::NoLeader, Symptom::NewLeader]);
        candidates.into_iter().find(|symptom| symptom.is_in(output))
    }

    /// A lease that its client has tried to keep matters most, and then one with keys.
    fn of_leases(output: &RunOutput) -> Option<Symptom> {
        let leases = findings::lost_leases(output);
        let lease = leases
            .iter()
            .rev()
            .max_by_key(|it| (it.is_early(), it.failed_renewals > 0, !it.keys.is_empty()))?;

        Some(if lease.is_early() {
            Symptom::EarlyExpiry(lease.id)
        } else if lease.delay_ns() > PUNCTUAL_NS && lease.failed_renewals == 0 {
            // Other seeds have other delays.
            Symptom::LateExpiry(lease.id, lease.delay_ns() - lease.delay_ns() / 4)
        } else {
            Symptom::Expiry(lease.id)
        })
    }

    /// The expiry that it is about.
    pub(crate) fn expiry(self, output: &RunOutput) -> Option<Expiry> {
        findings::lost_leases(output).into_iter().find(|expiry| match self {
            Symptom::EarlyExpiry(id) => expiry.id == id && expiry.is_early(),
            Symptom::LateExpiry(id, delay_ns) => expiry.id == id && expiry.delay_ns() >= delay_ns,
            Symptom::Expiry(id) => expiry.id == id,
            Symptom::TwoHolders(holder) | Symptom::LostLock(holder) => {
                expiry.id == output.holders[holder].lease
            }
            _ => false,
        })
    }

    fn is_in(self, output: &RunOutput) -> bool {
        let RunOutput { performed, forks, holders, .. } = output;
        match self {
            Symptom::FailedCheck(_) => unreachable!("only the checks at the end of a run show that"),
            Symptom::FailedStep(step) => performed.failed_step == Some(step),
            Symptom::TwoClusters => !forks.splits.is_empty(),
            Symptom::LostWrites => forks
                .starts
                .iter()
                .any(|start| start.served.is_some_and(|(_, revision)| revision < start.old_revision)),
            Symptom::NewCluster => forks.starts.iter().any(|start| start.served.is_some()),
            Symptom::StoppedMember => !forks.stops.is_empty(),
            Symptom::TwoHolders(holder) => locks::overlaps(output).iter().any(|it| it.holders[0] == holder),
            Symptom::LostLock(holder) => holders.get(holder).is_some_and(|it| locks::has_lost(output, it)),
            Symptom::EarlyExpiry(_) | Symptom::LateExpiry(..) | Symptom::Expiry(_) => {
                self.expiry(output).is_some()
            }
            Symptom::NoResult(step) => performed
                .steps
                .get(step)
                .and_then(|step| step.op)
                .is_some_and(|op| findings::lacks_result(output, op)),
            Symptom::NoLeader => findings::outage(output).is_some(),
            Symptom::NewLeader => findings::change_of_leader(output).is_some(),
        }
    }

    /// Returns the run of a plan if it has this symptom. Other expectations are ignored, since a change may break them.
    pub fn reproduce(self, plan: Plan) -> Option<RunOutput> {
        let expectations = if let Symptom::FailedStep(step) = self {
            Expectations::OfStep(step)
        } else {
            Expectations::None
        };
        let mut world = World::new(plan, false).with_expectations(expectations);

        if let Symptom::FailedCheck(_) = self {
            let (result, output) = run_world(world);
            return (Symptom::of(&output, Some(&result.err()?)) == Some(self)).then_some(output);
        }

        // Most of a run is its recovery, which only the checks need.
        world.schedule_first_events();
        catch_unwind(AssertUnwindSafe(|| world.process_events_until(World::has_finished_script))).ok()?;
        Some(world.into_outcome()).filter(|output| self.is_in(output))
    }
}
