//! The first sentences about a run: what has happened, why, and whether the guarantees allow it.

use std::fmt;

use holdfast_core::Request;
use holdfast_sim::describe;
use holdfast_sim::history::Op;
use holdfast_sim::run::{Failure, arguments, program};
use holdfast_sim::world::RunOutput;

use crate::experiment::{Experiment, Fault, Symptom, has_random_faults};
use crate::faults::duration;
use crate::findings::{self, Expiry, Fate};

/// Limit for the faults times the turns of a run whose cause is searched without being asked for: a few seconds.
const SEARCH_TURNS_MAX: u64 = 400_000;

/// Limits for the faults, and the bytes of a key, that an answer names.
const FAULTS_MAX: usize = 8;
const KEY_BYTES_MAX: usize = 80;

/// Why the guarantees allow a surprise. Each begins with its heading in docs/use/guarantees.md.
const FAST_CLOCK: &str = "Leases: the leader measures a TTL with its own clock, so a fast clock shortens it.";
const UNRENEWED: &str = "Leases: a lease expires if no renewal succeeds within its TTL.";
const LATE_EXPIRY: &str = "Leases: a lease can expire late, and each new leader gives it its full TTL again.";
const UNKNOWN_RESULT: &str =
    "Errors and timeouts: a write without a result may take effect, even later, or not.";
const NO_LATENCY: &str = "Durability: requests need a quorum, and no latency is guaranteed.";
const STALE_READ: &str = "Reads: a serializable read may return a state of any age.";

/// What the story, the page and `why` begin with.
pub struct Answer {
    pub lines: Vec<String>,
    /// The moment that it is about.
    pub at_ns: Option<u64>,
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

    fn within(output: &RunOutput, failure: Option<&Failure>, turns_max: u64) -> Answer {
        let Some(symptom) = Symptom::of(output, failure) else {
            return Answer {
                lines: vec!["No guarantee is broken.".to_owned()],
                at_ns: None,
                cause: Vec::new(),
            };
        };
        let experiment = Experiment::new(output, symptom);

        let completed = matches!(symptom, Symptom::FailedStep(_)).then(|| experiment.complete());
        let (whole, broken) =
            completed.as_ref().map_or((output, failure), |(whole, broken)| (whole, broken.as_ref()));
        let mut draft =
            Draft { output: whole, lines: Vec::new(), at_ns: None, allowed_by: None, unknown_write: None };
        draft.add_symptom(symptom, failure, &experiment);

        let fault_count = experiment.faults().len();
        let mut cause = Vec::new();
        if has_random_faults(&output.plan) || fault_count as u64 * output.counts.turns > turns_max {
            draft.lines.push(format!(
                "To find the cause, run `{} why {}`.",
                program(),
                arguments(&output.plan)
            ));
        } else {
            cause = experiment.cause();
            match draft.unknown_write.filter(|_| cause.is_empty()) {
                Some(step) => {
                    // The write happens with or without faults. The surprise is that its client did not know.
                    cause = Experiment::new(output, Symptom::NoResult(step)).cause();
                    draft.add_cause("The cause of the missing result", &cause, fault_count);
                }
                None => draft.add_cause("The cause", &cause, fault_count),
            }
            if draft.unknown_write.is_none() && !cause.is_empty() && experiment.persists_without(&cause) {
                draft.lines.push("Without that, the other faults lead to the same result.".to_owned());
            }
        }

        draft.add_verdict(symptom, broken);
        Answer { lines: draft.lines, at_ns: draft.at_ns, cause }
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
}

impl Draft<'_> {
    fn time(&self, at_ns: u64) -> String {
        format!("{:.1} s", at_ns.saturating_sub(self.output.plan.duration.lead_in_ns) as f64 / 1e9)
    }

    fn add_event(&mut self, at_ns: u64, clause: &str) {
        self.at_ns.get_or_insert(at_ns);
        self.lines.push(format!("At {}, {clause}.", self.time(at_ns)));
    }

    fn add_symptom(&mut self, symptom: Symptom, failure: Option<&Failure>, experiment: &Experiment<'_>) {
        let violation = || &failure.expect("the symptom is a failure").violation;
        match symptom {
            Symptom::FailedCheck(check) => {
                self.add_event(
                    violation().at.at_ns,
                    &format!("the check `{check}` fails: {}", violation().what),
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
            }
            Symptom::EarlyExpiry(id) | Symptom::Expiry(id) => {
                let lost = findings::lost_leases(self.output);
                let is_meant =
                    |it: &&Expiry| it.id == id && it.is_early() == (symptom == Symptom::EarlyExpiry(id));
                self.add_expiry(lost.iter().find(is_meant).expect("the run has the symptom"));
            }
            Symptom::NoResult(step) => {
                self.add_unknown_result(self.output.performed.steps[step].op.expect("it has sent a request"));
                self.add_new_leader();
            }
            Symptom::NewLeader => self.add_new_leader(),
        }
    }

    /// Adds the event that explains the result of a step's request.
    fn add_background(&mut self, step: usize, failed_ns: u64) {
        let output = self.output;
        let Some(op) = output.performed.steps.get(step).and_then(|step| step.op) else { return };
        let request = &output.history.ops[op].request;
        if findings::lacks_result(output, op) {
            return self.add_unknown_result(op);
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
        if let Some(expiry) = expiries.iter().find(|it| Some(it.index) == last_change) {
            self.add_expiry(expiry);
        } else if let Some(expiry) = expiries.iter().find(is_overdue) {
            self.add_expiry(expiry);
            self.add_new_leader();
            self.allowed_by = Some(LATE_EXPIRY);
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

    fn add_expiry(&mut self, expiry: &Expiry) {
        let name = |key: &[u8]| key[..key.len().min(KEY_BYTES_MAX)].escape_ascii().to_string();
        let keys = match &expiry.keys[..] {
            [] => String::new(),
            [only] => format!(" with the key `{}`", name(only)),
            [first, others @ ..] => format!(" with the key `{}` and {} more", name(first), others.len()),
        };
        // Ids are hexadecimal in all output, as in etcd, but decimal in a file.
        let id =
            if (0..10).contains(&expiry.id.0) { String::new() } else { format!(" (id = {})", expiry.id.0) };
        let clause = format!(
            "lease {:x}{id} expires{keys}, {} after its {}, with a TTL of {}",
            expiry.id.0,
            duration(expiry.lasted_ns()),
            if expiry.is_renewed { "last renewal" } else { "grant" },
            duration(expiry.ttl_ns)
        );

        self.add_event(expiry.at_ns, &clause);
        self.allowed_by = Some(if expiry.is_early() { FAST_CLOCK } else { UNRENEWED });
        match expiry.failed_renewals {
            0 if expiry.is_early() => {}
            0 => self.lines.push("No renewal is sent to a running member in between.".to_owned()),
            1 => self.lines.push("One renewal in between does not succeed.".to_owned()),
            count => self.lines.push(format!("{count} renewals in between do not succeed.")),
        }
    }

    fn add_unknown_result(&mut self, number: usize) {
        let op = &self.output.history.ops[number];
        let fate = findings::fates(self.output).remove(&number);
        let end = match fate {
            Some(Fate::Applied { at_ns, .. }) if at_ns > self.output.history.recovery_since.at_ns => {
                ". The write takes effect anyway, when the faults have ended".to_owned()
            }
            Some(Fate::Applied { at_ns, .. }) => {
                format!(". The write takes effect anyway, at {}", self.time(at_ns))
            }
            Some(Fate::Lost) => ". The write never takes effect".to_owned(),
            None => String::new(),
        };

        let request = describe::request(&op.request);
        self.add_event(
            op.call.at_ns,
            &format!("a client sends `{request}` to m{}, and gets no result{end}", op.member),
        );
        self.allowed_by = Some(if fate.is_some() { UNKNOWN_RESULT } else { NO_LATENCY });
    }

    fn add_new_leader(&mut self) {
        let Some([old, new]) = findings::change_of_leader(self.output) else { return };
        let [former, next] = [old, new].map(|leadership| self.output.history.runs[leadership.run].member);

        let how = if former == next {
            "is elected again".to_owned()
        } else {
            format!("replaces m{former} as the leader")
        };
        self.add_event(new.at.at_ns, &format!("m{next} {how}, in term {}", new.term));
    }

    fn add_cause(&mut self, subject: &str, cause: &[Fault], fault_count: usize) {
        let clause = |fault: &Fault| {
            let times =
                if fault.steps.len() > 1 { format!(", {} times", fault.steps.len()) } else { String::new() };
            format!("at {}, {}{times}{}", self.time(fault.at_ns), fault.text, place(fault.line))
        };
        let lines = match cause {
            [] if fault_count == 0 => vec!["No step injects a fault.".to_owned()],
            [] => vec!["The faults are not the cause: this also happens without all of them.".to_owned()],
            [only] => vec![format!("{subject}: {}.", clause(only))],
            several => {
                let mut lines = vec![format!("{subject} is {} faults together:", several.len())];
                lines.extend(several.iter().take(FAULTS_MAX).map(|fault| format!("- {}", clause(fault))));
                lines.extend(
                    (several.len() > FAULTS_MAX).then(|| format!("- {} more", several.len() - FAULTS_MAX)),
                );
                lines
            }
        };
        self.lines.extend(lines);

        if cause.is_empty() && self.allowed_by == Some(FAST_CLOCK) {
            self.lines.push(
                "With a correct clock, the lease expires later, but still before the request.".to_owned(),
            );
            self.allowed_by = Some(UNRENEWED);
        }
        if cause.len() > 1 && self.output.plan.recording.is_some() {
            self.lines.push("Some of them may only set the timing.".to_owned());
        }
    }

    /// `broken`: the failure of a check, as opposed to one of a step.
    fn add_verdict(&mut self, symptom: Symptom, broken: Option<&Failure>) {
        let is_of_step = matches!(symptom, Symptom::FailedStep(_));
        self.lines.push(match broken.map(|failure| &failure.violation) {
            Some(later) if is_of_step => {
                format!("If the run continues, the check `{}` fails: {}.", later.check, later.what)
            }
            Some(_) => "A guarantee or an invariant of Holdfast is broken.".to_owned(),
            None if is_of_step => "No guarantee is broken, only what the scenario expects.".to_owned(),
            None => "No guarantee is broken.".to_owned(),
        });

        if let Some(planted) = self.output.plan.planted {
            self.lines.push(format!("A bug is planted in this run: {}.", planted.about()));
        }
        self.lines.extend(self.allowed_by.filter(|_| broken.is_none()).map(|rule| format!("See {rule}")));
    }
}

fn place(line: u32) -> String {
    if line == 0 { String::new() } else { format!(" (line {line})") }
}
