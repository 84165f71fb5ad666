//! Folds the lines of a story that repeat, alone or in turn with others.

use super::Line;

const ROUND_LINES_MAX: usize = 8;
/// The first and the last round stay, so fewer would save nothing.
const ROUNDS_MIN: usize = 4;
/// The numbers after these words rise from round to round.
const COUNTERS: [&str; 2] = ["term", "revision"];

/// Rounds of the same lines, one after the other.
#[derive(Clone, Copy)]
struct Repetition {
    round_lines: usize,
    rounds: usize,
}

pub fn fold(lines: Vec<Line>) -> Vec<Line> {
    let patterns: Vec<String> = lines.iter().map(|line| without_counters(&line.text)).collect();
    let mut rest = lines.into_iter();
    let mut folded = Vec::new();

    while rest.len() > 0 {
        let Some(Repetition { round_lines, rounds }) = repetition(&patterns[patterns.len() - rest.len()..])
        else {
            folded.extend(rest.next());
            continue;
        };
        folded.extend(rest.by_ref().take(round_lines));

        let omitted = rounds - 2;
        let text = match round_lines {
            1 => format!("… the line above repeats {omitted} times, and then:"),
            _ => format!("… the {round_lines} lines above repeat {omitted} times, and then:"),
        };
        let at_ns = rest.by_ref().take(omitted * round_lines).map(|line| line.at_ns).min();
        folded.extend(at_ns.map(|at_ns| Line { at_ns, text, is_fold: true }));
        folded.extend(rest.by_ref().take(round_lines));
    }
    folded
}

/// The repetition with the shortest round at the beginning of these lines.
fn repetition(patterns: &[String]) -> Option<Repetition> {
    (1..=ROUND_LINES_MAX).find_map(|round_lines| {
        let first = patterns.get(..round_lines)?;
        let rounds = patterns.chunks(round_lines).take_while(|round| *round == first).count();
        (rounds >= ROUNDS_MIN).then_some(Repetition { round_lines, rounds })
    })
}

fn without_counters(text: &str) -> String {
    let previous_words = std::iter::once("").chain(text.split(' '));
    let words = text.split(' ').zip(previous_words).map(|(word, previous)| {
        if COUNTERS.contains(&previous) {
            word.trim_start_matches(|c: char| c.is_ascii_digit())
        } else {
            word
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folded(story: &str) -> String {
        let lines = story.split(';').zip(0..).map(|(text, at_ns)| Line::new(at_ns, text.to_owned()));
        let lines = fold(lines.collect()).into_iter().map(|line| format!("{} {}", line.at_ns, line.text));
        lines.collect::<Vec<_>>().join(";")
    }

    #[test]
    fn first_and_last_round_stay() {
        assert_eq!(
            folded("a;revision 8;revision 9;revision 10;revision 11;b"),
            "0 a;1 revision 8;2 … the line above repeats 2 times, and then:;4 revision 11;5 b"
        );
        assert_eq!(
            folded("a;b;a;b;a;b;a;b;a;b;a"),
            "0 a;1 b;2 … the 2 lines above repeat 3 times, and then:;8 a;9 b;10 a"
        );
    }

    #[test]
    fn few_repetitions_and_other_values_stay() {
        assert_eq!(folded("a;a;a"), "0 a;1 a;2 a");
        assert_eq!(folded("k = 1;k = 2;k = 3;k = 4"), "0 k = 1;1 k = 2;2 k = 3;3 k = 4");
    }
}
