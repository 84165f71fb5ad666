//! The first sentences about a run: what has happened, why, and whether the guarantees allow it.

mod causes;
mod forks;
mod leases;
mod locks;

use std::collections::BTreeSet;
use std::fmt;

use holdfast_core::base::LeaseId;
use holdfast_core::{Request, Status};
use holdfast_sim::describe;
use holdfast_sim::history::Op;
use holdfast_sim::run::{Failure, arguments, program};
use holdfast_sim::small::SmallWorld;
use holdfast_sim::world::{Counts, RunOutput};

use crate::experiment::{Experiment, Fault, Symptom, has_random_faults};
use crate::faults::{duration, time, with_names};
use crate::findings::{self, Expiry, Fate};

/// Limit for the faults times the turns of a run whose cause is searched without being asked for: a few seconds.
const SEARCH_TURNS_MAX: u64 = 400_000;

/// Why the guarantees allow a surprise. Each begins with its heading in docs/use/guarantees.md.
const FAST_CLOCK: &str = "Leases: the leader measures a TTL with its own clock, so a fast clock shortens it.";
const UNRENEWED: &str = "Leases: a lease expires if no renewal succeeds within its TTL.";
const LATE_EXPIRY: &str =
    "Leases: a lease can expire late, since each leader measures the TTL anew, by its own clock.";
const UNKNOWN_RESULT: &str =
    "Errors and timeouts: a write without a result may take effect, even later, or not.";
const NO_LATENCY: &str = "Durability: requests need a quorum, and no latency is guaranteed.";
const STALE_READ: &str = "Reads: a serializable read may return a state of any age.";

/// What the story, the page and `why` begin with.
pub struct Answer {
    pub lines: Vec<String>,
    /// The moment that it is about.
    pub at_ns: Option<u64>,
    /// A few words for that moment.
    pub title: &'static str,
    /// A later moment at which its effect can be seen.
    shown_ns: Option<u64>,
    /// The faults that it names.
    pub cause: Vec<Fault>,
}

impl Answer {
    /// Searches for the cause only if that is quick.
    pub fn of(output: &RunOutput, failure: Option<&Failure>) -> Answer {
        Answer::within(output, failure, SEARCH_TURNS_MAX)
    }

    /// Searches for the cause however long that takes.
    pub fn thorough(output: &RunOutput, failure: Option<&Failure>) -> Answer {
        Answer::within(output, failure, u64::MAX)
    }

    /// The moment that shows most: that of the answer, or the last one before the faults end.
    pub fn moment_ns(&self, output: &RunOutput) -> u64 {
        self.shown_ns.or(self.at_ns).unwrap_or(output.history.recovery_since.at_ns.saturating_sub(1))
    }

    /// Its faults are no steps that could be left out, so no cause is searched.
    fn of_small_world(world: SmallWorld, failure: Option<&Failure>) -> Answer {
        let violation = failure.map(|failure| &failure.violation);
        let line = match violation {
            Some(violation) => format!("A check of the world `{}` fails: {}.", world.name(), violation.what),
            None => format!("The world `{}` has run its script. No guarantee is broken.", world.name()),
        };
        let at_ns = violation.map(|violation| violation.at.at_ns);
        Answer { lines: vec![line], at_ns, title: "a check fails", shown_ns: None, cause: Vec::new() }
    }

    fn within(output: &RunOutput, failure: Option<&Failure>, turns_max: u64) -> Answer {
        if let Some(world) = output.small_world {
            return Answer::of_small_world(world, failure);
        }

        let Some(symptom) = Symptom::of(output, failure) else {
            let mut draft = Draft::new(output);
            draft.add_summary();
            draft.add_forks();
            draft.add_kept_locks();
            draft.lines.push("No guarantee is broken.".to_owned());
            return Answer {
                lines: draft.lines,
                at_ns: draft.at_ns,
                title: "",
                shown_ns: None,
                cause: Vec::new(),
            };
        };
        let experiment = Experiment::new(output, symptom);

        let completed = matches!(symptom, Symptom::FailedStep(_)).then(|| experiment.complete());
        let (whole, broken) =
            completed.as_ref().map_or((output, failure), |(whole, broken)| (whole, broken.as_ref()));
        let mut draft = Draft::new(whole);
        draft.add_symptom(symptom, failure, &experiment);

        let is_slow = experiment.faults().len() as u64 * output.counts.turns > turns_max;
        let cause = if has_random_faults(&output.plan) || is_slow {
            draft.lines.push(format!(
                "To find the cause, run `{} why {}`.",
                program(),
                arguments(&output.plan)
            ));
            Vec::new()
        } else {
            draft.add_causes(output, &experiment)
        };

        draft.add_kept_locks();
        if let Symptom::TwoHolders(holder) | Symptom::LostLock(holder) = symptom {
            draft.add_further_losses(holder);
        }
        draft.add_verdict(symptom, broken);
        // A failed step and a lost lock may have the same background.
        let mut said = BTreeSet::new();
        draft.lines.retain(|line| said.insert(line.clone()));
        Answer {
            lines: draft.lines,
            at_ns: draft.at_ns,
            title: title(symptom),
            shown_ns: shown_ns(output, symptom),
            cause,
        }
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines.join("\n"))
    }
}

/// An answer in the making.
struct Draft<'a> {
    /// The run, continued to its end if a step has failed.
    output: &'a RunOutput,
    lines: Vec<String>,
    at_ns: Option<u64>,
    allowed_by: Option<&'static str>,
    /// The step with a write that explains a later read, although its client got no result.
    unknown_write: Option<usize>,
    explained_leases: Vec<LeaseId>,
}

impl Draft<'_> {
    fn new(output: &RunOutput) -> Draft<'_> {
        Draft {
            output,
            lines: Vec::new(),
            at_ns: None,
            allowed_by: None,
            unknown_write: None,
            explained_leases: Vec::new(),
        }
    }

    fn time(&self, at_ns: u64) -> String {
        time(self.output, at_ns)
    }

    fn add_event(&mut self, at_ns: u64, clause: &str) {
        self.at_ns.get_or_insert(at_ns);
        self.lines.push(with_names(self.output, format!("At {}, {clause}.", self.time(at_ns))));
    }

    /// For a run in which no single thing stands out.
    fn add_summary(&mut self) {
        let RunOutput { plan, counts, .. } = self.output;
        if has_random_faults(plan) {
            let Counts { faults, leaders, acknowledged, ops, .. } = counts;
            self.lines.push(format!(
                "With {faults} faults and {leaders} elections, {acknowledged} of {ops} requests succeed."
            ));
            self.lines.push(format!(
                "`{} why {}` explains the first change of the leader.",
                program(),
                arguments(plan)
            ));
        } else {
            self.lines.push("No lock, lease, result or leader is lost.".to_owned());
        }
    }

    fn add_symptom(&mut self, symptom: Symptom, failure: Option<&Failure>, experiment: &Experiment<'_>) {
        let violation = || &failure.expect("the symptom is a failure").violation;
        match symptom {
            Symptom::FailedCheck(_) => {
                self.add_event(
                    violation().at.at_ns,
                    &format!("the check `{}` fails: {}", violation().check, violation().what),
                );
            }
            Symptom::FailedStep(step) => {
                let (_, what) = violation().what.split_once(": ").expect("it begins with the line");
                let refusal =
                    if violation().check == "script" { "the simulator cannot perform a step: " } else { "" };
                self.add_event(
                    violation().at.at_ns,
                    &format!("{refusal}{what}{}", place(experiment.step(step).line)),
                );
                self.add_background(step, violation().at.at_ns);
                self.add_forks();
                if let Some(Symptom::TwoHolders(holder) | Symptom::LostLock(holder)) =
                    Symptom::of(self.output, None)
                {
                    self.add_overlap();
                    self.add_lost_lock(holder);
                }
            }
            Symptom::TwoClusters | Symptom::LostWrites | Symptom::NewCluster | Symptom::StoppedMember => {
                self.add_forks()
            }
            Symptom::TwoHolders(holder) | Symptom::LostLock(holder) => {
                self.add_overlap();
                self.add_lost_lock(holder);
            }
            Symptom::EarlyExpiry(_) | Symptom::Expiry(_) => {
                self.add_expiry(&symptom.expiry(self.output).expect("the run has the symptom"));
            }
            Symptom::LateExpiry(..) => {
                self.add_late_expiry(&symptom.expiry(self.output).expect("the run has the symptom"))
            }
            Symptom::NoResult(step) => {
                self.add_unknown_result(self.output.performed.steps[step].op.expect("it has sent a request"));
                self.add_new_leader();
            }
            Symptom::NoLeader => {}
            Symptom::NewLeader => self.add_new_leader(),
        }
        self.add_further_late_leases();
        self.add_outage();
    }

    /// Adds the event that explains the result of a step's request.
    fn add_background(&mut self, step: usize, failed_ns: u64) {
        let output = self.output;
        let Some(op) = output.performed.steps.get(step).and_then(|step| step.op) else { return };
        let request = &output.history.ops[op].request;
        if findings::lacks_result(output, op) {
            return self.add_unknown_result(op);
        }

        let result = output.history.ops[op].response.as_ref().map(|response| &response.result);
        if matches!(result, Some(Err(status)) if *status != Status::LeaseNotFound) {
            return;
        }

        let last_change = findings::changes_before(&output.history, &output.history.ops[op]).first().copied();
        let changed_ns = last_change.map(|index| findings::committed_ns(&output.history, index));
        let is_overdue = |it: &&Expiry| {
            it.concerns(request) && (it.counted_from_ns + it.ttl_ns..it.at_ns).contains(&failed_ns)
        };
        let matters = |(write, fate): &(usize, Fate)| match (fate, &output.history.ops[*write]) {
            (Fate::Applied { index, .. }, _) => Some(*index) == last_change,
            (Fate::Lost, Op { request: Request::Put(put), call, .. }) => {
                *write < op && Some(call.at_ns) >= changed_ns && findings::reads(request, &put.key)
            }
            (Fate::Lost, _) => false,
        };

        let expiries = findings::expiries(output);
        if let Some(expiry) = expiries.iter().find(|it| it.index == last_change) {
            self.add_expiry(expiry);
        } else if let Some(expiry) = expiries.iter().find(is_overdue) {
            self.add_late_expiry(expiry);
        } else if let Some((write, _)) = findings::fates(output).into_iter().rfind(matters) {
            self.add_unknown_result(write);
            self.unknown_write = output.performed.steps.iter().position(|step| step.op == Some(write));
        } else if let Some((index, at_ns)) = last_change.zip(changed_ns) {
            let command = describe::command(&output.history.log[index - 1].command);
            self.add_event(at_ns, &format!("`{command}` makes the last change that this request sees"));
        } else if findings::lease_of(request).is_some() {
            self.lines.push("Its member knows of no grant of this lease.".to_owned());
        }

        let response = output.history.ops[op].response.as_ref();
        let is_stale = response.is_some_and(|response| response.applied < response.committed);
        if is_stale && matches!(request, Request::Range(range) if range.serializable) {
            self.allowed_by = Some(STALE_READ);
        }
    }

    fn add_unknown_result(&mut self, number: usize) {
        let op = &self.output.history.ops[number];
        let fate = findings::fates(self.output).remove(&number);
        let end = match fate {
            Some(Fate::Applied { at_ns, .. }) if at_ns > self.output.history.recovery_since.at_ns => {
                ". The write takes effect anyway, after the last step".to_owned()
            }
            Some(Fate::Applied { at_ns, .. }) => {
                format!(". The write takes effect anyway, at {}", self.time(at_ns))
            }
            Some(Fate::Lost) => ". The write never takes effect".to_owned(),
            None => String::new(),
        };

        let step = self.output.performed.steps.iter().find(|step| step.op == Some(number));
        let until_ns = step.map(|step| findings::waited_until_ns(self.output, step, op));
        let waited =
            until_ns.map_or(String::new(), |until_ns| format!(" in {}", duration(until_ns - op.call.at_ns)));

        let request = describe::request(&op.request);
        self.add_event(
            op.call.at_ns,
            &format!(
                "a client sends `{request}` to {}, and gets no result{waited}{end}",
                self.output.plan.names.of(op.member)
            ),
        );
        self.allowed_by = Some(if fate.is_some() { UNKNOWN_RESULT } else { NO_LATENCY });
    }

    fn add_outage(&mut self) {
        let Some(outage) = findings::outage(self.output) else { return };
        let lasts = if outage.end == findings::end_of_script_ns(self.output) {
            "to the end".to_owned()
        } else {
            format!("for {}", duration(outage.end - outage.start))
        };
        self.add_event(outage.start, &format!("the cluster loses its leader, and has none {lasts}"));
        self.allowed_by = self.allowed_by.or(Some(NO_LATENCY));
    }

    fn add_new_leader(&mut self) {
        let Some([old, new]) = findings::change_of_leader(self.output) else { return };
        let [former, next] = [old, new].map(|leadership| self.output.history.runs[leadership.run].member);

        let how = if former == next {
            "is elected again".to_owned()
        } else {
            format!("replaces {former} as the leader", former = self.output.plan.names.of(former))
        };
        self.add_event(
            new.at.at_ns,
            &format!("{next} {how}, in term {}", new.term, next = self.output.plan.names.of(next)),
        );
    }

    /// `broken`: the failure of a check, as opposed to one of a step.
    fn add_verdict(&mut self, symptom: Symptom, broken: Option<&Failure>) {
        let is_of_step = matches!(symptom, Symptom::FailedStep(_));
        self.lines.push(match broken.map(|failure| &failure.violation) {
            Some(later) if is_of_step => {
                format!("If the run continues, the check `{}` fails: {}.", later.check, later.what)
            }
            Some(_) => "A guarantee or an invariant of Holdfast is broken.".to_owned(),
            None if self.output.forks.starts.iter().any(|start| start.served.is_some()) => {
                "The old cluster has broken no guarantee, and none holds from one cluster to another."
                    .to_owned()
            }
            None if is_of_step => "No guarantee is broken, only what the scenario expects.".to_owned(),
            None => "No guarantee is broken.".to_owned(),
        });

        if let Some(planted) = self.output.plan.planted {
            self.lines.push(format!("A bug is planted in this run: {}.", planted.about()));
        }
        self.lines.extend(
            self.allowed_by.filter(|_| broken.is_none()).map(|rule| format!("See the guarantees, {rule}")),
        );
    }
}

fn shown_ns(output: &RunOutput, symptom: Symptom) -> Option<u64> {
    let end_ns = match symptom {
        Symptom::TwoClusters => output.forks.splits.last()?.span_ns.end.min(output.history.end.at_ns),
        Symptom::NoResult(step) => {
            let step = &output.performed.steps[step];
            findings::waited_until_ns(output, step, &output.history.ops[step.op?])
                .min(output.history.recovery_since.at_ns)
        }
        _ => return None,
    };
    end_ns.checked_sub(1)
}

fn title(symptom: Symptom) -> &'static str {
    match symptom {
        Symptom::FailedCheck(_) => "check fails",
        Symptom::FailedStep(_) => "step fails",
        Symptom::TwoClusters => "second cluster",
        Symptom::LostWrites => "writes lost",
        Symptom::NewCluster => "new cluster",
        Symptom::StoppedMember => "member stops",
        Symptom::NoLeader => "no leader",
        Symptom::TwoHolders(_) => "two holders",
        Symptom::LostLock(_) => "lock lost",
        Symptom::EarlyExpiry(_) | Symptom::Expiry(_) => "lease expires",
        Symptom::LateExpiry(..) => "lease is late",
        Symptom::NoResult(_) => "request without a result",
        Symptom::NewLeader => "new leader",
    }
}

fn place(line: u32) -> String {
    if line == 0 { String::new() } else { format!(" (line {line})") }
}
