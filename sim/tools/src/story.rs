//! Describes a run in a few lines: leaders, faults, responses to clients, and the final state.

mod fold;

use holdfast_sim::history::Moment;
use holdfast_sim::world::RunOutput;

use crate::facts::seconds;
use crate::faults::with_names;
use crate::narrator::{Sentence, Topic, narrate};

/// If steps or random clients have more sentences about requests, the story only counts those with a result.
const REQUESTS_MAX: usize = 150;

pub struct Line {
    pub at_ns: u64,
    pub text: String,
    /// Whether it stands for repetitions of the lines before it.
    pub is_fold: bool,
}

impl Line {
    fn new(at_ns: u64, text: String) -> Line {
        Line { at_ns, text, is_fold: false }
    }
}

/// Describes a recorded run, with the time before each line.
pub fn describe_run(output: &RunOutput) -> Vec<String> {
    with_times(output, &folded_lines(output))
}

pub fn with_times(output: &RunOutput, lines: &[Line]) -> Vec<String> {
    lines.iter().map(|line| format!("{:>9.3} s  {}", seconds(output, line.at_ns), line.text)).collect()
}

/// The story, with only the first and the last round of lines that repeat.
pub fn folded_lines(output: &RunOutput) -> Vec<Line> {
    fold::fold(lines(output))
}

/// The story of a recorded run. That of an incident begins at its time 0.
pub fn lines(output: &RunOutput) -> Vec<Line> {
    let history = &output.history;
    let mut sentences = narrate(output);
    let is_short =
        |topic| sentences.iter().filter(|sentence| sentence.topic == topic).count() <= REQUESTS_MAX;
    let has_requests = is_short(Topic::Request);
    let has_random_requests = is_short(Topic::RandomRequest) && output.small_world.is_none();

    // What follows the last step is the business of the checks.
    let omits_recovery = output.plan.is_like_lab() && output.failed.is_none();
    let is_omitted = |at: Moment| {
        omits_recovery && at >= history.recovery_since && at.at_ns >= history.recovery_since.at_ns
    };
    sentences.retain(|sentence| match sentence.topic {
        _ if sentence.at.at_ns < output.plan.duration.lead_in_ns => false,
        Topic::Cluster | Topic::Crash => !is_omitted(sentence.at),
        Topic::Machine | Topic::Fault | Topic::Fate => true,
        Topic::Request => has_requests,
        Topic::RandomRequest | Topic::Expiry => has_random_requests,
        Topic::RequestCount => !has_requests || !has_random_requests,
        Topic::Protocol => false,
    });
    sentences.dedup_by(|next, one| {
        one.topic != next.topic && one.at.at_ns == next.at.at_ns && one.text == next.text
    });

    let mut lines = Vec::new();
    for group in sentences.chunk_by(|one, next| is_same_crash(output, one, next)) {
        let at_ns = group[0].at.at_ns;
        if group.len() > 1 && group.len() == history.ids.len() {
            lines.push(Line::new(at_ns, format!("every member {}", without_name(output, &group[0]))));
        } else {
            lines.extend(
                group.iter().map(|sentence| Line::new(at_ns, with_names(output, sentence.text.clone()))),
            );
        }
    }
    lines
}

/// Whether two members crash at once and in the same way.
fn is_same_crash(output: &RunOutput, one: &Sentence, next: &Sentence) -> bool {
    one.topic == Topic::Crash
        && one.at.at_ns == next.at.at_ns
        && without_name(output, one) == without_name(output, next)
}

/// A name may contain spaces, and begin with another name.
fn without_name<'a>(output: &RunOutput, sentence: &'a Sentence) -> &'a str {
    let prefixes = (0..output.history.ids.len()).map(|m| output.plan.names.of(m) + " ");
    let rests = prefixes.filter_map(|prefix| sentence.text.strip_prefix(&prefix));
    rests.min_by_key(|rest| rest.len()).unwrap_or(&sentence.text)
}
