//! Transcripts of short scenarios, kept as text in `snapshots/`.
//!
//! A changed transcript shows a change of the protocol.
//! `INSTA_UPDATE=always cargo test -p holdfast-sim-tools transcripts` accepts it.

use std::path::Path;

use holdfast_sim::run::run_world;
use holdfast_sim::scenario::Scenario;
use holdfast_sim::world::{RunOutput, World};
use holdfast_sim_tools::narrator::{Topic, narrate};

const SEED: u64 = 1;
const TOPICS: [Topic; 6] =
    [Topic::Fault, Topic::Cluster, Topic::Crash, Topic::Protocol, Topic::Request, Topic::RandomRequest];

/// Runs a scenario without random values, and returns its transcript.
fn transcript_of(scenario: &str) -> String {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../scenarios");
    let path = folder.join(scenario).with_extension("toml");
    let scenario = Scenario::read(&path).unwrap_or_else(|error| panic!("{error}"));
    let (result, output) = run_world(World::new(scenario.fixed_plan(SEED), false).with_record());
    if let Err(failure) = result {
        panic!("{failure}");
    }
    format!("{}\n\n{}\n", scenario.about, transcript(&output).join("\n"))
}

/// The events up to the recovery phase, without times. Equal lines in a row become one.
fn transcript(output: &RunOutput) -> Vec<String> {
    let sentences = narrate(output);
    let lines: Vec<Line> = sentences
        .iter()
        .filter(|sentence| sentence.at < output.history.recovery_since && TOPICS.contains(&sentence.topic))
        .map(|sentence| Line::of(&sentence.text))
        .collect();
    lines.chunk_by(|one, next| one.text == next.text).map(join_repeats).collect()
}

struct Line<'a> {
    text: &'a str,
    revision: Option<&'a str>,
}

impl Line<'_> {
    fn of(text: &str) -> Line<'_> {
        // Log indexes are left out, since they change with every version of the program.
        let text = text.split_once(" at entry ").map_or(text, |(text, _)| text);
        let text = text.split_once(" from entry ").map_or(text, |(text, _)| text);
        match text.rsplit_once(", revision ") {
            Some((text, revision)) => Line { text, revision: Some(revision) },
            None => Line { text, revision: None },
        }
    }
}

fn join_repeats(lines: &[Line]) -> String {
    let revisions: Vec<&str> = lines.iter().filter_map(|line| line.revision).collect();
    let revisions = match revisions[..] {
        [first, .., last] if first != last => format!(", revisions {first} to {last}"),
        [first, ..] => format!(", revision {first}"),
        [] => String::new(),
    };
    let times = if lines.len() > 1 { format!(" ({} times)", lines.len()) } else { String::new() };
    format!("{}{revisions}{times}", lines[0].text)
}

macro_rules! transcripts {
    ($($name:ident: $scenario:literal,)*) => {
        $(
            #[test]
            fn $name() {
                insta::with_settings!({ omit_expression => true, prepend_module_to_snapshot => false }, {
                    insta::assert_snapshot!(stringify!($name), transcript_of($scenario));
                });
            }
        )*
    };
}

transcripts! {
    split_brain: "fast/split_brain",
    figure_8: "fast/figure_8",
    lost_vote: "fast/lost_vote",
    late_read_index: "fast/late_read_index",
    read_rounds: "fast/read_rounds",
    repeated_request: "fast/repeated_request",
    watch_over_snapshot: "fast/watch_over_snapshot",
    compacted_under_watch: "fast/compacted_under_watch",
    paused_lock_holder: "fast/paused_lock_holder",
    etcd_7331: "history/etcd_7331",
    etcd_15247: "history/etcd_15247",
    etcd_20418: "history/etcd_20418",
}
