//! Steps as short texts, in files and in the lab: `isolate leader`, `pause n1 5s`, `after 2s kill n2`.
//!
//! A text is translated into a line of a scenario file and read like one. The words after an action are the values of
//! the fields that it needs, in order; other fields have the form `key=value`.

use crate::format::quoted;
use crate::script::Known;
use crate::spelling::nearest;
use crate::step::ScenarioStep;
use crate::table::{FileError, Table, WORD_KEY};

/// Short ways to write frequent faults. `*` stands for all following words, and `?` for the last one.
const PHRASES: [(&str, &str); 15] = [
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
    ("move leader", "move_leader leader member=follower"),
    ("move leader ?", "move_leader leader member=?"),
    ("move leader to ?", "move_leader leader member=?"),
    ("revoke lease ?", "revoke leader id=0x?"),
];

/// The most words in the name of an action.
const ACTION_WORDS_MAX: usize = 3;

/// Words before an action that determine its time, each with its value.
const TIMES: [&str; 3] = ["after", "at", "when"];

/// Fields of a step that are not part of its action.
const STEP_KEYS: [&str; 6] = ["as", "by", "expect", "timeout", "waits", "within"];

/// Fields whose values are texts, even if they look like numbers or lists.
const TEXT_KEYS: [&str; 5] = ["key", "value", "expect.value", "lock", "election"];

/// Why a text is no step.
#[derive(Debug, thiserror::Error)]
pub enum StepTextError {
    #[error("unknown action `{text}`; there are {}", actions.join(", "))]
    UnknownAction { text: String, actions: Vec<String> },
    #[error("unknown action `{text}`; did you mean `{meant}`?")]
    Misspelt { text: String, meant: String },
    #[error("`{0}` needs more words, such as a member")]
    Incomplete(String),
    #[error("`revoke lease` needs an id in hexadecimal, as a story prints it")]
    LeaseId,
    #[error(transparent)]
    Field(#[from] FileError),
}

/// Reads a step from a short text. `known` has the names of the members.
///
/// ```
/// # use holdfast_scenarios::{Known, parse_step};
/// let known = Known::named(["n1", "n2", "n3"]);
/// assert!(parse_step("pause n1 5s", &known).is_ok());
/// ```
pub fn parse_step(text: &str, known: &Known) -> Result<ScenarioStep, StepTextError> {
    let fields = translate(text)?;
    Ok(known.clone().read_step(Table::parse(&fields, 0)?, 0)?)
}

/// The fields of the step as lines of TOML.
pub(crate) fn translate(text: &str) -> Result<String, StepTextError> {
    let mut words: Vec<&str> = text.split_whitespace().collect();
    let mut lines = Vec::new();
    while let [key, value, rest @ ..] = &words[..]
        && TIMES.contains(key)
    {
        lines.push(match value.split_once('=') {
            Some((condition, value)) => field(&format!("{key}.{condition}"), value),
            None => field(key, value),
        });
        words = rest.to_vec();
    }

    words.retain(|word| !take_step_field(word, &mut lines));
    if words.is_empty() && !lines.is_empty() {
        return Ok(lines.join("\n"));
    }

    if let ["revoke", "lease", id @ ..] = &words[..]
        && !matches!(id, [id] if u64::from_str_radix(id, 16).is_ok())
    {
        return Err(StepTextError::LeaseId);
    }

    let expanded = expand(&words.join(" "));
    let words: Vec<&str> = expanded.split(' ').collect();
    let (key, arguments) = split_action(&words).ok_or_else(|| unknown_action(&words))?;
    lines.push(format!("{key} = {{ {} }}", action_fields(key, arguments).join(", ")));
    Ok(lines.join("\n"))
}

/// Adds a word to `lines` if it is a field of the step, such as `as=gap` or `expect.count=1`.
fn take_step_field(word: &str, lines: &mut Vec<String>) -> bool {
    let is_of_step = |name: &str| name.split('.').next().is_some_and(|key| STEP_KEYS.contains(&key));
    let Some((name, value)) = word.split_once('=').filter(|(name, _)| is_of_step(name)) else { return false };
    lines.push(field(name, value));
    true
}

fn action_fields(action: &str, arguments: &[&str]) -> Vec<String> {
    // These fields are optional, so their readers do not ask for words.
    let has_id = || arguments.iter().any(|word| word.parse::<u64>().is_ok_and(|id| id > u8::MAX.into()));
    let positional: &[&str] = match action {
        "put" => &["to", "key", "value"],
        "get" | "delete" | "watch" => &["to", "key"],
        "member_remove" | "member_promote" | "move_leader" if !has_id() => &["to", "member"],
        "flip" | "lose_write" | "misplace_write" if arguments.len() == 2 => &["member", "part"],
        _ => &[],
    };
    let is_named =
        |name: &str| arguments.iter().any(|word| word.split_once('=').is_some_and(|(key, _)| key == name));
    let mut positional = positional.iter().filter(|name| !is_named(name));

    let fields = arguments.iter().enumerate().map(|(number, word)| match split_field(word) {
        Some((name, value)) => field(name, value),
        None => match positional.next() {
            Some(name) => field(name, word),
            None => field(&format!("\"{WORD_KEY}{number}\""), word),
        },
    });
    fields.collect()
}

/// Replaces a phrase by the action that it stands for.
fn expand(text: &str) -> String {
    let expanded = PHRASES.iter().find_map(|(phrase, action)| {
        let Some(beginning) = phrase.strip_suffix(['*', '?']) else {
            return (text == *phrase).then(|| (*action).to_owned());
        };
        let rest =
            text.strip_prefix(beginning).filter(|rest| phrase.ends_with('*') || !rest.contains(' '))?;

        // A field in the text replaces that of the phrase, as in `kill m1 down=5s`.
        let is_replaced =
            |word: &str| word.split_once('=').is_some_and(|(key, _)| rest.contains(&format!(" {key}=")));
        let kept: Vec<&str> = action.split(' ').filter(|word| !is_replaced(word)).collect();
        Some(kept.join(" ").replace(['*', '?'], rest))
    });
    expanded.unwrap_or_else(|| text.to_owned())
}

/// The key of an action, of which the text may contain several words, and the words after it.
fn split_action<'a>(words: &'a [&'a str]) -> Option<(&'static str, &'a [&'a str])> {
    (1..=words.len().min(ACTION_WORDS_MAX)).rev().find_map(|length| {
        let name = words[..length].join("_");
        let key = ScenarioStep::actions().chain(["repeat", "fill"]).find(|key| *key == name)?;
        Some((key, &words[length..]))
    })
}

fn unknown_action(words: &[&str]) -> StepTextError {
    let phrases = PHRASES.iter().map(|(phrase, _)| phrase.trim_end_matches([' ', '*', '?']).to_owned());
    let mut actions: Vec<String> = Vec::new();
    for action in phrases.chain(ScenarioStep::actions().map(|key| key.replace('_', " "))) {
        if !actions.contains(&action) {
            actions.push(action);
        }
    }

    let text = words.join(" ");
    if actions.contains(&text) {
        return StepTextError::Incomplete(text);
    }
    let meant = (1..=words.len().min(ACTION_WORDS_MAX)).rev().find_map(|length| {
        nearest(&words[..length].join(" "), actions.iter().map(String::as_str).chain(TIMES))
    });
    match meant {
        Some(meant) => StepTextError::Misspelt { text, meant: meant.to_owned() },
        None => StepTextError::UnknownAction { text, actions },
    }
}

/// The key and the value in `key=value`. Any other word is a value, even with that sign.
fn split_field(word: &str) -> Option<(&str, &str)> {
    let is_key =
        |key: &str| !key.is_empty() && key.chars().all(|c| c.is_ascii_alphabetic() || "_.".contains(c));
    word.split_once('=').filter(|(key, _)| is_key(key))
}

fn field(name: &str, word: &str) -> String {
    let word = word
        .strip_suffix('s')
        .filter(|digits| name == "ttl" && digits.parse::<u64>().is_ok())
        .unwrap_or(word);
    format!("{name} = {}", if TEXT_KEYS.contains(&name) { quoted(word) } else { toml_value(word) })
}

/// A word as a value of a scenario file: a number, a flag, a list with commas, or a text.
fn toml_value(word: &str) -> String {
    if word.contains(',') {
        let values: Vec<String> = word.split(',').map(toml_value).collect();
        return format!("[{}]", values.join(", "));
    }

    let is_decimal =
        word.starts_with(|c: char| c.is_ascii_digit() || c == '-') && word.parse::<f64>().is_ok();
    let is_hexadecimal =
        word.strip_prefix("0x").is_some_and(|digits| u64::from_str_radix(digits, 16).is_ok());
    if is_decimal || is_hexadecimal || matches!(word, "true" | "false") {
        word.to_owned()
    } else {
        quoted(word)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::{Action, Down};
    use crate::members::{MemberGroup, MemberRef};
    use crate::step::When;

    fn parse(text: &str) -> Result<ScenarioStep, String> {
        parse_step(text, &Known::named(["n1", "n2", "n3"])).map_err(|error| error.to_string())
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
            (
                "kill m1 down=1s",
                Action::Crash { members: MemberGroup::one(1), power: false, down: Down::For(second) },
            ),
            ("after 1s", Action::Wait),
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
            ("isolat n1", "unknown action `isolat n1`; did you mean `isolate`?"),
            ("kill leadr", "no earlier step has the name `leadr`; did you mean `leader`?"),
            ("kill m3", "there is no member m3; the members are m0 to m2"),
            ("holder ann fenceed=true", "unknown key `fenceed` in holder; did you mean `fenced`?"),
            ("holder m1", "a holder needs a name of its own"),
            ("kill n1 soon=true", "unknown key `soon` in crash"),
        ];
        for (text, beginning) in expected {
            let error = parse(text).expect_err("the text is invalid");
            assert!(error.starts_with(beginning), "{text}: {error}");
        }
    }
}
