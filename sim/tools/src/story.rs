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
        Topic::Cluster | Topic::Crash | Topic::Machine | Topic::Fault => true,
        Topic::Request | Topic::Expiry | Topic::Fate => request_count <= REQUESTS_MAX,
        Topic::RequestCount => request_count > REQUESTS_MAX,
        Topic::Protocol => false,
    };
    let sentences: Vec<Sentence> = narrate(output).into_iter().filter(is_selected).collect();

    let mut lines = Vec::new();
    for group in sentences.chunk_by(is_same_crash) {
        let Some(at_ns) = group[0].at.at_ns.checked_sub(output.plan.duration.lead_in_ns) else { continue };
        let time = format!("{:>9.3} s", at_ns as f64 / 1e9);
        if group.len() > 1 && group.len() == history.ids.len() {
            lines.push(format!("{time}  every member {}", without_name(&group[0])));
        } else {
            lines.extend(group.iter().map(|sentence| format!("{time}  {}", sentence.text)));
        }
    }
    lines
}

/// Whether two members crash at once and in the same way.
fn is_same_crash(one: &Sentence, next: &Sentence) -> bool {
    one.topic == Topic::Crash && one.at.at_ns == next.at.at_ns && without_name(one) == without_name(next)
}

fn without_name(sentence: &Sentence) -> &str {
    sentence.text.split_once(' ').map_or(&sentence.text, |(_, rest)| rest)
}
