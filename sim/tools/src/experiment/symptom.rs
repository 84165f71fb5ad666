//! What is worth explaining in a run, and whether another run has it too.

use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_core::base::LeaseId;
use holdfast_incident::words::printable;
use holdfast_sim::plan::Plan;
use holdfast_sim::run::{Failure, run_world};
use holdfast_sim::script::{Expectations, Script};
use holdfast_sim::world::{RunOutput, World};

use crate::faults::duration;
use crate::findings::{self, Expiry, locks};

/// What an experiment looks for in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// The rule of a check is broken.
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
    /// The lease outlasts its TTL by at least this time, whether or not it expires before the script ends.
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
            return failed_step.or(Some(Symptom::FailedCheck(failure.violation.rule)));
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
        let mut leases = findings::lost_leases(output);
        leases.extend(findings::overdue_leases(output).into_iter().filter(|it| !it.keys.is_empty()));
        let lease = leases
            .iter()
            .rev()
            .max_by_key(|it| (it.is_early(), it.failed_renewals > 0, !it.keys.is_empty(), it.is_late()))?;

        Some(if lease.is_early() {
            Symptom::EarlyExpiry(lease.id)
        } else if lease.is_late() && (lease.failed_renewals == 0 || lease.index.is_none()) {
            // Other seeds have other delays.
            Symptom::LateExpiry(lease.id, lease.delay_ns() - lease.delay_ns() / 4)
        } else {
            Symptom::Expiry(lease.id)
        })
    }

    /// The expiry that it is about.
    pub(crate) fn expiry(self, output: &RunOutput) -> Option<Expiry> {
        let mut leases = findings::lost_leases(output);
        if let Symptom::LateExpiry(..) = self {
            leases.extend(findings::overdue_leases(output));
        }
        leases.into_iter().find(|expiry| match self {
            Symptom::EarlyExpiry(id) => expiry.id == id && expiry.is_early(),
            Symptom::LateExpiry(id, delay_ns) => expiry.id == id && expiry.delay_ns() >= delay_ns,
            Symptom::Expiry(id) => expiry.id == id,
            Symptom::TwoHolders(holder) | Symptom::LostLock(holder) => {
                expiry.id == output.holders[holder].lease
            }
            _ => false,
        })
    }

    /// A clause that is true of every run with this symptom. `output` is one of them.
    pub fn event(self, output: &RunOutput) -> String {
        let line = |step: usize| Script::<()>::new(output.plan.script.clone()).steps[step].line;

        match self {
            Symptom::FailedCheck(rule) => format!("the rule `{rule}` is broken"),
            Symptom::FailedStep(step) => format!("the step of line {} fails in this way", line(step)),
            Symptom::TwoClusters => "the brain is split".to_owned(),
            Symptom::LostWrites => "a new cluster lacks acknowledged writes".to_owned(),
            Symptom::NewCluster => "a new cluster serves".to_owned(),
            Symptom::StoppedMember => "a member stops or refuses to start".to_owned(),
            Symptom::TwoHolders(number) => {
                let holder = &output.holders[number].holder;
                let [name, lock] = [&holder.name, &holder.lock].map(|text| printable(text));
                format!("another holder gets `{lock}` before {name} has noticed its loss")
            }
            Symptom::LostLock(number) => locks::loses(&output.holders[number]),
            Symptom::EarlyExpiry(id) => format!("{} expires early", findings::lease_name(output, id)),
            Symptom::LateExpiry(id, delay_ns) => {
                format!(
                    "{} outlasts its TTL by at least {}",
                    findings::lease_name(output, id),
                    duration(delay_ns)
                )
            }
            Symptom::Expiry(id) => format!("{} expires", findings::lease_name(output, id)),
            Symptom::NoResult(step) => format!("the request of line {} has no result", line(step)),
            Symptom::NoLeader => "the cluster has no leader for longer than an election takes".to_owned(),
            Symptom::NewLeader => "a new leader is elected".to_owned(),
        }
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
        self.look_for(plan).and_then(|(output, has_symptom)| has_symptom.then_some(output))
    }

    /// Runs a plan, and tells whether it has this symptom. `None`: the run has panicked.
    pub(super) fn look_for(self, plan: Plan) -> Option<(RunOutput, bool)> {
        let expectations = if let Symptom::FailedStep(step) = self {
            Expectations::OfStep(step)
        } else {
            Expectations::None
        };
        let mut world = World::new(plan, false).with_expectations(expectations);

        if let Symptom::FailedCheck(_) = self {
            let (result, output) = run_world(world);
            let has_symptom = result.is_err_and(|failure| Symptom::of(&output, Some(&failure)) == Some(self));
            return Some((output, has_symptom));
        }

        // Most of a run is its recovery, which only the checks need.
        world.schedule_first_events();
        catch_unwind(AssertUnwindSafe(|| world.process_events_until(World::has_finished_script))).ok()?;
        let output = world.into_outcome();
        let has_symptom = self.is_in(&output);
        Some((output, has_symptom))
    }
}
