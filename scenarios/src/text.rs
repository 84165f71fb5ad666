//! Steps as short texts, for tools that people type into: `isolate leader`, `pause n1 5s`, `after 2s kill n2`.
//!
//! A text is translated into a line of a scenario file and read like one. The words after an action are the values of
//! the fields that it needs, in order; other fields have the form `key=value`.

use crate::format::quoted;
use crate::script::Known;
use crate::step::ScenarioStep;
use crate::table::{Table, WORD_KEY};

/// Short ways to write frequent faults. `*` stands for all following words.
const PHRASES: [(&str, &str); 11] = [
    ("isolate *", "cut * rest"),
    ("drop quorum", "cut all all"),
    ("kill *", "crash * power=false down=until_started"),
    ("restart *", "crash * power=false down=0s"),
    ("power off *", "crash * down=until_started"),
    ("fail disk *", "fail_sync *"),
    ("stall disk *", "stall_sync *"),
    ("close connections", "close_connections all"),
    ("lose replies", "lose_replies 1"),
    ("compact", "compact_all leader"),
    ("heal", "heal all"),
];

/// Words before an action that determine its time, each with its value.
const TIMES: [&str; 3] = ["after", "at", "when"];

/// Fields of a step that are not part of its action.
const STEP_KEYS: [&str; 6] = ["as", "by", "expect", "timeout", "waits", "within"];

/// Reads a step from a short text. `known` has the names of the members. Errors: what is wrong, and with which word.
///
/// ```
/// # use holdfast_scenarios::{Known, parse_step};
/// let known = Known::named(["n1", "n2", "n3"]);
/// assert!(parse_step("pause n1 5s", &known).is_ok());
/// ```
pub fn parse_step(text: &str, known: &Known) -> Result<ScenarioStep, String> {
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let mut lines = Vec::new();
    while let [key, value, rest @ ..] = &words[..]
        && TIMES.contains(key)
    {
        lines.push(format!("{key} = {}", toml_value(value)));
        words = rest.to_vec();
    }
    let expanded = expand(&words.join(" "));
    let words: Vec<&str> = expanded.split(' ').collect();
    let (key, arguments) = split_action(&words).ok_or_else(|| {
        let phrases = PHRASES.iter().map(|(phrase, _)| phrase.trim_end_matches(" *").to_owned());
        let actions: Vec<String> =
            phrases.chain(ScenarioStep::actions().map(|key| key.replace('_', " "))).collect();
        format!("unknown action `{}`; there are {}", words.join(" "), actions.join(", "))
    })?;
    let mut fields = Vec::new();
    for (number, word) in arguments.iter().enumerate() {
        match word.split_once('=') {
            Some((name, value)) if STEP_KEYS.contains(&name) => {
                lines.push(format!("{name} = {}", toml_value(value)));
            }
            Some((name, value)) => fields.push(format!("{name} = {}", toml_value(value))),
            None => fields.push(format!("\"{WORD_KEY}{number}\" = {}", toml_value(word))),
        }
    }
    lines.push(format!("{key} = {{ {} }}", fields.join(", ")));
    let table = Table::parse(&lines.join("\n"), 0).and_then(|table| known.clone().read_step(table, 0));
    table.map_err(|error| error.what)
}

/// Replaces a phrase by the action that it stands for.
fn expand(text: &str) -> String {
    let expanded = PHRASES.iter().find_map(|(phrase, action)| match phrase.strip_suffix('*') {
        Some(beginning) => Some(action.replace('*', text.strip_prefix(beginning)?)),
        None => (text == *phrase).then(|| (*action).to_owned()),
    });
    expanded.unwrap_or_else(|| text.to_owned())
}

/// The key of an action, of which the text may contain several words, and the words after it.
fn split_action<'a>(words: &'a [&'a str]) -> Option<(&'static str, &'a [&'a str])> {
    (1..=words.len()).rev().find_map(|length| {
        let name = words[..length].join("_");
        let key = ScenarioStep::actions().find(|key| *key == name)?;
        Some((key, &words[length..]))
    })
}

/// A word as a value of a scenario file: a number, a flag, a list with commas, or a text.
fn toml_value(word: &str) -> String {
    let is_number = word.starts_with(|c: char| c.is_ascii_digit() || c == '-') && word.parse::<f64>().is_ok();
    if word.contains(',') {
        let values: Vec<String> = word.split(',').map(toml_value).collect();
        return format!("[{}]", values.join(", "));
    }
    if is_number || matches!(word, "true" | "false") { word.to_owned() } else { quoted(word) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::{Action, Down};
    use crate::members::{MemberGroup, MemberRef};
    use crate::step::When;

    fn parse(text: &str) -> Result<ScenarioStep, String> {
        parse_step(text, &Known::named(["n1", "n2", "n3"]))
    }

    fn named(names: &[&str]) -> MemberGroup {
        MemberGroup::Of(names.iter().map(|name| MemberRef::Named((*name).to_owned())).collect())
    }

    #[test]
    fn faults_are_read_from_words() {
        let leader = MemberGroup::Of(vec![MemberRef::Leader]);
        let all = MemberGroup::All;
        let second = 1_000_000_000;
        let expected = [
            ("isolate leader", Action::Cut { from: leader, to: MemberGroup::Rest, both: true }),
            ("drop quorum", Action::Cut { from: all.clone(), to: all, both: true }),
            ("kill n2", Action::Crash { members: named(&["n2"]), power: false, down: Down::UntilStarted }),
            ("pause n1,n3 5s", Action::Pause { members: named(&["n1", "n3"]), lasts_ns: 5 * second }),
            ("slow disk n3 100ms", Action::SlowDisk { members: named(&["n3"]), sync_ns: second / 10 }),
            ("start 0", Action::Start(MemberGroup::one(0))),
            ("heal", Action::Heal(None)),
            ("compact", Action::CompactAll(MemberRef::Leader)),
            ("lose replies 3", Action::LoseReplies(3)),
            ("advance 2d1h", Action::Advance(49 * 3600 * second)),
            ("advance 1h30m", Action::Advance(5400 * second)),
            (
                "wall clock n1 behind=3s",
                Action::WallClock { member: MemberRef::Named("n1".into()), ahead_s: -3 },
            ),
        ];
        for (text, action) in expected {
            assert_eq!(parse(text).map(|step| step.action), Ok(action), "{text}");
        }
        let step = parse("after 2s put leader key=a value=b as=x").expect("the text is valid");
        assert_eq!((step.when, step.name.as_deref()), (When::After(2 * second), Some("x")));
    }

    #[test]
    fn errors_name_the_wrong_word() {
        let expected = [
            ("pause n1", "pause: `lasts` is missing"),
            ("pause n1 5x", "`lasts` must be a time like \"300ms\""),
            ("pause n4 5s", "no earlier step has the name `n4`"),
            ("start n1 n2", "start: \"n2\" is one word too many"),
            ("explode n1", "unknown action `explode n1`; there are isolate, "),
            ("kill n1 soon=true", "unknown key `soon` in crash"),
        ];
        for (text, beginning) in expected {
            let error = parse(text).expect_err("the text is invalid");
            assert!(error.starts_with(beginning), "{text}: {error}");
        }
    }
}
