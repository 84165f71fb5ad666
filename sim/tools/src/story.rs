//! Describes a run in a few lines: leaders, faults, responses to clients, and the final state.

use holdfast_sim::world::RunOutput;

use crate::narrator::{Sentence, Topic, narrate};

/// If clients send more requests during the faults, the story only counts them.
const REQUESTS_MAX: usize = 100;

/// Describes a recorded run. That of an incident begins at its time 0.
pub fn describe_run(output: &RunOutput) -> Vec<String> {
    let history = &output.history;
    let request_count = history.ops.iter().filter(|op| op.call < history.recovery_since).count();
    let is_selected = |sentence: &Sentence| match sentence.topic {
        Topic::Cluster | Topic::Crash | Topic::Machine => true,
        Topic::Request | Topic::Expiry => request_count <= REQUESTS_MAX,
        Topic::RequestCount => request_count > REQUESTS_MAX,
        Topic::Protocol => false,
    };
    let mut lines: Vec<String> = Vec::new();
    for Sentence { at, topic, text } in narrate(output).into_iter().filter(is_selected) {
        let Some(at_ns) = at.at_ns.checked_sub(output.plan.duration.lead_in_ns) else { continue };
        let time = format!("{:>9.3} s", at_ns as f64 / 1e9);
        if topic == Topic::Crash {
            add_crash(&mut lines, &time, &text);
        } else {
            lines.push(format!("{time}  {text}"));
        }
    }
    lines
}

/// Adds a line, or merges it into the previous one if several members crash in the same way.
fn add_crash(lines: &mut Vec<String>, time: &str, text: &str) {
    let without_name = text.split_once(' ').map_or(text, |(_, rest)| rest);
    let all = format!("{time}  every member {without_name}");
    match lines.last_mut() {
        Some(last) if *last == all || last.ends_with(&format!("s  m0 {without_name}")) => *last = all,
        _ => lines.push(format!("{time}  {text}")),
    }
}
