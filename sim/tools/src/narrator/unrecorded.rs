//! The sentences for which the record has no event.

use holdfast_incident::words::printable;
use holdfast_scenarios::{Action, FlushFault};
use holdfast_sim::describe;
use holdfast_sim::history::Moment;
use holdfast_sim::world::RunOutput;
use holdfast_sim::world::holders::{Ending, HolderRecord};

use super::{LONG_NS, Sentence, Topic};
use crate::faults;
use crate::findings::{self, Fate, locks};

pub fn sentences(output: &RunOutput) -> Vec<Sentence> {
    let history = &output.history;
    let mut sentences = Vec::new();
    let mut add =
        |at_ns, topic, text| sentences.push(Sentence { at: Moment { at_ns, ..history.end }, topic, text });

    for step in &output.performed.steps {
        if let (Action::Call { to, call }, None) = (&step.action, step.op.or(step.fork_op)) {
            let text = format!(
                "{} is down, so {} is not sent",
                describe::member(&output.plan.names, to),
                describe::request(&call.request)
            );
            add(step.at_ns, Topic::Fate, text);
        }

        // These steps change nothing at once.
        let is_latent = matches!(
            step.action,
            Action::Firewall { .. } | Action::DisturbFlush { .. } | Action::CrashAfter { .. }
        );
        if is_latent && !step.action.is_prepared_early() {
            add(step.at_ns, Topic::Machine, faults::describe(&step.action, output).expect("it is a fault"));
        }
    }

    for (m, flush_faults) in output.flush_faults.iter().enumerate() {
        for (occurrence, fault) in flush_faults {
            if let FlushFault::Stall(lasts_ns @ LONG_NS..) = fault {
                let text = format!(
                    "the disk of {m} stalls for {:.3} s",
                    *lasts_ns as f64 / 1e9,
                    m = output.plan.names.of(m)
                );
                add(occurrence.at_ns, Topic::Machine, text);
            }
        }
    }

    for (op, fate) in findings::fates(output) {
        let sent = &history.ops[op];
        let request = format!(
            "sent at {}, {}",
            faults::time(output, sent.call.at_ns),
            describe::request(&sent.request)
        );
        match fate {
            Fate::Applied { at_ns, .. } => {
                add(at_ns, Topic::Fate, format!("{request} takes effect, unknown to its client"))
            }
            Fate::Lost if history.recovery_since == history.end => {
                add(history.end.at_ns, Topic::Fate, format!("{request} has not taken effect yet"))
            }
            Fate::Lost => {
                add(history.recovery_since.at_ns, Topic::Fate, format!("{request} never takes effect"))
            }
        }
    }

    let of_holders = output.holders.iter().flat_map(|holder| holder_events(output, holder));
    of_holders.for_each(|(at_ns, text)| add(at_ns, Topic::Cluster, text));

    for request in
        output.performed.steps.iter().filter_map(|step| Some(&output.forks.requests[step.fork_op?]))
    {
        let asked =
            format!("at {}, `{}`", output.plan.names.of(request.member), describe::request(&request.request));
        match &request.outcome {
            Some((at_ns, outcome)) => {
                add(*at_ns, Topic::Request, format!("{asked} {}", describe::outcome(outcome)))
            }
            None => add(request.sent_ns, Topic::Request, format!("{asked} has no response before the end")),
        }
    }

    sentences
}

/// Each with its time. They stand for the holder's many requests.
fn holder_events(output: &RunOutput, record: &HolderRecord) -> Vec<(u64, String)> {
    let holder = &record.holder;
    let [name, lock] = [&holder.name, &holder.lock].map(|text| printable(text));
    let lease = format!("lease {:x} of {} s", record.lease.0, holder.ttl_s);
    let again = if record.restart_count > 0 { " starts again, and" } else { "" };
    let mut events = vec![(record.started_ns, format!("{name}{again} asks for `{lock}`, with {lease}"))];

    let fence = if holder.is_fenced { "with" } else { "without" };
    let work = format!("writes every {}, {fence} a fence", faults::duration(holder.writes_ns));
    events.extend(record.acquired_ns.map(|at_ns| (at_ns, format!("{name} gets `{lock}`, and {work}"))));

    for write in locks::stale_writes(output, record) {
        let result = if write.is_accepted { "the write takes effect" } else { "the fence refuses it" };
        events.push((write.at_ns, format!("{name} writes without the lock: {result}")));
    }

    let ended = record.ended.filter(|(_, ending)| *ending != Ending::Killed);
    events.extend(ended.map(|(at_ns, ending)| (at_ns, format!("{name} {}", ending.text()))));
    events
}
