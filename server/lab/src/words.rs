//! The words with which a fault or a change of time is requested. The faults are those of scenario files.

use std::time::Duration;

use holdfast_core::base::LeaseId;
use holdfast_member::config::suggest::{did_you_mean, nearest};
use holdfast_scenarios::{Action as Step, ScenarioStep, parse_step};

use super::scenario_file::known;
use super::settings::MEMBERS_MAX;

/// The members that a fault concerns, as they were typed: a name, `leader` or `follower`.
pub type MemberWord = String;

/// Something that a lab can do.
#[derive(Clone, Debug, PartialEq)]
pub enum LabAction {
    /// A fault or a request that scenario files have too.
    Step(Box<ScenarioStep>),
    /// Lasts until `heal`.
    Pause(MemberWord),
    /// `None`: to any follower.
    MoveLeader(Option<MemberWord>),
    RevokeLease(LeaseId),
    /// Revokes a lease, and notifies its holder.
    ExpireLease(LeaseId),
    /// Time passes in which living clients renew their leases.
    Elapse(Duration),
    Freeze,
    Run,
    Save(String),
    Load(String),
    Reset,
    End,
}

/// Why words are no action.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum WordsError {
    #[error(
        "a lab cannot do {text:?}{}\nIt can do:\n{}",
        did_you_mean(meant.map(|name| format!("`{name}`"))),
        help()
    )]
    Unknown { text: String, meant: Option<&'static str> },
    #[error("{text:?} cannot be read; write `{usage}`")]
    Arguments { text: String, usage: String },
    /// The problem with the words as a step of a scenario.
    #[error("{0}")]
    Step(String),
    #[error("{0:?} is not the id of a lease; `etcdctl lease list` prints them")]
    Lease(String),
}

/// The name, the arguments and the meaning of each action.
const ACTIONS: [(&str, &str, &str); 22] = [
    ("isolate", "MEMBER", "cuts a member off from all others; clients still reach it"),
    ("drop quorum", "", "cuts all members off from each other"),
    ("kill", "MEMBER", "stops a member at once, like SIGKILL"),
    ("restart", "MEMBER", "starts a member with its data; kills it first if it is running"),
    ("pause", "MEMBER [DURATION]", "suspends a member like SIGSTOP, for this time or until `heal`"),
    ("slow disk", "MEMBER DURATION", "delays each write of a member"),
    ("fill disk", "MEMBER", "makes the writes of a member fail for lack of space"),
    ("heal", "", "ends all faults; killed members need `restart`"),
    ("move leader", "[MEMBER]", "transfers leadership"),
    ("compact", "", "removes all old revisions"),
    ("close connections", "", "closes the connections of all clients"),
    ("lose replies", "[COUNT]", "applies the next writes, but closes their connections instead of replying"),
    ("revoke lease", "ID", "revokes a lease"),
    ("expire lease", "ID", "ends a lease, and notifies its holder at once"),
    ("elapse", "DURATION", "like `advance`, but the leases of living clients stay"),
    ("advance", "DURATION", "moves the clock forward: leases and tokens expire, automatic compaction runs"),
    ("freeze", "", "stops the clock: nothing expires"),
    ("run", "", "starts the clock again"),
    ("save", "NAME", "saves a copy of all keys, leases, users and roles"),
    ("load", "NAME", "restores a copy; `load empty` deletes everything"),
    ("reset", "", "ends all faults, restarts all members, and deletes everything"),
    ("end", "", "stops the cluster"),
];

/// Returns a list of all actions.
pub fn help() -> String {
    let line = |(name, arguments, about): &(&str, &str, &str)| {
        format!("  {:<28}{about}", format!("{name} {arguments}").trim_end())
    };
    ACTIONS.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Reads an action from words such as `pause n1 5s`.
pub fn parse(text: &str) -> Result<LabAction, WordsError> {
    let words: Vec<&str> = text.split_whitespace().collect();
    Ok(match words.as_slice() {
        ["pause", member] => LabAction::Pause((*member).to_owned()),
        ["move", "leader"] => LabAction::MoveLeader(None),
        ["move", "leader", member] | ["move", "leader", "to", member] => {
            LabAction::MoveLeader(Some((*member).to_owned()))
        }
        ["revoke", "lease", id] => LabAction::RevokeLease(read_lease(id)?),
        ["expire", "lease", id] => LabAction::ExpireLease(read_lease(id)?),
        ["elapse", by] => match parse_step(&format!("advance {by}"), &known(MEMBERS_MAX, &[])) {
            Ok(ScenarioStep { action: Step::Advance(ns), .. }) => LabAction::Elapse(Duration::from_nanos(ns)),
            _ => return Err(refuse(&words, String::new())),
        },
        ["freeze"] => LabAction::Freeze,
        ["run"] => LabAction::Run,
        ["save", name] => LabAction::Save((*name).to_owned()),
        ["reset"] => LabAction::Reset,
        ["end"] => LabAction::End,
        ["load", name] => LabAction::Load((*name).to_owned()),
        _ => match parse_step(text, &known(MEMBERS_MAX, &words)) {
            Ok(step) => LabAction::Step(Box::new(step)),
            Err(why) => return Err(refuse(&words, why.to_string())),
        },
    })
}

/// Explains why words are not an action. `why`: the problem with them as a step of a scenario.
fn refuse(words: &[&str], why: String) -> WordsError {
    let text = words.join(" ");
    let starts_with = |(name, _, _): &&(&str, &str, &str)| {
        text == *name || text.strip_prefix(name).is_some_and(|rest| rest.starts_with(' '))
    };
    if let Some((name, arguments, _)) = ACTIONS.iter().find(starts_with) {
        let usage = format!("{name} {arguments}");
        return WordsError::Arguments { text, usage: usage.trim_end().to_owned() };
    }
    if !why.starts_with("unknown action") {
        return WordsError::Step(why);
    }
    // The words before the arguments are compared: the first two, or only the first one.
    let names = || ACTIONS.iter().map(|(name, _, _)| *name);
    let first_words = |count| words.iter().take(count).copied().collect::<Vec<_>>().join(" ");
    let meant = nearest(&first_words(2), names()).or_else(|| nearest(&first_words(1), names()));
    WordsError::Unknown { text, meant }
}

/// Reads the id of a lease as etcdctl prints it.
fn read_lease(text: &str) -> Result<LeaseId, WordsError> {
    let id = i64::from_str_radix(text, 16);
    id.map(LeaseId).map_err(|_| WordsError::Lease(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_read_from_their_words() {
        assert!(matches!(parse("isolate leader"), Ok(LabAction::Step(_))));
        for step in [
            "after 2s kill n1",
            "advance 1h30m",
            "fill disk n1",
            "lose replies",
            "close connections",
            "compact",
        ] {
            assert!(matches!(parse(step), Ok(LabAction::Step(_))), "{step}");
        }
        assert_eq!(parse(" pause  n1 "), Ok(LabAction::Pause("n1".to_owned())));
        assert_eq!(parse("move leader to n2"), Ok(LabAction::MoveLeader(Some("n2".to_owned()))));
        assert_eq!(parse("revoke lease 7b"), Ok(LabAction::RevokeLease(LeaseId(0x7b))));
    }

    #[test]
    fn unknown_words_are_refused_with_what_was_meant() {
        let refusal = |text| parse(text).expect_err("the words are wrong").to_string();
        assert!(
            refusal("isolat leader")
                .starts_with("a lab cannot do \"isolat leader\"; did you mean `isolate`?")
        );
        assert!(refusal("fil disk n1").contains("did you mean `fill disk`?"));
        assert!(refusal("explode").contains("  kill MEMBER "));
        assert_eq!(
            refusal("slow disk n1"),
            "\"slow disk n1\" cannot be read; write `slow disk MEMBER DURATION`"
        );
        assert_eq!(refusal("advance 1"), "\"advance 1\" cannot be read; write `advance DURATION`");
    }
}
